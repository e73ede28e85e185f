//! The measurements that machines report. The host turns them into metrics, and the simulator into coverage.

mod timeline;

pub use timeline::{Timeline, WriteTimes};

use alloc::boxed::Box;
use anser_model::ring::{ChangeError, JoinRefusal, MemberChanges, RosterEntry};
use anser_model::{Key, KeyspaceId, NodeId};
use bytes::Bytes;

/// The kind of a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Op {
    /// Writes a value.
    Put,
    /// Reads a key.
    Get,
    /// Writes a tombstone.
    Delete,
    /// Reads a page of a scan.
    Scan,
    /// Reads a page of a range.
    Range,
}

impl Op {
    /// Every operation.
    pub const ALL: [Op; 5] = [Op::Put, Op::Get, Op::Delete, Op::Scan, Op::Range];

    /// The metric label value.
    pub fn name(self) -> &'static str {
        match self {
            Op::Put => "put",
            Op::Get => "get",
            Op::Delete => "delete",
            Op::Scan => "scan",
            Op::Range => "range",
        }
    }
}

/// The outcome of a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OutcomeKind {
    /// The consistency level was met.
    Ok,
    /// The request was malformed or not authorized, and had no effect.
    Invalid,
    /// The request was refused, and had no effect.
    Refused,
    /// The consistency level was not met; a write may have been applied.
    Unknown,
}

impl OutcomeKind {
    /// Every outcome.
    pub const ALL: [OutcomeKind; 4] =
        [OutcomeKind::Ok, OutcomeKind::Invalid, OutcomeKind::Refused, OutcomeKind::Unknown];

    /// The metric label value.
    pub fn name(self) -> &'static str {
        match self {
            OutcomeKind::Ok => "ok",
            OutcomeKind::Invalid => "invalid",
            OutcomeKind::Refused => "refused",
            OutcomeKind::Unknown => "unknown",
        }
    }
}

/// An event of pub/sub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelCount {
    /// The node's gateway published this many messages.
    Published(usize),
    /// The backlog dropped this many messages that some member had not acknowledged.
    Dropped(u64),
    /// This node has missed messages of another.
    Gap,
}

/// The end of a watch's ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TicketEnd {
    /// A replica reported a change.
    Changed,
    /// The ticket or a watched value expired.
    Expired,
    /// The replica set changed, or a replica was declared dead.
    Rerouted,
    /// No ticket was armed, because the node holds too many.
    Refused,
}

impl TicketEnd {
    /// Every end.
    pub const ALL: [TicketEnd; 4] =
        [TicketEnd::Changed, TicketEnd::Expired, TicketEnd::Rerouted, TicketEnd::Refused];

    /// The metric label value.
    pub fn name(self) -> &'static str {
        match self {
            TicketEnd::Changed => "changed",
            TicketEnd::Expired => "expired",
            TicketEnd::Rerouted => "rerouted",
            TicketEnd::Refused => "refused",
        }
    }
}

/// An event in the coordination of a linearizable keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterCount {
    /// A read was answered without a proposal, because a quorum held the same state.
    FastRead,
    /// A read was answered after a proposal.
    SlowRead,
    /// A proposer began a prepare phase.
    Prepare,
    /// A proposer met a higher ballot.
    BallotRejected,
    /// A batch of this many requests was decided.
    Batch(u32),
    /// The condition of a client's write did not hold.
    ConditionFailed,
    /// A request was forwarded to another node's proposer.
    Forward,
    /// A proposer did not answer a forwarded request in time, and is avoided.
    Failover,
    /// A client's transaction committed.
    Committed,
    /// A request of a client's transaction found that the transaction had lost its key.
    Aborted,
    /// A proposal found a request's key locked by a transaction.
    Blocked,
    /// A proposer began to resolve an intent whose lease had ended.
    IntentExpired,
    /// A proposer began to resolve an intent for the sake of an older transaction.
    IntentWounded,
    /// The cleanup of a transaction was left to a later request, or to tombstone GC.
    CleanupDeferred,
    /// An event of a paged collection.
    Page(PageCount),
}

/// An event of a paged collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageCount {
    /// A page was not cached, and was read from a replica.
    Loaded,
    /// A flush stored a page.
    Written,
    /// A sweep deleted a page.
    Deleted,
    /// A decided tree has a page that a quorum lacks.
    Lost,
    /// A flush has stored all its pages.
    Flushed,
    /// A proposal found that a write must wait for a flush.
    Backlogged,
    /// A flush or a sweep was left to a later request, or to tombstone GC.
    Deferred,
}

/// An event in the coordination of updates: typed commands that write to an available keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateCount {
    /// The local replica executed a batch of this many requests.
    Batch(u32),
    /// A lone unconditional `Set` was written as a blind put.
    BlindSet,
    /// An update was forwarded to another node's executor.
    Forward,
    /// A node was probed, to find out whether it can get updates.
    Probe,
    /// An update skipped a node that did not answer its probe, or the read of a `Set`.
    Failover,
    /// This node executed an update as a fallback node.
    Fallback,
    /// A purge for tombstone GC was executed.
    Purge,
}

/// The reason why a snapshot's pin ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinEnd {
    /// Its coordinator or client released it.
    Released,
    /// Its hold was not resumed in time.
    HoldExpired,
    /// Too many writes waited for its hold.
    HoldOverflowed,
    /// A pinned replica changed its epoch, or was lost or dropped, during the hold.
    ReplicaChanged,
    /// It was not renewed in time.
    LeaseExpired,
    /// The disk is short of space, or accepts no writes.
    LowDiskSpace,
    /// The shard found corrupt or unreadable data.
    Corruption,
    /// A compaction had dropped one of its tables before the disk learned of the pin.
    TableDropped,
    /// The shard stopped.
    ShardStopped,
}

/// A collection that is close to its size limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargeCollection {
    /// Its keyspace.
    pub keyspace: KeyspaceId,
    /// Its key.
    pub key: Bytes,
    /// Its size.
    pub bytes: usize,
    /// The size beyond which it cannot grow.
    pub limit: usize,
}

impl LargeCollection {
    /// The warning for a collection above three quarters of its limit.
    pub fn warning(keyspace: KeyspaceId, key: &Key, bytes: usize, limit: usize) -> Option<Count> {
        (bytes > limit / 4 * 3).then(|| {
            Count::LargeCollection(LargeCollection { keyspace, key: key.as_bytes().clone(), bytes, limit })
        })
    }
}

/// A change of members that this node has refused, for its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberRefusal {
    /// A node asked to join by itself. Reported once for each node and reason.
    Join(RosterEntry, JoinRefusal),
    /// An operator or a leaving node requested these changes.
    Changes(MemberChanges, ChangeError),
}

/// A counted event, or the new value of a gauge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Count {
    /// A client request was answered.
    Request {
        /// The kind of request.
        op: Op,
        /// The keyspace, if known.
        keyspace: Option<KeyspaceId>,
        /// The outcome.
        outcome: OutcomeKind,
        /// Latency from arrival to reply, in microseconds.
        us: u64,
        /// The approximate payload size of the request.
        request_bytes: usize,
        /// The approximate payload size of the reply.
        reply_bytes: usize,
    },
    /// A request that is sampled or slow was answered.
    Timeline(Box<Timeline>),
    /// A request did not meet its consistency level.
    QuorumShortfall(Op),
    /// A read returned this many versions.
    Siblings(u32),
    /// A get queried one more replica than its consistency level requires.
    ExtraRequest {
        /// True for a hedged read after a slow reply; false for a probe of the replica's latency.
        hedge: bool,
    },
    /// The merged state was sent to a stale replica.
    ReadRepair,
    /// A write sent its state directly to remote replicas, because their relay failed or was silent.
    RelayBypassed,
    /// A local replica refused an asynchronous write that this node relayed.
    RelayRefused,
    /// A page of a change feed sent its key range in full.
    FeedResync,
    /// A watch's ticket fired, or was refused.
    Ticket(TicketEnd),
    /// An event of pub/sub.
    Channel(ChannelCount),
    /// A write has left a collection close to its size limit.
    LargeCollection(LargeCollection),
    /// An event in a linearizable keyspace.
    Register(RegisterCount),
    /// An event in an update.
    Update(UpdateCount),
    /// A snapshot's pin has ended.
    PinEnded {
        /// The shard.
        shard: u32,
        /// The reason.
        cause: PinEnd,
    },
    /// A retried write had already been minted.
    RetryKnown,
    /// An operation was executed on a head, without reading the state from its value table.
    ValueReadAvoided,
    /// Two writes with one request ID had different bodies, which indicates a client bug.
    BodyClash,
    /// A Bloom filter was consulted.
    Bloom {
        /// Whether the filter excluded the SSTable.
        ruled_out: bool,
    },
    /// The block cache was consulted.
    Cache {
        /// Whether the block was cached.
        hit: bool,
    },
    /// The size of a shard's memtables.
    MemtableBytes {
        /// The shard.
        shard: u32,
        /// The size in bytes.
        bytes: u64,
    },
    /// The memory used by a shard's Merkle trees, reported when its SSTables change.
    TreeBytes {
        /// The shard.
        shard: u32,
        /// The size in bytes.
        bytes: u64,
    },
    /// The known tombstones of a shard that await tombstone GC.
    Tombstones {
        /// The shard.
        shard: u32,
        /// The number of keys.
        keys: u64,
    },
    /// The size on disk of a shard's SSTables and value tables, reported when its SSTables change.
    TableBytes {
        /// The shard.
        shard: u32,
        /// The size in bytes.
        bytes: u64,
    },
    /// The size on disk of each keyspace in a shard's tables, reported when its SSTables change.
    KeyspaceBytes {
        /// The shard.
        shard: u32,
        /// The estimated size in bytes of each keyspace that has any.
        bytes: Box<[(KeyspaceId, u64)]>,
    },
    /// The expired data that a shard still stores.
    Expired {
        /// The shard.
        shard: u32,
        /// The number of stored states with stubs.
        stubs: u64,
        /// The estimated size of the expired states that still have their bytes in SSTables and value tables.
        bytes: u64,
    },
    /// The memory used by a shard's SSTable indexes and Bloom filters, reported when its SSTables change.
    IndexBytes {
        /// The shard.
        shard: u32,
        /// The size in bytes.
        bytes: u64,
    },
    /// Anti-entropy compared all replicas that this node shares with a peer.
    ReplicasCompared {
        /// The peer.
        with: NodeId,
    },
    /// The current replication lag behind a peer.
    ReplicationLag {
        /// The peer.
        peer: NodeId,
        /// Age of the oldest unfinished comparison with it or repair from it, in milliseconds.
        ms: u64,
    },
    /// A replica was repaired from a peer.
    ReplicaRepaired {
        /// The number of keys that were missing or stale.
        keys: u64,
        /// Bytes read for those keys.
        bytes: u64,
    },
    /// The hints that this node has yet to deliver to a peer.
    HintsPending {
        /// The peer.
        target: NodeId,
        /// The number of hinted replicas, one per partition and keyspace.
        copies: u64,
    },
    /// A peer has fetched its hints from this node.
    HintsDelivered {
        /// The number of keys that were missing or stale on the peer.
        keys: u64,
    },
    /// A change of members was refused.
    MemberRefused(Box<MemberRefusal>),
    /// A compaction finished.
    Compacted {
        /// Bytes written.
        bytes: u64,
    },
    /// The number of SSTables of a shard.
    Tables {
        /// The shard.
        shard: u32,
        /// The number of SSTables.
        tables: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;

    #[test]
    fn label_values_are_distinct() {
        let ops: BTreeSet<&str> = Op::ALL.map(Op::name).into();
        let outcomes: BTreeSet<&str> = OutcomeKind::ALL.map(OutcomeKind::name).into();
        assert_eq!((ops.len(), outcomes.len()), (Op::ALL.len(), OutcomeKind::ALL.len()));
    }
}
