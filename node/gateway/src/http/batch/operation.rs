//! A validated operation of a batch.
//!
//! Invariant: whatever the coordinator would refuse an operation for, regardless of the key's content and the
//! state of the cluster, is refused here.

use super::document::{OperationJson, TextOrNumber, Verb};
use crate::cause::Cause;
use crate::http::expiry::RequestedExpiry;
use crate::http::keys::parse_context;
use crate::http::problem::Problem;
use crate::store::{Scope, Write};
use anser_model::types::operation::{Condition, Revision};
use anser_model::types::pages::is_page_key;
use anser_model::{Key, VersionBody};
use anser_proto::client::ContextArg;
use anser_proto::objection::Objection;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

/// A get, put or delete.
pub(super) struct BatchOperation {
    /// Its position in the batch.
    pub index: usize,
    pub key: Key,
    /// Always `None` in an available keyspace.
    pub condition: Condition,
    /// `None` for a get.
    pub change: Option<WriteEffect>,
}

/// The effect of a put or delete.
pub(super) struct WriteEffect {
    body: VersionBody,
    expiry: RequestedExpiry,
    /// Always `Blind` in a linearizable keyspace.
    pub context: ContextArg,
}

impl BatchOperation {
    pub fn new(scope: &Scope, index: usize, json: OperationJson) -> Result<BatchOperation, Problem> {
        let key = bytes("key", json.key, json.key_base64)?;
        let key = key.ok_or_else(|| Problem::invalid("expected key or key_base64"))?;
        let key = Key::new(key).map_err(Problem::invalid)?;
        if is_page_key(key.as_bytes()) {
            return Err(Problem::invalid(Objection::Reserved));
        }
        let condition = condition(scope, json.if_revision, json.if_absent)?;
        let expires_at_ms = json.expires_at_ms.map(TextOrNumber::into_text);
        let expiry = RequestedExpiry::of_fields(json.ttl.as_deref(), expires_at_ms.as_deref())?;
        if json.op != Verb::Put && expiry != RequestedExpiry::KeyspaceDefault {
            return Err(Problem::invalid("only a put takes ttl or expires_at_ms"));
        }
        let limit = scope.store.config().value_bytes_max;
        let body = match (json.op, bytes("value", json.value, json.value_base64)?) {
            (Verb::Put, Some(value)) if value.len() > limit => return Err(Problem::too_large(limit as u64)),
            (Verb::Put, Some(value)) => VersionBody::Value(value),
            (Verb::Put, None) => return Err(Problem::invalid("a put needs value or value_base64")),
            (Verb::Get | Verb::Delete, Some(_)) => return Err(Problem::invalid("only a put takes a value")),
            (Verb::Delete, None) => VersionBody::Tombstone,
            (Verb::Get, None) if json.context.is_some() => {
                return Err(Problem::invalid("a get takes no context"));
            }
            (Verb::Get, None) => return Ok(BatchOperation { index, key, condition, change: None }),
        };
        let context = context(scope, &key, json.context.as_deref())?;
        Ok(BatchOperation { index, key, condition, change: Some(WriteEffect { body, expiry, context }) })
    }

    pub fn is_write(&self) -> bool {
        self.change.is_some()
    }

    /// Checks the condition of a get. The replicas check that of a write.
    pub fn check_read(&self, current: Option<Revision>) -> Result<(), Problem> {
        let holds = match self.condition {
            Condition::None => true,
            Condition::Absent => current.is_none(),
            Condition::Present => current.is_some(),
            Condition::Revision(required) => current == Some(required),
        };
        if holds { Ok(()) } else { Err(Problem::condition_failed(current)) }
    }
}

impl WriteEffect {
    /// The write of a key, if it starts at `now_ms`.
    pub fn write(&self, key: &Key, now_ms: u64) -> Write {
        let expires_at_ms = self.expiry.at_ms(now_ms);
        Write { key: key.clone(), body: self.body.clone(), expires_at_ms, idempotency_key: None }
    }
}

/// The bytes of a field that has a text and a base64 form.
fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, Problem> {
    match (text, base64) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(base64)) => match STANDARD.decode(base64) {
            Ok(decoded) => Ok(Some(decoded.into())),
            Err(_) => Err(Problem::invalid(format!("{name}_base64: expected standard base64, with padding"))),
        },
        (Some(_), Some(_)) => Err(Problem::invalid(format!("send only one of {name} and {name}_base64"))),
    }
}

fn condition(scope: &Scope, revision: Option<TextOrNumber>, if_absent: bool) -> Result<Condition, Problem> {
    let condition = match (revision, if_absent) {
        (None, false) => return Ok(Condition::None),
        (None, true) => Condition::Absent,
        (Some(revision), false) => {
            let invalid = |_| Problem::invalid("if_revision: expected the revision of an earlier result");
            Condition::Revision(revision.into_text().parse().map_err(invalid)?)
        }
        (Some(_), true) => return Err(Problem::invalid("send only one of if_revision and if_absent")),
    };
    if !scope.keyspace.is_linearizable {
        let detail = format!(
            "a condition needs a linearizable keyspace, unlike {}; send a context instead, or create one with \
             `anser keyspace create NAME --mode linearizable`",
            scope.keyspace.name
        );
        return Err(Problem::new(Cause::NotLinearizable, detail));
    }
    Ok(condition)
}

fn context(scope: &Scope, key: &Key, text: Option<&str>) -> Result<ContextArg, Problem> {
    if scope.keyspace.is_linearizable {
        return match text {
            None => Ok(ContextArg::Blind),
            Some(_) => Err(Problem::invalid("context: in a linearizable keyspace, use if_revision instead")),
        };
    }
    let context = parse_context("context", text)?;
    scope.check_context(key, &context)?;
    Ok(context)
}
