//! The true state of the cluster at each cut of a snapshot.

use super::Oracle;
use super::ledgers::CallHistory;
use anser_model::types::operation::Entry;
use anser_model::{Key, KeyState, KeyspaceId, RingVersion};
use anser_proto::drivers::feed::FeedCursor;
use anser_proto::queries::pin::PinToken;
use anser_proto::queries::snapshot::Cut;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A pin, by its node and its token.
pub(crate) type PinId = (usize, PinToken);

/// The keys of a snapshot, with the content that a backup would save.
pub(crate) type SnapshotContents = BTreeMap<(KeyspaceId, Key), Entry>;

/// One content that a snapshot may give a key.
#[derive(Clone, Debug)]
pub(crate) struct Allowed {
    /// `None` for an absent key.
    pub entry: Option<Entry>,
    pub origin: ContentOrigin,
}

/// The reason why a snapshot may have a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContentOrigin {
    /// The last decided proposal has it.
    Decided,
    /// Only a later proposal has it.
    Undecided,
    /// It is the draft of a transaction that may have committed.
    Draft,
    /// The key had a value, which had expired.
    Expired,
    /// The unpaged twin of a collection has it, under another revision.
    Twin,
}

/// The cluster at the instant of one cut.
#[derive(Debug)]
pub(crate) struct CutHistory {
    /// The coordinator's wall clock.
    pub time_ms: u64,
    pub ring_version: RingVersion,
    /// The pins whose holds lasted.
    pub holding: BTreeSet<PinId>,
    /// The state of each register in memory, by node and slot. A replica that had lost the key has none.
    pub states: BTreeMap<(usize, usize), KeyState>,
    /// The possible contents of each key, except the ledgers.
    pub allowed: BTreeMap<(KeyspaceId, Key), Vec<Allowed>>,
    /// The keyspace of the ledgers, and the calls that had begun.
    pub ledgers: KeyspaceId,
    pub calls: Vec<CallHistory>,
}

/// A value of a register, which its revision identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RevisedValue {
    pub revision: u64,
    pub expires_at_ms: Option<u64>,
}

impl RevisedValue {
    pub fn of(entry: &Entry) -> RevisedValue {
        RevisedValue { revision: entry.revision.0, expires_at_ms: entry.expires_at_ms }
    }
}

/// A copy of a whole keyspace's mirror at the end of a round, to which an exact point is applied.
#[derive(Clone, Debug)]
pub(crate) struct RoundMirror {
    pub keyspace: KeyspaceId,
    pub cursor: FeedCursor,
    pub keys: BTreeMap<Key, Option<RevisedValue>>,
}

#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The latest of any consumer.
    pub mirror: Option<RoundMirror>,
    /// The cut at which each pin was to be resumed.
    pub cuts: BTreeMap<PinId, Rc<CutHistory>>,
    /// The ring version that each pin's shard had.
    pub ring_versions: BTreeMap<PinId, RingVersion>,
}

impl Oracle {
    /// The cluster at the instant of a cut that a coordinator has reported.
    pub fn history_of(&self, cut: &Cut) -> &CutHistory {
        let resumed =
            cut.pins.iter().find_map(|pin| self.snapshots.cuts.get(&(self.node(&pin.node), pin.token)));
        resumed.expect("a cut has resumed its pins")
    }
}
