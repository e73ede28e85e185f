//! Converts a JSON object or a table row into a key and a value. JSON values are stored exactly as written.

mod versions;

use crate::bulk::writer::{Content, ImportRow};
use anser_client::Key;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

const NO_VALUE: &str = "missing field \"value\"; to store whole objects, name the key field with --key-field";

/// A JSON object's fields in their original order, with unparsed values.
pub(super) struct Object<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Object<'a> {
    /// The values of all fields.
    pub fn values(&self) -> impl Iterator<Item = &'a RawValue> {
        self.0.iter().map(|(_, value)| *value)
    }

    /// The names of all fields.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Whether the object has a field.
    pub fn has(&self, field: &str) -> bool {
        self.names().any(|name| name == field)
    }

    /// The value of a field. A duplicate field is ambiguous, and therefore an error.
    pub fn get(&self, name: &str) -> Result<Option<&'a RawValue>, String> {
        let mut named = self.0.iter().filter(|(field, _)| field == name).map(|(_, value)| *value);
        match (named.next(), named.next()) {
            (found, None) => Ok(found),
            (_, Some(_)) => Err(format!("duplicate field {name:?}")),
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Object<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields;

        impl<'de> Visitor<'de> for Fields {
            type Value = Vec<(String, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(fields)
            }
        }

        deserializer.deserialize_map(Fields).map(Object)
    }
}

/// Parses a JSON object. With `key_field`, the whole object is the value. Otherwise the object must have
/// `key` or else `key_base64`, and `value`, `value_base64` or else `versions` with an optional `revision`.
///
/// `key_base64` and `versions` count only in rows that would be invalid without them, because files written
/// for earlier releases may use these names for fields that are ignored.
pub(super) fn of_json(text: &str, key_field: Option<&str>) -> Result<ImportRow, String> {
    let text = text.trim();
    let object: Object<'_> = serde_json::from_str(text).map_err(|error| {
        let reason = error.to_string().replace(" at line 1 column ", " at column ");
        format!("not a JSON object: {reason}")
    })?;
    if let Some(field) = key_field {
        let content = Content::Value(Bytes::copy_from_slice(text.as_bytes()));
        return Ok(ImportRow { key: key_of(&object, field)?, content });
    }
    let binary_key = if object.has("key") { None } else { object.get("key_base64")? };
    let key = match binary_key {
        Some(raw) => Key::new(decode_base64("key_base64", raw)?).map_err(|error| error.to_string())?,
        None => key_of(&object, "key")?,
    };
    let content = match value_of(&object)? {
        Some(value) => Content::Value(value),
        None => versions::parse(object.get("versions")?.ok_or(NO_VALUE)?, versions::revision(&object))?,
    };
    Ok(ImportRow { key, content })
}

/// Builds a row from a table's named fields. The value is a JSON object of the fields, in column order.
pub(super) fn of_table<'a>(
    fields: impl Iterator<Item = (&'a str, &'a str)>,
    key: &str,
) -> Result<ImportRow, String> {
    let quote = |text: &str| serde_json::to_string(text).map_err(|error| error.to_string());
    let mut value = String::from("{");
    for (name, field) in fields {
        if value.len() > 1 {
            value.push(',');
        }
        value.push_str(&quote(name)?);
        value.push(':');
        value.push_str(&quote(field)?);
    }
    value.push('}');
    Ok(ImportRow { key: parse_key(key)?, content: Content::Value(Bytes::from(value)) })
}

fn key_of(object: &Object<'_>, field: &str) -> Result<Key, String> {
    let raw = object.get(field)?.ok_or_else(|| {
        match object.0.iter().map(|(name, _)| name).find(|name| same_name(name, field)) {
            Some(name) => {
                format!("missing field {field:?}, but found {name:?}; case and spaces are significant")
            }
            None => format!("missing field {field:?}; name the key field with --key-field"),
        }
    })?;
    let text = raw.get();
    if text.starts_with('"') {
        parse_key(&serde_json::from_str::<String>(text).map_err(|error| error.to_string())?)
    } else if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        parse_key(text)
    } else {
        Err(format!("the key field {field:?} must be a string or a number"))
    }
}

/// Whether two names are equal apart from case and surrounding spaces.
pub(super) fn same_name(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

fn parse_key(text: &str) -> Result<Key, String> {
    Key::new(text.as_bytes().to_vec()).map_err(|error| error.to_string())
}

/// The value in the field `value` or `value_base64`, if there is one.
pub(super) fn value_of(object: &Object<'_>) -> Result<Option<Bytes>, String> {
    match (object.get("value")?, object.get("value_base64")?) {
        (Some(_), Some(_)) => Err("the row has both value and value_base64".to_owned()),
        (None, None) => Ok(None),
        (Some(raw), None) if raw.get().starts_with('"') => {
            let text: String = serde_json::from_str(raw.get()).map_err(|error| error.to_string())?;
            Ok(Some(Bytes::from(text)))
        }
        (Some(raw), None) => Ok(Some(Bytes::copy_from_slice(raw.get().as_bytes()))),
        (None, Some(raw)) => decode_base64("value_base64", raw).map(Some),
    }
}

fn decode_base64(field: &str, raw: &RawValue) -> Result<Bytes, String> {
    let text: String = serde_json::from_str(raw.get()).map_err(|_| format!("{field} must be a string"))?;
    STANDARD.decode(text).map(Bytes::from).map_err(|error| format!("{field}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(row: Result<ImportRow, String>) -> (String, String) {
        let row = row.unwrap();
        (row.key.to_string(), String::from_utf8(row.content.values()[0].to_vec()).unwrap())
    }

    fn expect(key: &str, value: &str) -> (String, String) {
        (key.to_owned(), value.to_owned())
    }

    #[test]
    fn strings_are_stored_as_text_and_other_values_verbatim() {
        for (text, key, value) in [
            (r#"{"key":"a","value":"h\u00e9"}"#, "a", "hé"),
            (r#"{"key":"a","value":{"x" : 1.50}}"#, "a", r#"{"x" : 1.50}"#),
            (r#"{"value":null,"key":7}"#, "7", "null"),
            (r#"{"key":"a","value_base64":"aGk="}"#, "a", "hi"),
        ] {
            assert_eq!(pair(of_json(text, None)), expect(key, value), "{text}");
        }
    }

    #[test]
    fn with_a_key_field_the_object_is_the_value() {
        let text = r#" {"alpha_2":"AW", "name" : "Aruba"} "#;
        assert_eq!(pair(of_json(text, Some("alpha_2"))), expect("AW", text.trim()));
    }

    #[test]
    fn invalid_rows_are_explained() {
        for (text, expected) in [
            ("{", "not a JSON object"),
            ("[1]", "not a JSON object"),
            (r#"{"value":1}"#, "--key-field"),
            (r#"{"key":"a"}"#, "--key-field"),
            (r#"{"key":"","value":1}"#, "empty"),
            (r#"{"key":[],"value":1}"#, "must be a string or a number"),
            (r#"{"key":"a","value_base64":"?"}"#, "value_base64"),
            (r#"{"key":"a","value_base64":"","value":1}"#, "both"),
            (r#"{"key":"a","value":1,"key":"b"}"#, "duplicate field"),
            (r#"{"Key ":"a","value":1}"#, "but found \"Key \""),
        ] {
            let reason = of_json(text, None).unwrap_err();
            assert!(reason.contains(expected), "{text}: {reason}");
        }
    }

    #[test]
    fn table_row_becomes_an_object_in_column_order() {
        let row = of_table([("b", "1"), ("a", "x\"y")].into_iter(), "1");
        assert_eq!(pair(row), expect("1", r#"{"b":"1","a":"x\"y"}"#));
    }
}
