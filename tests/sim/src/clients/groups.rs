//! Random ranges of grouped keyspaces, and the state of the clients that watch.

use crate::invariants::ranges_are_complete::Cursor;
use crate::invariants::reports_are_reads::Reported;
use crate::oracle::Oracle;
use crate::oracle::keys::{RESTS, colliding_groups, grouped_key};
use crate::rng::SimRng;
use anser_model::group::{GroupRange, KeyGroup};
use anser_model::{KeyspaceId, KeyspaceName};
use anser_proto::client::ClientRequest;
use anser_proto::watch::{Marker, RangeRead, Selection, Watcher};

/// Bounds that lie between keys.
const GAPS: [&[u8]; 2] = [b"aa", b"d"];

/// A range, and the slots that it must select.
pub(crate) struct KeyRange {
    pub keys: GroupRange,
    /// In key order. They are found without the help of `keys`.
    pub slots: Vec<usize>,
}

impl KeyRange {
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
    pub selection: Selection,
    /// The selected slots, in key order.
    pub slots: Vec<usize>,
    pub watcher: Watcher,
    pub marker: Marker,
    /// The read of the range that is in progress.
    pub range_read: Option<(RangeRead, Cursor)>,
    /// The request in flight, and the time of its first attempt.
    pub request: Option<(ClientRequest, u64)>,
    pub reported: Reported,
    /// The number of reads that have ended.
    pub reads: u64,
    /// When the last read ended, unless another has begun.
    pub idle_since: Option<u64>,
}

impl WatchClient {
    /// A watch of one key.
    pub fn of_key(oracle: &Oracle, slot: usize) -> WatchClient {
        WatchClient::new(oracle, Selection::Key(oracle.slots[slot].key.clone()), vec![slot])
    }

    /// A watch of a random range with several keys.
    pub fn of_range(oracle: &Oracle, keyspace: KeyspaceId, rng: &mut SimRng) -> WatchClient {
        let mut ranges = std::iter::repeat_with(|| KeyRange::draw(oracle, keyspace, rng));
        let range = ranges.find(|range| range.slots.len() > 1).expect("an endless iterator");
        WatchClient::new(oracle, Selection::Range(range.keys), range.slots)
    }

    fn new(oracle: &Oracle, selection: Selection, slots: Vec<usize>) -> WatchClient {
        let keyspace = oracle.slots[slots[0]].keyspace_name.clone();
        WatchClient {
            watcher: Watcher::new(keyspace.clone(), selection.clone(), None),
            keyspace,
            selection,
            slots,
            marker: Marker::default(),
            range_read: None,
            request: None,
            reported: Reported::default(),
            reads: 0,
            idle_since: None,
        }
    }

    /// Replaces the watch with a new one that starts from its saved marker.
    pub fn resume(&mut self) {
        self.watcher = Watcher::new(self.keyspace.clone(), self.selection.clone(), None);
        self.marker = Marker::decode(&self.marker.encode()).expect("a marker decodes");
        self.marker.restrict(&self.selection);
    }
}
