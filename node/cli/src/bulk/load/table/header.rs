//! Interprets a table's header: its separator, its columns and the key column.

use super::Dialect;
use super::fields::{Field, Splitter};
use crate::bulk::load::lines::{Line, Lines};
use crate::bulk::load::record::excerpt;
use crate::bulk::load::row;
use crate::failure::Failure;

/// The separators that are detected automatically.
pub(super) const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

/// A column, as declared in the header.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Column {
    pub name: String,
    /// Whether the name is padded with spaces. If so, the column's fields are trimmed too.
    pub padded: bool,
}

/// The fields of one line.
pub(super) fn split(line: &str, separator: char) -> Vec<Field> {
    let mut splitter = Splitter::new(separator, false);
    splitter.take(line);
    splitter.end()
}

fn count(line: &str, separator: char) -> usize {
    split(line, separator).len()
}

/// Whether a line may be a header of several columns.
pub(in crate::bulk::load) fn has_columns(line: &str) -> bool {
    SEPARATORS.iter().any(|separator| count(line, *separator) > 1)
}

/// Consumes a first line such as `sep=;`, which spreadsheets use, and returns its separator.
pub(super) fn declared_separator(lines: &mut Lines<'_>) -> Result<Option<char>, Failure> {
    let Some(first) = lines.next_non_blank()? else { return Ok(None) };
    let text = first.text().unwrap_or_default();
    if let Some(declared) = text.trim_end_matches(['\r', '\n']).trim_matches('"').strip_prefix("sep=") {
        return Ok(declared.chars().next());
    }
    lines.put_back([first].into_iter());
    Ok(None)
}

/// Detects the separator from the header. If the header contains several, the first row decides.
pub(super) fn separator(lines: &mut Lines<'_>, dialect: &Dialect) -> Result<char, Failure> {
    let default = if dialect.tabs { '\t' } else { ',' };
    let Some(first) = lines.next_non_blank()? else { return Ok(default) };
    let text = String::from_utf8_lossy(&first.bytes).trim_start_matches('\u{feff}').to_owned();
    let candidates: Vec<char> =
        SEPARATORS.into_iter().filter(|separator| count(&text, *separator) > 1).collect();
    let found = match candidates.as_slice() {
        [] => Ok(default),
        [only] => Ok(*only),
        [..] if dialect.tabs && candidates.contains(&'\t') => Ok('\t'),
        several => {
            let second = lines.next_non_blank()?;
            let found = fitting(&text, second.as_ref(), several);
            lines.put_back(second.into_iter());
            found.ok_or_else(|| {
                Failure::usage(format!(
                    "line {}: {} can be split by {}; choose one with --separator",
                    first.number,
                    excerpt(&text),
                    several.iter().map(|char| format!("{char:?}")).collect::<Vec<_>>().join(" or ")
                ))
            })
        }
    };
    lines.put_back([first].into_iter());
    found
}

/// The separator that gives the header and the first row the same number of fields. Returns `None` if several
/// do, and the first candidate if none does.
fn fitting(header: &str, row: Option<&Line>, candidates: &[char]) -> Option<char> {
    let Some(row) = row else { return candidates.first().copied() };
    let row = String::from_utf8_lossy(&row.bytes);
    let mut fitting =
        candidates.iter().filter(|separator| count(header, **separator) == count(&row, **separator));
    match (fitting.next(), fitting.next()) {
        (Some(only), None) => Some(*only),
        (None, _) => candidates.first().copied(),
        (Some(_), Some(_)) => None,
    }
}

/// The columns of a header.
pub(super) fn columns(fields: &[Field]) -> Result<Vec<Column>, String> {
    let names: Vec<&str> = fields.iter().map(|field| field.text.trim()).collect();
    if names.first().is_some_and(|name| name.starts_with(['<', '{'])) {
        return Err("this is not a header row; if the file is JSON, pass --format json".to_owned());
    }
    for (name, at) in names.iter().zip(1..).filter(|(name, _)| !name.is_empty()) {
        if let Some(before) = names.iter().take(at - 1).position(|other| other == name) {
            return Err(format!(
                "columns {} and {at} are both named {name:?}; rename one, or add a header row if it is \
                 missing",
                before + 1
            ));
        }
    }
    let padded = |field: &Field| !field.quoted && field.text != field.text.trim();
    Ok(fields
        .iter()
        .zip(names)
        .map(|(field, name)| Column { name: name.to_owned(), padded: padded(field) })
        .collect())
}

/// The index of the key column: the named one, or else the first. Case matters only if several columns match.
pub(super) fn key_column(columns: &[Column], named: Option<&str>) -> Result<usize, String> {
    let names = || columns.iter().map(|column| column.name.as_str());
    let Some(name) = named else {
        return match names().next() {
            // A numeric name suggests a file without a header, whose first row would be lost.
            Some(name) if name.parse::<f64>().is_ok() => Err(format!(
                "the first column is named {name:?}; if this is a data row, add a header above it; \
                 otherwise pass --key-field {name}"
            )),
            Some(_) | None => Ok(0),
        };
    };
    if let Some(exact) = names().position(|column| column == name.trim()) {
        return Ok(exact);
    }
    let mut matching = names().enumerate().filter(|(_, column)| row::same_name(column, name));
    match (matching.next(), matching.next()) {
        (Some((only, _)), None) => Ok(only),
        (Some((_, first)), Some((_, second))) => {
            Err(format!("--key-field {name:?} matches both {first:?} and {second:?}; give the exact name"))
        }
        (None, _) => {
            let names: Vec<String> = names().map(|column| column.escape_debug().to_string()).collect();
            Err(format!("there is no column {name:?}; the columns are {}", names.join(", ")))
        }
    }
}
