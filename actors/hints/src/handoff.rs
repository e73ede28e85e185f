//! The handoff progress of one hint: which replicas have fetched it, and up to which log position.
//!
//! The replicas in another data centre take turns. The first fetches the keys over the WAN and passes them on
//! locally, so that the rest only confirm that they have them.

use alloc::collections::{BTreeMap, BTreeSet};
use anser_model::ring::DcName;
use anser_model::{NodeId, PartitionId};
use anser_proto::Tick;

/// The longest turn of a replica that is silent or busy. It may be receiving a large value.
const TURN_MS_MAX: u64 = 120_000;
/// The time for fetched keys to spread within a data centre: a fixed part, and a rate.
const SPREAD_MS: u64 = 2_000;
const SPREAD_BYTES_PER_MS: u64 = 10_000;
const SPREAD_MS_MAX: u64 = 60_000;

/// The replica of a remote data centre that was asked last.
#[derive(Clone, Copy, Debug)]
struct Turn {
    replica: NodeId,
    state: TurnState,
}

#[derive(Clone, Copy, Debug)]
enum TurnState {
    /// After a timeout, the replica may have merged keys that its reply does not count.
    Running {
        until: Tick,
        has_timed_out: bool,
    },
    Ended {
        next_at: Tick,
    },
}

/// Handoff progress of one hinted keyspace partition.
#[derive(Debug, Default)]
pub(crate) struct Handoff {
    /// The log position of the hint's latest change.
    mark: u64,
    /// The log position up to which each replica has fetched it.
    read: BTreeMap<NodeId, u64>,
    /// The number of timeouts per replica, for backoff.
    timeouts: BTreeMap<NodeId, u32>,
    /// The sequence number and log position of each replica's last request that timed out.
    overdue: BTreeMap<NodeId, (u64, u64)>,
    turns: BTreeMap<DcName, Turn>,
}

impl Handoff {
    /// Records a write to the hint. Every replica must fetch it again.
    pub fn changed(&mut self, mark: u64) {
        self.mark = mark;
    }

    pub fn mark(&self) -> u64 {
        self.mark
    }

    /// Records that a replica holds everything up to at least `mark`.
    pub fn read_by(&mut self, replica: NodeId, mark: u64) {
        self.read.insert(replica, mark);
    }

    /// Forgets the fetches of all other nodes.
    pub fn retain_readers(&mut self, replicas: &BTreeSet<NodeId>) {
        self.read.retain(|node, _| replicas.contains(node));
    }

    /// Whether request `seq` timed out, and asked for all of the hint. A throttled replica finishes late, and
    /// would fetch the same keys again if its reply did not count.
    pub fn is_overdue(&self, replica: &NodeId, seq: u64) -> bool {
        self.overdue.get(replica) == Some(&(seq, self.mark))
    }

    pub fn timed_out(&mut self, replica: NodeId, seq: u64, mark: u64) {
        self.overdue.insert(replica, (seq, mark));
        let times = self.timeouts.entry(replica).or_default();
        *times = times.saturating_add(1);
        if let Some(TurnState::Running { has_timed_out, .. }) = self.turn_of(replica) {
            *has_timed_out = true;
        }
    }

    /// Chooses the one replica of a remote data centre to ask now. `lacking` is sorted.
    pub fn take_turn(
        &mut self,
        now: Tick,
        partition: PartitionId,
        dc: &DcName,
        lacking: &[NodeId],
    ) -> Option<NodeId> {
        // A turn runs until it ends or expires, and a pause then lets the fetched keys spread. The first turn
        // depends on the partition, so that the replicas share the work.
        let next = match self.turns.get(dc).copied() {
            Some(Turn { replica, state: TurnState::Running { until, .. } })
                if now < until && lacking.contains(&replica) =>
            {
                return Some(replica);
            }
            Some(Turn { state: TurnState::Ended { next_at }, .. }) if now < next_at => return None,
            Some(last) => lacking.iter().find(|node| **node > last.replica).or(lacking.first()),
            None => lacking.get(usize::from(partition.0).checked_rem(lacking.len())?),
        };
        let state = TurnState::Running { until: now.plus_ms(TURN_MS_MAX), has_timed_out: false };
        self.turns.insert(dc.clone(), Turn { replica: *next?, state });
        next.copied()
    }

    /// Ends the turn of a replica that has refused, or fetched `keys` in `bytes`. Returns whether it has keys
    /// for the other replicas of its data centre, which then get time to fetch them.
    pub fn end_turn(&mut self, now: Tick, replica: NodeId, keys: u64, bytes: u64) -> bool {
        let Some(state) = self.turn_of(replica) else { return false };
        let has_fetched = keys > 0 || matches!(state, TurnState::Running { has_timed_out: true, .. });
        let pause_ms =
            if has_fetched { (SPREAD_MS + bytes / SPREAD_BYTES_PER_MS).min(SPREAD_MS_MAX) } else { 0 };
        *state = TurnState::Ended { next_at: now.plus_ms(pause_ms) };
        has_fetched
    }

    fn turn_of(&mut self, replica: NodeId) -> Option<&mut TurnState> {
        self.turns.values_mut().find(|turn| turn.replica == replica).map(|turn| &mut turn.state)
    }

    pub fn timeouts(&self, replica: &NodeId) -> u32 {
        self.timeouts.get(replica).copied().unwrap_or(0)
    }

    /// Whether a replica holds all of the hint.
    pub fn is_read_by(&self, replica: &NodeId) -> bool {
        self.read.get(replica) == Some(&self.mark)
    }
}
