//! The JSON documents that the HTTP API and the command line share. Their comments appear in the OpenAPI
//! description.
//!
//! Invariant: programs rely on these documents, so fields may be added but never renamed.

use super::json_text::{Document, ValueJson};
use anser_model::{DotAuthor, InstanceId, Key, KeyspaceName, NodeId};
use anser_proto::client::{GetReceipt, PutReceipt, ShownVersion};
use anser_proto::feed::read::FeedPosition;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::ops::Range;
use utoipa::ToSchema;

const TEXT: &str = "text/plain";
const BINARY: &str = "application/octet-stream";

/// The acknowledgement of a put or delete.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Written)]
pub struct WrittenJson {
    /// The causal context of the write. Absent after a write with a condition.
    #[serde(skip_serializing_if = "String::is_empty")]
    context: String,
    /// The new revision, after a put in a linearizable keyspace. A string, since it exceeds 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    receipt: PutReceiptJson,
    /// After `anser del`, the number of surviving versions, if it could be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    left: Option<usize>,
}

/// The nodes that had acknowledged a write.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PutReceipt)]
struct PutReceiptJson {
    /// The number of replicas of the key.
    replicas: u8,
    /// The replicas that had stored the write durably.
    durable: u8,
    /// The fallback nodes that had stored it as a hint.
    fallbacks: u8,
    /// The ring version.
    step: u64,
    /// The consistency level that was met.
    consistency: String,
    /// On the command line, the data centre that served.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    site: Option<String>,
}

/// The state of a key.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Found)]
pub struct FoundJson {
    keyspace: String,
    key: String,
    /// Whether the key exists.
    found: bool,
    /// Its value, or several siblings.
    versions: Vec<VersionJson>,
    /// The causal context. A write with it supersedes exactly these versions.
    context: String,
    /// The revision of a key that exists in a linearizable keyspace. A string, since it exceeds 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    receipt: GetReceiptJson,
}

/// The nodes that answered a read.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = GetReceipt)]
struct GetReceiptJson {
    /// The number of replicas of the key.
    replicas: u8,
    /// The replicas that answered.
    answered: u8,
    /// The fallback nodes that answered.
    fallbacks: u8,
    /// The ring version.
    step: u64,
    /// The consistency level that was met.
    consistency: String,
    /// On the command line, the data centre that served.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(ignore)]
    site: Option<String>,
}

/// One version of a key.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Version)]
pub(super) struct VersionJson {
    /// The value, or null if it is not UTF-8.
    #[schema(value_type = Option<String>)]
    value: Option<ValueJson>,
    #[schema(value_type = String)]
    value_base64: ValueJson,
    content_type: &'static str,
    /// Unix time in milliseconds.
    written_at_ms: u64,
    /// Unix time in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    /// The unique ID of the write.
    dot: String,
}

/// A map, set, sorted set, list or stream.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Collection)]
pub struct CollectionJson {
    r#type: String,
    /// Omitted for a collection of over 4 MiB. A stream has an object for each group, consumer, pending entry
    /// and entry, and one with its last ID.
    #[schema(value_type = Option<Vec<serde_json::Value>>)]
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<Box<RawValue>>,
    /// The number of items, if they are omitted. A stream counts each pending entry twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
    /// Unix time in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
}

/// A key of a scan or a range.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Item)]
pub struct EntryJson {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key, if it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    versions: Vec<VersionJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    collections: Vec<CollectionJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
}

/// A key of a watched range that is new, has changed, or was removed.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Change)]
pub struct ChangeJson {
    keyspace: String,
    key: String,
    /// The exact key, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// Whether the key exists.
    found: bool,
    versions: Vec<VersionJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
}

/// An event of a change feed.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
#[schema(as = FeedEvent)]
pub enum FeedEventJson {
    /// A key was written or deleted.
    Change(FeedChangeJson),
    /// A range was reported in full.
    Resync(ResyncJson),
}

/// The latest state of a key in a change feed.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = FeedChange)]
pub struct FeedChangeJson {
    #[serde(flatten)]
    change: ChangeJson,
    /// The key's place in the ranges of resyncs. Positions are compared as strings.
    position: String,
}

/// Tells a consumer to delete its keys in a range of positions, except those that the batch has reported.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Resync)]
pub struct ResyncJson {
    /// Always `resync`.
    event: &'static str,
    /// The inclusive lower bound.
    from: String,
    /// The exclusive upper bound.
    to: String,
}

impl FeedEventJson {
    /// `versions` is empty for a deleted key.
    pub fn change(
        keyspace: &KeyspaceName,
        key: &Key,
        versions: &[ShownVersion],
        position: &FeedPosition,
    ) -> FeedEventJson {
        let change = ChangeJson::new(keyspace, key, versions);
        FeedEventJson::Change(FeedChangeJson { change, position: position.to_string() })
    }

    /// The event that follows the keys of a resynchronized range.
    pub fn resync(Range { start, end }: &Range<FeedPosition>) -> FeedEventJson {
        FeedEventJson::Resync(ResyncJson { event: "resync", from: start.to_string(), to: end.to_string() })
    }
}

impl WrittenJson {
    /// `context` is empty if the write has none.
    pub fn new(
        context: String,
        revision: Option<u64>,
        receipt: PutReceipt,
        left: Option<usize>,
    ) -> WrittenJson {
        let PutReceipt { replicas, durable, fallbacks, step, level } = receipt;
        let consistency = level.to_string();
        let receipt = PutReceiptJson { replicas, durable, fallbacks, step: step.0, consistency, site: None };
        WrittenJson { context, revision: revision.as_ref().map(u64::to_string), receipt, left }
    }

    /// Names the data centre that served in the receipt.
    pub fn served_by(mut self, site: &str) -> WrittenJson {
        self.receipt.site = Some(site.to_owned());
        self
    }
}

impl FoundJson {
    /// The document of a read.
    pub fn new(
        keyspace: &KeyspaceName,
        key: &Key,
        versions: &[ShownVersion],
        context: &str,
        receipt: GetReceipt,
    ) -> FoundJson {
        let GetReceipt { replicas, answered, fallbacks, step, level } = receipt;
        let consistency = level.to_string();
        let receipt = GetReceiptJson { replicas, answered, fallbacks, step: step.0, consistency, site: None };
        let ChangeJson { keyspace, key, found, versions, revision, .. } =
            ChangeJson::new(keyspace, key, versions);
        FoundJson { keyspace, key, found, versions, context: context.to_owned(), revision, receipt }
    }

    /// Names the data centre that served in the receipt.
    pub fn served_by(mut self, site: &str) -> FoundJson {
        self.receipt.site = Some(site.to_owned());
        self
    }
}

impl ChangeJson {
    /// `versions` is empty for a removed key.
    pub fn new(keyspace: &KeyspaceName, key: &Key, versions: &[ShownVersion]) -> ChangeJson {
        ChangeJson {
            keyspace: keyspace.to_string(),
            key: String::from_utf8_lossy(key.as_bytes()).into_owned(),
            key_base64: base64_unless_text(key),
            found: !versions.is_empty(),
            versions: versions.iter().map(VersionJson::from).collect(),
            revision: revision_of(versions).as_ref().map(u64::to_string),
        }
    }
}

impl EntryJson {
    /// Without values, all arguments but the key are empty.
    pub fn new(
        key: &Key,
        versions: &[ShownVersion],
        collections: Vec<CollectionJson>,
        revision: Option<u64>,
    ) -> EntryJson {
        EntryJson {
            key: text(key.as_bytes()),
            key_base64: base64_unless_text(key),
            versions: versions.iter().map(VersionJson::from).collect(),
            collections,
            revision: revision.as_ref().map(u64::to_string),
        }
    }
}

impl CollectionJson {
    /// A collection that is too large to be listed.
    pub fn large(type_name: &str, length: u64, expires_at_ms: Option<u64>) -> CollectionJson {
        CollectionJson { r#type: type_name.to_owned(), items: None, length: Some(length), expires_at_ms }
    }

    /// A collection with a placeholder for its items, which the caller writes.
    pub(super) fn without_items(type_name: &str, expires_at_ms: Option<u64>) -> CollectionJson {
        let items = Some(RawValue::NULL.to_owned());
        CollectionJson { r#type: type_name.to_owned(), items, length: None, expires_at_ms }
    }

    /// Takes a collection's JSON rendering. Also escapes the control characters that JSON allows in strings,
    /// since they may reach a terminal.
    pub fn new(rendering: &str, expires_at_ms: Option<u64>) -> serde_json::Result<CollectionJson> {
        let mut text = String::new();
        for character in rendering.chars() {
            match character.is_control() {
                true => text.push_str(&format!("\\u{:04x}", u32::from(character))),
                false => text.push(character),
            }
        }
        Ok(CollectionJson { expires_at_ms, ..serde_json::from_str(&text)? })
    }
}

impl From<&ShownVersion> for VersionJson {
    fn from(version: &ShownVersion) -> VersionJson {
        let value = ValueJson::text(&version.value);
        VersionJson {
            content_type: if value.is_some() { TEXT } else { BINARY },
            value,
            value_base64: ValueJson::Base64(version.value.clone()),
            written_at_ms: version.written_at_ms,
            expires_at_ms: version.expires_at_ms,
            dot: version.dot.to_string(),
        }
    }
}

impl Document for VersionJson {
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson> {
        self.value.iter_mut().chain([&mut self.value_base64])
    }
}

impl Document for FoundJson {
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson> {
        self.versions.iter_mut().flat_map(Document::values)
    }
}

impl Document for ChangeJson {
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson> {
        self.versions.iter_mut().flat_map(Document::values)
    }
}

impl Document for FeedEventJson {
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson> {
        let change = match self {
            FeedEventJson::Change(event) => Some(&mut event.change),
            FeedEventJson::Resync(_) => None,
        };
        change.into_iter().flat_map(Document::values)
    }
}

impl Document for EntryJson {
    fn values(&mut self) -> impl Iterator<Item = &mut ValueJson> {
        self.versions.iter_mut().flat_map(Document::values)
    }
}

/// A value's content type. None is stored; it follows from the bytes.
pub fn content_type(value: &[u8]) -> &'static str {
    if std::str::from_utf8(value).is_ok() { TEXT } else { BINARY }
}

/// The revision of a key that exists in a linearizable keyspace, where a dot has no author.
pub(super) fn revision_of(versions: &[ShownVersion]) -> Option<u64> {
    let dot = versions.first()?.dot;
    (dot.actor == DotAuthor { node: NodeId([0; 16]), life: InstanceId(0) }).then_some(dot.counter)
}

fn text(bytes: &[u8]) -> Option<String> {
    std::str::from_utf8(bytes).ok().map(str::to_owned)
}

fn base64_unless_text(key: &Key) -> Option<String> {
    std::str::from_utf8(key.as_bytes()).is_err().then(|| STANDARD.encode(key.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::{Dot, DotAuthor, InstanceId, Level, NodeId, RingVersion};
    use bytes::Bytes;

    fn version(value: &'static [u8]) -> ShownVersion {
        let dot = Dot { actor: DotAuthor { node: NodeId([0xab; 16]), life: InstanceId(7) }, counter: 3 };
        ShownVersion { value: Bytes::from_static(value), dot, written_at_ms: 5, expires_at_ms: None }
    }

    fn found(versions: &[ShownVersion]) -> FoundJson {
        let receipt =
            GetReceipt { replicas: 3, answered: 2, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
        FoundJson::new(&KeyspaceName::default(), &Key::new("k").unwrap(), versions, "tok", receipt)
    }

    #[test]
    fn text_value_is_given_as_text_and_base64() {
        let json = serde_json::to_string(&found(&[version(b"hi")]));
        assert_eq!(
            json.unwrap(),
            r#"{"keyspace":"default","key":"k","found":true,"versions":[{"value":"hi","value_base64":"aGk=","content_type":"text/plain","written_at_ms":5,"dot":"abababab.0000000000000007.3"}],"context":"tok","receipt":{"replicas":3,"answered":2,"fallbacks":0,"step":1,"consistency":"quorum"}}"#
        );
    }

    #[test]
    fn binary_value_is_given_as_base64_only() {
        let json = serde_json::to_value(found(&[version(&[0xff])])).unwrap();
        assert_eq!(json["versions"][0]["value"], serde_json::Value::Null);
        assert_eq!(json["versions"][0]["value_base64"], "/w==");
    }

    #[test]
    fn missing_key_has_no_versions() {
        let json = serde_json::to_value(found(&[])).unwrap();
        assert_eq!(json["found"], false);
        assert_eq!(json["versions"], serde_json::json!([]));
    }

    #[test]
    fn receipt_counts_fallbacks_separately() {
        let receipt = PutReceipt {
            replicas: 3,
            durable: 2,
            fallbacks: 1,
            step: RingVersion(4),
            level: Level::Count(2),
        };
        let json = serde_json::to_string(&WrittenJson::new("tok".to_owned(), None, receipt, None));
        assert_eq!(
            json.unwrap(),
            r#"{"context":"tok","receipt":{"replicas":3,"durable":2,"fallbacks":1,"step":4,"consistency":"two"}}"#
        );
    }
}
