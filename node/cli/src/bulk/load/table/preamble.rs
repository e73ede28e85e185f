//! Finds title and comment lines above a table's header.
//!
//! Invariant: lines are skipped only if none of them could be the header or a row of the table below. In any
//! other file the first line is the header, and the usual checks report a mismatch.

use super::fields::Field;
use super::header::{SEPARATORS, split};
use crate::bulk::load::lines::{Line, Lines};
use crate::bulk::load::record::excerpt;
use crate::bulk::load::row::same_name;
use crate::failure::Failure;

/// The header is searched for in this many non-blank lines.
const SEARCH_LINES_MAX: usize = 100;
/// The search also ends after this many bytes.
const SEARCH_BYTES_MAX: usize = 1024 * 1024;
const COMMENT_MARKS: [&str; 2] = ["#", "//"];

/// The options that help to identify a header.
#[derive(Clone, Copy)]
pub(in crate::bulk::load) struct HeaderSearch<'a> {
    pub separator: Option<char>,
    pub key_field: Option<&'a str>,
}

impl HeaderSearch<'_> {
    /// Consumes the lines above the header and returns a note that describes them.
    pub fn skip_preamble(self, lines: &mut Lines<'_>) -> Result<Option<String>, Failure> {
        let mut skipped = Vec::new();
        for _ in 0..self.preamble_length(lines)? {
            skipped.extend(lines.next_non_blank()?);
        }
        let (first, range) = match skipped.as_slice() {
            [] => return Ok(None),
            [only] => (only, format!("line {}", only.number)),
            [first, .., last] => (first, format!("lines {} to {}", first.number, last.number)),
        };
        Ok(Some(format!("skipped {range} above the header: {}", excerpt(&text(first)))))
    }

    /// The number of non-blank lines above the header. Consumes none of them.
    pub fn preamble_length(self, lines: &mut Lines<'_>) -> Result<usize, Failure> {
        let mut above = Vec::new();
        let mut bytes = 0;
        let mut length = 0;
        while above.len() < SEARCH_LINES_MAX && bytes < SEARCH_BYTES_MAX {
            let Some(line) = lines.next_non_blank()? else { break };
            if let Some(separator) = self.header_separator(&line) {
                if !above.is_empty() {
                    let row = lines.next_non_blank()?;
                    if self.is_unambiguous(&above, &line, row.as_ref(), separator) {
                        length = above.len();
                    }
                    lines.put_back(row.into_iter());
                }
                lines.put_back([line].into_iter());
                break;
            }
            bytes += line.bytes.len();
            above.push(line);
        }
        lines.put_back(above.into_iter());
        Ok(length)
    }

    /// The separator with which a line could be the header: it names the key field, or else has several
    /// columns.
    fn header_separator(self, line: &Line) -> Option<char> {
        if is_comment(line) {
            return None;
        }
        let separators = if self.separator.is_some() { self.separator.as_slice() } else { &SEPARATORS };
        let candidates = separators.iter().map(|separator| (*separator, fields(line, *separator)));
        let fits =
            |names: &[Field]| if self.key_field.is_some() { self.has_key(names) } else { names.len() > 1 };
        let widest = candidates.filter(|(_, names)| fits(names)).max_by_key(|(_, names)| names.len());
        widest.map(|(separator, _)| separator)
    }

    fn has_key(self, names: &[Field]) -> bool {
        self.key_field.is_some_and(|key| names.iter().any(|name| same_name(&name.text, key)))
    }

    fn is_unambiguous(self, above: &[Line], header: &Line, row: Option<&Line>, separator: char) -> bool {
        let names = fields(header, separator);
        let after_blank_line = above.last().is_some_and(|last| last.number + 1 < header.number);
        if self.key_field.is_some() {
            return above.iter().all(|line| {
                let fields = fields(line, separator);
                match is_comment(line) {
                    // Some programs write the header itself as a comment.
                    true => fields.len() != names.len() || !self.has_key(&fields),
                    false => fields.len() < names.len() || after_blank_line,
                }
            });
        }
        let width = |line: &Line| split(&text(line), separator).len();
        // A single column of unquoted text, such as `Smith, John`, must not pass for a title above two
        // columns.
        let is_prose = names.iter().any(|name| name.text.starts_with(' '));
        above.iter().all(|line| !is_comment(line) || fields(line, separator).len() < names.len())
            && names.iter().all(|name| name.trimmed().parse::<f64>().is_err())
            && row.is_some_and(|row| width(row) == width(header))
            && (!is_prose || after_blank_line || above.iter().all(is_comment))
    }
}

fn text(line: &Line) -> String {
    String::from_utf8_lossy(&line.bytes).trim_start_matches('\u{feff}').to_owned()
}

fn is_comment(line: &Line) -> bool {
    let text = text(line);
    // A bare `#` before a separator is the usual name of a column of row numbers.
    let is_column = text.strip_prefix('#').is_some_and(|rest| rest.starts_with(SEPARATORS));
    !is_column && COMMENT_MARKS.iter().any(|mark| text.trim_start().starts_with(mark))
}

/// A line's fields without the empty ones at its end, with which spreadsheets pad titles.
fn fields(line: &Line, separator: char) -> Vec<Field> {
    let mut fields = split(&text(line), separator);
    let length = fields.iter().rposition(|field| !field.trimmed().is_empty()).map_or(0, |last| last + 1);
    fields.truncate(length);
    fields
}
