//! The request ID of a write with an idempotency key, which every node derives alike.
//!
//! Replicas already recognize a retry by its request ID, so no gateway keeps any state. Invariant: two writes
//! share an ID only if their caller, keyspace, key, precondition, value and idempotency key are equal.

use super::{Scope, Write};
use anser_model::types::operation::Condition;
use anser_model::{RequestId, VersionBody};
use anser_proto::client::ContextArg;
use ring::digest::{Context, SHA256};

/// The condition or the context of a write.
#[derive(Clone, Copy)]
pub(super) enum Precondition<'a> {
    Context(&'a ContextArg),
    Condition(Condition),
}

/// The ID that all repeats of a write share; `None` if each is a new request.
///
/// Nodes of different releases must agree, so the derivation must not change.
pub(super) fn request_id(scope: &Scope, write: &Write, precondition: Precondition<'_>) -> Option<RequestId> {
    let idempotency_key = write.idempotency_key.as_ref()?;
    // A write that supersedes by its timestamp adds no sibling. With the same ID and a later timestamp, it
    // would supersede itself, and a merge would drop both copies.
    let is_blind = matches!(precondition, Precondition::Context(ContextArg::Blind));
    if !scope.keyspace.is_linearizable && (is_blind || !scope.keyspace.keeps_siblings) {
        return None;
    }
    let precondition = match precondition {
        Precondition::Context(ContextArg::Blind) | Precondition::Condition(Condition::None) => String::new(),
        Precondition::Context(ContextArg::Sibling) => "sibling".to_owned(),
        Precondition::Context(ContextArg::Token(token)) => format!("context {token}"),
        Precondition::Condition(Condition::Absent) => "absent".to_owned(),
        Precondition::Condition(Condition::Present) => "present".to_owned(),
        Precondition::Condition(Condition::Revision(revision)) => format!("revision {revision}"),
    };
    let (method, value): (&str, &[u8]) = match &write.body {
        VersionBody::Value(value) => ("put", value),
        VersionBody::Tombstone => ("delete", &[]),
    };
    let fields = [
        scope.caller.name().as_bytes(),
        &scope.keyspace.id.0.to_be_bytes(),
        write.key.as_bytes(),
        method.as_bytes(),
        precondition.as_bytes(),
        value,
        idempotency_key,
    ];
    let mut hash = Context::new(&SHA256);
    for field in fields {
        hash.update(&(field.len() as u64).to_be_bytes());
        hash.update(field);
    }
    let digest = hash.finish();
    let (writer, rest) = digest.as_ref().split_first_chunk()?;
    Some(RequestId { writer: u128::from_be_bytes(*writer), seq: u64::from_be_bytes(*rest.first_chunk()?) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fake;
    use anser_model::ring::Conflicts;
    use anser_model::types::operation::Revision;
    use anser_model::{Key, KeyspaceId};
    use anser_proto::client::{Failure, Outcome};
    use std::collections::BTreeSet;

    const SIBLING: Precondition<'_> = Precondition::Context(&ContextArg::Sibling);

    fn write(key: &'static str, value: Option<&'static str>, idempotency_key: &'static str) -> Write {
        Write {
            key: Key::new(key).unwrap(),
            body: value.map_or(VersionBody::Tombstone, |value| VersionBody::Value(value.into())),
            expires_at_ms: None,
            idempotency_key: Some(idempotency_key.into()),
        }
    }

    #[test]
    fn write_that_its_register_has_forgotten_gets_no_new_timestamp() {
        fake::run(
            |_| fake::reply(Outcome::Failed(Failure::TooOld)),
            async |store, caller, fake| {
                let mut record = fake::record();
                record.linearizable.extend([KeyspaceId(1)]);
                fake.join(record);
                let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
                let write = write("k", Some("v"), "i");
                assert!(scope.put(&write, &ContextArg::Blind).await.unwrap_err().is_unknown());
                assert!(scope.put_if(&write, Condition::Absent).await.unwrap_err().is_unknown());
                assert_eq!(fake.batches.borrow().len(), 2);
            },
        );
    }

    #[test]
    fn id_is_golden_and_differs_with_every_part_of_the_request() {
        fake::run(
            |_| None,
            async |store, caller, fake| {
                let mut record = fake::record();
                record.linearizable.extend([KeyspaceId(1)]);
                fake.join(record);
                let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
                let id = |write, precondition| request_id(&scope, &write, precondition).unwrap();
                let absent = Precondition::Condition(Condition::Absent);
                let revision = |number| Precondition::Condition(Condition::Revision(Revision(number)));
                let ids = [
                    id(write("k", Some("v"), "i"), absent),
                    id(write("l", Some("v"), "i"), absent),
                    id(write("k", Some("w"), "i"), absent),
                    id(write("k", Some("v"), "j"), absent),
                    id(write("k", Some(""), "vi"), absent),
                    id(write("k", None, "vi"), absent),
                    id(write("k", Some("v"), "i"), revision(1)),
                    id(write("k", Some("v"), "i"), revision(2)),
                    id(write("k", Some("v"), "i"), Precondition::Context(&ContextArg::Blind)),
                ];
                assert_eq!(BTreeSet::from(ids).len(), ids.len());
                assert_eq!(
                    ids[0],
                    RequestId { writer: 0x883b1f7d2d3026d34d05f549b062e53a, seq: 0x64cd7d45d323343b }
                );
            },
        );
    }

    #[test]
    fn write_that_supersedes_by_its_timestamp_never_shares_an_id() {
        fake::run(
            |_| None,
            async |store, caller, fake| {
                let has_id = |precondition| {
                    let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
                    request_id(&scope, &write("k", Some("v"), "i"), precondition).is_some()
                };
                assert!(has_id(SIBLING));
                assert!(!has_id(Precondition::Context(&ContextArg::Blind)));
                let mut record = fake::record();
                record
                    .keyspaces
                    .iter_mut()
                    .for_each(|keyspace| keyspace.conflicts = Conflicts::LastWriteWins);
                fake.join(record);
                assert!(!has_id(SIBLING));
            },
        );
    }
}
