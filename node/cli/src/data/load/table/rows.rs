//! The rows of a table, which may have several lines each.
//!
//! Where a quotation mark is not closed as it should be, nobody can say where the next row begins: there the reading ends,
//! with the line of that mark. No row behind it is ever taken for part of a field without a word.

use super::fields::{Cutter, Field, Torn};
use crate::data::load::lines::{LINE_BYTES_MAX, Line, Lines};
use crate::failure::Failure;

/// A row as it was cut.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cut {
    /// The line that it begins in.
    pub line: u64,
    /// Its fields, or what is wrong with it.
    pub fields: Result<Vec<Field>, String>,
}

/// The rows of all lines to come.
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
                    &format!("the next one, in line {}, is amid text", line.number),
                ));
            }
            if !goes_on {
                break;
            }
            if bytes > LINE_BYTES_MAX {
                return Err(never_closed(opened_in, "there is none in the next 64 MiB"));
            }
            line = match self.lines.next()? {
                Some(next) => next,
                None => return Err(never_closed(opened_in, "there is none up to the file's end")),
            };
        }
        if cutter.torn.is_some() {
            bad.get_or_insert_with(|| {
                "text follows a closing quotation mark; within quotes, a mark that is text is written twice (\"\")"
                    .to_owned()
            });
        }
        Ok(Cut { line: begun, fields: bad.map_or_else(|| Ok(cutter.end()), Err) })
    }
}

fn never_closed(line: u64, why: &str) -> Failure {
    Failure::usage(format!(
        "line {line}: a quotation mark opens a field here, and none closes it: {why}; \
         close it, or say --plain-quotes if such marks are text"
    ))
}
