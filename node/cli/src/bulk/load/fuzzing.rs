//! The entry point through which `tests/fuzz` reaches the CSV reader.

use super::record::InputRecord;
use super::source::{InputFormat, ParseOptions, read};

/// Reads `text` as CSV, and returns the values of its valid rows.
pub fn read_csv_values(
    mut text: &[u8],
    key_field: Option<&str>,
    separator: Option<char>,
    plain_quotes: bool,
) -> Vec<Vec<u8>> {
    let key_field = key_field.map(str::to_owned);
    let options = ParseOptions { format: Some(InputFormat::Csv), key_field, separator, plain_quotes };
    let mut values = Vec::new();
    // Rejecting the input is a valid outcome.
    let _ = read(&mut text, &options, &mut Vec::new(), &mut |record: InputRecord| {
        values.extend(record.row.iter().flat_map(|row| row.content.values()).map(|value| value.to_vec()));
        true
    });
    values
}
