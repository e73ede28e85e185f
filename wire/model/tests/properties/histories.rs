//! Random histories of one key on several replicas, run on real key states and on an oracle.
//!
//! For each mint, the oracle records the set of requests that the write had seen. A replica's live versions
//! must be the requests that reached it, except those that one of its mints had seen, and those older than
//! one of its superseding blind writes.

use anser_model::id::{Dot, DotAuthor, InstanceId, NodeId, RequestId};
use anser_model::state::{Body, KeyState, Minted, SETTLED_MAX, Seen, Stamp, Write};
use anser_model::{Hlc, Token};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};

const COPIES: usize = 4;

/// One step of a history. Indices select among the existing replicas, writes or messages.
#[derive(Clone, Debug)]
pub enum Op {
    /// A client reads from a replica and keeps the token.
    Read(Index),
    /// A new write: the replica, its context, whether it is a delete, and the client's clock lag in
    /// milliseconds.
    Put(Index, Claim, bool, u64),
    /// An earlier write is retried at any replica.
    Retry(Index, Index),
    /// One replica's state is merged into another's.
    Merge(Index, Index),
    /// An old message is delivered, late or once more.
    Replay(Index, Index),
    /// A replica restarts, and may lose its unsynced changes.
    Restart(Index, Index),
}

/// The context of a write.
#[derive(Clone, Debug)]
pub enum Claim {
    /// One of the most recent tokens.
    Token(Index),
    /// No context: a superseding blind write.
    Present,
    /// No context: the write becomes a sibling.
    Nothing,
}

/// The semantics of superseding blind writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// They supersede the versions on the minting replica (protocol 1).
    Present,
    /// They supersede all older versions.
    Older,
    /// The cluster switches from `Present` to `Older` at this write.
    OlderFrom(usize),
}

impl Rule {
    /// The versions that a blind write supersedes. A retry of a write from before the switch supersedes
    /// nothing.
    fn seen(self, write: usize, done: usize, retry: bool) -> Seen {
        match self {
            Rule::Older => Seen::Older,
            Rule::OlderFrom(from) if write >= from => Seen::Older,
            Rule::OlderFrom(from) if retry && done >= from => Seen::Nothing,
            Rule::Present | Rule::OlderFrom(_) if retry => Seen::Nothing,
            Rule::Present | Rule::OlderFrom(_) => Seen::Present,
        }
    }
}

pub fn ops(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Op>> {
    let index = any::<Index>;
    let claim = prop_oneof![
        4 => index().prop_map(Claim::Token),
        2 => Just(Claim::Present),
        1 => Just(Claim::Nothing),
    ];
    let op = prop_oneof![
        3 => index().prop_map(Op::Read),
        5 => (index(), claim, any::<bool>(), 0..4_u64)
            .prop_map(|(copy, claim, delete, behind)| Op::Put(copy, claim, delete, behind)),
        3 => (index(), index()).prop_map(|(copy, write)| Op::Retry(copy, write)),
        4 => (index(), index()).prop_map(|(from, to)| Op::Merge(from, to)),
        2 => (index(), index()).prop_map(|(message, to)| Op::Replay(message, to)),
        1 => (index(), index()).prop_map(|(copy, back)| Op::Restart(copy, back)),
    ];
    prop::collection::vec(op, count)
}

/// A state and the mints that contributed to it.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub state: KeyState,
    pub mints: BTreeSet<Dot>,
}

struct Copy {
    now: Snapshot,
    actor: DotAuthor,
    counter: u64,
    /// The state after each change. A restart may roll back to any of them.
    past: Vec<Snapshot>,
}

pub struct History {
    rule: Rule,
    copies: Vec<Copy>,
    writes: Vec<(Write, Option<BTreeSet<RequestId>>)>,
    tokens: Vec<(Seen, BTreeSet<RequestId>)>,
    lives: u64,
    minted: BTreeMap<Dot, (RequestId, BTreeSet<RequestId>)>,
    /// The mints that raise the blind-write watermark, and the value that they raise it to.
    sweeps: BTreeMap<Dot, Stamp>,
    /// Every state that any replica has had.
    pub snapshots: Vec<Snapshot>,
}

impl History {
    pub fn run(rule: Rule, ops: &[Op]) -> History {
        let mut history = History {
            rule,
            copies: Vec::new(),
            writes: Vec::new(),
            tokens: Vec::new(),
            lives: 0,
            minted: BTreeMap::new(),
            sweeps: BTreeMap::new(),
            snapshots: Vec::new(),
        };
        for copy in 0..COPIES {
            let actor = history.actor(copy);
            history.copies.push(Copy { now: Snapshot::default(), actor, counter: 0, past: Vec::new() });
        }
        history.snapshots.push(Snapshot::default());
        ops.iter().for_each(|op| history.step(op));
        history
    }

    /// The requests that must be live in a state made of these mints.
    pub fn live(&self, mints: &BTreeSet<Dot>) -> BTreeSet<RequestId> {
        let mut live: BTreeSet<RequestId> = mints.iter().map(|dot| self.minted[dot].0).collect();
        for dot in mints {
            let (rid, seen) = &self.minted[dot];
            live.retain(|other| other == rid || !seen.contains(other));
        }
        let swept = self.swept(mints);
        live.retain(|rid| swept.is_none_or(|swept| self.stamp(rid) >= swept));
        live
    }

    /// The blind-write watermark after these mints.
    fn swept(&self, mints: &BTreeSet<Dot>) -> Option<Stamp> {
        mints.iter().filter_map(|dot| self.sweeps.get(dot)).max().copied()
    }

    fn stamp(&self, rid: &RequestId) -> Stamp {
        let (write, _) = &self.writes[usize::try_from(rid.seq).unwrap()];
        Stamp { issued: write.issued, rid: *rid }
    }

    /// The request that a dot was minted for.
    pub fn minted_for(&self, dot: &Dot) -> Option<RequestId> {
        self.minted.get(dot).map(|(rid, _)| *rid)
    }

    /// All minted dots.
    pub fn dots(&self) -> impl Iterator<Item = &Dot> {
        self.minted.keys()
    }

    /// The requests of these mints, and the requests that they had seen.
    fn known(&self, mints: &BTreeSet<Dot>) -> BTreeSet<RequestId> {
        let mut known = BTreeSet::new();
        for (rid, seen) in mints.iter().map(|dot| &self.minted[dot]) {
            known.insert(*rid);
            known.extend(seen);
        }
        known
    }

    fn actor(&mut self, copy: usize) -> DotAuthor {
        self.lives += 1;
        DotAuthor { node: NodeId([u8::try_from(copy).unwrap(); 16]), instance: InstanceId(self.lives) }
    }

    fn step(&mut self, op: &Op) {
        match op {
            Op::Read(copy) => {
                let now = &self.copies[copy.index(COPIES)].now;
                let shown = (Token::of(&now.state).into_seen(), self.known(&now.mints));
                self.tokens.push(shown);
            }
            Op::Put(copy, claim, delete, behind) => {
                let seq = u64::try_from(self.writes.len()).unwrap();
                let (seen, shown) = match claim {
                    Claim::Token(_) if self.tokens.is_empty() => (Seen::Nothing, Some(BTreeSet::new())),
                    Claim::Token(back) => {
                        let recent = self.tokens.len().saturating_sub(8);
                        let (seen, shown) = back.get(&self.tokens[recent..]);
                        (seen.clone(), Some(shown.clone()))
                    }
                    Claim::Present => (self.rule.seen(self.writes.len(), self.writes.len(), false), None),
                    Claim::Nothing => (Seen::Nothing, Some(BTreeSet::new())),
                };
                let value = Body::Value(Bytes::from(seq.to_string()));
                let behind = if self.rule == Rule::Present { 0 } else { *behind };
                let newest = match &seen {
                    Seen::Token { ages, .. } => ages.newest,
                    Seen::Present | Seen::Nothing | Seen::Older => Hlc::default(),
                };
                let write = Write {
                    rid: RequestId { writer: 5, seq },
                    issued: Hlc(Hlc::from_ms(1_000 + seq - behind).0 + seq).max(newest.tick(0)),
                    expires: None,
                    body: if *delete { Body::Tombstone } else { value },
                    seen,
                    retry: false,
                };
                self.writes.push((write.clone(), shown.clone()));
                self.mint(copy.index(COPIES), &write, shown);
            }
            Op::Retry(copy, write) => {
                if !self.writes.is_empty() {
                    let (mut write, mut shown) = write.get(&self.writes).clone();
                    if shown.is_none() {
                        let number = usize::try_from(write.rid.seq).unwrap();
                        write.seen = self.rule.seen(number, self.writes.len(), true);
                        shown = (write.seen == Seen::Nothing).then(BTreeSet::new);
                    }
                    self.mint(copy.index(COPIES), &write, shown);
                }
            }
            Op::Merge(from, to) => {
                let message = self.copies[from.index(COPIES)].now.clone();
                self.deliver(&message, to.index(COPIES));
            }
            Op::Replay(message, to) => {
                let message = message.get(&self.snapshots).clone();
                self.deliver(&message, to.index(COPIES));
            }
            Op::Restart(copy, back) => {
                let at = copy.index(COPIES);
                let actor = self.actor(at);
                let copy = &mut self.copies[at];
                if !copy.past.is_empty() {
                    copy.now = back.get(&copy.past).clone();
                }
                (copy.actor, copy.counter) = (actor, 0);
            }
        }
    }

    fn mint(&mut self, at: usize, write: &Write, shown: Option<BTreeSet<RequestId>>) {
        let mints = &self.copies[at].now.mints;
        let known = self.known(mints);
        let swept = self.swept(mints);
        let older = Some(Stamp { issued: write.issued, rid: write.rid }) <= swept;
        let copy = &mut self.copies[at];
        let settled = copy.now.state.settled();
        let maybe_forgotten =
            settled.len() == SETTLED_MAX && settled.iter().all(|(_, kept)| write.issued <= *kept);
        let dot = Dot { actor: copy.actor, counter: copy.counter + 1 };
        match copy.now.state.mint(copy.actor, copy.counter + 1, write) {
            Ok(Minted::Known) => {
                assert!(older || known.contains(&write.rid), "an unknown request was treated as a retry")
            }
            Ok(Minted::New(minted)) => {
                assert_eq!(minted, dot);
                copy.counter += 1;
                copy.now.mints.insert(dot);
                let sweeps = write.seen == Seen::Older || (write.seen == Seen::Present && swept.is_some());
                if sweeps {
                    self.sweeps.insert(dot, Stamp { issued: write.issued, rid: write.rid });
                }
                if let Seen::Token { ages, .. } = &write.seen
                    && ages.swept > Hlc::default()
                {
                    let stamp = Stamp { issued: ages.swept, rid: RequestId { writer: 0, seq: 0 } };
                    self.sweeps.insert(dot, stamp);
                }
                let mut present = if maybe_forgotten || sweeps { BTreeSet::new() } else { known };
                present.retain(|rid| self.stamp(rid) < self.stamp(&write.rid));
                self.minted.insert(dot, (write.rid, shown.unwrap_or(present)));
            }
            Err(_) => {}
        }
        self.keep(at);
    }

    fn deliver(&mut self, message: &Snapshot, to: usize) {
        let copy = &mut self.copies[to];
        let before = copy.now.state.clone();
        let merged = copy.now.state.merge(&message.state);
        assert_eq!(merged.changed, before != copy.now.state);
        assert_eq!(merged.clashes, 0);
        copy.now.mints.extend(&message.mints);
        self.keep(to);
    }

    fn keep(&mut self, at: usize) {
        let copy = &mut self.copies[at];
        copy.past.push(copy.now.clone());
        self.snapshots.push(copy.now.clone());
    }
}
