//! Groups the lines of a table into rows, which may span lines inside quotes.
//!
//! After an unclosed quote the start of the next row is unknown, so reading stops with the line of that
//! quote. Invariant: a row is never silently absorbed into an earlier field.

use super::fields::{Cutter, Field, Torn};
use crate::data::load::lines::{LINE_BYTES_MAX, Line, Lines};
use crate::failure::Failure;

/// A row split into fields.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cut {
    /// The line on which the row starts.
    pub line: u64,
    /// The fields, or the reason why the row is invalid.
    pub fields: Result<Vec<Field>, String>,
}

/// A reader of the remaining rows.
pub(super) struct Rows<'a> {
    pub lines: Lines<'a>,
    pub separator: char,
    pub plain_quotes: bool,
}

impl Rows<'_> {
    /// The next row that is not blank.
    pub fn next(&mut self) -> Result<Option<Cut>, Failure> {
        while let Some(first) = self.lines.next_full()? {
            let cut = self.cut(first)?;
            // Spreadsheets write rows of bare separators.
            let is_blank = |fields: &Vec<Field>| fields.iter().all(|field| field.trimmed().is_empty());
            if !cut.fields.as_ref().is_ok_and(is_blank) {
                return Ok(Some(cut));
            }
        }
        Ok(None)
    }

    fn cut(&mut self, first: Line) -> Result<Cut, Failure> {
        let begun = first.number;
        let mut cutter = Cutter::new(self.separator, self.plain_quotes);
        let (mut bytes, mut bad, mut line) = (0, None, first);
        loop {
            let goes_on = match line.text() {
                Ok(text) => cutter.take(text),
                Err(why) => {
                    bad.get_or_insert(why);
                    cutter.take(&String::from_utf8_lossy(&line.bytes))
                }
            };
            bytes += line.bytes.len();
            let opened_in = begun + cutter.opened_in - 1;
            if cutter.torn == Some(Torn::LaterLine) {
                return Err(never_closed(
                    opened_in,
                    &format!("the next quote, on line {}, is followed by text", line.number),
                ));
            }
            if !goes_on {
                break;
            }
            if bytes > LINE_BYTES_MAX {
                return Err(never_closed(opened_in, "no closing quote in the next 64 MiB"));
            }
            line = match self.lines.next()? {
                Some(next) => next,
                None => return Err(never_closed(opened_in, "no closing quote before the end of the file")),
            };
        }
        if cutter.torn.is_some() {
            bad.get_or_insert_with(|| {
                "text follows a closing quote; inside a quoted field, write a quote twice (\"\")".to_owned()
            });
        }
        Ok(Cut { line: begun, fields: bad.map_or_else(|| Ok(cutter.end()), Err) })
    }
}

fn never_closed(line: u64, why: &str) -> Failure {
    Failure::usage(format!(
        "line {line}: unclosed quote: {why}; close it, or pass --plain-quotes if quotes are ordinary characters"
    ))
}
