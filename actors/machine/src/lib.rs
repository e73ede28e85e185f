//! The interface of every actor: a sans-I/O state machine that consumes events and produces effects.
//!
//! Effects are data. A step pushes them into an [`Outbox`], and the host executes all of them afterwards, or
//! none if the step panics. Time is passed in and randomness is seeded. Deliberately absent: anything that
//! could block.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod byte_budget;
mod clock;
mod compaction;
mod count;
mod damage;
mod damage_report;
mod disk;
mod event;
mod facts;
mod gc_pause;
mod lsn;
mod memtable;
mod outbox;
mod random;
mod table;
mod ticket;

pub use anser_proto::risk::GcPauseCause;
pub use byte_budget::charged_bytes;
pub use clock::{CLOCK_JUMP_MS, ClockCorrection};
pub use compaction::{CompactionInputs, compactions_max};
pub use count::{
    ChannelCount, Count, LargeCollection, MemberRefusal, Op, OutcomeKind, PageCount, PinEnd, RegisterCount,
    TicketEnd, Timeline, UpdateCount, WriteTimes,
};
pub use damage::{Damage, DamagedPart, DamagedTable, HoleCause, HoleMask, HoleReport, Repair};
pub use damage_report::damage_report;
pub use disk::{DiskClient, DiskRequest, FETCH_BYTES_MAX, Feedback, LogRecord, SlotName};
pub use event::{
    AcceptedLoss, ClockOffsets, DirectoryTrust, DiskSpace, Event, Fact, HintedTrees, IncomingTransfers,
    PeerView, Peers, ReplicaSummary, SpaceLevel, TreeRoots,
};
pub use facts::Facts;
pub use gc_pause::GcPause;
pub use lsn::{FeedHorizons, Lsn};
pub use memtable::{
    Depths, FrozenMemtable, MemtableEntry, MemtableIter, MemtableKey, MemtableMap, Separation, Superseded,
    TableIndexes, UncompressedKeyspaces,
};
pub use outbox::{Effect, EffectsByKind, Outbox};
pub use random::Random;
pub use table::{
    GroupTrees, PartitionGroup, PinnedTables, StoredTable, TableId, TableSummary, ValueReference,
};
pub use ticket::FetchId;

/// Re-exported for [`DiskRequest::UpgradeFormat`], so that a disk need not depend on `anser-proto`.
pub use anser_proto::Version;
use anser_proto::{Envelope, Tick};

/// The current time, as supplied by the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, for deadlines and timers.
    pub tick: Tick,
    /// Wall-clock time in milliseconds since 1970. It may jump, so no safety property depends on it.
    /// Membership receives the system clock, and all other machines its [correction](ClockCorrection).
    pub wall_ms: u64,
}

/// A sans-I/O state machine, run by an actor, the simulator or a benchmark.
///
/// A machine that needs to make requests at startup returns tick 0 from `next_timeout`, and makes them in its
/// first `handle_timeout`.
pub trait Machine: Send {
    /// Processes one event.
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox);

    /// Announces the next messages, so that the machine can load their data into the CPU cache. Hosts need
    /// not call this.
    fn prefetch(&self, _messages: &[Envelope]) {}

    /// Reports how long the next messages have waited in the mailbox, for a [`Timeline`]. Hosts need not call
    /// this.
    fn note_mailbox_wait(&mut self, _us: u64) {}

    /// When to call `handle_timeout` next, and the name of the timer.
    fn next_timeout(&self) -> Option<(Tick, &'static str)>;

    /// Processes expired timers. Early or repeated calls are harmless.
    fn handle_timeout(&mut self, now: Now, out: &mut Outbox);
}
