//! Formats a key as the JSON line from which `anser load` restores it.
//!
//! `load` has always ignored unknown fields next to `key` and `value`, and must continue to. Expiry,
//! siblings, collections and revisions therefore use a row without `value`, which no earlier release accepts.

use crate::bulk::saved::{Piece, SavedKey};
use crate::output::json::{self, CollectionJson, content_type};
use anser_client::StoredValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::value::RawValue;

#[derive(Serialize)]
struct ExportRow<'a> {
    #[serde(flatten)]
    key: RowKey<'a>,
    #[serde(flatten)]
    content: Content<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum RowKey<'a> {
    Key(&'a str),
    KeyBase64(String),
}

#[derive(Serialize)]
#[serde(untagged)]
enum Content<'a> {
    Plain(Version<'a>),
    Exact {
        versions: Vec<AnyVersion<'a>>,
        /// A string, since revisions exceed the integers that JavaScript and jq hold exactly.
        #[serde(skip_serializing_if = "Option::is_none")]
        revision: Option<String>,
    },
}

#[derive(Serialize)]
#[serde(untagged)]
enum AnyVersion<'a> {
    Collection {
        #[serde(flatten)]
        collection: CollectionJson,
        /// Releases before 0.4.0 refuse its fields, and so cannot mistake a piece for the whole.
        #[serde(flatten)]
        piece: Option<Piece>,
    },
    String(Version<'a>),
}

#[derive(Serialize)]
struct Version<'a> {
    #[serde(flatten)]
    value: Value<'a>,
    content_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
}

#[derive(Serialize)]
enum Value<'a> {
    #[serde(rename = "value")]
    Json(&'a RawValue),
    #[serde(rename = "value")]
    Text(&'a str),
    #[serde(rename = "value_base64")]
    Binary(String),
}

/// Appends a key's line to `out`. `allows_plain` states whether an ordinary write to the keyspace replaces
/// the key and adds no expiry; only then does a row with `value` reproduce it.
pub(crate) fn append(
    out: &mut Vec<u8>,
    SavedKey { key, versions, collections, revision, piece }: &SavedKey,
    allows_plain: bool,
) -> serde_json::Result<()> {
    let key = text_of(key.as_bytes())
        .map_or_else(|| RowKey::KeyBase64(STANDARD.encode(key.as_bytes())), RowKey::Key);
    // Alone in a file, a row without `key` whose value is an array would be read as a wrapper of rows.
    let is_ambiguous = |value: &[u8]| matches!(key, RowKey::KeyBase64(_)) && value.starts_with(b"[");
    let content = match (collections.as_slice(), versions.as_slice(), revision) {
        ([], [only], None) if allows_plain && only.expires_at_ms.is_none() && !is_ambiguous(&only.value) => {
            Content::Plain(version(only))
        }
        _ => {
            let collections = collections
                .iter()
                .map(|one| Ok(AnyVersion::Collection { collection: json::collection(one)?, piece: *piece }));
            let strings = versions.iter().map(|one| Ok(AnyVersion::String(version(one))));
            let versions = collections.chain(strings).collect::<serde_json::Result<_>>()?;
            Content::Exact { versions, revision: revision.map(|revision| revision.to_string()) }
        }
    };
    serde_json::to_writer(&mut *out, &ExportRow { key, content })?;
    out.push(b'\n');
    Ok(())
}

fn version(stored: &StoredValue) -> Version<'_> {
    let value = match text_of(&stored.value) {
        Some(text) => embeddable(text).map_or(Value::Text(text), Value::Json),
        None => Value::Binary(STANDARD.encode(&stored.value)),
    };
    Version { value, content_type: content_type(&stored.value), expires_at_ms: stored.expires_at_ms }
}

/// The bytes as text, unless they are not UTF-8 or have control characters besides tabs and line breaks. JSON
/// would pass some of those to a terminal, and expand others sixfold, past the line limit of `load`.
fn text_of(bytes: &[u8]) -> Option<&str> {
    let is_control = |char: char| char.is_control() && !matches!(char, '\t' | '\n' | '\r');
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains(is_control))
}

/// The text as JSON, if it is an object or array that fits on the line exactly as it is.
fn embeddable(text: &str) -> Option<&RawValue> {
    let is_candidate =
        text.starts_with(['{', '[']) && text.ends_with(['}', ']']) && !text.contains(['\n', '\r']);
    if is_candidate { serde_json::from_str(text).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_client::{Key, Revision};

    fn line(key: &'static [u8], versions: &[(&'static [u8], Option<u64>)], allows_plain: bool) -> String {
        let versions: Vec<_> = versions.iter().map(|(value, at)| StoredValue::new(*value, *at)).collect();
        text(
            &SavedKey {
                key: Key::new(key).unwrap(),
                versions,
                collections: Vec::new(),
                revision: None,
                piece: None,
            },
            allows_plain,
        )
    }

    fn text(saved: &SavedKey, allows_plain: bool) -> String {
        let mut out = Vec::new();
        append(&mut out, saved, allows_plain).unwrap();
        String::from_utf8(out).unwrap().strip_suffix('\n').unwrap().to_owned()
    }

    #[test]
    fn rows_have_their_golden_text() {
        assert_eq!(
            line(b"a", &[(b"two\nlines", None)], true),
            r#"{"key":"a","value":"two\nlines","content_type":"text/plain"}"#
        );
        assert_eq!(
            line(b"a", &[(br#"{"n" : 1.50}"#, None)], true),
            r#"{"key":"a","value":{"n" : 1.50},"content_type":"text/plain"}"#
        );
        assert_eq!(
            line(b"\xff", &[(b"\xfe", None)], true),
            r#"{"key_base64":"/w==","value_base64":"/g==","content_type":"application/octet-stream"}"#
        );
        assert_eq!(
            line(b"a", &[(b"1", Some(9)), (b"\x1b[2J", None)], true),
            concat!(
                r#"{"key":"a","versions":[{"value":"1","content_type":"text/plain","expires_at_ms":9},"#,
                r#"{"value_base64":"G1sySg==","content_type":"text/plain"}]}"#
            )
        );
        assert_eq!(
            line(b"a", &[(b"", None)], false),
            r#"{"key":"a","versions":[{"value":"","content_type":"text/plain"}]}"#
        );
        let versions = vec![StoredValue::new("1", None)];
        let revision = Some(Revision::new((1 << 56) + 1));
        assert_eq!(
            text(
                &SavedKey {
                    key: Key::new("a").unwrap(),
                    versions,
                    collections: Vec::new(),
                    revision,
                    piece: None
                },
                true
            ),
            r#"{"key":"a","versions":[{"value":"1","content_type":"text/plain"}],"revision":"72057594037927937"}"#
        );
    }
}
