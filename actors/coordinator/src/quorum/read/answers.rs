//! Collects the replicas' answers to a read, and decides whether they suffice.
//!
//! Invariant (I-8): the result is merged from answers that meet the consistency level, each of which is a
//! full state or a digest that matches one.

use crate::quorum::fallbacks::FallbackNodes;
use alloc::vec::Vec;
use anser_model::state::BadState;
use anser_model::{GcGeneration, KeyState, NodeId, Requirement};
use bytes::Bytes;
use smallvec::SmallVec;

#[derive(Debug)]
struct Answer {
    node: NodeId,
    digest: u64,
    full: Option<KeyState>,
    gc_generation: GcGeneration,
}

/// The next action of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadChoice {
    /// Wait for more answers.
    Wait,
    /// Enough replicas answered, but these sent digests that match no known state. Fetch their full states.
    FetchFull(Vec<NodeId>),
    /// The answers meet the consistency level.
    Finish,
}

/// The answers to one read, at most one per replica. Those of a healthy read need no allocation.
#[derive(Debug, Default)]
pub(crate) struct ReadAnswers(SmallVec<[Answer; 2]>);

/// The merge of all full states.
#[derive(Debug)]
pub(crate) struct Merged {
    pub state: KeyState,
    pub digest: u64,
    /// The lowest GC generation in which a state was read. Read repair must not claim a later one.
    pub gc_generation: GcGeneration,
}

impl ReadAnswers {
    /// Records a digest, unless the replica has already sent its full state.
    pub fn add_digest(&mut self, node: NodeId, digest: u64, gc_generation: GcGeneration) {
        match self.find(&node) {
            Some(answer) if answer.full.is_none() => {
                (answer.digest, answer.gc_generation) = (digest, gc_generation)
            }
            Some(_) => {}
            None => self.0.push(Answer { node, digest, full: None, gc_generation }),
        }
    }

    /// Records an encoded full state.
    pub fn add_full(
        &mut self,
        node: NodeId,
        state: &Bytes,
        gc_generation: GcGeneration,
    ) -> Result<(), BadState> {
        let state = KeyState::decode_shared(state)?;
        let answer = Answer { node, digest: state.digest(), full: Some(state), gc_generation };
        match self.find(&node) {
            Some(known) => *known = answer,
            None => self.0.push(answer),
        }
        Ok(())
    }

    pub fn remove(&mut self, node: &NodeId) {
        self.0.retain(|answer| answer.node != *node);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn has_full(&self) -> bool {
        self.0.iter().any(|answer| answer.full.is_some())
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.0.iter().map(|answer| answer.node)
    }

    pub fn has(&self, node: &NodeId) -> bool {
        self.0.iter().any(|answer| answer.node == *node)
    }

    /// The digest that all answers share, with the lowest GC generation in which it was read.
    pub fn unanimous(&self) -> Option<(u64, GcGeneration)> {
        let digest = self.0.first()?.digest;
        let gc_generation = self.0.iter().map(|answer| answer.gc_generation).min()?;
        self.0.iter().all(|answer| answer.digest == digest).then_some((digest, gc_generation))
    }

    /// Decides whether the answers meet `need`, counting fallback nodes for their replicas.
    pub fn choose(&self, need: &Requirement, fallbacks: &FallbackNodes) -> ReadChoice {
        if self.len() < need.total() {
            return ReadChoice::Wait;
        }
        let known =
            |digest: u64| self.0.iter().any(|answer| answer.full.is_some() && answer.digest == digest);
        let is_covered = |answer: &Answer| answer.full.is_some() || known(answer.digest);
        let of = |node: &NodeId| self.0.iter().find(|answer| answer.node == *node);
        if fallbacks.meet(need, |node| of(node).is_some_and(is_covered)) {
            return ReadChoice::Finish;
        }
        if !fallbacks.meet(need, |node| of(node).is_some()) {
            return ReadChoice::Wait;
        }
        ReadChoice::FetchFull(
            self.0.iter().filter(|answer| !is_covered(answer)).map(|answer| answer.node).collect(),
        )
    }

    /// Whether tombstone GC may have erased the key between two answers to a read that began in generation
    /// `initial`. The earlier answer could then hold a deleted value, and no answer its tombstone (I-22).
    pub fn may_span_gc(&self, initial: GcGeneration) -> bool {
        let differs_from_earlier = |later: &Answer| {
            self.0
                .iter()
                .any(|other| other.gc_generation < later.gc_generation && other.digest != later.digest)
        };
        self.0.iter().filter(|answer| answer.gc_generation > initial).any(differs_from_earlier)
    }

    /// Takes and merges the full states. Returns `None` if there are none.
    pub fn merge(&mut self) -> Option<Merged> {
        let gc_generation =
            self.0.iter().filter(|answer| answer.full.is_some()).map(|answer| answer.gc_generation).min()?;
        let mut fulls = self.0.iter_mut().filter_map(|answer| Some((answer.digest, answer.full.take()?)));
        let (mut digest, mut state) = fulls.next()?;
        for (_, other) in fulls {
            if state.merge(&other).changed {
                digest = state.digest();
            }
        }
        Some(Merged { state, digest, gc_generation })
    }

    /// The replicas whose digest equals `digest`, or with `equal` false, differs from it.
    pub fn with_digest(&self, digest: u64, equal: bool) -> impl Iterator<Item = NodeId> + '_ {
        self.0.iter().filter(move |answer| (answer.digest == digest) == equal).map(|answer| answer.node)
    }

    fn find(&mut self, node: &NodeId) -> Option<&mut Answer> {
        self.0.iter_mut().find(|answer| answer.node == *node)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use anser_model::level::ReplicaSite;
    use anser_model::ring::DcName;
    use anser_model::state::{Supersedes, Write};
    use anser_model::{DotAuthor, Hlc, InstanceId, Level, RequestId, VersionBody};
    use bytes::Bytes;

    pub fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    pub fn sites(dcs: &[(&str, &[u8])]) -> Vec<ReplicaSite> {
        let dc = |name: &str| DcName::new(name).unwrap();
        dcs.iter()
            .flat_map(|(name, nodes)| nodes.iter().map(|n| ReplicaSite { node: node(*n), dc: dc(name) }))
            .collect()
    }

    pub fn need(level: Level) -> Requirement {
        level.need(&sites(&[("dc1", &[1, 2, 3])]), &DcName::new("dc1").unwrap()).unwrap()
    }

    fn choose(answers: &ReadAnswers) -> ReadChoice {
        answers.choose(&need(Level::Quorum), &FallbackNodes::default())
    }

    fn state(writer: u8, value: &'static str) -> KeyState {
        let mut state = KeyState::default();
        let write = Write {
            rid: RequestId { writer: u128::from(writer), seq: 1 },
            issued: Hlc::from_ms(1),
            expires: None,
            body: VersionBody::Value(Bytes::from_static(value.as_bytes())),
            seen: Supersedes::Present,
            retry: false,
        };
        state.mint(DotAuthor { node: node(writer), life: InstanceId(1) }, 1, &write).unwrap();
        state
    }

    #[test]
    fn matching_digests_finish_and_mismatches_fetch_full_states() {
        let old = state(1, "old");
        let new = state(2, "new");
        let mut answers = ReadAnswers::default();
        answers.add_digest(node(2), old.digest(), GcGeneration(0));
        assert_eq!(choose(&answers), ReadChoice::Wait);
        answers.add_full(node(1), &old.encode(), GcGeneration(0)).unwrap();
        assert_eq!(choose(&answers), ReadChoice::Finish);

        let mut answers = ReadAnswers::default();
        answers.add_full(node(1), &old.encode(), GcGeneration(2)).unwrap();
        answers.add_digest(node(2), new.digest(), GcGeneration(1));
        assert_eq!(choose(&answers), ReadChoice::FetchFull(vec![node(2)]));
        answers.add_full(node(2), &new.encode(), GcGeneration(1)).unwrap();
        answers.add_digest(node(2), old.digest(), GcGeneration(1));
        assert_eq!(choose(&answers), ReadChoice::Finish);
        let merged = answers.merge().unwrap();
        assert_eq!((merged.state.visible(0).count(), merged.gc_generation), (2, GcGeneration(1)));
        assert_eq!(answers.with_digest(merged.digest, false).collect::<Vec<_>>(), [node(1), node(2)]);
        assert!(answers.merge().is_none());
    }

    #[test]
    fn digests_alone_are_never_enough() {
        let mut answers = ReadAnswers::default();
        answers.add_digest(node(1), 7, GcGeneration(0));
        answers.add_digest(node(2), 7, GcGeneration(0));
        assert_eq!(choose(&answers), ReadChoice::FetchFull(vec![node(1), node(2)]));
        assert!(answers.add_full(node(1), &Bytes::from_static(b"rubbish"), GcGeneration(0)).is_err());
        assert_eq!((answers.len(), answers.has_full()), (2, false));
        answers.remove(&node(2));
        assert_eq!(choose(&answers), ReadChoice::Wait);
    }
}
