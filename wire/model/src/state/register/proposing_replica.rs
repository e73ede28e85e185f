//! The clocks, limits and disk space by which a replica makes a proposal.

use crate::hlc::Hlc;
use crate::id::GcGeneration;

/// The confirmed time may trail a right clock by this much.
const CONFIRMED_LAG_MS_MAX: u64 = 1_000;

/// The proposing replica at the time of the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProposingReplica {
    /// See [`Ballot::owner`](super::Ballot::owner). It must change whenever the replica may have lost a
    /// proposal that it made.
    pub owner: u64,
    /// The replica's clock.
    pub clock: Hlc,
    /// The replica's monotonic clock. Its origin changes only together with `owner`.
    pub tick_ms: u64,
    /// The GC floor: tombstones up to this time may have been collected.
    pub floor: Hlc,
    /// The generation of tombstone GC.
    pub gc_generation: GcGeneration,
    /// The greatest timestamp that a request may have.
    pub issued_max: Hlc,
    /// The keyspace's TTL.
    pub default_ttl_ms: Option<u64>,
    /// The largest size that a command may grow a string to.
    pub value_bytes_max: usize,
    /// The Unix time that has passed on the clocks of the other members too, if any of them has answered.
    pub confirmed_ms: Option<u64>,
    /// A kept reply is usually overdue after its receiver has been silent for this long.
    pub reply_silence_ms: u64,
    /// The disk space for further data.
    pub room: Room,
}

impl ProposingReplica {
    /// The clock, held near the confirmed time. One that is ahead would move the horizons into the future.
    pub(super) fn confirmed_clock_ms(&self) -> Option<u64> {
        Some(self.clock.ms().min(self.confirmed_ms?.saturating_add(CONFIRMED_LAG_MS_MAX)))
    }
}

/// Whether a key's replicas have disk space for further data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// The proposing replica and a quorum have space.
    Enough,
    /// Only another proposer can add data.
    LocalShortage,
    /// No proposer can add data.
    QuorumShortage,
}

impl Room {
    /// Combines the states of a quorum and of the proposing replica.
    pub fn of(quorum_lacks_room: bool, is_local_low: bool) -> Room {
        match (quorum_lacks_room, is_local_low) {
            (true, _) => Room::QuorumShortage,
            (false, true) => Room::LocalShortage,
            (false, false) => Room::Enough,
        }
    }
}
