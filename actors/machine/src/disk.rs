//! Disk requests and their replies. A request is an effect and its reply a later event, so no machine blocks
//! on the disk.

use crate::compaction::CompactionInputs;
use crate::damage::{Damage, DamagedTable, Repair};
use crate::lsn::{FeedHorizons, Lsn};
use crate::memtable::{FrozenMemtable, UncompressedKeyspaces};
use crate::table::{PartitionGroup, PinnedTables, StoredTable, TableId};
use crate::ticket::FetchId;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_proto::Version;
use bytes::Bytes;
use core::ops::RangeInclusive;

/// A fetch ends with the block that takes its total to this many bytes.
pub const FETCH_BYTES_MAX: usize = 256 << 10;

/// The actor that makes a disk request and receives the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskClient {
    /// The replica actor of a shard.
    Shard(u32),
    /// The node's control actors, which use only slots.
    Control,
    /// The compactor, which requests compactions and scrubs.
    Compactor,
}

/// A slot: a small durable value that belongs to one actor and is replaced atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SlotName {
    /// The chain of ring records known to this node.
    Ring,
    /// This node's incarnation.
    Incarnation,
    /// Known peers and their addresses.
    Peers,
    /// The status of a shard's replicas, such as which are being rebuilt. Each shard has its own slot.
    ReplicaStatus,
    /// How far scrubbing has come.
    Scrub,
}

/// One record of a shard's commit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// The record's position.
    pub lsn: Lsn,
    /// The encoded record.
    pub bytes: Bytes,
}

/// A request from a machine to the disk. The host adds the requesting shard.
#[derive(Clone, Debug)]
pub enum DiskRequest {
    /// Recover this shard's SSTables and commit log. Replies: any number of `RecoveredTables`, then one or
    /// more `RecoveredLog`, all ordered after the shard's earlier requests. It also ends the shard's pins.
    Recover,
    /// Append to this shard's commit log. Reply: one `Durable` per group commit.
    Append(LogRecord),
    /// Read adjacent blocks of an SSTable or value table. Reply: `Fetched` or `TableGone`; `FetchFailed` or
    /// `BlockUnreadable` if the first block cannot be read.
    Fetch {
        /// Returned in the reply.
        ticket: FetchId,
        /// The SSTable or value table.
        table: TableId,
        /// The number of the first block.
        block: u32,
        /// The number of blocks. Fewer are returned if they reach [`FETCH_BYTES_MAX`].
        count: u32,
        /// The expected number of chunks in those blocks, so that one read suffices. It may be wrong.
        chunks: u32,
    },
    /// Read the hashes of the keys in some blocks of an SSTable, from the copy in another volume. Reply:
    /// `KeyHashes`.
    FetchKeyHashes {
        /// Returned in the reply.
        ticket: FetchId,
        /// The SSTable.
        table: TableId,
        /// The block numbers.
        blocks: RangeInclusive<u32>,
    },
    /// Write a frozen memtable as one SSTable per partition group, and install these atomically. The log up
    /// to `through` is then obsolete. Reply: `Flushed`.
    Flush {
        /// The memtable; never empty.
        frozen: Arc<FrozenMemtable>,
        /// The last LSN whose data is in these or older SSTables.
        through: Lsn,
    },
    /// Compact SSTables of a shard, and atomically replace them with the output. Reply: `Compacted`; the
    /// shard receives `TablesReplaced`. A shard has at most one compaction at a time.
    Compaction {
        /// The shard that owns the SSTables.
        shard: u32,
        /// The input SSTables. If any of them no longer exists, nothing is done.
        inputs: CompactionInputs,
        /// Keyspaces whose blocks are not compressed.
        plain: UncompressedKeyspaces,
        /// The shard's horizons, from its latest `TablesChanged`.
        horizons: FeedHorizons,
        /// Duty cycle: the percentage of time that the disk may spend on the compaction.
        duty: u8,
    },
    /// Read and verify all of an SSTable or value table. Reply: `Scrubbed`. An SSTable without an intact
    /// index copy gets one afterwards.
    Scrub {
        /// The table.
        table: TableId,
    },
    /// Atomically drop all SSTables of a corrupt partition group of this shard. Reply: `Wiped`.
    Wipe {
        /// The partition group.
        group: PartitionGroup,
    },
    /// Drop all data of the given Merkle trees of this shard: in the log, in SSTables and in flushes in
    /// progress. Reply: `TreesDropped`, once the drop is durable.
    ///
    /// Until the reply, a crash keeps either all of the data or none, and the shard must not write to these
    /// trees. Later writes are unaffected. The space is reclaimed as SSTables are rewritten.
    ///
    /// The shard loses the versions that it minted in these trees. It must take a new instance ID before
    /// minting there again, or its contexts would cover versions that it no longer has.
    DropTrees {
        /// The trees. The set may be large, since drop markers are compact.
        trees: Arc<BTreeSet<TreeId>>,
        /// The shard's last LSN. Records of these trees up to this position become obsolete.
        through: Lsn,
        /// Whether all other records up to `through` are in SSTables, or in flushes requested earlier.
        is_log_done: bool,
    },
    /// Keep tables of this shard readable, even after the manifest has stopped listing them. This takes
    /// effect at once, and is not persisted. The only reply is `TableGone`, if one was already dropped.
    PinTables {
        /// Names the pin. An earlier pin of that name is replaced.
        ticket: FetchId,
        /// The tables.
        tables: PinnedTables,
    },
    /// End a pin, and drop the unlisted tables that only it has kept. There is no reply.
    UnpinTables {
        /// The name of the pin.
        ticket: FetchId,
        /// Its memtables. The disk frees them, since that would stall the shard.
        memtables: Vec<Arc<FrozenMemtable>>,
    },
    /// Replace the content of a slot. Reply: `Saved`.
    Save {
        /// The slot.
        slot: SlotName,
        /// The new content.
        bytes: Bytes,
    },
    /// Read a slot. Reply: `Loaded`.
    Load {
        /// The slot.
        slot: SlotName,
    },
    /// Irreversibly upgrade the data directory to the format of this protocol version. Reply:
    /// `FormatUpgraded`.
    UpgradeFormat(Version),
}

/// A reply or notification from the disk.
#[derive(Clone, Debug)]
pub enum Feedback {
    /// This shard's commit log is synced up to a position.
    Durable {
        /// The last synced LSN.
        through: Lsn,
    },
    /// All SSTables of some of this shard's partition groups, in reply to `Recover`.
    RecoveredTables {
        /// The readable SSTables, in any order.
        tables: Vec<StoredTable>,
        /// The SSTables whose index is unreadable.
        corrupt: Vec<DamagedTable>,
    },
    /// Unflushed log records, in order. They may repeat states that an SSTable also contains.
    RecoveredLog {
        /// The next batch of records.
        records: Vec<LogRecord>,
        /// The LSN of the next append; set only in the last batch.
        next: Option<Lsn>,
    },
    /// Blocks, verified and decompressed.
    Fetched {
        /// The ticket of the fetch.
        ticket: FetchId,
        /// A non-empty prefix of the requested blocks.
        blocks: Vec<Bytes>,
    },
    /// The hashes of the keys in some blocks of an SSTable.
    KeyHashes {
        /// The ticket of the request.
        ticket: FetchId,
        /// The hashes of each block, by its number. `None` if the SSTable no longer exists, or has no
        /// readable copy.
        hashes: Option<BTreeMap<u32, Vec<u64>>>,
    },
    /// The first block of a fetch is corrupt.
    FetchFailed {
        /// The ticket of the fetch.
        ticket: FetchId,
    },
    /// Reading a block failed repeatedly with an I/O error. This may be transient, and does not imply
    /// corruption.
    BlockUnreadable {
        /// The ticket of the fetch.
        ticket: FetchId,
    },
    /// The table of a fetch or of a new pin was compacted away. The shard has already been notified of its
    /// replacement.
    TableGone {
        /// The ticket of the fetch or pin.
        ticket: FetchId,
    },
    /// A flush has finished, and its SSTables are installed.
    Flushed {
        /// The new SSTables.
        tables: Vec<StoredTable>,
        /// The LSN given in the request.
        through: Lsn,
    },
    /// Notifies a shard that a compaction has replaced some of its SSTables.
    TablesReplaced {
        /// The inputs, which no longer exist.
        removed: Vec<TableId>,
        /// The outputs.
        added: Vec<StoredTable>,
    },
    /// Notifies a shard that a compaction or a survey found a corrupt SSTable. Damage that a recovery finds
    /// follows the last `RecoveredLog`. The same damage may be reported again.
    GroupCorrupt {
        /// The SSTable's partition group.
        group: PartitionGroup,
        /// The corrupt parts.
        damage: Vec<Damage>,
    },
    /// Notifies a shard that a compaction failed repeatedly to read an SSTable, with an I/O error.
    GroupUnreadable {
        /// The SSTable's partition group.
        group: PartitionGroup,
        /// The unreadable part.
        damage: Damage,
    },
    /// Notifies a shard that a repair has replaced a damaged SSTable, and corrected the Merkle deltas.
    GroupRepaired {
        /// The repair.
        repair: Arc<Repair>,
        /// All SSTables that the group has now, except those whose index is lost.
        tables: Vec<StoredTable>,
    },
    /// All SSTables of a group were dropped, including those of flushes requested before the wipe.
    Wiped {
        /// The partition group.
        group: PartitionGroup,
    },
    /// A drop is durable. Later writes to these trees are kept.
    TreesDropped {
        /// The trees given in the request.
        trees: Arc<BTreeSet<TreeId>>,
    },
    /// A compaction has finished or was abandoned.
    Compacted {
        /// The shard that owns the SSTables.
        shard: u32,
        /// Bytes written; `None` if the compaction was abandoned.
        bytes: Option<u64>,
    },
    /// A scrub has finished.
    Scrubbed {
        /// Whether a part of the table is corrupt or unreadable, and beyond repair by the disk. A table that
        /// no longer exists is not damaged.
        is_damaged: bool,
    },
    /// A slot's new content is durable.
    Saved {
        /// The slot.
        slot: SlotName,
    },
    /// A slot was read.
    Loaded {
        /// The slot.
        slot: SlotName,
        /// The content; `None` if the slot was never saved.
        bytes: Option<Bytes>,
    },
    /// The data directory durably has the format of this protocol version. If the upgrade could not be
    /// written, the version is lower than requested, nothing has changed, and the request can be retried.
    FormatUpgraded(Version),
    /// The disk accepts no more writes, because it is read-only or completely full. This holds until the
    /// process restarts. Durable data remains readable, but nothing else will become durable.
    ReadOnly,
    /// The disk failed. The store has stopped, and nothing more will become durable.
    DiskFailed,
}

impl Damage {
    /// The disk request that reads the bad block again.
    pub fn request(&self, ticket: FetchId) -> Option<DiskRequest> {
        self.block().map(|(table, block)| DiskRequest::Fetch { ticket, table, block, count: 1, chunks: 1 })
    }
}
