//! Job types for the disk threads.

use crate::volumes::VolumeWriter;
use anser_machine::{
    CompactionInputs, DiskClient, DiskRequest, FeedHorizons, Feedback, FetchId, FrozenMemtable, Lsn,
    PartitionGroup, TableId, UncompressedKeyspaces,
};
use anser_model::merkle::TreeId;
use anser_storage::compaction::Compaction;
use anser_storage::store::cell::DurableCell;
use anser_storage::store::frame::LogEnds;
use anser_storage::store::log::LogEntry;
use anser_storage::store::{CompactionError, StoreError};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The actor that made a request, and its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub client: DiskClient,
    pub generation: u32,
}

/// The shard that made a request. Fails for other actors, which have no log or SSTables.
pub(super) fn shard_of(origin: Origin) -> Result<u32, StoreError> {
    let DiskClient::Shard(shard) = origin.client else {
        return Err(StoreError::Failed("only shards have a commit log and SSTables".into()));
    };
    Ok(shard)
}

/// A job for the commit thread.
#[derive(Debug)]
pub(super) enum CommitJob {
    /// A request for the log or the slots.
    Request(Origin, DiskRequest),
    /// The live records of a segment, to be appended again so that the segment can be dropped.
    Relocate { segment: u64, rest: Vec<LogEntry> },
    /// Writes are refused for lack of disk space: seal the open segment, then continue with
    /// [`TableJob::Reclaim`].
    Reclaim,
    /// Seal the open segment, then continue with [`TableJob::Sealed`].
    Seal,
}

/// A group that is durable in the log, and that the witness does not know yet.
#[derive(Debug)]
pub(super) struct SyncedGroup {
    /// `None` if the group has written nothing.
    pub written: Option<WrittenGroup>,
    /// Whether the replies must wait for a sync of the witness.
    pub syncs_witness: bool,
    pub answers: BTreeMap<Origin, Vec<Feedback>>,
    /// Jobs for the SSTable thread, which follow the replies.
    pub for_tables: Vec<TableJob>,
}

/// The positions that the log has reached with a group.
#[derive(Debug)]
pub(super) struct WrittenGroup {
    /// When the group was closed.
    pub began: Instant,
    pub segment: u64,
    /// The number of pieces in that segment.
    pub pieces: u64,
    /// `None` until the log is protected.
    pub ends: Option<LogEnds>,
    /// The written slots, with their generations.
    pub saves: Vec<(DurableCell, u64)>,
}

/// A job for the tail thread.
#[derive(Debug)]
pub(super) enum TailJob {
    /// A group of this segment is durable, and these frames describe it.
    Append { segment: u64, frames: Vec<u8> },
    /// This segment was dropped.
    Drop { segment: u64 },
}

/// A job for the SSTable thread.
#[derive(Debug)]
pub(super) enum TableJob {
    Flush {
        origin: Origin,
        frozen: Arc<FrozenMemtable>,
        through: Lsn,
    },
    Recover {
        origin: Origin,
    },
    Compaction {
        origin: Origin,
        request: CompactionRequest,
    },
    /// A compaction thread is done with a compaction.
    CompactionEnded(Box<ActiveCompaction>, CompactionEnd),
    Scrub {
        origin: Origin,
        table: TableId,
    },
    Wipe {
        origin: Origin,
        group: PartitionGroup,
    },
    /// Queued once the shard's log is synced up to the position that the drop covers.
    DropTrees {
        origin: Origin,
        trees: TreeDrop,
    },
    /// A fetch has found corruption, so a survey may be due.
    DamageFound,
    /// Drop the unlisted tables whose pins have ended.
    DropReleased,
    /// Free the memtables of a pin that has ended, unless they are still in use.
    FreeMemtables(Vec<Arc<FrozenMemtable>>),
    /// Preallocate the next log segment.
    Prepare,
    /// Release disk space that holds no live data.
    Reclaim,
    /// The open segment was sealed, unless it is small.
    Sealed,
    /// Have the live records of these sealed segments appended again.
    Relocate {
        segments: Vec<u64>,
    },
    /// The live records of a segment were appended again and synced.
    Relocated {
        segment: u64,
    },
}

/// A compaction in progress. Dropping it deletes its volumes.
#[derive(Debug)]
pub(super) struct ActiveCompaction {
    pub origin: Origin,
    pub shard: u32,
    pub merge: Compaction,
    pub output: VolumeWriter,
    pub duty: u8,
    pub cancellation: Cancellation,
}

/// How a compaction thread left a compaction.
#[derive(Debug)]
pub(super) enum CompactionEnd {
    /// The output is complete and durable.
    Sealed,
    /// It was cancelled, or the disk is nearly full.
    Abandoned,
    Failed(CompactionError),
}

/// Lets the SSTable thread stop a compaction between two steps.
#[derive(Clone, Debug, Default)]
pub(super) struct Cancellation {
    is_cancelled: Arc<AtomicBool>,
    step: Arc<Mutex<()>>,
}

impl Cancellation {
    /// Returns once the current step has ended. No other follows.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        drop(self.step.lock());
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    /// Permits one step for as long as the guard lives, unless the compaction is cancelled.
    pub fn begin_step(&self) -> Option<MutexGuard<'_, ()>> {
        let step = self.step.lock().unwrap_or_else(PoisonError::into_inner);
        (!self.is_cancelled()).then_some(step)
    }
}

/// The fields of [`DiskRequest::DropTrees`].
#[derive(Debug)]
pub(super) struct TreeDrop {
    pub trees: Arc<BTreeSet<TreeId>>,
    pub through: Lsn,
    pub is_log_done: bool,
}

/// A read from a table.
#[derive(Debug)]
pub(super) struct FetchJob {
    pub origin: Origin,
    pub ticket: FetchId,
    pub table: TableId,
    pub subject: FetchSubject,
}

/// What a [`FetchJob`] reads.
#[derive(Debug)]
pub(super) enum FetchSubject {
    /// Adjacent blocks, of about `chunks` chunks.
    Blocks { first: u32, count: u32, chunks: u32 },
    /// The hashes of the keys in these blocks, from the index copy.
    KeyHashes(RangeInclusive<u32>),
}

/// The fields of a [`DiskRequest::Compaction`].
#[derive(Debug)]
pub(super) struct CompactionRequest {
    pub shard: u32,
    pub inputs: CompactionInputs,
    pub plain: UncompressedKeyspaces,
    pub horizons: FeedHorizons,
    pub duty: u8,
}
