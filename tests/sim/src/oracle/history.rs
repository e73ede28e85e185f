//! The oracle's records of individual writes and keys.

use super::Mark;
use anser_model::level::ReplicaSite;
use anser_model::merkle::TreeId;
use anser_model::state::Stamp;
use anser_model::{
    Context, Dot, DotAuthor, Hlc, Key, KeyState, KeyspaceId, KeyspaceName, Level, NodeId, PartitionId,
    RequestId, RingVersion,
};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

/// The outcome of a write, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    /// Still in flight.
    Open,
    /// Acknowledged at time `at`, and guaranteed to be on `needed` replicas.
    Acked { needed: usize, at: u64 },
    /// Reported as not applied.
    Failed,
    /// Possibly applied.
    Unknown,
}

/// The history of one client write.
#[derive(Debug)]
pub(crate) struct WriteHistory {
    pub rid: RequestId,
    /// The hash by which tokens and key states list the request ID.
    pub hash: u64,
    pub slot: usize,
    pub issued: Hlc,
    pub is_delete: bool,
    pub outcome: WriteOutcome,
    /// If acknowledged during a move: the pending replica set, and how many of its replicas are guaranteed to
    /// hold the write.
    pub pending_set: Option<(Vec<NodeId>, usize)>,
    /// The dots with which it was minted.
    pub dots: Vec<Dot>,
    /// Set if it is a batch of typed commands, which has no dots. `issued` is then its last timestamp.
    pub batch: Option<Mark>,
    /// The writes whose contexts cover this one.
    pub seen_by: Vec<usize>,
    /// Those of `seen_by` whose tokens cover neither this write's request ID nor its timestamp.
    pub seen_by_dots_alone: Vec<usize>,
    /// The mints that removed this write from their replica.
    pub superseded_by: Vec<(usize, Dot)>,
    /// Whether one of those mints superseded it by context or by presence, rather than by timestamp.
    pub superseded_by_context: bool,
    /// Whether some mint of it did not supersede by timestamp. A replica that receives only that mint keeps
    /// older writes.
    pub may_leave_older: bool,
    /// Whether a superseding context listed its request ID, but none of its dots.
    pub named_by_id: bool,
    /// The number of attempts.
    pub attempts: u32,
    /// The length of the value, which consists of the write number and padding.
    pub length: usize,
    /// The replicas that held it, at the keyspace's durability, when it was acknowledged.
    pub held_by: Vec<usize>,
    /// Those of `held_by` that have not lost it since, or have regained it.
    pub kept_by: Vec<usize>,
    /// The fallback nodes that hold it as a hint.
    pub hinted_at: Vec<usize>,
    /// Whether it was acknowledged at `quorum`, `local_quorum` or a higher named level.
    pub has_quorum: bool,
    /// The nodes that have lost it with their data directories.
    pub wiped_from: Vec<usize>,
    /// Whether tombstone GC has erased it on some replica, and whether it had been superseded by then.
    pub collected: bool,
    pub must_stay_deleted: bool,
}

/// The placement, settings and history of one key under test.
#[derive(Debug)]
pub(crate) struct KeyHistory {
    pub keyspace: KeyspaceId,
    pub keyspace_name: KeyspaceName,
    pub key: Key,
    pub store_key: Bytes,
    pub sites: Vec<ReplicaSite>,
    /// The node indices of the replicas, in the order of `sites`.
    pub nodes: Vec<usize>,
    /// The number of replicas before the last change.
    pub before: usize,
    /// The ring versions at which the current and the previous replica set took effect.
    pub moved: RingVersion,
    pub moved_before: RingVersion,
    /// Whether the keyspace is linearizable.
    pub is_register: bool,
    /// Whether clients send typed commands for the key.
    pub is_typed: bool,
    pub strict: bool,
    /// Whether the keyspace has durability `interval`.
    pub interval: bool,
    /// Whether blind writes supersede existing versions.
    pub supersedes: bool,
    pub read: Level,
    pub write: Level,
    /// At index `n`, the dots of all writes acknowledged by at least `n` replicas.
    pub acked: Vec<Context>,
    /// The writes to this key, in the order in which they began.
    pub writes: Vec<usize>,
    /// The writes that superseded older ones by timestamp.
    pub blind_superseders: BTreeMap<Stamp, usize>,
    /// If all clocks are exact: the acknowledged blind writes, each with the time at which it began.
    pub acked_blind_writes: Vec<(usize, u64)>,
    /// Acknowledged writes without exactly one dot: minted several times, or never because a newer write had
    /// superseded them.
    pub acked_twice: Vec<usize>,
    /// The dots that strict reads have returned.
    pub shown: Context,
    /// The writes that strict reads have returned, each with the time of its first return.
    pub shown_writes: BTreeMap<usize, u64>,
    /// Caches the last decoded state, since replicas mostly append identical ones.
    pub(super) last: Option<(Bytes, Rc<KeyState>)>,
    /// The last dot minted by each replica instance.
    pub(super) last_minted: HashMap<DotAuthor, Dot>,
    /// The dots that were minted with timed counters.
    pub(super) timed_dots: Context,
    /// The dots that tombstone GC has trimmed, at a time when no node held their versions.
    pub extinct: Context,
    /// Whether some replica has collected a tombstone of this key.
    pub(super) collected: bool,
}

impl WriteHistory {
    /// The write's position in timestamp order.
    pub fn stamp(&self) -> Stamp {
        Stamp { issued: self.issued, rid: self.rid }
    }
}

impl KeyHistory {
    pub fn partition(&self) -> PartitionId {
        PartitionId(u16::from_be_bytes([self.store_key[0], self.store_key[1]]))
    }

    /// The Merkle tree that contains the key.
    pub fn tree(&self) -> TreeId {
        TreeId { partition: self.partition(), keyspace: self.keyspace }
    }

    /// The index of the shard that serves the key.
    pub fn shard(&self, shards: u32) -> usize {
        (u32::from(self.partition().0) % shards) as usize
    }

    /// Decodes a stored state, through the cache.
    pub(super) fn decode(&mut self, state: &Bytes) -> Rc<KeyState> {
        if let Some((bytes, decoded)) = &self.last
            && bytes == state
        {
            return decoded.clone();
        }
        let decoded = Rc::new(KeyState::decode(state).expect("a replica appends valid states"));
        self.last = Some((state.clone(), decoded.clone()));
        decoded
    }
}
