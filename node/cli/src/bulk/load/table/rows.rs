//! Groups the lines of a table into rows, which may span lines inside quotes.
//!
//! After an unclosed quote the start of the next row is unknown, so reading stops with the line of that
//! quote. Invariant: a row is never silently absorbed into an earlier field.

use super::fields::{Field, Splitter, StrayQuote};
use crate::bulk::load::lines::{LINE_BYTES_MAX, Line, Lines};
use crate::failure::Failure;

/// A row split into fields.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SplitRow {
    /// The line on which the row starts.
    pub line: u64,
    /// The fields, or the reason why the row is invalid.
    pub fields: Result<Vec<Field>, String>,
}

/// A reader of the remaining rows.
pub(super) struct CsvRows<'a> {
    pub lines: Lines<'a>,
    pub separator: char,
    pub plain_quotes: bool,
}

impl CsvRows<'_> {
    /// The next row that is not blank.
    pub fn next(&mut self) -> Result<Option<SplitRow>, Failure> {
        while let Some(first) = self.lines.next_non_blank()? {
            let split = self.split(first)?;
            // Spreadsheets write rows of bare separators.
            let is_blank = |fields: &Vec<Field>| fields.iter().all(|field| field.trimmed().is_empty());
            if !split.fields.as_ref().is_ok_and(is_blank) {
                return Ok(Some(split));
            }
        }
        Ok(None)
    }

    fn split(&mut self, first: Line) -> Result<SplitRow, Failure> {
        let first_line = first.number;
        let mut splitter = Splitter::new(self.separator, self.plain_quotes);
        let mut bytes = 0;
        let mut bad = None;
        let mut line = first;
        loop {
            let continues = match line.text() {
                Ok(text) => splitter.take(text),
                Err(reason) => {
                    bad.get_or_insert(reason);
                    splitter.take(&String::from_utf8_lossy(&line.bytes))
                }
            };
            bytes += line.bytes.len();
            let opened_on_line = first_line + splitter.opened_on_line - 1;
            if splitter.stray_quote == Some(StrayQuote::LaterLine) {
                return Err(unclosed_quote(
                    opened_on_line,
                    &format!("the next quote, on line {}, is followed by text", line.number),
                ));
            }
            if !continues {
                break;
            }
            if bytes > LINE_BYTES_MAX {
                return Err(unclosed_quote(opened_on_line, "no closing quote in the next 128 MiB"));
            }
            line = match self.lines.next()? {
                Some(next) => next,
                None => {
                    return Err(unclosed_quote(
                        opened_on_line,
                        "no closing quote before the end of the file",
                    ));
                }
            };
        }
        if splitter.stray_quote.is_some() {
            bad.get_or_insert_with(|| {
                "text follows a closing quote; inside a quoted field, write a quote twice (\"\")".to_owned()
            });
        }
        Ok(SplitRow { line: first_line, fields: bad.map_or_else(|| Ok(splitter.end()), Err) })
    }
}

fn unclosed_quote(line: u64, reason: &str) -> Failure {
    Failure::usage(format!(
        "line {line}: unclosed quote: {reason}; close it, or pass --plain-quotes if quotes are ordinary \
         characters"
    ))
}
