//! The syncer's part in forgetting deletes: it carries the questions of [`crate::collector`] and [`crate::fencing`], and has shards with an
//! empty folder told what is fenced off.

use crate::Syncer;
use crate::collector::{ABOVE, Whom};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{Fact, Now, Outbox};
use anser_model::{GcGeneration, Hlc, NodeId};
use anser_proto::sync::{SyncReply, SyncRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};

/// How long a member or a shard may take.
const FORGET_ANSWER_MS: u64 = 20_000;
/// Between two questions for what is fenced off.
const ASK_ANEW_MS: u64 = 200;

/// What an answer is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// This node's own run.
    Collect(Whom),
    /// A member that wants this node fenced.
    Fence { number: u64, shard: u32 },
    /// A member was asked what is fenced off.
    Learn,
    /// A shard was told so.
    Told,
}

/// A question for forgetting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked {
    purpose: Purpose,
    /// Who may answer it, and until when.
    node: NodeId,
    until: Tick,
}

impl Syncer {
    /// What an answer is for, if it is one to a question for forgetting.
    pub(crate) fn asked_for(&mut self, from: &NodeId, op: OpId, body: &Body) -> Option<Purpose> {
        let is_answer =
            matches!(body, Body::Synced(_) | Body::Refused(_)) && op.generation == self.generation;
        let asked = self.asked.get(&op.seq).filter(|asked| is_answer && asked.node == *from)?;
        let purpose = asked.purpose;
        self.asked.remove(&op.seq);
        Some(purpose)
    }

    fn ask_for(
        &mut self,
        now: Now,
        whom: Whom,
        (request, purpose): (SyncRequest, Purpose),
        out: &mut Outbox,
    ) {
        let to = match whom {
            Whom::Member(node) => Address { node, role: Role::Syncer, slot: 0 },
            // A shard has the partitions that leave its number.
            Whom::Shard(shard) => Address { node: self.me, role: Role::Replica, slot: shard },
        };
        let until = now.tick.plus_ms(FORGET_ANSWER_MS);
        let seq = self.ask(to, until, request, out);
        self.asked.insert(seq, Asked { purpose, node: to.node, until });
    }

    fn ask_all(&mut self, now: Now, questions: Vec<(Whom, SyncRequest)>, out: &mut Outbox) {
        for (whom, request) in questions {
            self.ask_for(now, whom, (request, Purpose::Collect(whom)), out);
        }
    }

    /// Begins to forget, if it is time and all members are there.
    pub(crate) fn forget(&mut self, now: Now, out: &mut Outbox) {
        self.asked.retain(|_, asked| asked.until > now.tick);
        self.collector.give_up_late(now.tick);
        if self.collector.is_due(now.tick) && self.cluster_speaks < Version::TWO {
            // Older members could not follow.
            self.collector.put_off(now.tick);
        } else if self.collector.is_due(now.tick) {
            let Some(record) = self.record.clone() else { return };
            let roster = || record.roster.iter().map(|entry| entry.member.node);
            let is_away =
                |node: &NodeId| *node != self.me && self.peers.get(node).is_none_or(|peer| !peer.is_alive());
            let away: BTreeSet<NodeId> = roster().filter(is_away).collect();
            if self.graves.values().all(|graves| *graves == 0) {
                self.collector.wait_for(now.tick, BTreeSet::new());
            } else if away.is_empty() {
                let questions = self.collector.begin((now.tick, now.wall_ms), record.step, roster());
                self.ask_all(now, questions, out);
            } else {
                self.collector.wait_for(now.tick, away);
            }
        }
        self.tell_waits(out);
    }

    fn tell_waits(&mut self, out: &mut Outbox) {
        if self.told_waits != *self.collector.waits_for() {
            self.told_waits = self.collector.waits_for().clone();
            out.publish(Fact::ForgettingWaits(Arc::new(self.told_waits.clone())));
        }
    }

    /// Something came back that was asked for forgetting.
    pub(crate) fn on_forgetting_answer(&mut self, now: Now, purpose: Purpose, body: &Body, out: &mut Outbox) {
        let reply = if let Body::Synced(reply) = body { Some(reply) } else { None };
        match (purpose, reply) {
            (Purpose::Collect(whom), Some(reply)) => {
                let questions = self.collector.hear(now.tick, whom, reply, 0..self.own_shards);
                self.ask_all(now, questions, out);
            }
            (Purpose::Collect(whom), None) => self.collector.fail(now.tick, Some(whom)),
            (Purpose::Fence { number, shard }, Some(reply)) => {
                if let Some((asker, reply)) = self.fencings.hear(number, shard, reply) {
                    self.reply(asker, Body::Synced(reply), out);
                }
            }
            (Purpose::Fence { number, .. }, None) => {
                if let Some(asker) = self.fencings.fail(number) {
                    self.reply(asker, Body::Refused(Refusal::NotServing), out);
                }
            }
            (Purpose::Learn, Some(SyncReply::Fenced { gc_generation, floor, .. })) => {
                self.tell_fence(now, GcGeneration(gc_generation.0.saturating_add(ABOVE)), *floor, out);
            }
            (Purpose::Learn | Purpose::Told, _) => {}
        }
        self.tell_waits(out);
    }

    fn reply(&self, (to, op, deadline): (Address, OpId, Tick), body: Body, out: &mut Outbox) {
        let from = Address { node: self.me, role: Role::Syncer, slot: 0 };
        out.send(Envelope { from, to, op, step: self.step(), deadline, body });
    }

    /// A member wants this node to refuse what is older than this.
    pub(crate) fn fence_all(
        &mut self,
        now: Now,
        asker: (Address, OpId, Tick),
        (gc_generation, floor): (GcGeneration, Hlc),
        out: &mut Outbox,
    ) {
        let is_member = self.record.as_ref().is_some_and(|record| record.entry(&asker.0.node).is_some());
        let shards: BTreeSet<u32> = (0..self.own_shards).collect();
        let number = self.fencings.begin(now.tick, asker, shards.clone()).filter(|_| is_member);
        let Some(number) = number else {
            return self.reply(asker, Body::Refused(Refusal::NotServing), out);
        };
        for shard in shards {
            let request = SyncRequest::Fence { gc_generation, floor };
            self.ask_for(now, Whom::Shard(shard), (request, Purpose::Fence { number, shard }), out);
        }
    }

    /// Shards with an empty folder in the place of a lost one take nothing before a member has told what is fenced off.
    pub(crate) fn begin_anew(&mut self, now: Now, out: &mut Outbox) {
        let Some(record) = self.record.clone().filter(|_| !self.unfenced.is_empty()) else { return };
        if now.tick < self.ask_anew {
            return;
        }
        self.ask_anew = now.tick.plus_ms(ASK_ANEW_MS);
        let others = record.roster.iter().map(|entry| entry.member.node).filter(|node| *node != self.me);
        let others: Vec<NodeId> = others.collect();
        let speaks = |node: &NodeId| self.speaks.get(node).copied();
        if others.iter().any(|node| speaks(node) == Some(Version::ONE)) {
            // Where a member speaks the first version alone, nothing was ever forgotten.
            return self.tell_fence(now, GcGeneration(0), Hlc(0), out);
        }
        if others.is_empty() {
            return self.tell_fence(now, GcGeneration(ABOVE), Hlc(0), out);
        }
        let is_alive = |node: &NodeId| self.peers.get(node).is_some_and(|peer| peer.is_alive());
        let understands = |node: &NodeId| speaks(node) >= Some(Version::TWO);
        let alive: Vec<NodeId> =
            others.into_iter().filter(|node| is_alive(node) && understands(node)).collect();
        for node in alive {
            let request = SyncRequest::Fence { gc_generation: GcGeneration(0), floor: Hlc(0) };
            self.ask_for(now, Whom::Member(node), (request, Purpose::Learn), out);
        }
    }

    fn tell_fence(&mut self, now: Now, gc_generation: GcGeneration, floor: Hlc, out: &mut Outbox) {
        for shard in self.unfenced.clone() {
            let request = SyncRequest::BeginAnew { gc_generation, floor };
            self.ask_for(now, Whom::Shard(shard), (request, Purpose::Told), out);
        }
    }
}
