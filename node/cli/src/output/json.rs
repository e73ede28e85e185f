//! The `--json` output of `put`, `get` and `del`, and the parts that other commands share.
//!
//! Invariant: scripts rely on these documents, so fields may be added but never renamed.

use anser_client::{GetReceipt, PutReceipt, Revision, Version};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

/// Output of `put --json` and `del --json`.
#[derive(Debug, Serialize)]
pub struct WrittenJson {
    /// A write with `--if-absent` or `--if-revision` returns no context.
    #[serde(skip_serializing_if = "String::is_empty")]
    context: String,
    /// The new revision, after a put in a linearizable keyspace. A string, since it exceeds 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    receipt: PutReceiptJson,
    /// After a delete, the number of surviving versions, if it could be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<usize>,
}

#[derive(Debug, Serialize)]
struct PutReceiptJson {
    replicas: u8,
    durable: u8,
    fallbacks: u8,
    step: u64,
    consistency: String,
}

/// Output of `get --json`.
#[derive(Debug, Serialize)]
pub struct FoundJson {
    keyspace: String,
    key: String,
    found: bool,
    versions: Vec<VersionJson>,
    context: String,
    /// The revision of a key that exists in a linearizable keyspace. A string, since it exceeds 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    receipt: GetReceiptJson,
}

#[derive(Debug, Serialize)]
struct GetReceiptJson {
    replicas: u8,
    answered: u8,
    fallbacks: u8,
    step: u64,
    consistency: String,
}

/// One version of a key.
#[derive(Debug, Serialize)]
pub struct VersionJson {
    value: Option<String>,
    value_base64: String,
    content_type: &'static str,
    written_at_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    dot: String,
}

/// A warning or a blocker, with its fields for scripts and its message for people.
#[derive(Debug, Serialize)]
pub struct Explained<T> {
    #[serde(flatten)]
    fields: T,
    message: String,
}

impl<T: Clone + ToString> Explained<T> {
    /// Adds the message to each item.
    pub fn all(items: &[T]) -> Vec<Explained<T>> {
        items.iter().map(|item| Explained { fields: item.clone(), message: item.to_string() }).collect()
    }
}

impl WrittenJson {
    pub fn new(
        context: String,
        revision: Option<Revision>,
        receipt: PutReceipt,
        left: Option<usize>,
    ) -> WrittenJson {
        let PutReceipt { replicas, durable, fallbacks, step, level } = receipt;
        let consistency = level.to_string();
        let receipt = PutReceiptJson { replicas, durable, fallbacks, step: step.0, consistency };
        WrittenJson { context, revision: revision.as_ref().map(Revision::to_string), receipt, left }
    }
}

impl FoundJson {
    pub fn new(
        keyspace: &str,
        key: &[u8],
        versions: &[Version],
        context: &str,
        receipt: GetReceipt,
    ) -> FoundJson {
        let GetReceipt { replicas, answered, fallbacks, step, level } = receipt;
        let consistency = level.to_string();
        FoundJson {
            keyspace: keyspace.to_owned(),
            key: String::from_utf8_lossy(key).into_owned(),
            found: !versions.is_empty(),
            versions: versions.iter().map(VersionJson::from).collect(),
            context: context.to_owned(),
            revision: versions.first().and_then(Version::revision).as_ref().map(Revision::to_string),
            receipt: GetReceiptJson { replicas, answered, fallbacks, step: step.0, consistency },
        }
    }
}

/// A value's content type. None is stored; it follows from the bytes.
pub fn content_type(value: &[u8]) -> &'static str {
    if std::str::from_utf8(value).is_ok() { "text/plain" } else { "application/octet-stream" }
}

impl From<&Version> for VersionJson {
    fn from(version: &Version) -> VersionJson {
        let text = std::str::from_utf8(&version.value).ok().map(str::to_owned);
        VersionJson {
            content_type: content_type(&version.value),
            value: text,
            value_base64: STANDARD.encode(&version.value),
            written_at_ms: version.written_at_ms,
            expires_at_ms: version.expires_at_ms,
            dot: version.dot.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_client::{Level, ShownVersion};
    use anser_model::{Dot, DotAuthor, InstanceId, NodeId, RingVersion};
    use bytes::Bytes;

    fn version(value: &'static [u8]) -> Version {
        let dot = Dot { actor: DotAuthor { node: NodeId([0xab; 16]), life: InstanceId(7) }, counter: 3 };
        ShownVersion { value: Bytes::from_static(value), dot, written_at_ms: 5, expires_at_ms: None }.into()
    }

    fn found(versions: &[Version]) -> FoundJson {
        let receipt =
            GetReceipt { replicas: 3, answered: 2, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
        FoundJson::new("default", b"k", versions, "tok", receipt)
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
