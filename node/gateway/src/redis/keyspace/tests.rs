//! Tests of the commands on large keyspaces, whose partitions have several pages.

use super::counts::{COUNT_WAIT_MAX, KeyCounts, PAUSE_MIN};
use super::{KEYS_MAX, run};
use crate::auth::Caller;
use crate::store::Store;
use crate::store::fake::{self, reply};
use anser_model::ring::{AccessAction, AccessChange, CertificateName, Change, ChangeId, Permission};
use anser_model::{Key, KeyspaceId};
use anser_proto::Body;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::queries::range::{Boundary, RangeReply};
use anser_proto::queries::scan::{KeyContent, ScanReply, ScannedKey};
use anser_resp::{Action, Frame};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use tokio::time::{sleep, timeout};

const PAGE_KEYS: usize = 100;

/// A coordinator with these numbers of evenly spaced keys in its partitions. Writes find the disk full.
fn keyspace(counts: [u32; 8]) -> impl FnMut(&ClientRequest) -> Option<Body> {
    move |request| {
        let ClientRequest::Scan(scan) = request else { return reply(Outcome::Failed(Failure::DiskFull)) };
        let partition = scan.keys.partition.0;
        let count = counts[usize::from(scan.keys.partition.0)];
        let mut positions = (0..count).map(|at| at * (u32::MAX / count)).filter(|at| *at >= scan.keys.first);
        let entry = |position| {
            let key = Key::new(format!("{partition}:{position}")).unwrap();
            ScannedKey { position, key, content: KeyContent::Omitted }
        };
        let entries = positions.by_ref().take(PAGE_KEYS).map(entry).collect();
        reply(Outcome::Scan(ScanReply { entries, next: positions.next(), unread: Vec::new() }))
    }
}

async fn command(store: &Store, caller: &Caller, line: &str) -> Frame {
    charged_command(store, caller, line, &Cell::default()).await
}

async fn charged_command(store: &Store, caller: &Caller, line: &str, listed_bytes: &Cell<usize>) -> Frame {
    let arguments: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
    let Ok(Action::Keyspace(action)) = anser_resp::parse(&arguments, 0) else { panic!("{line}") };
    run(store, caller, 0, action, listed_bytes).await
}

#[test]
fn scan_returns_each_key_once_across_uneven_partitions() {
    let counts = [0, 3, 250, 0, 1, 100, 0, 101];
    fake::run(keyspace(counts), async |store, caller, _| {
        let Frame::Array(all) = command(store, caller, "KEYS *").await else { panic!() };
        assert_eq!(all.len(), counts.iter().sum::<u32>() as usize);
        assert_eq!(command(store, caller, "DBSIZE").await, Frame::count(all.len()));
        assert!(all.contains(&command(store, caller, "RANDOMKEY").await));
        for count in [1, 150, 1000] {
            let mut cursor = None;
            let mut found = Vec::new();
            while cursor.as_deref() != Some("0") {
                let line = format!("SCAN {} COUNT {count}", cursor.as_deref().unwrap_or("0"));
                let Frame::Array(page) = command(store, caller, &line).await else { panic!() };
                let [Frame::Bulk(next), Frame::Array(keys)] = page.as_slice() else { panic!("{page:?}") };
                found.extend(keys.iter().cloned());
                cursor = Some(String::from_utf8_lossy(next).into_owned());
            }
            assert_eq!(found, all, "COUNT {count}");
        }
    });
}

#[test]
fn matches_are_charged_while_the_next_page_is_read() {
    for line in ["KEYS *", "SCAN 0 COUNT 5000"] {
        let listed_bytes = Rc::new(Cell::new(0));
        let before_last_page = Rc::new(Cell::new(0));
        let mut pages = keyspace([150; 8]);
        let current = Rc::clone(&listed_bytes);
        let seen = Rc::clone(&before_last_page);
        let coordinator = move |request: &ClientRequest| {
            seen.set(current.get());
            pages(request)
        };
        fake::run(coordinator, async |store, caller, _| {
            assert!(!charged_command(store, caller, line, &listed_bytes).await.is_error());
        });
        assert!(before_last_page.get() > 10_000, "{line}");
        assert_eq!(listed_bytes.get(), 0);
    }
}

#[test]
fn large_keyspace_is_estimated() {
    fake::run(keyspace([4000; 8]), async |store, caller, fake| {
        let Frame::Integer(size) = command(store, caller, "DBSIZE").await else { panic!() };
        assert!((31_900..32_100).contains(&size), "{size}");
        assert!(fake.batches.borrow().iter().flatten().count() <= KEYS_MAX / PAGE_KEYS + 1);
    });
}

#[test]
fn keys_lists_as_many_as_one_command_takes() {
    fake::run(keyspace([12_500; 8]), async |store, caller, _| {
        let Frame::Array(all) = command(store, caller, "KEYS *").await else { panic!() };
        assert_eq!(all.len(), 100_000);
    });
    fake::run(keyspace([12_501; 8]), async |store, caller, _| {
        let Frame::Error(error) = command(store, caller, "KEYS *").await else { panic!() };
        assert!(error.ends_with(b"use SCAN"), "{error:?}");
    });
}

#[test]
fn flush_that_fails_after_a_delete_is_unknown() {
    for (deletes, code) in [(0, "OOM"), (1, "UNKNOWN")] {
        let mut coordinator = keyspace([1; 8]);
        let mut left = 0..deletes;
        let coordinator = move |request: &ClientRequest| match request {
            ClientRequest::Execute(_) if left.next().is_some() => fake::done(),
            _ => coordinator(request),
        };
        fake::run(coordinator, async |store, caller, _| {
            let Frame::Error(error) = command(store, caller, "FLUSHDB").await else { panic!() };
            assert!(error.starts_with(code.as_bytes()), "{error:?}");
        });
    }
}

/// A coordinator whose partition 1 has one group, and whose partition 2 has one other key.
fn grouped(keys: Rc<RefCell<BTreeSet<Bytes>>>) -> impl FnMut(&ClientRequest) -> Option<Body> {
    const POSITION: u32 = 7;
    move |request| {
        let ClientRequest::ScanGroups(request) = request else { panic!("{request:?}") };
        let selection = &request.scan.keys;
        let keys = keys.borrow();
        let is_selected = |key: &&Bytes| {
            let partition = if key.starts_with(b"{wide}") { 1 } else { 2 };
            selection.partition.0 == partition && selection.first <= POSITION
        };
        let mut keys = keys.range(request.from.clone()..).filter(is_selected).cloned();
        let entry = |key: Bytes| ScannedKey {
            position: POSITION,
            key: Key::new(key).unwrap(),
            content: KeyContent::Omitted,
        };
        let entries = keys.by_ref().take(PAGE_KEYS).map(entry).collect();
        let next = keys.next().map(|key| Boundary { position: POSITION, key });
        reply(Outcome::Range(Box::new(RangeReply { entries, next, unread: Vec::new() })))
    }
}

#[test]
fn wide_group_does_not_stop_a_scan_that_deletes_its_keys() {
    let key = |number| Bytes::from(format!("{{wide}}{}{number}", "k".repeat(16_000)));
    let all: BTreeSet<Bytes> = (0..2500).map(key).chain([Bytes::from("other")]).collect();
    let stored = Rc::new(RefCell::new(all.clone()));
    fake::run(grouped(stored.clone()), async |store, caller, fake| {
        let mut record = fake::record();
        record.grouped.insert(KeyspaceId(1));
        fake.join(record);
        let mut cursor = None;
        let mut found = Vec::new();
        while cursor.as_deref() != Some("0") {
            let line = format!("SCAN {}", cursor.as_deref().unwrap_or("0"));
            let Frame::Array(page) = command(store, caller, &line).await else { panic!() };
            let [Frame::Bulk(next), Frame::Array(keys)] = page.as_slice() else { panic!() };
            assert!(keys.len() < 1100, "a reply has at most 16 MiB of a group");
            for (at, key) in keys.iter().enumerate() {
                let Frame::Bulk(key) = key else { panic!() };
                found.push(key.clone());
                if at % 2 == 0 {
                    stored.borrow_mut().remove(key);
                }
            }
            cursor = Some(String::from_utf8_lossy(next).into_owned());
        }
        found.sort();
        assert!(found.iter().eq(&all), "{} of {} keys", found.len(), all.len());
    });
}

#[test]
fn key_counts_are_cached_survive_failures_and_follow_grants() {
    let is_failing = Rc::new(Cell::new(false));
    let fails = Rc::clone(&is_failing);
    let mut pages = keyspace([2; 8]);
    let coordinator = move |request: &ClientRequest| {
        if fails.get() { reply(Outcome::Failed(Failure::NotAllowed)) } else { pages(request) }
    };
    fake::run(coordinator, async |store, caller, fake| {
        let counts = Arc::<KeyCounts>::default();
        // The estimates, and whether asking for them has caused a scan.
        let ask = async |is_explicit: bool| {
            let shown = counts.get(store, caller, is_explicit).await;
            sleep(PAUSE_MIN / 10).await;
            (shown, !fake.batches.take().is_empty())
        };
        assert_eq!(ask(false).await, (vec![], false));
        assert_eq!(ask(true).await, (vec![(0, 16)], true));
        assert_eq!(ask(true).await, (vec![(0, 16)], false));
        is_failing.set(true);
        sleep(PAUSE_MIN).await;
        assert_eq!(ask(false).await, (vec![(0, 16)], true));
        assert_eq!(ask(true).await, (vec![(0, 16)], false));
        let denial = Change::Access(Box::new(AccessChange {
            operator: CertificateName::new("admin").unwrap(),
            name: CertificateName::new(caller.name()).unwrap(),
            action: AccessAction::Grant(store.keyspace(0).unwrap().name.clone(), Permission::None),
        }));
        fake.join(fake::record().next(ChangeId(2), &denial).unwrap().unwrap());
        sleep(PAUSE_MIN).await;
        assert_eq!(ask(true).await, (vec![], false));
    });
}

#[test]
fn wait_for_an_unanswered_count_is_bounded() {
    fake::run(
        |_| None,
        async |store, caller, _| {
            let counts = Arc::<KeyCounts>::default();
            // The second request finds the count of the first one running.
            for _ in 0..2 {
                let shown = timeout(COUNT_WAIT_MAX * 3 / 2, counts.get(store, caller, true)).await;
                assert!(shown.unwrap().is_empty());
            }
        },
    );
}
