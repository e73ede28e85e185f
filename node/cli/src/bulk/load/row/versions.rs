//! Parses the field `versions`, in which `anser export` lists a key's siblings or its collection, with
//! their expiry times, and the field `revision` next to it.
//!
//! Unlike in a row, an unknown field of a version is an error. It may be an addition of a later release,
//! or a misspelled expiry, and ignoring either would lose data.

use super::{Object, value_of};
use crate::bulk::saved::Piece;
use crate::bulk::writer::Content;
use anser_client::types::StoredCollection;
use anser_client::{Revision, StoredValue};
use anser_model::state::SIBLINGS_MAX;
use anser_model::types::operation::Kind;
use serde_json::value::RawValue;

const FIELDS: [&str; 4] = ["value", "value_base64", "content_type", "expires_at_ms"];
const COLLECTION_FIELDS: [&str; 5] = ["type", "items", "expires_at_ms", "offset", "last"];
/// The content types that a read reports. They follow from the bytes, so no other can be stored.
const CONTENT_TYPES: [&str; 2] = ["text/plain", "application/octet-stream"];
/// Earlier expiry times (before March 1973) are taken to be in seconds, or to be durations.
const EXPIRY_MS_MIN: u64 = 100_000_000_000;

/// Parses an array of versions. Its errors take precedence over that of the row's revision.
pub(super) fn parse(array: &RawValue, revision: Result<Option<Revision>, String>) -> Result<Content, String> {
    let objects: Vec<Object<'_>> =
        serde_json::from_str(array.get()).map_err(|_| "versions must be an array of objects")?;
    if !(1..=SIBLINGS_MAX).contains(&objects.len()) {
        return Err(format!("a key must have 1 to {SIBLINGS_MAX} versions, not {}", objects.len()));
    }
    let mut strings = Vec::new();
    let mut collections = Vec::new();
    for (object, number) in objects.iter().zip(1..) {
        let parsed = match object.has("type") || object.has("items") {
            true => collection(object).map(|collection| collections.push((collection, piece(object)))),
            false => version(object).map(|version| strings.push(version)),
        };
        parsed.map_err(|reason| format!("version {number}: {reason}"))?;
    }
    Ok(match collections.into_iter().next() {
        Some((collection, piece)) => {
            Content::Collection { collection, hidden: objects.len() - 1, revision: revision?, piece: piece? }
        }
        None => Content::Versions(strings, revision?),
    })
}

fn collection(object: &Object<'_>) -> Result<StoredCollection, String> {
    if let Some(name) = object.names().find(|name| !COLLECTION_FIELDS.contains(name)) {
        return Err(format!("unknown field {name:?}; a collection has {}", COLLECTION_FIELDS.join(", ")));
    }
    let name = object.get("type")?.and_then(|raw| serde_json::from_str::<String>(raw.get()).ok());
    let name = name.unwrap_or_default();
    let shape = match Kind::from_name(&name) {
        Some(Kind::Set | Kind::List) => "strings",
        Some(Kind::Map) => "[field, value] pairs of strings",
        Some(Kind::SortedSet) => "[member, score] pairs of a string and a number",
        Some(Kind::Stream) => "objects as `anser export` writes them",
        Some(Kind::String) | None => {
            return Err("type must be map, set, sorted_set, list or stream".to_owned());
        }
    };
    let items = object.get("items")?.ok_or("missing field \"items\"")?;
    let mut collection = StoredCollection::from_json(&format!(r#"{{"type":"{name}","items":{items}}}"#))
        .ok_or_else(|| {
            format!(r#"the items of a {name} must be an array of {shape}; write bytes as {{"base64":…}}"#)
        })?;
    if collection.elements().is_empty() {
        return Err(format!("a {name} must have at least one item"));
    }
    collection.expires_at_ms = expiry_of(object)?;
    Ok(collection)
}

/// Parses the place of a collection's items, if they are a part of a large one.
fn piece(object: &Object<'_>) -> Result<Option<Piece>, String> {
    let field = |name| object.get(name).map(|raw| raw.map(RawValue::get).filter(|text| *text != "null"));
    match (field("offset")?.map(str::parse), field("last")?.map(str::parse)) {
        (None, None) => Ok(None),
        (Some(Ok(offset)), Some(Ok(is_last))) => Ok(Some(Piece { offset, is_last })),
        _ => Err("a piece of a collection needs both offset, an integer, and last, a boolean".to_owned()),
    }
}

fn expiry_of(object: &Object<'_>) -> Result<Option<u64>, String> {
    Ok(object.get("expires_at_ms")?.filter(|raw| raw.get() != "null").map(expiry).transpose()?)
}

/// Parses the revision of a row with `versions`. A number is refused, since many tools round it.
pub(super) fn revision(row: &Object<'_>) -> Result<Option<Revision>, String> {
    let Some(raw) = row.get("revision")?.filter(|raw| raw.get() != "null") else { return Ok(None) };
    let revision = serde_json::from_str::<String>(raw.get()).ok().and_then(|text| text.parse().ok());
    let invalid = "revision must be a string of decimal digits, as `anser export` writes it; a number may have \
                   been rounded";
    revision.map(Some).ok_or_else(|| invalid.to_owned())
}

fn version(object: &Object<'_>) -> Result<StoredValue, String> {
    if let Some(name) = object.names().find(|name| !FIELDS.contains(name)) {
        return Err(format!("unknown field {name:?}; this release reads {}", FIELDS.join(", ")));
    }
    let is_known = |raw: &RawValue| {
        let name = serde_json::from_str::<Option<String>>(raw.get());
        name.is_ok_and(|name| name.is_none_or(|name| CONTENT_TYPES.contains(&name.as_str())))
    };
    if !object.get("content_type")?.is_none_or(is_known) {
        return Err(format!("content_type must be {}", CONTENT_TYPES.join(" or ")));
    }
    let expires_at_ms = expiry_of(object)?;
    let value = value_of(object)?.ok_or("missing field \"value\"")?;
    Ok(StoredValue::new(value, expires_at_ms))
}

/// Parses an expiry time. Data frames write the integers of a column with gaps as `1900000000000.0`.
fn expiry(raw: &RawValue) -> Result<u64, &'static str> {
    let at_ms = raw.get().strip_suffix(".0").unwrap_or(raw.get()).parse().ok();
    let at_ms = at_ms.filter(|at_ms| *at_ms >= EXPIRY_MS_MIN);
    at_ms.ok_or("expires_at_ms must be an integer: the milliseconds since 1970, such as 1900000000000")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bulk::export;
    use crate::bulk::load::record::InputRecord;
    use crate::bulk::load::row;
    use crate::bulk::load::source::{self, ParseOptions};
    use crate::bulk::saved::SavedKey;
    use crate::bulk::writer::ImportRow;
    use anser_client::Key;
    use bytes::Bytes;

    fn rows(mut text: &[u8]) -> Vec<Result<ImportRow, String>> {
        let mut rows = Vec::new();
        let mut sink = |record: InputRecord| {
            rows.push(record.row);
            true
        };
        source::read(&mut text, &ParseOptions::default(), &mut Vec::new(), &mut sink).unwrap();
        rows
    }

    fn exported(
        key: &Key,
        versions: &[StoredValue],
        revision: Option<Revision>,
    ) -> Vec<Result<ImportRow, String>> {
        let saved = SavedKey {
            key: key.clone(),
            versions: versions.to_vec(),
            collections: Vec::new(),
            revision,
            piece: None,
        };
        let mut line = Vec::new();
        export::row::append(&mut line, &saved, true).unwrap();
        rows(&line)
    }

    fn plain(key: &'static str, value: &'static str) -> Result<ImportRow, String> {
        Ok(ImportRow { key: Key::new(key).unwrap(), content: Content::Value(Bytes::from(value)) })
    }

    #[test]
    fn exported_rows_are_read_back_exactly() {
        let deep = "[".repeat(500) + &"]".repeat(500);
        let texts = [
            "",
            " ",
            "1.0",
            "null",
            "\"quoted\"",
            "{\"a\" :\t1.50}",
            " {}",
            "{} ",
            "{\n}",
            "{} {}",
            "[1,",
            &deep,
            "[{\"key\":\"a\",\"value\":1}]",
            "[\"\\ud800\"]",
            "\u{feff}é\r\n",
            "\0\u{9b}",
            "\u{2028}",
        ];
        let samples = texts.iter().map(|text| text.as_bytes()).chain([&b"\xff\xfe"[..]]);
        for sample in samples.map(Bytes::copy_from_slice) {
            let key = Key::new(sample.clone()).unwrap_or(Key::new("k").unwrap());
            let read_back = |versions: &[StoredValue]| exported(&key, versions, None);
            let row = |content| [Ok(ImportRow { key: key.clone(), content })];
            let versions = [None, Some(u64::MAX - 1)].map(|at| StoredValue::new(sample.clone(), at));
            assert_eq!(read_back(&versions[..1]), row(Content::Value(sample.clone())));
            assert_eq!(read_back(&versions[1..]), row(Content::Versions(versions[1..].to_vec(), None)));
            assert_eq!(read_back(&versions), row(Content::Versions(versions.to_vec(), None)));
            let only = &versions[..1];
            let revision = Some(Revision::new(u64::MAX - 1));
            assert_eq!(exported(&key, only, revision), row(Content::Versions(only.to_vec(), revision)));
        }
    }

    #[test]
    fn exported_collections_are_read_back_exactly() {
        let [set, map, scores, list] = [
            r#"{"type":"set","items":["","\u001b\u009b",{"base64":"/w=="}]}"#,
            r#"{"type":"map","items":[["key",{"base64":"/w=="}]]}"#,
            r#"{"type":"sorted_set","items":[["a","-inf"],["b",5e-324],["c",0.30000000000000004],["d","inf"]]}"#,
            r#"{"type":"list","items":["b","a","b"]}"#,
        ]
        .map(|text| StoredCollection::from_json(text).unwrap());
        let mut expiring = list.clone();
        expiring.expires_at_ms = Some(1_900_000_000_000);
        for (collections, versions, revision) in [
            (vec![set.clone()], vec![], None),
            (vec![scores], vec![], Some(Revision::new(7))),
            (vec![expiring], vec![], None),
            (vec![map, set, list], vec![StoredValue::new("7", None)], None),
        ] {
            let saved = SavedKey {
                key: Key::new(&b"\xff"[..]).unwrap(),
                versions,
                collections,
                revision,
                piece: None,
            };
            let mut line = Vec::new();
            export::row::append(&mut line, &saved, true).unwrap();
            assert!(!String::from_utf8_lossy(line.trim_ascii_end()).contains(char::is_control));
            let collection = saved.collections[0].clone();
            let hidden = saved.hidden();
            let content = Content::Collection { collection, hidden, revision, piece: None };
            assert_eq!(rows(&line), [Ok(ImportRow { key: saved.key, content })]);
        }
        let text = r#"{"type":"set","items":["a"]}"#;
        assert_eq!(rows(format!(r#"{{"key":"k","value":{text}}}"#).as_bytes()), [plain("k", text)]);
    }

    #[test]
    fn exported_array_under_a_binary_key_is_not_taken_for_rows() {
        let key = Key::new(&b"\xff"[..]).unwrap();
        for value in ["[]", r#"[{"key":"a","value":1}]"#] {
            let versions = vec![StoredValue::new(value, None)];
            let content = Content::Versions(versions.clone(), None);
            assert_eq!(exported(&key, &versions, None), [Ok(ImportRow { key: key.clone(), content })]);
        }
    }

    #[test]
    fn rows_that_loaded_before_export_existed_keep_their_meaning() {
        let extra = r#""versions":[{"value":"b"}],"key_base64":"Yg==","expires_at_ms":1,"content_type":7,"revision":2"#;
        let row = format!(r#"{{"key":"k","value":"a",{extra},{extra}}}"#);
        assert_eq!(rows(row.as_bytes()), [plain("k", "a")]);
        let whole = r#"{"key":"k","versions":[{"value":"b"}]}"#;
        assert_eq!(row::of_json(whole, Some("key")), plain("k", whole));
        assert!(row::of_json(r#"{"key_base64":"Yg==","value":1}"#, Some("key")).is_err());
        for wrapper in [
            r#"{"key":"k","versions":[{"key":"a","value":"b"}]}"#,
            r#"{"key_base64":"Yg==","value":[{"key":"a","value":"b"}]}"#,
            "{\n\"key_base64\":\"Yg==\",\n\"value\":1,\n\"rows\":[{\"key\":\"a\",\"value\":\"b\"}]\n}",
        ] {
            assert_eq!(rows(wrapper.as_bytes()), [plain("a", "b")], "{wrapper}");
        }
        assert_eq!(rows(br#"{"key":"k","versions":[]}"#), []);
    }

    #[test]
    fn expiry_survives_a_data_frame() {
        let row = br#"{"key":"k","versions":[{"value":"a","expires_at_ms":1900000000000.0},{"value":"b","expires_at_ms":null}],"revision":null}"#;
        let versions = vec![StoredValue::new("a", Some(1_900_000_000_000)), StoredValue::new("b", None)];
        assert_eq!(rows(row).remove(0).unwrap().content, Content::Versions(versions, None));
    }

    #[test]
    fn invalid_versions_are_explained() {
        let many = format!("[{}]", [r#"{"value":1}"#; SIBLINGS_MAX + 1].join(","));
        for (versions, expected) in [
            ("7", "array of objects"),
            (&many, "1 to 64 versions, not 65"),
            (r#"[{"value":1},{}]"#, "version 2: missing field"),
            (r#"[{"type":"set","value":1}]"#, "unknown field \"value\""),
            (r#"[{"type":"hash","items":[]}]"#, "type must be map"),
            (r#"[{"type":"stream","items":[{"id":"1-0","fields":[]}]}]"#, "array of objects"),
            (r#"[{"type":"set"}]"#, "missing field \"items\""),
            (r#"[{"type":"set","items":[]}]"#, "at least one item"),
            (r#"[{"type":"list","items":[1]}]"#, "array of strings"),
            (r#"[{"type":"sorted_set","items":[["a","nan"]]}]"#, "[member, score]"),
            (r#"[{"value":1,"content_type":"image/png"}]"#, "text/plain or"),
            (r#"[{"value":1,"expires_at_ms":"1900000000000"}]"#, "integer"),
            (r#"[{"value":1,"expires_at_ms":1900000000}]"#, "milliseconds"),
            (r#"[{"value":1}],"revision":72057594037927940"#, "may have been rounded"),
            (r#"[{"value":1}],"revision":"7.2e16""#, "decimal digits"),
        ] {
            let reason =
                rows(format!(r#"{{"key":"k","versions":{versions}}}"#).as_bytes()).remove(0).unwrap_err();
            assert!(reason.contains(expected), "{versions}: {reason}");
        }
    }
}
