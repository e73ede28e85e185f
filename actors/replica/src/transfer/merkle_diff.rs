//! Catching up with another copy: down its hash tree and this one's as far as they differ, then of each range that does, what this copy
//! lacks.
//!
//! Keeps: whenever it ends, both copies are what they are, and what was merged stays. Deliberately absent: when, and with whom, which is
//! the syncer's to say; and what the other copy lacks: that one catches up itself.

use crate::request::operation::Asker;
use alloc::vec::Vec;
use anser_model::merkle::{Tree, TreeId, WAY, short};
use anser_model::{GcGeneration, Key, NodeId};
use anser_proto::replicate::{NODES_MAX, PageEntry, ReplicaReply};
use anser_proto::sync::KeyRange;
use anser_proto::{Body, Refusal, Tick};

/// Most trees of a shard that catch up at once.
const ACTIVE_MAX: usize = 8;
/// How long each answer of the other copy, and each part's becoming durable, is waited for. Progress notices extend the wait for a page.
const STEP_MS: u64 = 10_000;
/// With more nodes of a level that differ, keys are compared from there on.
const FRONTIER_MAX: usize = 4096;
/// Marks the numbers of these operations among this copy's own.
const MARK: u64 = 1 << 63;

/// What is asked of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// The hashes below these nodes of a level.
    Nodes { level: u8, nodes: Vec<u32> },
    /// What a range has beside these states.
    Range { range: KeyRange, except: Vec<u64> },
}

/// What comes next.
#[derive(Debug)]
pub(crate) enum Next {
    /// Ask the other copy.
    AskOther(Question),
    /// Ask this one, as if it were another: blocks may have to be read.
    AskOwn(Question),
    /// Merge this, as what a coordinator sends.
    Merge(Vec<PageEntry>),
    /// Some of it is not durable yet.
    Wait,
    /// All that differed was read.
    Done,
    /// It ends early.
    Fail(Refusal),
}

/// What is waited for.
#[derive(Debug)]
enum Wait {
    Nodes(Vec<u32>),
    /// This copy's keys of a range.
    Own(KeyRange),
    /// What the other has there beside them.
    Theirs(Part),
    /// So many of its keys that are not durable here yet.
    Merge {
        left: usize,
        then: Then,
    },
}

/// A part of a range that is compared key by key.
#[derive(Clone, Debug)]
struct Part {
    range: KeyRange,
    /// What this copy has there.
    except: Vec<u64>,
    /// Behind which key the rest of the range begins, if there is one.
    rest: Option<Key>,
}

/// What comes after a part that was merged.
#[derive(Debug)]
enum Then {
    /// What the other has behind it.
    Theirs(Part),
    /// The rest of the range, from this copy's keys on.
    Own(KeyRange),
    /// The next range.
    NextRange,
}

/// A tree that catches up.
#[derive(Debug)]
pub(crate) struct CatchUp {
    /// Who has it do so.
    pub asker: Asker,
    pub with: NodeId,
    pub tree: TreeId,
    /// How many keys this copy had lacked, or had less of, and the bytes of all that was read.
    pub keys: u64,
    pub bytes: u64,
    /// The round that the other's last answer was asked for in: what it shows was not read before.
    pub gc_generation: GcGeneration,
    level: u8,
    /// Nodes of the level that differ, and of the one below it.
    frontier: Vec<u32>,
    below: Vec<u32>,
    /// Ranges of places that differ.
    ranges: Vec<(u32, u32)>,
    wait: Wait,
    /// The operation that is waited for.
    seq: u64,
    until: Tick,
    /// When the other copy was asked last.
    pub asked: Tick,
    /// Whether the source has reported the awaited page as in transit.
    in_transit: bool,
}

impl CatchUp {
    /// One that begins at the roots.
    pub fn new(asker: Asker, tree: TreeId, with: NodeId) -> CatchUp {
        CatchUp {
            asker,
            with,
            tree,
            keys: 0,
            bytes: 0,
            gc_generation: GcGeneration(0),
            level: 0,
            frontier: alloc::vec![0],
            below: Vec::new(),
            ranges: Vec::new(),
            wait: Wait::Nodes(Vec::new()),
            seq: 0,
            until: Tick(0),
            asked: Tick(0),
            in_transit: false,
        }
    }

    /// Goes on where trees differ, and then through what differs.
    pub fn next(&mut self, own: Option<&Tree>) -> Next {
        loop {
            if !self.frontier.is_empty() {
                if own.is_none_or(|own| own.depth() <= self.level) || self.below.len() > FRONTIER_MAX {
                    let nodes = core::mem::take(&mut self.frontier);
                    self.compare_keys(&nodes);
                    continue;
                }
                let count = self.frontier.len().min(NODES_MAX);
                let nodes: Vec<u32> = self.frontier.drain(..count).collect();
                self.wait = Wait::Nodes(nodes.clone());
                return Next::AskOther(Question::Nodes { level: self.level, nodes });
            }
            if !self.below.is_empty() {
                self.frontier = core::mem::take(&mut self.below);
                self.level += 1;
                continue;
            }
            let Some((from, to)) = self.ranges.pop() else { return Next::Done };
            let range = KeyRange { keyspace: self.tree.keyspace, from, to, after: None, until: None };
            return self.read_own(range);
        }
    }

    /// These nodes are compared key by key.
    fn compare_keys(&mut self, nodes: &[u32]) {
        for node in nodes {
            let places = Tree::places(self.level, *node);
            let (from, to) = (places.start().0, places.end().0);
            match self.ranges.last_mut() {
                Some((_, end)) if end.checked_add(1) == Some(from) => *end = to,
                Some(_) | None => self.ranges.push((from, to)),
            }
        }
    }

    fn read_own(&mut self, range: KeyRange) -> Next {
        self.wait = Wait::Own(range.clone());
        Next::AskOwn(Question::Range { range, except: Vec::new() })
    }

    fn read_theirs(&mut self, part: Part) -> Next {
        let question = Question::Range { range: part.range.clone(), except: part.except.clone() };
        self.wait = Wait::Theirs(part);
        Next::AskOther(question)
    }

    /// Goes on with an answer. `print` tells what a key of this copy counts as.
    pub fn hear(
        &mut self,
        body: Body,
        own: Option<&Tree>,
        print: impl Fn(&PageEntry) -> Option<u64>,
    ) -> Next {
        let wait = core::mem::replace(&mut self.wait, Wait::Nodes(Vec::new()));
        match (wait, body) {
            (Wait::Nodes(nodes), Body::Replicated(ReplicaReply::Nodes { children })) => {
                self.compare_nodes(own, &nodes, &children);
                self.next(own)
            }
            (Wait::Own(range), Body::Replicated(ReplicaReply::Range { entries, more })) => {
                let except = entries.iter().filter_map(print).collect();
                self.read_theirs(Part {
                    range: KeyRange { until: more.clone(), ..range },
                    except,
                    rest: more,
                })
            }
            (Wait::Theirs(part), Body::Replicated(ReplicaReply::Range { entries, more })) => {
                let then = match (more, part.rest.clone()) {
                    (Some(more), _) => {
                        Then::Theirs(Part { range: KeyRange { after: Some(more), ..part.range }, ..part })
                    }
                    (None, Some(rest)) => {
                        Then::Own(KeyRange { after: Some(rest), until: None, ..part.range })
                    }
                    (None, None) => Then::NextRange,
                };
                if entries.is_empty() {
                    return self.after(then, own);
                }
                let bytes = |entry: &PageEntry| entry.place.key.as_bytes().len() + entry.state.len();
                self.bytes += u64::try_from(entries.iter().map(bytes).sum::<usize>()).unwrap_or(u64::MAX);
                self.wait = Wait::Merge { left: entries.len(), then };
                Next::Merge(entries)
            }
            (Wait::Merge { left: 0 | 1, then }, Body::Replicated(ReplicaReply::Durable)) => {
                self.after(then, own)
            }
            (Wait::Merge { left, then }, Body::Replicated(ReplicaReply::Durable)) => {
                self.wait = Wait::Merge { left: left - 1, then };
                Next::Wait
            }
            // The other copy can't, or this one has no room.
            (_, Body::Refused(refusal)) => Next::Fail(refusal),
            (_, _) => Next::Fail(Refusal::NotServing),
        }
    }

    fn after(&mut self, then: Then, own: Option<&Tree>) -> Next {
        match then {
            Then::Theirs(part) => self.read_theirs(part),
            Then::Own(range) => self.read_own(range),
            Then::NextRange => self.next(own),
        }
    }

    /// Finds the children of nodes that are others there, and have something.
    fn compare_nodes(&mut self, own: Option<&Tree>, nodes: &[u32], theirs: &[u64]) {
        let is_whole = theirs.len() == nodes.len() * WAY;
        let Some(own) = own.filter(|own| is_whole && self.level < own.depth()) else {
            // They are leaves at the other, or here by now.
            return self.compare_keys(nodes);
        };
        for (node, theirs) in nodes.iter().zip(theirs.chunks(WAY)) {
            let children = own.children(self.level, *node);
            let pairs = children.into_iter().zip(theirs);
            let differs = pairs.filter(|((_, own), theirs)| **theirs != 0 && short(own.hash) != **theirs);
            self.below.extend(differs.map(|((child, _), _)| child));
        }
    }
}

/// All that do.
#[derive(Debug, Default)]
pub(crate) struct CatchingUp {
    active: Vec<CatchUp>,
    /// Those that rest, until when, and what they ask the other copy then.
    resting: Vec<(Tick, CatchUp, Question)>,
    last: u64,
}

impl CatchingUp {
    /// Whether no more can begin.
    pub fn is_full(&self) -> bool {
        self.active.len() + self.resting.len() >= ACTIVE_MAX
    }

    /// When one has waited for too long, or rested.
    pub fn wakes_at(&self) -> Option<Tick> {
        let late = self.active.iter().map(|catch_up| catch_up.until);
        late.chain(self.resting.iter().map(|(until, ..)| *until)).min()
    }

    /// One asks the other copy this only then.
    pub fn rest(&mut self, until: Tick, catch_up: CatchUp, question: Question) {
        self.resting.push((until, catch_up, question));
    }

    /// Takes out those that have rested.
    pub fn rested(&mut self, now: Tick) -> Vec<(CatchUp, Question)> {
        let rested = self.resting.extract_if(.., |(until, ..)| *until <= now);
        rested.map(|(_, catch_up, question)| (catch_up, question)).collect()
    }

    /// One waits for an operation of this copy's own: its number, and until when.
    pub fn wait(&mut self, now: Tick, mut catch_up: CatchUp) -> (u64, Tick) {
        self.last += 1;
        (catch_up.seq, catch_up.until) = (MARK | self.last, now.plus_ms(STEP_MS));
        catch_up.in_transit = false;
        let waits_for = (catch_up.seq, catch_up.until);
        self.active.push(catch_up);
        waits_for
    }

    /// One goes on waiting for the same.
    pub fn wait_on(&mut self, catch_up: CatchUp) {
        self.active.push(catch_up);
    }

    /// Marks a page as in transit, if it is awaited. Returns the GC generation of its request, and its timeout.
    pub fn page_in_transit(&mut self, source: NodeId, seq: u64) -> Option<(GcGeneration, &mut Tick)> {
        let catch_up =
            self.active.iter_mut().find(|catch_up| (catch_up.with, catch_up.seq) == (source, seq))?;
        catch_up.in_transit = true;
        Some((catch_up.gc_generation, &mut catch_up.until))
    }

    /// Whether a slow page of this tree is in transit. A second repair of the tree would fetch the same keys again.
    pub fn is_receiving(&self, tree: TreeId) -> bool {
        self.active.iter().any(|catch_up| catch_up.tree == tree && catch_up.in_transit)
    }

    /// Takes out the one that waits for this.
    pub fn take(&mut self, seq: u64) -> Option<CatchUp> {
        let at = self.active.iter().position(|catch_up| catch_up.seq == seq)?;
        Some(self.active.swap_remove(at))
    }

    /// Whether an operation of this copy's own is one of these.
    pub fn is_one(seq: u64) -> bool {
        seq & MARK != 0
    }

    /// A key that was merged for one had been lacking.
    pub fn note_changed(&mut self, seq: u64) {
        if let Some(catch_up) = self.active.iter_mut().find(|catch_up| catch_up.seq == seq) {
            catch_up.keys += 1;
        }
    }

    /// Takes out those that have waited for too long.
    pub fn late(&mut self, now: Tick) -> Vec<CatchUp> {
        self.active.extract_if(.., |catch_up| catch_up.until <= now).collect()
    }

    /// Takes out all.
    pub fn abandon(&mut self) -> Vec<CatchUp> {
        core::mem::take(&mut self.active)
    }
}
