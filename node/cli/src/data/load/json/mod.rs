//! JSON: a row a line; or a document, which is an array, or an object that holds exactly one, or objects over several lines
//! each, as `jq` prints them.
//!
//! Lines and arrays may have any length; any other document is held in memory, up to a bound.

mod array;

use super::lines::{Line, Lines, unreadable};
use super::row::{self, Object};
use super::source::{Place, Record, Sink};
use crate::failure::Failure;
use serde_json::value::RawValue;
use std::io::Read;

/// Largest JSON document that is not an array.
const DOCUMENT_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// Reads all rows.
pub(super) fn read(mut lines: Lines<'_>, key_field: Option<&str>, sink: Sink<'_>) -> Result<(), Failure> {
    let first = lines.first_byte()?;
    if first == Some(b'[') {
        return array::read(lines.rest(), key_field, sink);
    }
    if begins_document(&mut lines, key_field)? {
        if first != Some(b'{') {
            return Err(Failure::usage("it is no JSON; if it is a table, say --format csv"));
        }
        let document = whole(lines.rest(), DOCUMENT_BYTES_MAX)?;
        return read_document(&document, key_field, sink);
    }
    while let Some(line) = lines.next_full()? {
        let text = line.text().map_err(|why| format!("{why}; bytes are loaded as value_base64"));
        let row = text.and_then(|text| row::of_json(text, key_field));
        if !sink(Record { place: Place::Line(line.number), row }) {
            break;
        }
    }
    Ok(())
}

/// Whether the text is a document, not lines of which the first may be bad: neither of the first two is an object, or the first
/// is all there is, and holds an array.
fn begins_document(lines: &mut Lines<'_>, key_field: Option<&str>) -> Result<bool, Failure> {
    let Some(first) = lines.next_full()? else { return Ok(false) };
    let text = first.text().unwrap_or_default();
    if row::of_json(text, key_field).is_ok() {
        lines.put_back([first].into_iter());
        return Ok(false);
    }
    let second = lines.next_full()?;
    let is_object =
        |line: &Line| line.text().is_ok_and(|text| serde_json::from_str::<Object<'_>>(text).is_ok());
    let begins = match (is_object(&first), &second) {
        (true, None) => elements(text).is_some(),
        (true, Some(_)) => false,
        (false, None) => false,
        (false, Some(second)) => !is_object(second),
    };
    lines.put_back([Some(first), second].into_iter().flatten());
    Ok(begins)
}

fn whole(source: impl Read, bytes_max: u64) -> Result<String, Failure> {
    let mut document = Vec::new();
    source.take(bytes_max + 1).read_to_end(&mut document).map_err(unreadable)?;
    if document.len() as u64 > bytes_max {
        return Err(Failure::usage(format!(
            "the JSON document is larger than {} MiB; write its rows as JSON lines or as one array, which may have any size",
            bytes_max / (1024 * 1024)
        )));
    }
    String::from_utf8(document).map_err(|error| {
        let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
        let line = valid.filter(|byte| **byte == b'\n').count() + 1;
        Failure::usage(format!("line {line}: it is not UTF-8; say what it is by --encoding"))
    })
}

/// The rows of a document: the elements of the only array in its only object, or else its objects.
fn read_document(document: &str, key_field: Option<&str>, sink: Sink<'_>) -> Result<(), Failure> {
    let mut values = serde_json::Deserializer::from_str(document).into_iter::<&RawValue>();
    let first = values.next().transpose().map_err(broken)?.map(RawValue::get).unwrap_or_default();
    let second = values.next().transpose().map_err(broken)?;
    let elements = if second.is_none() { elements(first) } else { None };
    if let (Some(elements), Err(_)) = (elements, row::of_json(first, key_field)) {
        return each(elements.into_iter().map(|element| Ok(element.get())), key_field, sink);
    }
    let rest = second.into_iter().map(Ok).chain(values).map(|value| value.map(RawValue::get));
    each([Ok(first)].into_iter().chain(rest), key_field, sink)
}

fn each<'a>(
    rows: impl Iterator<Item = serde_json::Result<&'a str>>,
    key_field: Option<&str>,
    sink: Sink<'_>,
) -> Result<(), Failure> {
    for (text, number) in rows.zip(1..) {
        let row = row::of_json(text.map_err(broken)?, key_field);
        if !sink(Record { place: Place::Element(number), row }) {
            break;
        }
    }
    Ok(())
}

/// The elements of the only array in an object.
fn elements(text: &str) -> Option<Vec<&RawValue>> {
    let object: Object<'_> = serde_json::from_str(text).ok()?;
    let mut arrays = object.values().filter_map(|value| serde_json::from_str(value.get()).ok());
    match (arrays.next(), arrays.next()) {
        (Some(elements), None) => Some(elements),
        (_, _) => None,
    }
}

/// A document that can't be read on.
fn broken(error: serde_json::Error) -> Failure {
    let what =
        if error.is_eof() { "the JSON document ends too early" } else { "the JSON document is broken" };
    Failure::usage(format!("{what}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_past_the_limit_is_refused_not_cut() {
        assert_eq!(whole("{\n}".as_bytes(), 3).unwrap(), "{\n}");
        let refused = whole("{\n}\n".as_bytes(), 3).unwrap_err();
        assert!(refused.line.contains("JSON lines"), "{refused}");
    }
}
