//! One run of forgetting at this shard: of some deleted keys it is made sure that every replica holds the delete; later, once every member
//! has closed the door to what was read before, all replicas are told to forget them.
//!
//! Keeps: a key is forgotten only if every replica has acknowledged its whole state in this run; here last of all, so that it is tried again
//! where another did not answer. Deliberately absent: what all members say in between, which the syncer asks.

use crate::request::operation::Asker;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use anser_model::{GcGeneration, Hlc, Key, KeyState, KeyspaceId, NodeId, PartitionId};
use anser_proto::{OpId, Tick};
use bytes::Bytes;

/// Most keys of one run.
pub(crate) const RUN_KEYS_MAX: usize = 4096;
/// With states of so many bytes no more keys are begun in a run: values that have ended may be large, and are kept until all is done.
const RUN_BYTES_MAX: usize = 4 << 20;
/// Most keys that are worked on at once.
const ACTIVE_MAX: usize = 64;
/// How long an answer of a replica is waited for.
pub(crate) const STEP_MS: u64 = 2_000;
/// Marks the numbers of these operations among this copy's own.
const MARK: u64 = 1 << 62;

/// A key that may be forgotten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grave {
    pub partition: PartitionId,
    pub keyspace: KeyspaceId,
    pub key: Key,
    /// What was noted of it, by number.
    pub noted: u64,
    /// Its replicas.
    pub replicas: Vec<NodeId>,
}

/// How far a key is.
#[derive(Debug)]
enum Stage {
    /// This copy's state of it is being read.
    Reading,
    /// All replicas are sent that state, or told to forget it: those that have not answered.
    Sent { state: Bytes, left: BTreeSet<NodeId> },
}

#[derive(Debug)]
struct Active {
    grave: Grave,
    stage: Stage,
    /// How long answers are waited for.
    until: Tick,
}

/// What comes of an answer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// Others are waited for.
    Nothing,
    /// This copy's state of a key was read, in a round.
    Read { seq: u64, grave: Grave, state: Bytes, gc_generation: GcGeneration },
}

/// What is done in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// All replicas are to hold what was deleted by then.
    Hold(Hlc),
    /// They are to forget it.
    Forget(GcGeneration),
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Forgetting {
    last: u64,
    /// Who waits for the end of what is being done.
    asker: Option<(Asker, Work)>,
    waiting: VecDeque<(Grave, Bytes)>,
    active: BTreeMap<u64, Active>,
    /// Those that every replica holds, with the state that it holds, but for its values.
    held: Vec<(Grave, Bytes)>,
    /// Bytes of the states that were sent to be held.
    bytes: usize,
    /// How many were done.
    done: u64,
}

impl Forgetting {
    /// Whether an operation of this copy's own is one of these.
    pub fn is_one(seq: u64) -> bool {
        seq & MARK != 0 && seq >> 63 == 0
    }

    /// Begins a run: nothing of an earlier one counts any more, and who waited for it is given.
    #[must_use]
    pub fn hold(&mut self, asker: Asker, floor: Hlc, graves: Vec<Grave>) -> Option<Asker> {
        let before = self.abandon();
        let graves = graves.into_iter().map(|grave| (grave, Bytes::new())).collect();
        *self = Forgetting {
            last: self.last,
            asker: Some((asker, Work::Hold(floor))),
            waiting: graves,
            ..Forgetting::default()
        };
        before
    }

    /// Goes on to forget what is held. Who waited for something else is given.
    #[must_use]
    pub fn forget(&mut self, asker: Asker, gc_generation: GcGeneration) -> Option<Asker> {
        let before = self.asker.take().map(|(asker, _)| asker);
        self.waiting = core::mem::take(&mut self.held).into();
        (self.asker, self.done) = (Some((asker, Work::Forget(gc_generation))), 0);
        self.active.clear();
        before
    }

    /// What is being done.
    pub fn work(&self) -> Option<Work> {
        self.asker.map(|(_, work)| work)
    }

    /// A number for an operation of its own.
    pub fn draw(&mut self) -> u64 {
        self.last += 1;
        MARK | self.last
    }

    /// The next key to begin with, if there is a place for one: its operation, and the state that all hold, if it is known.
    pub fn next(&mut self, now: Tick) -> Option<(u64, Grave, Bytes)> {
        if self.bytes >= RUN_BYTES_MAX && matches!(self.work(), Some(Work::Hold(_))) {
            // The others come in a later run.
            self.waiting.clear();
        }
        if self.active.len() >= ACTIVE_MAX {
            return None;
        }
        let (grave, state) = self.waiting.pop_front()?;
        let seq = self.draw();
        self.active.insert(
            seq,
            Active { grave: grave.clone(), stage: Stage::Reading, until: now.plus_ms(2 * STEP_MS) },
        );
        Some((seq, grave, state))
    }

    /// A key's replicas were sent something about this state.
    pub fn sent(&mut self, seq: u64, state: Bytes) {
        if let Some(active) = self.active.get_mut(&seq) {
            self.bytes = self.bytes.saturating_add(state.len());
            let left = active.grave.replicas.iter().copied().collect();
            active.stage = Stage::Sent { state, left };
        }
    }

    /// This copy's state of a key came.
    pub fn read(&mut self, op: OpId, state: Bytes, gc_generation: GcGeneration) -> Heard {
        match self.active.get(&op.seq) {
            Some(Active { grave, stage: Stage::Reading, .. }) => {
                Heard::Read { seq: op.seq, grave: grave.clone(), state, gc_generation }
            }
            Some(_) | None => Heard::Nothing,
        }
    }

    /// A replica did what it was asked for. Gives a key that all others have forgotten: this copy, of `me`, is to do so too.
    pub fn answered(&mut self, seq: u64, node: NodeId, me: NodeId) -> Option<(Grave, Bytes)> {
        let forgets = matches!(self.work(), Some(Work::Forget(_)));
        let Active { stage: Stage::Sent { left, state }, grave, .. } = self.active.get_mut(&seq)? else {
            return None;
        };
        if left.remove(&node) && forgets && left.iter().eq([&me]) {
            return Some((grave.clone(), state.clone()));
        }
        if left.is_empty()
            && let Some(Active { grave, stage: Stage::Sent { state, .. }, .. }) = self.active.remove(&seq)
        {
            self.done += 1;
            if let Some(Work::Hold(_)) = self.work()
                && let Ok(state) = KeyState::decode(&state)
            {
                self.held.push((grave, state.without_values().encode()));
            }
        }
        None
    }

    /// When a key is left out that somebody has not answered for.
    pub fn wakes_at(&self) -> Option<Tick> {
        self.active.values().map(|active| active.until).min()
    }

    /// Leaves such keys out.
    pub fn leave_out_late(&mut self, now: Tick) {
        self.active.retain(|_, active| active.until > now);
    }

    /// A key can't be forgotten in this run.
    pub fn leave_out(&mut self, seq: u64) {
        self.active.remove(&seq);
    }

    /// Who is to hear that all is done, and of how many keys.
    pub fn take_end(&mut self) -> Option<(Asker, Work, u64)> {
        if !self.waiting.is_empty() || !self.active.is_empty() {
            return None;
        }
        self.asker.take().map(|(asker, work)| (asker, work, self.done))
    }

    /// All ends; who waits for it.
    pub fn abandon(&mut self) -> Option<Asker> {
        let asker = self.asker.take().map(|(asker, _)| asker);
        *self = Forgetting { last: self.last, ..Forgetting::default() };
        asker
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEYSPACE, key, member};
    use alloc::vec;
    use anser_model::state::{Body, Seen, Write};
    use anser_model::{DotAuthor, InstanceId, RequestId, RingVersion};
    use anser_proto::{Address, Role};

    fn asker() -> Asker {
        let own = Address { node: member(1).node, role: Role::Replica, slot: 0 };
        let op = OpId { generation: 1, seq: 1 };
        Asker { from: own, to: own, op, step: RingVersion(1), deadline: Tick(0), partition: PartitionId(0) }
    }

    fn grave(name: &str, replicas: &[u8]) -> Grave {
        let replicas = replicas.iter().map(|n| member(*n).node).collect();
        Grave { partition: PartitionId(0), keyspace: KEYSPACE, key: key(name), noted: 0, replicas }
    }

    #[test]
    fn this_copy_forgets_once_all_others_have() {
        let (me, second, third) = (member(1).node, member(2).node, member(3).node);
        let mut run = Forgetting::default();
        assert!(run.hold(asker(), Hlc(1), vec![grave("a", &[1, 2, 3])]).is_none());
        let (seq, ..) = run.next(Tick(0)).unwrap();
        let state = KeyState::default().encode();
        run.sent(seq, state.clone());
        assert!([third, second, me].into_iter().all(|node| run.answered(seq, node, me).is_none()));
        assert_eq!(run.take_end().map(|(_, _, keys)| keys), Some(1));

        assert!(run.forget(asker(), GcGeneration(1)).is_none());
        let (seq, _, held) = run.next(Tick(0)).unwrap();
        run.sent(seq, held);
        assert_eq!(run.answered(seq, second, me), None);
        assert_eq!(run.answered(seq, third, me), Some((grave("a", &[1, 2, 3]), state)));
        assert_eq!(run.answered(seq, third, me), None, "once");
        assert!(run.take_end().is_none());
        assert_eq!(run.answered(seq, me, me), None);
        assert_eq!(run.take_end().map(|(_, _, keys)| keys), Some(1));
    }

    #[test]
    fn large_states_end_a_run_early_and_are_forgotten_all_the_same() {
        let mut run = Forgetting::default();
        assert!(
            run.hold(asker(), Hlc(1), vec![grave("a", &[1]), grave("b", &[1]), grave("c", &[1])]).is_none()
        );
        let rid = RequestId { writer: 1, seq: 1 };
        let value = Body::Value(vec![0; RUN_BYTES_MAX / 2].into());
        let write =
            Write { rid, issued: Hlc(1), expires: Some(1), body: value, seen: Seen::Nothing, retry: false };
        let mut state = KeyState::default();
        state.mint(DotAuthor { node: member(1).node, instance: InstanceId(1) }, 1, &write).unwrap();
        for _ in 0..2 {
            let (seq, ..) = run.next(Tick(0)).unwrap();
            run.sent(seq, state.encode());
            assert_eq!(run.answered(seq, member(1).node, member(1).node), None);
        }
        assert!(run.next(Tick(0)).is_none(), "the third one waits for a later run");
        assert_eq!(run.take_end().map(|(_, _, keys)| keys), Some(2));
        assert!(run.forget(asker(), GcGeneration(1)).is_none());
        let (_, _, left) = run.next(Tick(0)).unwrap();
        let left = KeyState::decode(&left).unwrap();
        assert_eq!(left, state.without_values(), "which versions they are is enough");
        assert!(run.next(Tick(0)).is_some() && run.next(Tick(0)).is_none());
    }
}
