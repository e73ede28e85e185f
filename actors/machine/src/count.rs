//! What machines count. A closed set: the host turns it into metrics, the simulator into coverage.

use anser_model::{KeyspaceId, NodeId};

/// An operation of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Op {
    /// A put.
    Put,
    /// A get.
    Get,
    /// A delete.
    Delete,
}

impl Op {
    /// Every operation.
    pub const ALL: [Op; 3] = [Op::Put, Op::Get, Op::Delete];

    /// The name, as metrics have it.
    pub fn name(self) -> &'static str {
        match self {
            Op::Put => "put",
            Op::Get => "get",
            Op::Delete => "delete",
        }
    }
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OutcomeKind {
    /// It met its level.
    Ok,
    /// It was wrong, or not allowed. Nothing happened.
    Invalid,
    /// It was refused. Nothing happened.
    Refused,
    /// Its level was not met.
    Unknown,
}

impl OutcomeKind {
    /// Every outcome.
    pub const ALL: [OutcomeKind; 4] =
        [OutcomeKind::Ok, OutcomeKind::Invalid, OutcomeKind::Refused, OutcomeKind::Unknown];

    /// The name, as metrics have it.
    pub fn name(self) -> &'static str {
        match self {
            OutcomeKind::Ok => "ok",
            OutcomeKind::Invalid => "invalid",
            OutcomeKind::Refused => "refused",
            OutcomeKind::Unknown => "unknown",
        }
    }
}

/// Something that happened, or a level that changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// A client's request was answered.
    Request {
        /// What it was.
        op: Op,
        /// Its keyspace; none if unknown.
        keyspace: Option<KeyspaceId>,
        /// How it ended.
        outcome: OutcomeKind,
        /// Microseconds from its arrival.
        us: u64,
    },
    /// A level was not met.
    QuorumShortfall(Op),
    /// A read showed this many versions.
    Siblings(u32),
    /// A get asked one more replica than its level needs.
    ExtraRequest {
        /// Whether one that was asked is silent; else to learn how fast the other is.
        hedge: bool,
    },
    /// A stale replica was sent the merged state.
    ReadRepair,
    /// A retry was found minted already.
    RetryKnown,
    /// Bodies that differ under one request id: a client's bug.
    BodyClash,
    /// A Bloom filter was asked: whether it could rule the table out.
    Bloom {
        /// Whether it ruled it out.
        ruled_out: bool,
    },
    /// The block cache was asked.
    Cache {
        /// Whether it had the block.
        hit: bool,
    },
    /// Bytes in this shard's memtables now.
    MemtableBytes {
        /// Which shard.
        shard: u32,
        /// How many.
        bytes: u64,
    },
    /// Bytes of this shard's hash trees, as its tables changed.
    TreeBytes {
        /// Which shard.
        shard: u32,
        /// How many.
        bytes: u64,
    },
    /// Keys of this shard's copies that are known to be deleted, and not forgotten yet.
    Tombstones {
        /// Which shard.
        shard: u32,
        /// How many.
        keys: u64,
    },
    /// Bytes of this shard's indexes and filters of tables, as its tables changed.
    IndexBytes {
        /// Which shard.
        shard: u32,
        /// How many.
        bytes: u64,
    },
    /// All copies that this node has in common with another member were compared.
    CopiesCompared {
        /// Which one.
        with: NodeId,
    },
    /// The current replication lag behind a peer.
    ReplicationLag {
        /// The peer.
        peer: NodeId,
        /// Age of the oldest unfinished comparison with it or repair from it, in milliseconds.
        ms: u64,
    },
    /// A copy has caught up with another.
    CopyCaughtUp {
        /// How many keys it had lacked, or had less of.
        keys: u64,
        /// Bytes that were read for them.
        bytes: u64,
    },
    /// What this node holds for another one, which has not all of it yet.
    HintsPending {
        /// For which one.
        target: NodeId,
        /// How many copies of a partition's keyspace.
        copies: u64,
    },
    /// Another node has read what was held for it here.
    HintsDelivered {
        /// How many keys it had lacked, or had less of.
        keys: u64,
    },
    /// A merge of tables wrote so many bytes.
    Compacted {
        /// How many.
        bytes: u64,
    },
    /// This shard's tables now.
    Tables {
        /// Which shard.
        shard: u32,
        /// How many.
        tables: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;

    #[test]
    fn each_label_has_a_name_of_its_own() {
        let ops: BTreeSet<&str> = Op::ALL.map(Op::name).into();
        let outcomes: BTreeSet<&str> = OutcomeKind::ALL.map(OutcomeKind::name).into();
        assert_eq!((ops.len(), outcomes.len()), (Op::ALL.len(), OutcomeKind::ALL.len()));
    }
}
