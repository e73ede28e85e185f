//! The requests and reports of the watch of a range, against a map of keys.

use super::*;
use crate::queries::range::{Boundary, LISTED_KEYS_MAX};
use crate::queries::scan::{KeyContent, ScannedKey};
use crate::queries::watch::{Following, JournalPosition, Ticket, WaitRequest};
use crate::quorum::shown_version::ShownVersion;
use anser_model::group::KeyGroup;
use anser_model::{Dot, DotAuthor, InstanceId};
use std::collections::BTreeMap;

const START_MS: u64 = 1_000_000;
const ALL_HEARD: [(u8, bool); 3] = [(1, true), (2, true), (3, true)];
const THIRD_SILENT: [(u8, bool); 3] = [(1, true), (2, true), (3, false)];

fn key(number: u64) -> Key {
    Key::new(format!("{{g}}{number:06}")).unwrap()
}

/// A watcher, the keys that it reads, and its application's copy of them.
struct Rig {
    watcher: RangeWatcher,
    stored: BTreeMap<Key, ShownVersion>,
    reported: BTreeMap<Key, ShownVersion>,
    now: Duration,
    /// The duration of each read.
    read_time: Duration,
    /// The number of the last write, which is also the end of each journal.
    writes: u64,
}

/// The work of one round.
#[derive(Debug, Default, PartialEq, Eq)]
struct Work {
    requests: usize,
    keys: usize,
}

fn work(requests: usize, keys: usize) -> Work {
    Work { requests, keys }
}

impl Rig {
    fn unread(keys: u64) -> Rig {
        let range = GroupRange::whole(KeyGroup::named(b"g").unwrap());
        let mut rig = Rig {
            watcher: RangeWatcher::new(KeyspaceName::default(), range, None),
            stored: BTreeMap::new(),
            reported: BTreeMap::new(),
            now: Duration::ZERO,
            read_time: Duration::ZERO,
            writes: 0,
        };
        (0..keys).for_each(|number| rig.put(number, None));
        rig
    }

    fn listed(keys: u64) -> Rig {
        let mut rig = Rig::unread(keys);
        rig.round(None);
        assert_eq!(rig.reported, rig.stored);
        rig
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.now.as_millis() as u64
    }

    fn put(&mut self, number: u64, expires_at_ms: Option<u64>) {
        self.writes += 1;
        let dot =
            Dot { actor: DotAuthor { node: NodeId([1; 16]), life: InstanceId(2) }, counter: self.writes };
        self.stored
            .insert(key(number), ShownVersion { value: "v".into(), dot, written_at_ms: 0, expires_at_ms });
    }

    fn wait(&mut self) -> (WaitRequest, Following) {
        self.now += Duration::from_millis(10);
        match self.watcher.next(self.now) {
            WatchStep::Wait { request, following: Some(following), .. } => (request, following),
            other => panic!("expected a wait, not {other:?}"),
        }
    }

    /// The time until the next ticket must fire without a notice.
    fn wakes_in_ms(&mut self) -> Option<u64> {
        self.wait().0.expires_at_ms.map(|at_ms| at_ms.saturating_sub(self.now_ms()))
    }

    fn changes(&mut self, replicas: &[(u8, bool)], keys: Option<&[u64]>) -> ChangesReply {
        self.wait();
        let position = JournalPosition { owner: 1, number: self.writes };
        ChangesReply {
            ticket: Ticket { node: NodeId([1; 16]), generation: 1, number: 1 },
            now_ms: self.now_ms(),
            replicas: replicas
                .iter()
                .map(|(n, heard)| (NodeId([*n; 16]), heard.then_some(position)))
                .collect(),
            keys: keys.map(|keys| keys.iter().copied().map(key).collect()),
        }
    }

    fn reply(&mut self, replicas: &[(u8, bool)], keys: Option<&[u64]>) {
        let changes = self.changes(replicas, keys);
        self.watcher.on_wait(Some(WaitReply::Changes(changes.into())), self.now);
    }

    /// Answers the next request, and returns the number of keys in its page.
    fn read_page(&mut self, read_by: ReadBy) -> usize {
        let request = self.watcher.request().unwrap();
        let start = Key::new(request.keys.lower_bound()).unwrap();
        let mut selected =
            self.stored.range(start..).take_while(|(key, _)| request.keys.contains(key.as_bytes()));
        let entry = |(key, version): (&Key, &ShownVersion)| ScannedKey {
            position: 0,
            key: key.clone(),
            content: KeyContent::Values(vec![version.clone()]),
        };
        let entries: Vec<_> = selected.by_ref().take(request.listed_max as usize).map(entry).collect();
        let next = selected.next().map(|(key, _)| Boundary { position: 0, key: key.as_bytes().clone() });
        let keys = entries.len();
        self.now += self.read_time;
        let page = self.watcher.compare(RangeReply { entries, next, unread: Vec::new() }).unwrap();
        for difference in self.watcher.advance(page, read_by, self.now) {
            self.watcher.record(&difference);
            match difference.versions.first() {
                Some(version) => self.reported.insert(difference.key, version.clone()),
                None => self.reported.remove(&difference.key),
            };
        }
        keys
    }

    fn read(&mut self) -> Work {
        let mut work = Work::default();
        while self.watcher.next(self.now) == WatchStep::Read {
            work.requests += 1;
            work.keys += self.read_page(ReadBy::Preferred);
        }
        work
    }

    /// A round in which all replicas name these keys.
    fn round(&mut self, keys: Option<&[u64]>) -> Work {
        self.round_of(&ALL_HEARD, keys)
    }

    fn round_of(&mut self, replicas: &[(u8, bool)], keys: Option<&[u64]>) -> Work {
        self.reply(replicas, keys);
        self.read()
    }
}

#[test]
fn only_named_keys_are_read_and_neighbours_share_a_request() {
    let mut rig = Rig::listed(12_000);
    assert_eq!(rig.round(Some(&[])), work(0, 0));
    assert_eq!(rig.wakes_in_ms(), None);
    for number in [5, 7, 6_000, 12_000, 12_001] {
        rig.put(number, None);
    }
    rig.stored.remove(&key(9_000));
    assert_eq!(rig.round(Some(&[5, 7, 6_000, 9_000, 12_000, 12_001])), work(4, 6));
    assert_eq!(rig.reported, rig.stored);
}

#[test]
fn gap_in_a_journal_causes_a_rescan() {
    let mut rig = Rig::listed(100);
    rig.put(3, None);
    rig.stored.remove(&key(99));
    assert_eq!(rig.round(None), work(1, 99));
    assert_eq!(rig.reported, rig.stored);
}

#[test]
fn other_replicas_cause_a_rescan() {
    let mut rig = Rig::listed(100);
    assert_eq!(rig.round_of(&ALL_HEARD[..2], Some(&[])), work(1, 100));
    assert_eq!(rig.round_of(&ALL_HEARD[..2], Some(&[])), work(0, 0));
    assert_eq!(rig.round_of(&[(1, true), (4, false)], Some(&[])), work(1, 100));
}

#[test]
fn late_replica_keeps_its_position_and_a_silent_one_causes_rescans() {
    let mut rig = Rig::listed(100);
    rig.put(1, None);
    assert_eq!(rig.round_of(&THIRD_SILENT, Some(&[1])), work(1, 1));
    let (_, following) = rig.wait();
    let numbers: Vec<u64> = following.positions.iter().map(|(_, position)| position.number).collect();
    assert_eq!((numbers, following.is_patient), (vec![101, 101, 100], true));
    assert_eq!(rig.wakes_in_ms(), Some(0));
    assert_eq!(rig.round(Some(&[])), work(0, 0));

    assert_eq!(rig.round_of(&THIRD_SILENT, Some(&[])), work(0, 0));
    assert_eq!(rig.round_of(&THIRD_SILENT, Some(&[])), work(1, 100));
    assert_eq!(rig.round_of(&THIRD_SILENT, Some(&[])), work(0, 0));
    assert!(!rig.wait().1.is_patient);
    let pause_ms = rig.wakes_in_ms().unwrap();
    rig.now += Duration::from_millis(pause_ms);
    assert!(rig.now < Duration::from_secs(5));
    assert_eq!(rig.round_of(&THIRD_SILENT, Some(&[])), work(0, 0));
    assert_eq!(rig.round_of(&THIRD_SILENT, Some(&[])), work(1, 100));
}

#[test]
fn node_without_journals_causes_a_rescan_in_every_round() {
    let mut rig = Rig::listed(2_000);
    rig.read_time = ROUND_MAX;
    for _ in 0..2 {
        let ticket = rig.changes(&[], None).ticket;
        rig.watcher.on_wait(Some(WaitReply::Ticket(Some(ticket))), rig.now);
        assert_eq!(rig.watcher.node(), None);
        assert_eq!(rig.read(), work(2, 2_000));
        assert_eq!(rig.wait().1, Following::default());
    }
}

#[test]
fn long_rescan_lets_changes_pass_and_continues_after_a_failure() {
    let page = LISTED_KEYS_MAX as usize;
    let mut rig = Rig::unread(3 * page as u64);
    rig.read_time = ROUND_MAX;
    assert_eq!(rig.round(None), work(1, page));
    assert_eq!(rig.wakes_in_ms(), Some(0));
    rig.put(0, None);
    assert_eq!(rig.round(Some(&[0])), work(2, 1 + page));
    rig.reply(&ALL_HEARD, Some(&[]));
    rig.watcher.on_read_failed(rig.now);
    rig.now += Duration::from_secs(1);
    assert!(!rig.watcher.take_listing_end());
    assert_eq!(rig.round(Some(&[])), work(1, page));
    assert_eq!(rig.reported, rig.stored);
    assert_eq!([rig.watcher.take_listing_end(), rig.watcher.take_listing_end()], [true, false]);
}

#[test]
fn gap_during_a_rescan_causes_another_rescan() {
    let mut rig = Rig::unread(2_000);
    rig.read_time = ROUND_MAX;
    rig.round(None);
    rig.read_time = Duration::ZERO;
    rig.put(0, None);
    assert_eq!(rig.round(None), work(3, 4_000 - LISTED_KEYS_MAX as usize));
    assert_eq!(rig.reported, rig.stored);
}

#[test]
fn page_from_another_node_is_read_again() {
    let mut rig = Rig::listed(100);
    rig.reply(&ALL_HEARD, Some(&[7]));
    rig.read_page(ReadBy::Other);
    rig.put(7, None);
    assert_eq!(rig.wakes_in_ms(), None);
    assert_eq!(rig.round(Some(&[])), work(1, 1));
    assert_eq!(rig.reported, rig.stored);
}

#[test]
fn slow_reads_of_many_keys_become_one_rescan() {
    let mut rig = Rig::listed(4_000);
    let changed: Vec<u64> = (0..40).map(|n| n * 100).collect();
    changed.iter().for_each(|number| rig.put(*number, None));
    rig.read_time = ROUND_MAX;
    let mut requests = rig.round(Some(&changed)).requests;
    while rig.watcher.request().is_some() {
        requests += rig.round(Some(&[])).requests;
    }
    assert_eq!(requests, 5);
    assert_eq!(rig.reported, rig.stored);
}

#[test]
fn expired_keys_are_read_in_order_also_after_a_resumption() {
    const KEYS: u64 = 3_000;
    let mut rig = Rig::unread(0);
    (0..KEYS).for_each(|number| rig.put(number, Some(START_MS + (KEYS - number) * 1_000)));
    rig.round(None);
    rig.watcher = rig.watcher.after(WatchMarker::decode(&rig.watcher.marker().encode()).unwrap());
    rig.round(None);
    rig.put(KEYS - 1, None);
    rig.round(Some(&[KEYS - 1]));
    for number in (0..KEYS - 1).rev() {
        let expires_at_ms = rig.stored.remove(&key(number)).unwrap().expires_at_ms.unwrap();
        assert_eq!(rig.wait().0.expires_at_ms, Some(expires_at_ms));
        rig.now = Duration::from_millis(expires_at_ms - START_MS);
        assert_eq!(rig.round(Some(&[])), work(1, 0));
    }
    assert_eq!(rig.reported, rig.stored);
    assert_eq!(rig.wakes_in_ms(), None);
}

#[test]
fn clock_that_goes_back_causes_a_rescan() {
    let mut rig = Rig::listed(100);
    let changes = ChangesReply { now_ms: START_MS - 5_000, ..rig.changes(&ALL_HEARD, Some(&[])) };
    rig.watcher.on_wait(Some(WaitReply::Changes(changes.into())), rig.now);
    assert_eq!(rig.read(), work(1, 100));
}
