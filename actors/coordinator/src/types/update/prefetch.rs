//! Begins an executor's quorum read when the probe arrives, a round trip before the update does.
//!
//! The probe names the read level, and has the operation number with which the update will be forwarded.
//! The sender does not make this read, as it does [across the WAN](super::overlap): it would have to send
//! the state, and cannot know whether the key is busy.
//!
//! Invariant (I-253): a read serves only the update whose probe began it, so it has every write acknowledged
//! before that update arrived. Its result outlasts neither a ring change nor a loss of local data.
//!
//! Invariant (I-254): the read replaces that of the update's batch. If it goes unused, the key gets no other
//! prefetch until the update's deadline.

use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::{QuorumRead, ReadResult, Scope};
use crate::quorum::requester::Requester;
use crate::quorum::route::KeyspaceInfo;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{answer_by, split_seq};
use crate::types::dispatcher::KeyId;
use crate::types::table::OpTable;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use anser_model::{Level, NodeId};
use anser_proto::Tick;

/// Most keys with a prefetch. Probes pass no admission control, so this bounds the work that they cause.
const PREFETCHES_MAX: usize = 64;

/// A read that began before its update arrived.
#[derive(Debug)]
pub(super) enum PrefetchedRead {
    /// The read awaits answers under this operation number.
    Running(OpNumber, Box<QuorumRead>),
    Done(Box<ReadResult>),
}

/// The call at another coordinator that sends a probe, and then its update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProbingCall {
    node: NodeId,
    generation: u32,
    op: OpNumber,
}

#[derive(Debug)]
struct Prefetch {
    key_id: KeyId,
    call: ProbingCall,
    expires_at: Tick,
    /// `None` if the read has failed or was discarded.
    read: Option<PrefetchedRead>,
}

/// The reads that await their updates, at most one per key.
#[derive(Debug, Default)]
pub(super) struct Prefetches {
    table: OpTable<Prefetch>,
    by_key: BTreeMap<KeyId, OpNumber>,
}

impl ProbingCall {
    fn of(requester: &Requester) -> ProbingCall {
        let (op, _) = split_seq(requester.op.seq);
        ProbingCall { node: requester.address.node, generation: requester.op.generation, op }
    }
}

impl Prefetches {
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn contains(&self, op: OpNumber) -> bool {
        self.table.get(op).is_some()
    }

    pub fn next_timeout(&self) -> Option<Tick> {
        self.table.next_timeout()
    }

    /// Begins the read that a probe asks for, if there is room and this node is a replica of the key.
    pub fn begin(
        &mut self,
        prober: &Requester,
        keyspace_info: KeyspaceInfo,
        key_id: KeyId,
        level: Level,
        cx: &mut Cx<'_>,
    ) {
        if self.by_key.len() >= PREFETCHES_MAX || self.by_key.contains_key(&key_id) {
            return;
        }
        let Some(ring) = cx.view.ring.as_mut() else { return };
        let plan = ring.plan(&keyspace_info, &key_id.key, level);
        if !plan.is_current_replica(&cx.view.config.me) {
            return;
        }
        let now = cx.now.tick;
        let op = cx.view.next_number();
        let expires_at = answer_by(now, prober.deadline);
        let key = key_id.key.clone();
        let read = QuorumRead::new(op, expires_at, keyspace_info, plan, key, Scope::Difference, now);
        // The update may turn out to be conditional.
        let mut read = Box::new(read.without_fallbacks());
        let Progress::Wait = read.begin(cx) else { return };
        self.by_key.insert(key_id.clone(), op);
        let read = Some(PrefetchedRead::Running(op, read));
        let prefetch = Prefetch { key_id, call: ProbingCall::of(prober), expires_at, read };
        self.table.insert(op, prefetch.wakes_at(), now, Box::new(prefetch));
    }

    /// Takes the read for a forwarded update. `is_busy` tells whether a batch of its key is running.
    pub fn claim(&mut self, sender: &Requester, key_id: &KeyId, is_busy: bool) -> Option<PrefetchedRead> {
        let op = *self.by_key.get(key_id)?;
        let prefetch = self.table.get_mut(op)?;
        if prefetch.call != ProbingCall::of(sender) {
            return None;
        }
        if is_busy {
            // The update will share the read of the next batch. The entry stays, and bars further prefetches.
            prefetch.read = None;
            return None;
        }
        self.remove(op)
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        while let Some(op) = self.table.pop_due(cx.now.tick) {
            self.step(op, Input::Timeout, cx);
        }
    }

    /// Passes a change of the ring, the peers or the local replicas to every read.
    pub fn on_change(&mut self, input: &Input<'_>, cx: &mut Cx<'_>) {
        for op in self.table.numbers() {
            self.step(op, input.clone(), cx);
        }
    }

    pub fn step(&mut self, op: OpNumber, input: Input<'_>, cx: &mut Cx<'_>) {
        let Some((prefetch, timer)) = self.table.get_with_timer(op) else { return };
        if prefetch.expires_at <= cx.now.tick {
            self.remove(op);
            return;
        }
        prefetch.on(input, cx);
        timer.wake_by(prefetch.wakes_at(), cx.now.tick);
    }

    fn remove(&mut self, op: OpNumber) -> Option<PrefetchedRead> {
        let prefetch = self.table.remove(op)?;
        self.by_key.remove(&prefetch.key_id);
        prefetch.read
    }
}

impl Prefetch {
    fn wakes_at(&self) -> Tick {
        match &self.read {
            Some(PrefetchedRead::Running(_, read)) => read.wakes_at(),
            Some(PrefetchedRead::Done(_)) | None => self.expires_at,
        }
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        let outdates_result = matches!(input, Input::Ring | Input::Loss(_));
        match &mut self.read {
            // A running read restarts by itself after such a change.
            Some(PrefetchedRead::Running(_, read)) => match read.on(input, cx) {
                Progress::Wait => {}
                Progress::Done(result) => self.read = Some(PrefetchedRead::Done(Box::new(result))),
                Progress::Failed(_) => self.read = None,
            },
            Some(PrefetchedRead::Done(_)) if outdates_result => self.read = None,
            Some(PrefetchedRead::Done(_)) | None => {}
        }
    }
}
