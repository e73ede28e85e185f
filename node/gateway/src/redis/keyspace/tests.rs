//! Tests of the commands on large keyspaces, whose partitions have several pages.

use super::{KEYS_MAX, run};
use crate::auth::Caller;
use crate::store::Store;
use crate::store::fake::{self, reply};
use anser_model::Key;
use anser_proto::Body;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::scan::{KeyContent, ScanReply, ScannedKey};
use anser_resp::{Action, Frame};
use bytes::Bytes;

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
    let arguments: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
    let Ok(Action::Keyspace(action)) = anser_resp::parse(&arguments, 0) else { panic!("{line}") };
    run(store, caller, 0, action).await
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
fn large_keyspace_is_estimated_and_not_listed() {
    fake::run(keyspace([4000; 8]), async |store, caller, fake| {
        let Frame::Integer(size) = command(store, caller, "DBSIZE").await else { panic!() };
        assert!((31_900..32_100).contains(&size), "{size}");
        assert!(fake.batches.borrow().iter().flatten().count() <= KEYS_MAX / PAGE_KEYS + 1);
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
