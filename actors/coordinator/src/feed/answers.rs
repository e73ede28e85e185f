//! The entries that the replicas have returned for one page, by key.
//!
//! Invariant: a replica's state of a key and its changed flag come from one reply. A write between two
//! replies could otherwise make a new state look unchanged.

use super::verdict::{KeyVerdict, ReplicaEntry};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::state::BadState;
use anser_model::{Key, KeyState, NodeId};
use anser_proto::feed::changes::{ChangeEntry, LOOKUP_KEYS_MAX};
use anser_proto::queries::range::{Boundary, PageOrder};
use anser_proto::queries::scan::{KeyFingerprint, WantedStates};
use anser_proto::replicate::FINGERPRINTS_MAX;

/// The role of a replica in a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Continuity {
    Continuous,
    New,
    /// Only in the next replica set. Its entries are copies, and so are neither changed nor unchanged.
    Joining,
}

#[derive(Debug, Default)]
pub(super) struct PageAnswers {
    /// Whether the listings have every entry, so that a replica lacks the keys that it has not listed.
    pub is_full: bool,
    /// The nearest end of a reply; `None` for the end of the requested range.
    pub end: Option<Boundary>,
    /// The keys before `end`, with their positions.
    keys: BTreeMap<(u32, Key), KeyAnswers>,
}

#[derive(Debug, Default)]
struct KeyAnswers {
    /// The states that were sent, with their fingerprints.
    states: Vec<(u64, KeyState)>,
    latest: Vec<LatestAnswer>,
}

#[derive(Debug)]
struct LatestAnswer {
    node: NodeId,
    hash: u64,
    /// The index of the state that came with the answer.
    sent: Option<usize>,
    is_changed: Option<bool>,
    is_continuous: bool,
}

impl PageAnswers {
    pub fn new(is_full: bool) -> PageAnswers {
        PageAnswers { is_full, ..PageAnswers::default() }
    }

    /// Ends the page at `end`, unless it already ends earlier.
    pub fn end_at(&mut self, end: Option<Boundary>) {
        let Some(end) = end else { return };
        if self.end.as_ref().is_none_or(|known| end < *known) {
            self.keys.retain(|(position, key), _| is_before(Some(&end), *position, key));
            self.end = Some(end);
        }
    }

    /// Adds the entries of a listing or a lookup. They replace the replica's earlier answers for their keys.
    pub fn add(
        &mut self,
        node: NodeId,
        continuity: Continuity,
        entries: Vec<ChangeEntry>,
    ) -> Result<(), BadState> {
        for entry in entries {
            let KeyFingerprint { position, hash } = entry.fingerprint;
            if !is_before(self.end.as_ref(), position, &entry.key) {
                continue;
            }
            let answers = self.keys.entry((position, entry.key)).or_default();
            let sent = entry.state.is_some().then_some(answers.states.len());
            if let Some(state) = &entry.state {
                // Usually the only state, so spare capacity would multiply the page's memory.
                answers.states.reserve_exact(1);
                answers.states.push((hash, KeyState::decode_shared(state)?));
            }
            let is_changed = match continuity {
                Continuity::Continuous => Some(entry.is_changed),
                Continuity::New => entry.is_changed.then_some(true),
                Continuity::Joining => None,
            };
            answers.latest.retain(|answer| answer.node != node);
            let is_continuous = continuity == Continuity::Continuous;
            answers.latest.push(LatestAnswer { node, hash, sent, is_changed, is_continuous });
        }
        Ok(())
    }

    /// Whether a listed replica's state of every key is known.
    pub fn is_complete(&self, node: &NodeId) -> bool {
        self.keys.values().all(|answers| self.knows(answers, node))
    }

    /// The first keys that must be looked up on a listed replica, in order, and the states to ask for.
    pub fn lookup(&self, node: &NodeId) -> (Vec<Key>, WantedStates) {
        let mut keys = Vec::new();
        let mut known = Vec::new();
        let unknown = self.keys.iter().filter(|(_, answers)| !self.knows(answers, node));
        for ((position, key), answers) in unknown.take(LOOKUP_KEYS_MAX) {
            keys.push(key.clone());
            if answers.of(node).is_some_and(|answer| answers.needs_own_state(answer)) {
                continue;
            }
            known.extend(
                answers.states.iter().map(|(hash, _)| KeyFingerprint { position: *position, hash: *hash }),
            );
        }
        known.sort_unstable();
        known.truncate(FINGERPRINTS_MAX);
        (keys, WantedStates::Except(known))
    }

    fn knows(&self, answers: &KeyAnswers, node: &NodeId) -> bool {
        answers.of(node).map_or(self.is_full, |answer| {
            answers.state(answer).is_some() && !answers.needs_own_state(answer)
        })
    }

    /// The first key whose state is a register.
    pub fn first_register(&self) -> Option<Key> {
        self.keys.iter().find(|(_, answers)| answers.is_register()).map(|((_, key), _)| key.clone())
    }

    /// Each key's position, key and verdict, in order. Only the answers of `nodes` count, which must be
    /// [complete](Self::is_complete).
    pub fn into_verdicts(
        self,
        nodes: &[NodeId],
        now_ms: u64,
    ) -> impl Iterator<Item = (u32, Key, KeyVerdict)> {
        let absent = KeyState::default();
        self.keys.into_iter().map(move |((position, key), answers)| {
            let mut entries = Vec::with_capacity(nodes.len());
            for node in nodes {
                let answer = answers.of(node);
                entries.push(ReplicaEntry {
                    node: *node,
                    state: answer.and_then(|answer| answers.state(answer)).unwrap_or(&absent),
                    is_changed: answer.and_then(|answer| answer.is_changed),
                });
            }
            (position, key, KeyVerdict::of(&entries, now_ms))
        })
    }
}

impl KeyAnswers {
    fn of(&self, node: &NodeId) -> Option<&LatestAnswer> {
        self.latest.iter().find(|answer| answer.node == *node)
    }

    fn is_register(&self) -> bool {
        self.states.iter().any(|(_, state)| state.register().is_some())
    }

    /// Whether a fingerprint is changed on one continuous replica and unchanged on another, and came without
    /// its state. Only the states show whether a sibling has come and gone in between.
    fn needs_own_state(&self, answer: &LatestAnswer) -> bool {
        let disagrees = |other: &LatestAnswer| {
            other.is_continuous && other.hash == answer.hash && other.is_changed != answer.is_changed
        };
        answer.sent.is_none()
            && answer.is_continuous
            && self.latest.iter().any(disagrees)
            && !self.is_register()
    }

    /// Prefers the answer's own state, since states with one fingerprint may differ in their contexts.
    fn state(&self, answer: &LatestAnswer) -> Option<&KeyState> {
        let found = match answer.sent {
            Some(index) => self.states.get(index),
            None => self.states.iter().find(|(hash, _)| *hash == answer.hash),
        };
        found.map(|(_, state)| state)
    }
}

fn is_before(end: Option<&Boundary>, position: u32, key: &Key) -> bool {
    PageOrder::Ascending.includes(end, position, key.as_bytes())
}
