//! Tracks the keys of one tombstone GC run through its two stages: replicate, then erase.
//!
//! Invariant: a key is erased or trimmed only if every replica acknowledged its complete state in the same
//! run. The local replica goes last, so the key stays indexed and is retried if another does not reply.

use crate::requester::Requester;
use crate::shard::Shard;
use crate::shard::tombstones::TombstoneIndex;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use anser_model::merkle::TreeId;
use anser_model::{GcGeneration, Hlc, Key, KeyState, NodeId};
use anser_proto::replicate::{KeyLocation, ReplicaRequest};
use anser_proto::{OpId, Tick};
use anser_storage::StoreKey;
use bytes::Bytes;

/// A run starts no more keys after replicating this many bytes. An expired value may not be a stub yet.
const RUN_BYTES_MAX: usize = 4 << 20;
/// Maximum number of keys in flight.
const ACTIVE_MAX: usize = 64;
/// Timeout for one reply from a replica. A key needs two in each stage.
pub(super) const REPLY_TIMEOUT_MS: u64 = 2_000;

/// What a run removes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GcTarget {
    /// The whole key, which is dead.
    Key,
    /// The stale entries of its context.
    Context,
}

impl GcTarget {
    /// The shard's index of such candidates.
    pub fn index(self, shard: &Shard) -> &TombstoneIndex {
        match self {
            GcTarget::Key => &shard.tombstones,
            GcTarget::Context => &shard.contexts.candidates,
        }
    }

    pub fn index_mut(self, shard: &mut Shard) -> &mut TombstoneIndex {
        match self {
            GcTarget::Key => &mut shard.tombstones,
            GcTarget::Context => &mut shard.contexts.candidates,
        }
    }
}

/// A key selected for a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub target: GcTarget,
    pub tree: TreeId,
    pub key: Key,
    pub store_key: StoreKey,
    /// The revision of the key's index entry when it was selected.
    pub revision: u64,
    pub replicas: Vec<NodeId>,
}

impl Candidate {
    pub fn place(&self, gc_generation: GcGeneration) -> KeyLocation {
        KeyLocation { keyspace: self.tree.keyspace, partition: self.tree.partition, gc_generation }
    }

    /// The request that erases the key if it is still in `state`, or else the stale entries of `state`.
    pub fn erase(&self, state: Bytes, gc_generation: GcGeneration) -> ReplicaRequest {
        let place = self.place(gc_generation);
        let key = self.key.clone();
        match self.target {
            GcTarget::Key => ReplicaRequest::PurgeState { place, key, state },
            GcTarget::Context => {
                let extinct = KeyState::decode(&state).unwrap_or_default().stale_entries();
                ReplicaRequest::TrimContext { place, key, extinct }
            }
        }
    }
}

/// The stage of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GcStage {
    /// Sends the states of keys that were dead at this time to all replicas.
    Replicate(Hlc),
    /// Erases the replicated keys in this GC generation.
    Erase(GcGeneration),
}

#[derive(Debug)]
struct ActiveKey {
    key: Candidate,
    /// The state that was sent, and the replicas that have not acknowledged it. `None` during the local read.
    sent: Option<(Bytes, BTreeSet<NodeId>)>,
    deadline: Tick,
}

/// The current run of a shard.
#[derive(Debug, Default)]
pub(super) struct ShardGcRun {
    /// The stage in progress and its requester.
    request: Option<(Requester, GcStage)>,
    /// Keys not started in this stage. In the erase stage, each has its replicated state.
    queue: VecDeque<(Candidate, Bytes)>,
    active: BTreeMap<OpId, ActiveKey>,
    /// The keys that every replica has acknowledged, and their states without values.
    replicated: VecDeque<(Candidate, Bytes)>,
    sent_bytes: usize,
    completed_keys: u64,
}

impl ShardGcRun {
    /// Starts a new run, and returns the requester of the stage that it interrupts.
    #[must_use]
    pub fn start(&mut self, requester: Requester, floor: Hlc, keys: Vec<Candidate>) -> Option<Requester> {
        let preempted = self.abort();
        self.request = Some((requester, GcStage::Replicate(floor)));
        self.queue = keys.into_iter().map(|key| (key, Bytes::new())).collect();
        preempted
    }

    /// Starts to erase the replicated keys, and returns the requester of the stage that it interrupts.
    #[must_use]
    pub fn start_erasing(&mut self, requester: Requester, gc_generation: GcGeneration) -> Option<Requester> {
        let replicated = core::mem::take(&mut self.replicated);
        let preempted = self.abort();
        self.request = Some((requester, GcStage::Erase(gc_generation)));
        self.queue = replicated;
        preempted
    }

    pub fn stage(&self) -> Option<GcStage> {
        self.request.map(|(_, stage)| stage)
    }

    /// Activates the next queued key under a new operation ID, unless too many are in flight.
    pub fn next_key(&mut self, now: Tick, new_op: impl FnOnce() -> OpId) -> Option<(OpId, Candidate, Bytes)> {
        if self.sent_bytes >= RUN_BYTES_MAX && matches!(self.stage(), Some(GcStage::Replicate(_))) {
            // A later run collects the remaining keys.
            self.queue.clear();
        }
        if self.active.len() >= ACTIVE_MAX {
            return None;
        }
        let (key, state) = self.queue.pop_front()?;
        let op = new_op();
        let deadline = now.plus_ms(2 * REPLY_TIMEOUT_MS);
        self.active.insert(op, ActiveKey { key: key.clone(), sent: None, deadline });
        Some((op, key, state))
    }

    /// The key whose local state `op` reads.
    pub fn key_being_read(&self, op: OpId) -> Option<&Candidate> {
        self.active.get(&op).filter(|active| active.sent.is_none()).map(|active| &active.key)
    }

    /// Records that every replica of a key must acknowledge a request with `state`.
    pub fn await_replicas(&mut self, op: OpId, state: Bytes) {
        if let Some(active) = self.active.get_mut(&op) {
            self.sent_bytes = self.sent_bytes.saturating_add(state.len());
            active.sent = Some((state, active.key.replicas.iter().copied().collect()));
        }
    }

    /// Records an acknowledgement. Returns the key and its state when only `me` has yet to erase it.
    pub fn on_ack(&mut self, op: OpId, from: NodeId, me: NodeId) -> Option<(Candidate, Bytes)> {
        let is_erasing = matches!(self.stage()?, GcStage::Erase(_));
        let active = self.active.get_mut(&op)?;
        let (state, missing) = active.sent.as_mut()?;
        if missing.remove(&from) && is_erasing && missing.iter().eq([&me]) {
            return Some((active.key.clone(), state.clone()));
        }
        if missing.is_empty() {
            // After an erasure the next run starts at once. Each write can make its key due for a trim again,
            // so such runs would never end.
            self.completed_keys += u64::from(!is_erasing || active.key.target == GcTarget::Key);
            if !is_erasing && let Ok(state) = KeyState::decode(state) {
                self.replicated.push_back((active.key.clone(), state.without_values().encode()));
            }
            self.active.remove(&op);
        }
        None
    }

    /// Leaves a key to a later run.
    pub fn skip(&mut self, op: OpId) {
        self.active.remove(&op);
    }

    pub fn wakes_at(&self) -> Option<Tick> {
        self.active.values().map(|active| active.deadline).min()
    }

    /// Skips the keys for which a replica has not replied in time.
    pub fn skip_overdue(&mut self, now: Tick) {
        self.active.retain(|_, active| active.deadline > now);
    }

    /// If the stage has just finished, returns its requester, the stage and the number of completed keys.
    pub fn take_result(&mut self) -> Option<(Requester, GcStage, u64)> {
        let (requester, stage) = self.request.take_if(|_| self.queue.is_empty() && self.active.is_empty())?;
        Some((requester, stage, self.completed_keys))
    }

    pub fn abort(&mut self) -> Option<Requester> {
        core::mem::take(self).request.map(|(requester, _)| requester)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEYSPACE, key, member};
    use anser_model::state::{Supersedes, VersionBody, Write};
    use anser_model::{DotAuthor, InstanceId, PartitionId, RequestId, RingVersion};
    use anser_proto::{Address, Role};

    const OP: OpId = OpId { generation: 1, seq: 1 };

    fn syncer() -> Requester {
        let own = Address { node: member(1).node, role: Role::Replica, slot: 0 };
        Requester {
            from: own,
            to: own,
            op: OP,
            ring_version: RingVersion(1),
            deadline: Tick(0),
            partition: PartitionId(0),
        }
    }

    fn candidate(name: &str, replicas: &[u8]) -> Candidate {
        let tree = TreeId { partition: PartitionId(0), keyspace: KEYSPACE };
        let store_key = StoreKey::new(tree.partition, KEYSPACE, Default::default(), &key(name));
        let replicas = replicas.iter().map(|n| member(*n).node).collect();
        Candidate { target: GcTarget::Key, tree, key: key(name), store_key, revision: 0, replicas }
    }

    fn next_state(run: &mut ShardGcRun) -> Option<Bytes> {
        run.next_key(Tick(0), || OP).map(|(_, _, state)| state)
    }

    #[test]
    fn the_local_replica_erases_a_key_last() {
        let me = member(1).node;
        let second = member(2).node;
        let third = member(3).node;
        let mut run = ShardGcRun::default();
        assert!(run.start(syncer(), Hlc(1), vec![candidate("a", &[1, 2, 3])]).is_none());
        next_state(&mut run).unwrap();
        let state = KeyState::default().encode();
        run.await_replicas(OP, state.clone());
        assert!([third, second, me].into_iter().all(|node| run.on_ack(OP, node, me).is_none()));
        assert_eq!(run.take_result().map(|(_, _, keys)| keys), Some(1));

        assert!(run.start_erasing(syncer(), GcGeneration(1)).is_none());
        let replicated = next_state(&mut run).unwrap();
        run.await_replicas(OP, replicated);
        assert_eq!(run.on_ack(OP, second, me), None);
        assert_eq!(run.on_ack(OP, third, me), Some((candidate("a", &[1, 2, 3]), state)));
        assert_eq!(run.on_ack(OP, third, me), None, "a duplicate is ignored");
        assert!(run.take_result().is_none());
        assert_eq!(run.on_ack(OP, me, me), None);
        assert_eq!(run.take_result().map(|(_, _, keys)| keys), Some(1));
    }

    #[test]
    fn trimmed_context_counts_as_replicated_but_not_as_erased() {
        let mut run = ShardGcRun::default();
        let long = Candidate { target: GcTarget::Context, ..candidate("a", &[1]) };
        let finish_stage = |run: &mut ShardGcRun| {
            next_state(run).unwrap();
            run.await_replicas(OP, KeyState::default().encode());
            assert_eq!(run.on_ack(OP, member(1).node, member(1).node), None);
            run.take_result().map(|(_, _, keys)| keys)
        };
        assert!(run.start(syncer(), Hlc(1), vec![long]).is_none());
        assert_eq!(finish_stage(&mut run), Some(1));
        assert!(run.start_erasing(syncer(), GcGeneration(1)).is_none());
        assert_eq!(finish_stage(&mut run), Some(0));
    }

    #[test]
    fn large_states_end_a_run_early_and_are_still_erased() {
        let mut run = ShardGcRun::default();
        assert!(
            run.start(syncer(), Hlc(1), ["a", "b", "c"].map(|name| candidate(name, &[1])).into()).is_none()
        );
        let rid = RequestId { writer: 1, seq: 1 };
        let body = VersionBody::Value(vec![0; RUN_BYTES_MAX / 2].into());
        let write =
            Write { rid, issued: Hlc(1), expires: Some(1), body, seen: Supersedes::Nothing, retry: false };
        let mut state = KeyState::default();
        state.mint(DotAuthor { node: member(1).node, life: InstanceId(1) }, 1, &write).unwrap();
        for _ in 0..2 {
            next_state(&mut run).unwrap();
            run.await_replicas(OP, state.encode());
            assert_eq!(run.on_ack(OP, member(1).node, member(1).node), None);
        }
        assert!(next_state(&mut run).is_none(), "the third key waits for a later run");
        assert_eq!(run.take_result().map(|(_, _, keys)| keys), Some(2));
        assert!(run.start_erasing(syncer(), GcGeneration(1)).is_none());
        let kept = KeyState::decode(&next_state(&mut run).unwrap()).unwrap();
        assert_eq!(kept, state.without_values(), "erasing needs only the version IDs");
        assert!(next_state(&mut run).is_some() && next_state(&mut run).is_none());
    }
}
