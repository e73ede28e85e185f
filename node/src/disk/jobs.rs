//! The jobs of the disk's threads.

use anser_machine::{Asker, DiskRequest, Frozen, Group, Inputs, Lsn, PlainKeyspaces, TableId, Ticket};
use anser_model::merkle::TreeId;
use anser_storage::store::log::Entry;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Who asked, and in which of its lives.
pub(super) type Origin = (Asker, u32);

/// Work of the commit thread.
#[derive(Debug)]
pub(super) enum CommitJob {
    /// A request for the log or the slots.
    Request(Origin, DiskRequest),
    /// What is left of a segment, to be written anew.
    Carry { segment: u64, rest: Vec<Entry> },
    /// Writes are refused for lack of disk space: seal the open segment, then continue with [`TableJob::Reclaim`].
    Reclaim,
}

/// Work of the thread that writes tables.
#[derive(Debug)]
pub(super) enum TableJob {
    Flush {
        origin: Origin,
        frozen: Arc<Frozen>,
        through: Lsn,
    },
    Recover {
        origin: Origin,
    },
    Merge {
        origin: Origin,
        shard: u32,
        inputs: Inputs,
        plain: PlainKeyspaces,
        duty: u8,
    },
    Wipe {
        origin: Origin,
        group: Group,
    },
    /// The shard's log is synced as far as it is void for these trees.
    DropTrees {
        origin: Origin,
        trees: DroppedTrees,
    },
    /// Lay out the segment that comes next.
    Prepare,
    /// Release disk space that holds no live data.
    Reclaim,
    /// A segment's rest is synced elsewhere.
    Carried {
        segment: u64,
    },
}

/// Hash trees that are to be dropped, as [`DiskRequest::DropTrees`] says.
#[derive(Debug)]
pub(super) struct DroppedTrees {
    pub trees: Arc<BTreeSet<TreeId>>,
    pub through: Lsn,
    pub is_log_done: bool,
}

/// Neighbouring blocks to read.
#[derive(Debug)]
pub(super) struct FetchJob {
    pub origin: Origin,
    pub ticket: Ticket,
    pub table: TableId,
    pub block: u32,
    pub count: u32,
}
