//! Random histories of one key on several replicas, run on real key states and on an oracle.
//!
//! For each mint, the oracle records the set of requests that the write had seen. A replica's live versions
//! must be the requests that reached it, except those that one of its mints had seen, and those older than
//! one of its superseding blind writes.

use anser_model::id::{Dot, DotAuthor, InstanceId, NodeId, RequestId};
use anser_model::state::{KeyState, Minted, SUPERSEDED_MAX, Stamp, Supersedes, VersionBody, Write};
use anser_model::{Hlc, Token};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};

const REPLICAS: usize = 4;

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
    fn seen(self, write: usize, done: usize, retry: bool) -> Supersedes {
        match self {
            Rule::Older => Supersedes::Older,
            Rule::OlderFrom(from) if write >= from => Supersedes::Older,
            Rule::OlderFrom(from) if retry && done >= from => Supersedes::Nothing,
            Rule::Present | Rule::OlderFrom(_) if retry => Supersedes::Nothing,
            Rule::Present | Rule::OlderFrom(_) => Supersedes::Present,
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
            .prop_map(|(replica, claim, delete, behind)| Op::Put(replica, claim, delete, behind)),
        3 => (index(), index()).prop_map(|(replica, write)| Op::Retry(replica, write)),
        4 => (index(), index()).prop_map(|(from, to)| Op::Merge(from, to)),
        2 => (index(), index()).prop_map(|(message, to)| Op::Replay(message, to)),
        1 => (index(), index()).prop_map(|(replica, back)| Op::Restart(replica, back)),
    ];
    prop::collection::vec(op, count)
}

/// A state and the mints that contributed to it.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub state: KeyState,
    pub mints: BTreeSet<Dot>,
}

struct Replica {
    now: Snapshot,
    actor: DotAuthor,
    counter: u64,
    /// The state after each change. A restart may roll back to any of them.
    past: Vec<Snapshot>,
}

pub struct History {
    rule: Rule,
    replicas: Vec<Replica>,
    writes: Vec<(Write, Option<BTreeSet<RequestId>>)>,
    tokens: Vec<(Supersedes, BTreeSet<RequestId>)>,
    instances: u64,
    minted: BTreeMap<Dot, (RequestId, BTreeSet<RequestId>)>,
    /// The mints that raise the blind-write watermark, and the value that they raise it to.
    watermarks: BTreeMap<Dot, Stamp>,
    /// Every state that any replica has had.
    pub snapshots: Vec<Snapshot>,
}

impl History {
    pub fn run(rule: Rule, ops: &[Op]) -> History {
        let mut history = History {
            rule,
            replicas: Vec::new(),
            writes: Vec::new(),
            tokens: Vec::new(),
            instances: 0,
            minted: BTreeMap::new(),
            watermarks: BTreeMap::new(),
            snapshots: Vec::new(),
        };
        for replica in 0..REPLICAS {
            let actor = history.actor(replica);
            history.replicas.push(Replica { now: Snapshot::default(), actor, counter: 0, past: Vec::new() });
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
        let watermark = self.watermark(mints);
        live.retain(|rid| watermark.is_none_or(|watermark| self.stamp(rid) >= watermark));
        live
    }

    /// The blind-write watermark after these mints.
    fn watermark(&self, mints: &BTreeSet<Dot>) -> Option<Stamp> {
        mints.iter().filter_map(|dot| self.watermarks.get(dot)).max().copied()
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

    fn actor(&mut self, replica: usize) -> DotAuthor {
        self.instances += 1;
        DotAuthor { node: NodeId([u8::try_from(replica).unwrap(); 16]), life: InstanceId(self.instances) }
    }

    fn step(&mut self, op: &Op) {
        match op {
            Op::Read(replica) => {
                let now = &self.replicas[replica.index(REPLICAS)].now;
                let shown = (Token::of(&now.state).into_supersedes(), self.known(&now.mints));
                self.tokens.push(shown);
            }
            Op::Put(replica, claim, delete, behind) => {
                let seq = u64::try_from(self.writes.len()).unwrap();
                let (seen, shown) = match claim {
                    Claim::Token(_) if self.tokens.is_empty() => (Supersedes::Nothing, Some(BTreeSet::new())),
                    Claim::Token(back) => {
                        let recent = self.tokens.len().saturating_sub(8);
                        let (seen, shown) = back.get(&self.tokens[recent..]);
                        (seen.clone(), Some(shown.clone()))
                    }
                    Claim::Present => (self.rule.seen(self.writes.len(), self.writes.len(), false), None),
                    Claim::Nothing => (Supersedes::Nothing, Some(BTreeSet::new())),
                };
                let value = VersionBody::Value(Bytes::from(seq.to_string()));
                let behind = if self.rule == Rule::Present { 0 } else { *behind };
                let newest = match &seen {
                    Supersedes::Token { clocks, .. } => clocks.newest,
                    Supersedes::Present | Supersedes::Nothing | Supersedes::Older | Supersedes::Ordered => {
                        Hlc::default()
                    }
                };
                let write = Write {
                    rid: RequestId { writer: 5, seq },
                    issued: Hlc(Hlc::from_ms(1_000 + seq - behind).0 + seq).max(newest.tick(0)),
                    expires: None,
                    body: if *delete { VersionBody::Tombstone } else { value },
                    seen,
                    retry: false,
                };
                self.writes.push((write.clone(), shown.clone()));
                self.mint(replica.index(REPLICAS), &write, shown);
            }
            Op::Retry(replica, write) => {
                if !self.writes.is_empty() {
                    let (mut write, mut shown) = write.get(&self.writes).clone();
                    if shown.is_none() {
                        let number = usize::try_from(write.rid.seq).unwrap();
                        write.seen = self.rule.seen(number, self.writes.len(), true);
                        shown = (write.seen == Supersedes::Nothing).then(BTreeSet::new);
                    }
                    self.mint(replica.index(REPLICAS), &write, shown);
                }
            }
            Op::Merge(from, to) => {
                let message = self.replicas[from.index(REPLICAS)].now.clone();
                self.deliver(&message, to.index(REPLICAS));
            }
            Op::Replay(message, to) => {
                let message = message.get(&self.snapshots).clone();
                self.deliver(&message, to.index(REPLICAS));
            }
            Op::Restart(replica, back) => {
                let at = replica.index(REPLICAS);
                let actor = self.actor(at);
                let replica = &mut self.replicas[at];
                if !replica.past.is_empty() {
                    replica.now = back.get(&replica.past).clone();
                }
                replica.actor = actor;
                replica.counter = 0;
            }
        }
    }

    fn mint(&mut self, at: usize, write: &Write, shown: Option<BTreeSet<RequestId>>) {
        let mints = &self.replicas[at].now.mints;
        let known = self.known(mints);
        let watermark = self.watermark(mints);
        let older = Some(Stamp { issued: write.issued, rid: write.rid }) <= watermark;
        let replica = &mut self.replicas[at];
        let superseded = replica.now.state.superseded();
        let maybe_evicted =
            superseded.len() == SUPERSEDED_MAX && superseded.iter().all(|(_, kept)| write.issued <= *kept);
        let dot = Dot { actor: replica.actor, counter: replica.counter + 1 };
        match replica.now.state.mint(replica.actor, replica.counter + 1, write) {
            Ok(Minted::Known) => {
                assert!(older || known.contains(&write.rid), "an unknown request was treated as a retry")
            }
            Ok(Minted::New(minted)) => {
                assert_eq!(minted, dot);
                replica.counter += 1;
                replica.now.mints.insert(dot);
                let watermarks = write.seen == Supersedes::Older
                    || (write.seen == Supersedes::Present && watermark.is_some());
                if watermarks {
                    self.watermarks.insert(dot, Stamp { issued: write.issued, rid: write.rid });
                }
                if let Supersedes::Token { clocks, .. } = &write.seen
                    && clocks.watermark > Hlc::default()
                {
                    let stamp = Stamp { issued: clocks.watermark, rid: RequestId { writer: 0, seq: 0 } };
                    self.watermarks.insert(dot, stamp);
                }
                let mut present = if maybe_evicted || watermarks { BTreeSet::new() } else { known };
                present.retain(|rid| self.stamp(rid) < self.stamp(&write.rid));
                self.minted.insert(dot, (write.rid, shown.unwrap_or(present)));
            }
            Err(_) => {}
        }
        self.keep(at);
    }

    fn deliver(&mut self, message: &Snapshot, to: usize) {
        let replica = &mut self.replicas[to];
        let before = replica.now.state.clone();
        let merged = replica.now.state.merge(&message.state);
        assert_eq!(merged.changed, before != replica.now.state);
        assert_eq!(merged.clashes, 0);
        replica.now.mints.extend(&message.mints);
        self.keep(to);
    }

    fn keep(&mut self, at: usize) {
        let replica = &mut self.replicas[at];
        replica.past.push(replica.now.clone());
        self.snapshots.push(replica.now.clone());
    }
}
