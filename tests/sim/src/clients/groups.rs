//! Random ranges of grouped keyspaces, and the state of the clients that watch.

use crate::invariants::reports_are_reads::Reported;
use crate::oracle::Oracle;
use crate::oracle::keys::{RESTS, colliding_groups, grouped_key};
use crate::rng::SimRng;
use anser_model::group::{GroupRange, KeyGroup};
use anser_model::{Key, KeyspaceId, KeyspaceName};
use anser_proto::client::ClientRequest;
use anser_proto::drivers::watch::{RangeWatcher, WatchMarker, WatchSteps, Watcher};
use anser_proto::queries::watch::WatchSelection;
use std::collections::BTreeSet;

/// Bounds that lie between keys.
const GAPS: [&[u8]; 2] = [b"aa", b"d"];

/// A range, and the slots that it must select.
pub(crate) struct KeyRange {
    pub keys: GroupRange,
    /// In key order. They are found without the help of `keys`.
    pub slots: Vec<usize>,
}

impl KeyRange {
    /// All keys of the large group.
    pub fn whole(oracle: &Oracle, keyspace: KeyspaceId) -> KeyRange {
        let [name, _] = colliding_groups(keyspace);
        let keys = GroupRange::whole(KeyGroup::named(name.as_bytes()).expect("a valid name"));
        let slots = RESTS.iter().filter_map(|rest| oracle.find_slot(keyspace, &grouped_key(name, rest)));
        KeyRange { keys, slots: slots.collect() }
    }

    /// Draws a group, and possibly a start, an end and a prefix.
    pub fn draw(oracle: &Oracle, keyspace: KeyspaceId, rng: &mut SimRng) -> KeyRange {
        let [large, small] = colliding_groups(keyspace);
        let name = if rng.below(6) == 0 { small } else { large };
        let bounds = [&RESTS[..], &GAPS].concat();
        let mut bound = || (rng.below(4) == 0).then(|| bounds[rng.index(bounds.len())]);
        let from = bound().unwrap_or_default();
        let prefix = bound().unwrap_or_default();
        let to = bound();

        let mut keys = GroupRange::whole(KeyGroup::named(name.as_bytes()).expect("a valid name"));
        keys.start_at(from);
        keys.keep_prefix(prefix);
        if let Some(to) = to {
            keys.end_before(to);
        }
        let is_selected =
            |rest: &&[u8]| *rest >= from && rest.starts_with(prefix) && to.is_none_or(|to| *rest < to);
        let selected = RESTS.into_iter().filter(is_selected);
        let slots =
            selected.filter_map(|rest| oracle.find_slot(keyspace, &grouped_key(name, rest))).collect();
        KeyRange { keys, slots }
    }
}

/// The state of a client that watches a key or a range.
#[derive(Debug)]
pub(crate) struct WatchClient {
    pub keyspace: KeyspaceName,
    /// The selected slots, in key order.
    pub slots: Vec<usize>,
    pub watching: Watching,
    pub progress: RangeProgress,
    /// The request in flight, and the time of its first attempt.
    pub request: Option<(ClientRequest, u64)>,
    /// The only node to which that request goes, if any.
    pub pinned_to: Option<usize>,
    pub reported: Reported,
    /// The number of rounds that have ended, each with a wait and any reads.
    pub rounds: u64,
    /// When the last round ended, unless the wait of another has.
    pub idle_since: Option<u64>,
}

/// The product's state of a watch.
#[derive(Debug)]
pub(crate) enum Watching {
    Key { key: Key, watcher: Box<Watcher>, marker: WatchMarker },
    Range(Box<RangeWatcher>),
}

/// The progress of the watch of a range, followed independently of the product.
#[derive(Debug, Default)]
pub(crate) struct RangeProgress {
    /// The current round, if every replica has named its changes.
    pub round: Option<WatchRound>,
    /// Whether the last wait was answered from journals.
    pub has_journals: bool,
    /// The slots whose last read was at a node without the ticket.
    pub doubted: BTreeSet<usize>,
    /// Whether the ticket's node has failed to read the next page.
    pub has_left_node: bool,
    /// The time spent waiting since every replica was heard, a rescan advanced, or a request failed.
    pub unheard_us: u64,
    /// The slots that were read since the watch started or resumed.
    pub listed: BTreeSet<usize>,
    pub pages: u64,
    /// The pages that belong to rescans.
    pub rescanned_pages: u64,
}

/// A round that must leave the reports as new as a read of the whole range.
#[derive(Debug)]
pub(crate) struct WatchRound {
    /// The time of its wait's first attempt.
    pub asked_at: u64,
    /// The slots that it has read.
    pub read: BTreeSet<usize>,
}

impl WatchClient {
    /// A watch of one key.
    pub fn of_key(oracle: &Oracle, slot: usize) -> WatchClient {
        let key = oracle.slots[slot].key.clone();
        let watcher = key_watcher(&oracle.slots[slot].keyspace_name, &key);
        WatchClient::new(oracle, Watching::Key { key, watcher, marker: WatchMarker::default() }, vec![slot])
    }

    /// A watch of a random range with several keys.
    pub fn of_range(oracle: &Oracle, keyspace: KeyspaceId, rng: &mut SimRng) -> WatchClient {
        let mut ranges = std::iter::repeat_with(|| KeyRange::draw(oracle, keyspace, rng));
        let range = ranges.find(|range| range.slots.len() > 1).expect("an endless iterator");
        let watcher = RangeWatcher::new(oracle.slots[range.slots[0]].keyspace_name.clone(), range.keys, None);
        WatchClient::new(oracle, Watching::Range(Box::new(watcher)), range.slots)
    }

    fn new(oracle: &Oracle, watching: Watching, slots: Vec<usize>) -> WatchClient {
        WatchClient {
            keyspace: oracle.slots[slots[0]].keyspace_name.clone(),
            slots,
            watching,
            progress: RangeProgress::default(),
            request: None,
            pinned_to: None,
            reported: Reported::default(),
            rounds: 0,
            idle_since: None,
        }
    }

    /// The steps of either kind of watch.
    pub fn steps(&mut self) -> &mut dyn WatchSteps {
        match &mut self.watching {
            Watching::Key { watcher, .. } => watcher.as_mut(),
            Watching::Range(watcher) => watcher.as_mut(),
        }
    }

    /// Replaces the watch with a new one that starts from its saved marker.
    pub fn resume(&mut self) {
        let saved = |marker: &WatchMarker| WatchMarker::decode(&marker.encode()).expect("a marker decodes");
        match &mut self.watching {
            Watching::Key { key, watcher, marker } => {
                *watcher = key_watcher(&self.keyspace, key);
                *marker = saved(marker);
            }
            Watching::Range(watcher) => **watcher = watcher.after(saved(watcher.marker())),
        }
        self.progress = RangeProgress::default();
    }
}

fn key_watcher(keyspace: &KeyspaceName, key: &Key) -> Box<Watcher> {
    Box::new(Watcher::new(keyspace.clone(), WatchSelection::Key(key.clone()), None))
}
