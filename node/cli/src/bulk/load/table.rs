//! Reads rows from CSV or TSV. The value of a row is a JSON object of its fields.
//!
//! Text is stored as written, except for formatting artefacts: spaces around names, keys and the fields of
//! padded columns; empty fields without a column; and headers repeated in concatenated files.

mod fields;
mod header;
mod preamble;
mod rows;

use super::lines::Lines;
use super::record::{InputPosition, InputRecord, Sink, excerpt};
use super::row;
use crate::bulk::writer::ImportRow;
use crate::failure::Failure;
use fields::Field;
use header::Column;
pub(super) use header::has_columns;
pub(super) use preamble::HeaderSearch;
use rows::{CsvRows, SplitRow};

/// The syntax options of a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    /// The separator given with `--separator`.
    pub separator: Option<char>,
    /// Whether the format is TSV.
    pub tabs: bool,
    /// Whether quotes are ordinary characters.
    pub plain_quotes: bool,
}

/// Passes each row to `sink`.
pub(super) fn read(
    mut lines: Lines<'_>,
    dialect: Dialect,
    key_field: Option<&str>,
    notes: &mut Vec<String>,
    sink: Sink<'_>,
) -> Result<(), Failure> {
    let separator = dialect.separator.or(header::declared_separator(&mut lines)?);
    notes.extend(HeaderSearch { separator, key_field }.skip_preamble(&mut lines)?);
    let separator = separator.map_or_else(|| header::separator(&mut lines, &dialect), Ok)?;
    let mut rows = CsvRows { lines, separator, plain_quotes: dialect.plain_quotes };
    let Some(SplitRow { line, fields }) = rows.next()? else { return Ok(()) };
    let bad_header = |reason: String| Failure::usage(format!("line {line}: {reason}"));
    let names = fields.map_err(bad_header)?;
    let columns = header::columns(&names).map_err(bad_header)?;
    let key = header::key_column(&columns, key_field).map_err(bad_header)?;
    if let Some((asked, column)) = key_field.zip(columns.get(key))
        && column.name != asked.trim()
    {
        notes.push(format!("--key-field {asked:?} matched the column {:?}", column.name));
    }
    if key_field.is_none() && columns.first().is_some_and(|column| column.name.starts_with("# ")) {
        notes.push(format!(
            "line {line} was read as the header; if it is a comment, name the key column with --key-field"
        ));
    }
    let table = Table { columns, key, header_line: line, separator_given: dialect.separator.is_some() };
    let mut is_first = true;
    while let Some(SplitRow { line, fields }) = rows.next()? {
        if std::mem::take(&mut is_first) && fields.as_ref().is_ok_and(|fields| table.is_below_title(fields)) {
            return Err(bad_header(format!(
                "the header has one column, but line {line} has several fields; if it is a title, name the \
                 key column with --key-field; otherwise set --separator"
            )));
        }
        if table.columns.len() > 1 && fields.as_ref() == Ok(&names) {
            continue;
        }
        let row = fields.and_then(|fields| table.row(&fields));
        if !sink(InputRecord { position: InputPosition::Line(line), row }) {
            break;
        }
    }
    Ok(())
}

/// The layout of a table, from its header.
struct Table {
    columns: Vec<Column>,
    key: usize,
    header_line: u64,
    /// Whether the separator was given explicitly.
    separator_given: bool,
}

impl Table {
    /// Whether the first row suggests that the supposed header is a title.
    fn is_below_title(&self, row: &[Field]) -> bool {
        let full = row.iter().filter(|field| !field.trimmed().is_empty()).count();
        // The first column may be an index without a name.
        let names = 1 + self.columns.iter().skip(1).filter(|column| !column.name.is_empty()).count();
        names == 1 && (full > 1 || self.may_be_several(row))
    }

    /// Whether a row's only field contains characters that may be its real separator.
    fn may_be_several(&self, row: &[Field]) -> bool {
        matches!(row, [only] if !self.separator_given && !only.quoted && only.text.contains([';', '\t']))
    }

    fn row(&self, fields: &[Field]) -> Result<ImportRow, String> {
        let (declared, more) = fields.split_at(fields.len().min(self.columns.len()));
        let too_many = more.iter().any(|field| !field.trimmed().is_empty());
        if too_many || declared.len() < self.columns.len() {
            let advice = if too_many { "; quote any field that contains the separator" } else { "" };
            return Err(format!(
                "the row has {} fields, but the header (line {}) has {}{advice}",
                fields.len(),
                self.header_line,
                self.columns.len()
            ));
        }
        if self.may_be_several(declared) {
            return Err(format!(
                "the row may have several fields, but the header (line {}) has one; specify the separator \
                 with --separator",
                self.header_line
            ));
        }
        let mut named = Vec::with_capacity(declared.len());
        for ((column, field), number) in self.columns.iter().zip(declared).zip(1..) {
            let text = if column.padded { field.trimmed() } else { &field.text };
            // Only the first column may be unnamed, as the index of a data frame is.
            match (column.name.is_empty() && number > 1, field.trimmed().is_empty()) {
                (false, _) => named.push((column.name.as_str(), text)),
                (true, true) => {}
                (true, false) => {
                    return Err(format!(
                        "column {number} has no name in the header (line {}) but contains {}; add a name",
                        self.header_line,
                        excerpt(text)
                    ));
                }
            }
        }
        let key = declared.get(self.key).map(Field::trimmed).unwrap_or_default();
        if key.is_empty() {
            let name = self.columns.get(self.key).map(|column| column.name.as_str()).unwrap_or_default();
            return Err(format!(
                "the key is empty (column {}, {name:?}); choose another column with --key-field",
                self.key + 1
            ));
        }
        row::of_table(named.into_iter(), key)
    }
}
