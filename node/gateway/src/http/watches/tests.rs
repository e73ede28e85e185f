//! Tests of the memory of watches, against a scripted coordinator.
//!
//! I-173: the keys that HTTP watches know stay within one limit, apart from a fixed allowance for each watch.

use super::range::HttpRangeWatch;
use crate::http::buffers::Buffers;
use crate::http::problem::Problem;
use crate::store::Scope;
use crate::store::fake::{self, reply};
use anser_model::group::{GroupRange, KeyGroup};
use anser_model::{Dot, DotAuthor, InstanceId, Key, NodeId};
use anser_proto::client::{ClientRequest, Outcome, ShownVersion};
use anser_proto::queries::range::RangeReply;
use anser_proto::queries::scan::{KeyContent, ScannedKey};
use anser_proto::queries::watch::{ChangesReply, JournalPosition, Ticket};
use bytes::Bytes;
use futures_util::StreamExt;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The memory of each key in a watch.
const KEY_BYTES: usize = 1000;
const NODE: NodeId = NodeId([1; 16]);

fn key(number: usize) -> Key {
    Key::new(format!("{{g}}{number:0869}")).unwrap()
}

/// A page of keys that have each been written `counter` times.
fn page(keys: usize, counter: u64) -> Outcome {
    let entry = |number| {
        let dot = Dot { actor: DotAuthor { node: NODE, life: InstanceId(1) }, counter };
        let version = ShownVersion { value: "v".into(), dot, written_at_ms: counter, expires_at_ms: None };
        ScannedKey { position: 0, key: key(number), content: KeyContent::Values(vec![version]) }
    };
    let entries = (0..keys).map(entry).collect();
    Outcome::Range(Box::new(RangeReply { entries, next: None, unread: Vec::new() }))
}

/// Runs a test on a group whose number of keys it can change. Its watches poll.
fn with_group(test: impl AsyncFnOnce(&Scope, &Cell<usize>)) {
    let keys = Rc::new(Cell::new(100));
    let count = Rc::clone(&keys);
    let coordinator = move |request: &ClientRequest| match request {
        ClientRequest::ScanRange(_) => reply(page(count.get(), 1)),
        _ => reply(Outcome::Ticket(None)),
    };
    fake::run(coordinator, async |store, caller, _| {
        test(&Scope::new(store, caller, &store.keyspace(0).unwrap()), &keys).await;
    });
}

/// The number of the next events.
async fn read(watch: &mut HttpRangeWatch, scope: &Scope, bodies: &Buffers) -> Result<usize, Problem> {
    let chunks: Vec<Bytes> =
        watch.next_events(bodies, scope, Duration::MAX).await?.into_chunks().collect().await;
    Ok(String::from_utf8(chunks.concat()).unwrap().matches("\n\n").count())
}

fn watch(scope: &Scope, watched_keys: &Buffers) -> HttpRangeWatch {
    HttpRangeWatch::new(scope, GroupRange::whole(KeyGroup::named(b"g").unwrap()), watched_keys)
}

#[test]
fn watches_of_a_small_group_share_one_limit_and_leave_room_to_grow() {
    with_group(async |scope, keys| {
        let bodies = &Buffers::new(1 << 20);
        let watched_keys = &Buffers::new(800 * KEY_BYTES);
        let mut established = Vec::new();
        for _ in 0..7 {
            let mut next = watch(scope, watched_keys);
            assert_eq!(read(&mut next, scope, bodies).await.unwrap(), 100);
            assert_eq!(read(&mut next, scope, bodies).await.unwrap(), 1, "the end of the listing");
            established.push(next);
        }
        let mut excess = watch(scope, watched_keys);
        assert!(read(&mut excess, scope, bodies).await.unwrap_err().is_temporary());
        assert!(excess.is_crowded_out());

        keys.set(160);
        assert_eq!(read(&mut established[0], scope, bodies).await.unwrap(), 60);
        assert!(read(&mut established[1], scope, bodies).await.unwrap_err().is_temporary());
        keys.set(100);
        assert_eq!(read(&mut established[0], scope, bodies).await.unwrap(), 60);
        established.remove(1);
        assert_eq!(read(&mut watch(scope, watched_keys), scope, bodies).await.unwrap(), 100);
    });
}

#[test]
fn end_of_the_listing_has_a_json_object_but_not_the_prefix_of_a_change() {
    with_group(async |scope, _| {
        let bodies = &Buffers::new(1 << 20);
        let mut watch = watch(scope, &Buffers::new(1 << 20));
        assert_eq!(read(&mut watch, scope, bodies).await.unwrap(), 100);
        let event = watch.next_events(bodies, scope, Duration::MAX).await.unwrap();
        let chunks: Vec<Bytes> = event.into_chunks().collect().await;
        let text = String::from_utf8(chunks.concat()).unwrap();
        assert_eq!(text, "event: listed\ndata:{\"event\":\"listed\"}\n\n");
    });
}

#[test]
fn watch_that_can_never_fit_is_not_invited_to_retry() {
    with_group(async |scope, _| {
        let bodies = &Buffers::new(1 << 20);
        let mut sole = watch(scope, &Buffers::new(100 * KEY_BYTES));
        assert_eq!(read(&mut sole, scope, bodies).await.unwrap(), 100);
        let mut sole = watch(scope, &Buffers::new(99 * KEY_BYTES));
        assert_eq!(read(&mut sole, scope, bodies).await.unwrap_err().status, 400);
    });
}

#[test]
fn events_without_room_are_sent_after_a_later_read() {
    with_group(async |scope, _| {
        let bodies = &Buffers::new(1 << 20);
        let others = bodies.hold(vec![0; 1 << 20].into()).unwrap();
        let mut watch = watch(scope, &Buffers::new(1 << 20));
        assert!(read(&mut watch, scope, bodies).await.unwrap_err().is_temporary());
        assert!(!watch.is_crowded_out());
        drop(others);
        assert_eq!(read(&mut watch, scope, bodies).await.unwrap(), 100);
    });
}

#[test]
fn overwritten_keys_end_no_watch() {
    let mut round = 0;
    let coordinator = move |request: &ClientRequest| {
        if let ClientRequest::ScanRange(_) = request {
            return reply(page(100, round));
        }
        round += 1;
        reply(Outcome::Changes(Box::new(ChangesReply {
            ticket: Ticket { node: NODE, generation: 1, number: round },
            now_ms: round,
            replicas: vec![(NODE, Some(JournalPosition { owner: 1, number: round }))],
            keys: Some((0..100).map(key).collect()),
        })))
    };
    fake::run(coordinator, async |store, caller, _| {
        let scope = &Scope::new(store, caller, &store.keyspace(0).unwrap());
        let bodies = &Buffers::new(1 << 20);
        let mut watch = watch(scope, &Buffers::new(150 * KEY_BYTES));
        for events in [100, 1, 100, 100] {
            assert_eq!(read(&mut watch, scope, bodies).await.unwrap(), events);
        }
    });
}
