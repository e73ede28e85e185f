//! Translates for the sessions of clients that speak an older protocol version.
//!
//! Requests need no translation, since a version only appends variants, and a client receives a new kind of
//! reply only to a new kind of request. This module holds the exceptions.

mod streams;

use crate::rejection::Rejection;
use anser_model::types::operation::{self, Reply};
use anser_proto::client::{ClientReply, Failure, HIDDEN_REASON, Outcome, RingReply};
use anser_proto::frame::{FRAME_BYTES_MAX, MERGED_FRAME_BYTES_MAX};
use anser_proto::queries::scan::KeyContent;
use anser_proto::{Body, Capability, Refusal, Version};

/// The rejection of a revoked certificate. Clients before 0.3.0 would report [`Rejection::Revoked`] as
/// "unreachable" instead of "not allowed".
pub(crate) fn revocation(client: Version) -> Rejection {
    if client < Version::THREE { Rejection::BadCertificate } else { Rejection::Revoked }
}

/// The largest frame that the client accepts. A larger reply becomes a refusal.
pub(crate) fn reply_bytes_max(client: Version) -> usize {
    if client < Version::THREE { FRAME_BYTES_MAX } else { MERGED_FRAME_BYTES_MAX }
}

/// Rewrites a reply that the client could not decode.
pub(crate) fn translate_reply(client: Version, reply: &mut Body) {
    if let Body::Refused(refusal @ Refusal::Lost) = reply
        && client < Version::THREE
    {
        *refusal = Refusal::NotServing;
    }
    let Body::ClientReply(ClientReply { outcome, .. }) = reply else { return };
    if let Outcome::Failed(Failure::RevisionMismatch(mismatch)) = outcome
        && !client.supports(Capability::RevisionMismatch)
    {
        *outcome = Outcome::Failed(Failure::BadContext(mismatch.to_string()));
    }
    if matches!(outcome, Outcome::Failed(Failure::Hidden { .. }))
        && !client.supports(Capability::HiddenWrites)
    {
        *outcome = final_unknown();
    }
    if let Outcome::Failed(failure) = outcome
        && failure.is_full_keyspace()
        && !client.supports(Capability::KeyspaceLimits)
    {
        *failure = Failure::DiskFull;
    }
    if let Outcome::Failed(failure) = outcome
        && !client.supports(Capability::Objections)
    {
        failure.replace_objection_with_text();
    }
    if !client.supports(Capability::Streams) {
        streams::translate(outcome);
    }
    if !client.supports(Capability::Pages) {
        translate_paged(outcome);
    }
}

/// The reply to a hidden write. An old client would retry [`Failure::Unknown`], and would take any other
/// failure for proof that nothing changed. The reply to another request ends its write as unknown, with an
/// error that quotes the reply.
fn final_unknown() -> Outcome {
    Outcome::Ring(RingReply { record: HIDDEN_REASON.into(), addresses: Vec::new() })
}

fn translate_paged(outcome: &mut Outcome) {
    use operation::Rejection::{CollectionTooLarge, PagedTooLarge, ReplyTooLarge, TooManyElements};
    match outcome {
        Outcome::Executed(executed) => {
            for reply in &mut executed.replies {
                match reply {
                    Reply::Rejected(why @ TooManyElements) => *why = ReplyTooLarge,
                    Reply::Rejected(why @ PagedTooLarge) => *why = CollectionTooLarge,
                    _ => {}
                }
            }
        }
        // Omitting the key would make a backup silently incomplete.
        Outcome::Scan(page) => {
            if let Some(large) =
                page.entries.iter().find(|entry| matches!(entry.content, KeyContent::Large(_)))
            {
                let why = format!("the collection {} is too large for this client; upgrade it", large.key);
                *outcome = Outcome::Failed(Failure::BadContext(why));
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::state::register::Register;
    use anser_model::types::operation::{
        Collection, Entry, Image, Kind, Revision, StreamHeader, StreamRecord, Summary, Value,
    };
    use anser_model::types::pages::Pages;
    use anser_model::{Hlc, Key, RingVersion};
    use anser_proto::consensus::register::ExecuteReply;
    use anser_proto::keyspace_limit::KeyspaceLimit;
    use anser_proto::objection::Objection;
    use anser_proto::queries::scan::{ScanReply, ScannedKey};
    use anser_proto::queries::snapshot::{KeyPage, PinnedKey, SnapshotReply};

    fn translated(client: Version, outcome: Outcome) -> Outcome {
        let mut body = Body::ClientReply(ClientReply { clock: Hlc(1), outcome });
        translate_reply(client, &mut body);
        let Body::ClientReply(reply) = body else { panic!("{body:?}") };
        reply.outcome
    }

    #[test]
    fn old_clients_get_a_refusal_that_they_know_for_a_damaged_key() {
        for (client, expected) in [(Version::TWO, Refusal::NotServing), (Version::THREE, Refusal::Lost)] {
            let mut reply = Body::Refused(Refusal::Lost);
            translate_reply(client, &mut reply);
            assert_eq!(reply, Body::Refused(expected));
        }
    }

    #[test]
    fn old_clients_get_no_failure_that_they_would_retry_for_a_hidden_write() {
        let hidden = Outcome::Failed(Failure::Hidden { acked: 1, needed: 2 });
        assert_eq!(translated(Version::SEVEN, hidden.clone()), hidden);
        assert!(
            matches!(translated(Version::SIX, hidden), Outcome::Ring(ring) if ring.record == HIDDEN_REASON)
        );
    }

    #[test]
    fn old_clients_get_the_error_of_a_full_disk_for_a_full_keyspace() {
        let objection = Objection::KeyspaceFull { keyspace: Default::default(), limit: KeyspaceLimit::Quota };
        let full = Outcome::Failed(objection.into());
        assert_eq!(translated(Version::SEVEN, full.clone()), full);
        for client in [Version::FOUR, Version::SIX] {
            assert_eq!(translated(client, full.clone()), Outcome::Failed(Failure::DiskFull));
        }
    }

    #[test]
    fn old_clients_get_an_objection_as_text() {
        let declined = Outcome::Failed(Objection::TooManyCommands.into());
        let text = Failure::BadContext("a request has at most 256 commands".into());
        assert_eq!(translated(Version::FOUR, declined.clone()), Outcome::Failed(text));
        assert_eq!(translated(Version::FIVE, declined.clone()), declined);
    }

    #[test]
    fn old_clients_get_errors_that_they_know_for_large_collections() {
        use operation::Rejection::{CollectionTooLarge, PagedTooLarge, ReplyTooLarge, TooManyElements};
        let rejected = |why| {
            Outcome::Executed(ExecuteReply {
                replies: vec![Reply::Rejected(why)],
                replicas: 1,
                durable: 1,
                fallbacks: 0,
                ring_version: RingVersion(1),
            })
        };
        assert_eq!(translated(Version::THREE, rejected(TooManyElements)), rejected(ReplyTooLarge));
        assert_eq!(translated(Version::THREE, rejected(PagedTooLarge)), rejected(CollectionTooLarge));
        let summary =
            Summary { kind: Kind::List, length: 1, bytes: 2, revision: Revision(3), expires_at_ms: None };
        let large =
            ScannedKey { position: 0, key: Key::new("jobs").unwrap(), content: KeyContent::Large(summary) };
        let page = Outcome::Scan(ScanReply { entries: vec![large], next: None, unread: Vec::new() });
        assert_eq!(translated(Version::FOUR, page.clone()), page);
        assert!(matches!(translated(Version::THREE, page), Outcome::Failed(Failure::BadContext(_))));
    }

    /// I-266: an older client is never sent the type of streams, and its scans never omit a stream silently.
    #[test]
    fn old_clients_never_get_the_type_of_streams() {
        let key = || Key::new("events").unwrap();
        let executed = |replies| {
            Outcome::Executed(ExecuteReply {
                replies,
                replicas: 1,
                durable: 1,
                fallbacks: 0,
                ring_version: RingVersion(1),
            })
        };
        let scan = |content| ScanReply {
            entries: vec![ScannedKey { position: 0, key: key(), content }],
            next: None,
            unread: Vec::new(),
        };
        let value = Value::Collection(Collection::stream([StreamRecord::Header(StreamHeader::default())]));
        let entry = Entry { value, revision: Revision(1), expires_at_ms: None };
        let content = Image::of(Some(&entry), &Register::default().base(&Pages::default()));
        let pinned = PinnedKey { position: 0, key: key(), content, draft: None, commits: Vec::new() };
        for outcome in [
            executed(vec![Reply::Value(Some(entry.clone()))]),
            Outcome::Scan(scan(KeyContent::Large(Summary::of(&entry)))),
            Outcome::Range(Box::new(scan(KeyContent::Collection(entry)).into())),
            Outcome::Snapshot(Box::new(SnapshotReply::Keys(KeyPage { entries: vec![pinned], next: None }))),
        ] {
            assert_eq!(translated(Version::SIX, outcome.clone()), outcome);
            let old = translated(Version::FIVE, outcome);
            assert!(matches!(old, Outcome::Failed(Failure::BadContext(why)) if why.contains("a stream")));
        }
        let listing = Outcome::Scan(scan(KeyContent::Kind(Kind::Stream)));
        assert_eq!(translated(Version::FIVE, listing), Outcome::Scan(scan(KeyContent::Omitted)));
        let with_write = executed(vec![Reply::Kind(Some(Kind::Stream)), Reply::Integer(1)]);
        let rejected = Reply::Rejected(operation::Rejection::WrongType);
        assert_eq!(translated(Version::FIVE, with_write), executed(vec![rejected, Reply::Integer(1)]));
    }
}
