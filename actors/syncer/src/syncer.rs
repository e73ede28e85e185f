//! The syncer machine: routes each event to the components that need it.

use crate::anti_entropy::AntiEntropy;
use crate::conditions::ConditionTracker;
use crate::context::{Context, LocalNode, SyncRequester};
use crate::tombstone_gc::{GcSchedule, TombstoneGc};
use alloc::boxed::Box;
use anser_machine::{Event, Fact, Machine, Now, Outbox};
use anser_model::{Hlc, NodeId};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::{Body, Envelope, OpId, Tick};

/// The settings of a [`Syncer`].
#[derive(Clone, Copy, Debug)]
pub struct SyncerConfig {
    /// This node's ID.
    pub me: NodeId,
    /// The number of shards on this node.
    pub shards: u32,
    /// The schedule of tombstone GC; `None` disables it.
    pub gc_schedule: Option<GcSchedule>,
}

/// The state machine of a node's syncer actor: anti-entropy and tombstone GC.
#[derive(Debug)]
pub struct Syncer {
    local: LocalNode,
    anti_entropy: AntiEntropy,
    gc: TombstoneGc,
    conditions: ConditionTracker,
}

impl Syncer {
    /// Creates the machine. `generation` counts the restarts of the actor.
    pub fn new(config: SyncerConfig, generation: u32) -> Syncer {
        Syncer {
            local: LocalNode { id: config.me, last_op: OpId { generation, seq: 0 }, record: None },
            anti_entropy: AntiEntropy::default(),
            gc: TombstoneGc::new(config.shards.max(1), config.gc_schedule),
            conditions: ConditionTracker::default(),
        }
    }

    fn is_ready(&self) -> bool {
        self.local.record.is_some() && self.anti_entropy.has_roots()
    }

    fn on_message(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from: address, op, deadline, body, .. } = envelope;
        let from = SyncRequester { address, op, deadline };
        let is_current = op.generation == self.local.last_op.generation;
        let reply_with =
            |outcome| Body::ClientReply(ClientReply { clock: Hlc::from_ms(now.wall_ms), outcome });
        let cx = &mut Context::new(now, &mut self.local, out);
        match body {
            Body::Synced(
                notice @ (SyncReply::FetchingTree { .. }
                | SyncReply::TreeFetched { .. }
                | SyncReply::GroupsListed { .. }
                | SyncReply::BacklogArriving),
            ) => self.anti_entropy.on_notice(cx, address.node, &notice),
            Body::Synced(SyncReply::Condition(condition)) => {
                self.conditions.on_notice(cx, address.node, *condition);
            }
            Body::Synced(SyncReply::Risks(report)) => self.conditions.on_risks(cx, address.node, *report),
            Body::Synced(SyncReply::ExpiringClients(clients)) => {
                self.conditions.expiring_clients.on_notice(cx, address.node, clients);
            }
            Body::Synced(SyncReply::FullKeyspaces(report)) => {
                self.conditions.full_keyspaces.on_notice(cx, address.node, report);
            }
            Body::Synced(SyncReply::CatchUpWanted(asked)) => {
                self.anti_entropy.on_catch_up_wanted(cx, from, asked)
            }
            Body::Synced(SyncReply::CaughtUp { asked, age_us }) if is_current => {
                self.anti_entropy.on_caught_up(cx, address.node, &asked, age_us);
            }
            Body::Synced(SyncReply::Cut(report)) => self.conditions.on_cut(cx, address.node, report),
            Body::Synced(SyncReply::Damage(report)) => self.conditions.on_damage(cx, address.node, *report),
            Body::Synced(reply) if is_current && self.gc.awaits(from) => {
                self.gc.on_reply(cx, from, Ok(&reply));
            }
            Body::Refused(refusal) if is_current && self.gc.awaits(from) => {
                self.gc.on_reply(cx, from, Err(refusal))
            }
            Body::Synced(reply) if is_current => self.anti_entropy.on_reply(cx, from, reply),
            Body::Refused(refusal) if is_current => self.anti_entropy.on_refusal(cx, from, refusal),
            Body::Sync(SyncRequest::Fence { gc_generation, floor }) => {
                self.gc.on_fence(cx, from, gc_generation, floor);
            }
            Body::Sync(SyncRequest::CompareRoots { roots }) => self.anti_entropy.on_compare(cx, from, roots),
            Body::Client(ClientRequest::Repair { begin, keyspace }) => {
                let is_disk_full = self.conditions.is_disk_full();
                let outcome = self.anti_entropy.on_repair_request(cx, begin, keyspace, is_disk_full);
                cx.respond(from, reply_with(outcome));
            }
            Body::Client(ClientRequest::CatchUp(request)) => {
                let outcome = Outcome::CaughtUp(self.anti_entropy.on_catch_up(cx, *request));
                cx.respond(from, reply_with(outcome));
            }
            Body::Client(ClientRequest::DescribeRisks) => {
                let outcome = Outcome::Risks(Box::new(self.conditions.describe_risks(cx)));
                cx.respond(from, reply_with(outcome));
            }
            Body::Client(ClientRequest::DescribeCuts) => {
                cx.respond(from, reply_with(Outcome::Cuts(self.conditions.describe_cuts())));
            }
            Body::Client(ClientRequest::DescribeExpiringClients) => {
                cx.respond(from, reply_with(self.conditions.expiring_clients.describe()));
            }
            Body::Client(ClientRequest::DescribeDamage) => {
                cx.respond(from, reply_with(self.conditions.describe_damage()));
            }
            // Replies to an earlier generation, and messages for other actors.
            _ => {}
        }
        self.start_due_work(now, out);
    }

    fn start_due_work(&mut self, now: Now, out: &mut Outbox) {
        if self.is_ready() {
            let cx = &mut Context::new(now, &mut self.local, out);
            self.anti_entropy.start_comparisons(cx);
            self.gc.start_run(cx);
            self.anti_entropy.start_repairs(cx);
        }
    }
}

impl Machine for Syncer {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        let cx = &mut Context::new(now, &mut self.local, out);
        self.conditions.on_event(cx, &event);
        match event {
            Event::Message(envelope) => self.on_message(now, envelope, out),
            Event::Fact(Fact::RingAdopted(record)) => {
                cx.local.record = Some(record);
                self.anti_entropy.on_ring(cx);
                self.gc.check_members(cx);
            }
            Event::Fact(Fact::PeersChanged(peers)) => {
                self.anti_entropy.on_peers(cx, peers.clone());
                self.gc.on_peers(cx, peers);
            }
            Event::Fact(Fact::RootsChanged { shard, roots, dead_from_ms }) => {
                self.anti_entropy.on_roots(now.tick, shard, roots);
                self.gc.on_tombstones(cx, shard, dead_from_ms);
            }
            Event::Fact(Fact::TombstoneGcPaused(pause)) => self.gc.on_pause_published(pause),
            Event::Fact(Fact::HintsRuledOut(dcs)) => self.gc.on_survey_published(dcs),
            Event::Fact(Fact::ReplicasChanged { shard, copies }) => {
                self.gc.on_shard(cx, shard, copies.is_unfenced);
            }
            Event::Fact(Fact::BacklogArriving(is_arriving)) => {
                self.anti_entropy.on_backlog_arriving(now.tick, is_arriving);
            }
            // The syncer makes no disk requests, and needs no other facts.
            Event::Fact(_) | Event::Own(_) => {}
        }
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let gc_deadline = if self.is_ready() { self.gc.next_deadline() } else { None };
        let timers = [
            (self.local.record.as_ref().and(self.gc.next_fence_query()), "restore fence"),
            (gc_deadline, "tombstone GC"),
            (self.is_ready().then(|| self.anti_entropy.next_deadline()), "anti-entropy"),
            (self.conditions.next_deadline(), "conditions"),
        ];
        timers.into_iter().filter_map(|(at, label)| Some((at?, label))).min()
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        // Waiting WAN repairs are polled, so an early call would start them sooner and shift the polls.
        if self.next_timeout().is_none_or(|(at, _)| now.tick < at) {
            return;
        }
        self.anti_entropy.expire_requests(now.tick);
        if self.is_ready() {
            self.anti_entropy.report_lag(now.tick, out);
        }
        let cx = &mut Context::new(now, &mut self.local, out);
        self.conditions.on_timeout(cx);
        self.gc.restore_fence(cx);
        self.start_due_work(now, out);
    }
}

/// Access to internals for the crate's tests.
#[cfg(test)]
mod inspect {
    impl super::Syncer {
        pub(crate) fn anti_entropy(&mut self) -> &mut crate::anti_entropy::AntiEntropy {
            &mut self.anti_entropy
        }
    }
}
