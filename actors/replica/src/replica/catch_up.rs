//! Has this shard's copies catch up with others', and shows others what they need for the same.

use super::Replica;
use super::exchange::address;
use crate::request::admission::admit_reader;
use crate::request::operation::{Asker, Operation, Task};
use crate::shard::Phase;
use crate::transfer::arrivals::{self, Arrivals};
use crate::transfer::merkle_diff::{CatchUp, Next, Question};
use alloc::vec::Vec;
use anser_machine::{Now, Outbox};
use anser_model::merkle::{Tree, TreeId, WAY, short};
use anser_model::{GcGeneration, NodeId, RingVersion};
use anser_proto::replicate::{NODES_MAX, PageEntry, PagePlace, Place, ReplicaReply, ReplicaRequest};
use anser_proto::sync::{SyncReply, TreeName};
use anser_proto::{Body, Envelope, OpId, Refusal, Role, Tick, Version};
use anser_storage::fingerprint_of;

impl Replica {
    /// The node's syncer has a copy catch up with another; or another node has it do so with what that holds for it.
    pub(super) fn catch_up(
        &mut self,
        now: Now,
        asker: Asker,
        tree: TreeName,
        with: NodeId,
        out: &mut Outbox,
    ) {
        let me = self.config.member.node;
        let is_member = self.holdings.as_ref().is_some_and(|ring| ring.is_member(&with));
        let is_asked = match asker.from.role {
            Role::Syncer => asker.from.node == me,
            Role::Hints => asker.from.node == with && with != me && is_member,
            _ => false,
        };
        if !is_asked {
            return asker.refuse(Refusal::NotAllowed, self.step(), out);
        }
        let tree = TreeId { partition: tree.partition, keyspace: tree.keyspace };
        if self.catching_up.is_full() || self.catching_up.is_receiving(tree) {
            return asker.refuse(Refusal::Busy, self.step(), out);
        }
        self.begin_catching_up(now, CatchUp::new(asker, tree, with), out);
    }

    pub(super) fn begin_catching_up(&mut self, now: Now, mut catch_up: CatchUp, out: &mut Outbox) {
        let TreeId { partition, keyspace } = catch_up.tree;
        let next = catch_up.next(self.shard.engine.leaves(partition, keyspace));
        self.go_on_catching_up(now, catch_up, next, out);
    }

    fn go_on_catching_up(&mut self, now: Now, catch_up: CatchUp, next: Next, out: &mut Outbox) {
        let TreeId { partition, keyspace } = catch_up.tree;
        let holds = self.serving_holdings().is_ok_and(|ring| ring.takes_writes(keyspace, partition));
        // Past the requester's deadline no more pages are requested. One that has arrived is merged, so each attempt makes progress.
        let is_late = catch_up.asker.is_gone(now) && matches!(next, Next::AskOther(_) | Next::AskOwn(_));
        if is_late || !holds || !self.shard.copies.serves_tree(catch_up.tree) {
            return catch_up.asker.refuse(Refusal::NotServing, self.step(), out);
        }
        match next {
            Next::AskOther(question) => match rests_until(now.tick, &catch_up) {
                Some(until) => self.catching_up.rest(until, catch_up, question),
                None => self.ask_other(now, catch_up, question, out),
            },
            Next::AskOwn(question) => self.ask_copy(now, catch_up, self.config.member.node, question, out),
            Next::Merge(entries) => self.merge_missing(now, catch_up, entries, out),
            Next::Wait => self.catching_up.wait_on(catch_up),
            Next::Done => {
                let CatchUp { asker, keys, bytes, .. } = catch_up;
                asker.answer(Body::Synced(SyncReply::CaughtUp { keys, bytes }), out);
            }
            Next::Fail(refusal) => catch_up.asker.refuse(refusal, self.step(), out),
        }
    }

    fn ask_other(&mut self, now: Now, mut catch_up: CatchUp, question: Question, out: &mut Outbox) {
        catch_up.asked = now.tick;
        let with = catch_up.with;
        self.ask_copy(now, catch_up, with, question, out);
    }

    fn ask_copy(
        &mut self,
        now: Now,
        mut catch_up: CatchUp,
        node: NodeId,
        question: Question,
        out: &mut Outbox,
    ) {
        let TreeId { partition, keyspace } = catch_up.tree;
        let gc_generation = self.gc_generation();
        if node == catch_up.with {
            catch_up.gc_generation = gc_generation;
        }
        let request = match question {
            Question::Nodes { level, nodes } => {
                ReplicaRequest::ReadNodes { partition, gc_generation, keyspace, level, nodes }
            }
            Question::Range { range, except } => {
                ReplicaRequest::ReadRange { partition, gc_generation, range, except }
            }
        };
        let epoch = self.epoch(catch_up.tree);
        let (seq, deadline) = self.catching_up.wait(now.tick, catch_up);
        out.send(Envelope {
            from: address(partition, self.config.member.node),
            to: address(partition, node),
            op: OpId { generation: self.config.generation, seq },
            step: epoch,
            deadline,
            body: Body::Replicate(request),
        });
    }

    /// The epoch of a tree's keys; 0 for one that is not held.
    pub(super) fn epoch(&self, tree: TreeId) -> RingVersion {
        let epoch = self.holdings.as_ref().and_then(|holdings| holdings.epoch(tree.keyspace, tree.partition));
        epoch.unwrap_or_default()
    }

    /// Merges what another copy has, as what a coordinator sends.
    fn merge_missing(&mut self, now: Now, catch_up: CatchUp, entries: Vec<PageEntry>, out: &mut Outbox) {
        let (tree @ TreeId { partition, .. }, gc_generation) = (catch_up.tree, catch_up.gc_generation);
        let (seq, deadline) = self.catching_up.wait(now.tick, catch_up);
        let own = address(partition, self.config.member.node);
        let op = OpId { generation: self.config.generation, seq };
        let asker = Asker { from: own, to: own, op, step: self.epoch(tree), deadline, partition };
        for PageEntry { place: PagePlace { keyspace, key }, state } in entries {
            let place = Place { keyspace, partition, gc_generation };
            let operation = Operation { asker, place, key, task: Task::Store(state) };
            // The other's word on what is in the partition is not taken for it.
            if let Some(operation) = self.admitted(now, operation, out) {
                self.begin(now, operation, out);
            }
        }
    }

    /// An answer to what was asked for a copy that catches up.
    pub(super) fn on_catch_up_answer(&mut self, now: Now, answer: Envelope, out: &mut Outbox) {
        let is_heard = self.shard.phase == Phase::Serving && answer.op.generation == self.config.generation;
        // A predecessor's operations had the same numbers: its late answers end nothing.
        if !is_heard {
            return;
        }
        let Some(mut catch_up) = self.catching_up.take(answer.op.seq) else { return };
        let TreeId { partition, keyspace } = catch_up.tree;
        let own = self.shard.engine.leaves(partition, keyspace);
        let print = |entry: &PageEntry| {
            let key = self.holdings.as_ref()?.store_key(partition, entry.place.keyspace, &entry.place.key);
            fingerprint_of(key.as_bytes(), &entry.state).ok().map(|print| short(print.0))
        };
        let next = catch_up.hear(answer.body, own, print);
        self.go_on_catching_up(now, catch_up, next, out);
    }

    /// Gives up on those that have waited for too long.
    pub(super) fn end_late_catch_ups(&mut self, now: Now, out: &mut Outbox) {
        for late in self.catching_up.late(now.tick) {
            late.asker.refuse(Refusal::NotServing, self.step(), out);
        }
        for (catch_up, question) in self.catching_up.rested(now.tick) {
            self.ask_other(now, catch_up, question, out);
        }
    }

    /// When the node's syncer is to be told again what the copies hold: it compares them once all members do.
    pub(super) fn roots_due(&self) -> Option<Tick> {
        let due = self.reports.roots_due(self.shard.tail.records());
        due.filter(|_| self.cluster_speaks >= Version::TWO && self.holdings.is_some())
    }

    /// Tells it, of the copies that answer.
    pub(super) fn tell_roots_if_due(&mut self, now: Now, out: &mut Outbox) {
        let records = self.shard.tail.records();
        let is_due = self.roots_due().is_some_and(|at| at <= now.tick);
        let Some(holdings) = self.holdings.as_ref().filter(|_| is_due && self.shard.phase == Phase::Serving)
        else {
            return;
        };
        let root = |tree: &TreeId| self.shard.engine.leaves(tree.partition, tree.keyspace).map(Tree::root);
        let trees = holdings.trees().filter(|tree| self.shard.copies.serves_tree(*tree));
        let roots = trees.map(|tree| (tree, root(&tree).map_or(0, |root| short(root.hash)))).collect();
        self.reports.roots(now, records, roots, self.shard.graves.len(), out);
    }

    /// Tells another copy the hashes below some nodes of a tree.
    pub(super) fn read_nodes(
        &self,
        asker: &Asker,
        tree: TreeId,
        gc_generation: GcGeneration,
        (level, nodes): (u8, &[u32]),
        out: &mut Outbox,
    ) {
        let admitted = self.serving_holdings().and_then(|holdings| {
            let serves = self.shows(tree);
            admit_reader(
                asker,
                (tree.partition, Some(tree.keyspace), self.knows_hints()),
                gc_generation,
                holdings,
                self.shard.copies.fence(),
            )?;
            match are_nodes(level, nodes) {
                true if serves => Ok(()),
                true => Err(Refusal::NotServing),
                false => Err(Refusal::NotAllowed),
            }
        });
        if let Err(refusal) = admitted {
            return asker.refuse(refusal, self.step(), out);
        }
        let children = match self.shard.engine.leaves(tree.partition, tree.keyspace) {
            // There is nothing to catch up with.
            None => alloc::vec![0; nodes.len() * WAY],
            Some(tree) if tree.depth() <= level => Vec::new(),
            Some(tree) => children_of(tree, level, nodes),
        };
        asker.reply(ReplicaReply::Nodes { children }, out);
    }
}

/// Whether these can be nodes of a level, and are not too many.
fn are_nodes(level: u8, nodes: &[u32]) -> bool {
    let bits = WAY.trailing_zeros() * u32::from(level);
    nodes.len() <= NODES_MAX && nodes.iter().all(|node| node.checked_shr(bits).unwrap_or(0) == 0)
}

fn children_of(tree: &Tree, level: u8, nodes: &[u32]) -> Vec<u64> {
    let below = nodes.iter().flat_map(|node| tree.children(level, *node));
    below.map(|(_, child)| short(child.hash)).collect()
}

/// Until when a copy that moves does not ask the other one again; none for all else.
fn rests_until(now: Tick, catch_up: &CatchUp) -> Option<Tick> {
    let is_arrival = catch_up.asker.from == catch_up.asker.to && Arrivals::is_one(catch_up.asker.op.seq);
    let has_asked = catch_up.asked > Tick(0);
    (is_arrival && has_asked).then(|| arrivals::rests_until(now, catch_up.asked))
}
