//! Reads rows from JSON Lines or from a JSON document.
//!
//! A document is an array, an object that contains exactly one array, or a sequence of multi-line objects as
//! `jq` prints them. JSON Lines and arrays are streamed and may have any size. Other documents are held in
//! memory, up to a limit.

mod array;

use super::lines::{Line, Lines, unreadable};
use super::record::{InputPosition, InputRecord, Sink};
use super::row::{self, Object};
use crate::failure::Failure;
use serde_json::value::RawValue;
use std::io::Read;

/// Maximum size of a document that is not an array.
const DOCUMENT_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// Passes each row to `sink`.
pub(super) fn read(mut lines: Lines<'_>, key_field: Option<&str>, sink: Sink<'_>) -> Result<(), Failure> {
    let first = lines.first_byte()?;
    if first == Some(b'[') {
        return array::read(lines.rest(), key_field, sink);
    }
    if is_document(&mut lines, key_field)? {
        if first != Some(b'{') {
            return Err(Failure::usage("this is not JSON; for a table, pass --format csv"));
        }
        let document = read_all(lines.rest(), DOCUMENT_BYTES_MAX)?;
        return read_document(&document, key_field, sink);
    }
    while let Some(line) = lines.next_non_blank()? {
        let text = line.text().map_err(|reason| format!("{reason}; use value_base64 for binary values"));
        let row = text.and_then(|text| row::of_json(text, key_field));
        if !sink(InputRecord { position: InputPosition::Line(line.number), row }) {
            break;
        }
    }
    Ok(())
}

/// Distinguishes a document from JSON Lines whose first line may be invalid. The input is a document if
/// neither of its first two lines is an object, or if its only line is an object that contains an array.
fn is_document(lines: &mut Lines<'_>, key_field: Option<&str>) -> Result<bool, Failure> {
    let Some(first) = lines.next_non_blank()? else { return Ok(false) };
    let text = first.text().unwrap_or_default();
    if row::of_json(text, key_field).is_ok() && wrapped_rows(text, key_field).is_none() {
        lines.put_back([first].into_iter());
        return Ok(false);
    }
    let second = lines.next_non_blank()?;
    let is_object =
        |line: &Line| line.text().is_ok_and(|text| serde_json::from_str::<Object<'_>>(text).is_ok());
    let is_document = match (is_object(&first), &second) {
        (true, None) => wrapped_rows(text, key_field).is_some(),
        (true, Some(_)) => false,
        (false, None) => false,
        (false, Some(second)) => !is_object(second),
    };
    lines.put_back([Some(first), second].into_iter().flatten());
    Ok(is_document)
}

fn read_all(source: impl Read, bytes_max: u64) -> Result<String, Failure> {
    let mut document = Vec::new();
    source.take(bytes_max + 1).read_to_end(&mut document).map_err(unreadable)?;
    if document.len() as u64 > bytes_max {
        return Err(Failure::usage(format!(
            "the JSON document is larger than {} MiB; use JSON Lines or a top-level array, which may have \
             any size",
            bytes_max / (1024 * 1024)
        )));
    }
    String::from_utf8(document).map_err(|error| {
        let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
        let line = valid.filter(|byte| **byte == b'\n').count() + 1;
        Failure::usage(format!("line {line}: invalid UTF-8; specify the encoding with --encoding"))
    })
}

/// Reads the elements of the document's only array if it is one wrapper object, and otherwise its objects.
fn read_document(document: &str, key_field: Option<&str>, sink: Sink<'_>) -> Result<(), Failure> {
    let mut values = serde_json::Deserializer::from_str(document).into_iter::<&RawValue>();
    let first = values.next().transpose().map_err(syntax_error)?.map(RawValue::get).unwrap_or_default();
    let second = values.next().transpose().map_err(syntax_error)?;
    if second.is_none()
        && let Some(elements) = wrapped_rows(first, key_field)
    {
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
        let row = row::of_json(text.map_err(syntax_error)?, key_field);
        if !sink(InputRecord { position: InputPosition::Element(number), row }) {
            break;
        }
    }
    Ok(())
}

/// The elements of an object's only array, if the object is a wrapper of rows and not itself a row.
fn wrapped_rows<'a>(text: &'a str, key_field: Option<&str>) -> Option<Vec<&'a RawValue>> {
    let object: Object<'_> = serde_json::from_str(text).ok()?;
    let is_row = row::of_json(text, key_field).is_ok();
    if is_row && (key_field.is_some() || object.has("key")) {
        return None;
    }
    let elements = only_array(&object)?;
    let has_key = |element: &&RawValue| {
        serde_json::from_str::<Object<'_>>(element.get()).is_ok_and(|element| element.has("key"))
    };
    // An object that could be either is a wrapper, as it was before rows had `key_base64` and `versions`.
    let is_exported = key_field.is_none() && (is_row || (object.has("key") && object.has("versions")));
    (!is_exported || elements.iter().all(has_key)).then_some(elements)
}

fn only_array<'a>(object: &Object<'a>) -> Option<Vec<&'a RawValue>> {
    let mut arrays = object.values().filter_map(|value| serde_json::from_str(value.get()).ok());
    match (arrays.next(), arrays.next()) {
        (Some(elements), None) => Some(elements),
        (_, _) => None,
    }
}

/// The failure for a syntax error, after which no more rows can be read.
fn syntax_error(error: serde_json::Error) -> Failure {
    let problem =
        if error.is_eof() { "the JSON document is truncated" } else { "the JSON document is invalid" };
    Failure::usage(format!("{problem}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_document_is_refused_not_truncated() {
        assert_eq!(read_all("{\n}".as_bytes(), 3).unwrap(), "{\n}");
        let refused = read_all("{\n}\n".as_bytes(), 3).unwrap_err();
        assert!(refused.line.contains("JSON Lines"), "{refused}");
    }
}
