//! Job types for the disk threads.

use anser_machine::{
    CompactionInputs, DiskClient, DiskRequest, FrozenMemtable, Group, Lsn, TableId, Ticket,
    UncompressedKeyspaces,
};
use anser_model::merkle::TreeId;
use anser_storage::store::StoreError;
use anser_storage::store::log::Entry;
use std::collections::BTreeSet;
use std::sync::Arc;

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
    Relocate { segment: u64, rest: Vec<Entry> },
    /// Writes are refused for lack of disk space: seal the open segment, then continue with
    /// [`TableJob::Reclaim`].
    Reclaim,
    /// Seal the open segment, then continue with [`TableJob::Sealed`].
    Seal,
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
        shard: u32,
        inputs: CompactionInputs,
        plain: UncompressedKeyspaces,
        duty: u8,
    },
    Wipe {
        origin: Origin,
        group: Group,
    },
    /// Queued once the shard's log is synced up to the position that the drop covers.
    DropTrees {
        origin: Origin,
        trees: DroppedTrees,
    },
    /// Preallocate the next log segment.
    Prepare,
    /// Release disk space that holds no live data.
    Reclaim,
    /// The open segment was sealed, unless it is small.
    Sealed,
    /// The live records of a segment were appended again and synced.
    Relocated {
        segment: u64,
    },
}

/// The fields of [`DiskRequest::DropTrees`].
#[derive(Debug)]
pub(super) struct DroppedTrees {
    pub trees: Arc<BTreeSet<TreeId>>,
    pub through: Lsn,
    pub is_log_done: bool,
}

/// A read of adjacent SSTable blocks.
#[derive(Debug)]
pub(super) struct FetchJob {
    pub origin: Origin,
    pub ticket: Ticket,
    pub table: TableId,
    pub block: u32,
    pub count: u32,
}
