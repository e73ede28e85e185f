//! Tombstone GC: removes tombstones once that is provably safe, instead of after a grace period.
//!
//! The syncer has four roles, whose requests and replies this file carries:
//!
//! - It runs the GC protocol for this node's tombstones (`collector`).
//! - It publishes why GC is paused (`pause`), and where collections may be purged meanwhile (`hint_survey`).
//! - It fences this node's shards on behalf of any member's run (`fencing`).
//! - It restores the fence of shards whose data directory was lost ([`TombstoneGc::restore_fence`]).
//!
//! A *fence* consists of a GC generation and a timestamp floor. A shard rejects states that were read in an
//! earlier generation, and writes that were first attempted at or before the floor.

mod collector;
mod fencing;
mod hint_survey;
mod pause;

pub use collector::GcSchedule;

use crate::context::{Context, SyncRequester, syncer_of};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{GcPause, GcPauseCause, Peers};
use anser_model::ring::DcName;
use anser_model::{GcGeneration, Hlc, NodeId};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::{Body, Refusal, Tick};
use collector::{Collector, GcRequests, LOST_DIRECTORY_JUMP, Target};
use fencing::FenceRequests;
use hint_survey::HintSurvey;

/// The timeout of a request to a member or a shard.
const REQUEST_TIMEOUT_MS: u64 = 20_000;
/// The interval between queries for the cluster's fence.
const FENCE_QUERY_MS: u64 = 200;

/// The reason for a request, which determines the handler of its reply.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// A stage of this node's run.
    Collect(Target),
    /// One shard's part in the fence request `id`.
    Fence { id: u64, shard: u32 },
    /// A question of the survey for hints that began at this floor.
    SurveyHints(Hlc),
    /// A query for a member's fence.
    QueryFence,
    /// Gives a shard its initial fence.
    RestoreFence,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    purpose: Purpose,
    /// The only node that may reply.
    node: NodeId,
    deadline: Tick,
}

#[derive(Debug, Default)]
pub(crate) struct TombstoneGc {
    shards: u32,
    collector: Collector,
    fence_requests: FenceRequests,
    /// Keyed by sequence number.
    pending: BTreeMap<u64, PendingRequest>,
    peers: Arc<Peers>,
    /// For each shard, the earliest time at which one of its keys was deleted or expires.
    dead_from_ms: BTreeMap<u32, Option<u64>>,
    /// Shards that have lost their fence.
    unfenced: BTreeSet<u32>,
    fence_query_at: Tick,
    hint_survey: HintSurvey,
}

impl TombstoneGc {
    pub fn new(shards: u32, schedule: Option<GcSchedule>) -> TombstoneGc {
        TombstoneGc { shards, collector: Collector::new(schedule), ..TombstoneGc::default() }
    }

    pub fn on_peers(&mut self, cx: &mut Context, peers: Arc<Peers>) {
        self.peers = peers;
        self.check_members(cx);
    }

    pub fn on_tombstones(&mut self, cx: &mut Context, shard: u32, dead_from_ms: Option<u64>) {
        let before = self.dead_from_ms.insert(shard, dead_from_ms).flatten();
        if before.is_none() && dead_from_ms.is_some() {
            self.check_members(cx);
        }
    }

    /// Receives this component's own fact, which outlives a restart of the actor.
    pub fn on_pause_published(&mut self, pause: Option<Arc<GcPause>>) {
        self.collector.pause.restore(pause);
    }

    /// Like [`TombstoneGc::on_pause_published`].
    pub fn on_survey_published(&mut self, ruled_out: Arc<BTreeMap<DcName, u64>>) {
        self.hint_survey.on_published(ruled_out);
    }

    /// Reports a member that is down without waiting for the next run, which may be minutes away.
    pub fn check_members(&mut self, cx: &mut Context) {
        if !self.collector.is_enabled() {
            return;
        }
        let Some(record) = cx.local.record.clone() else { return };
        let down = self.down_members(cx);
        self.hint_survey.exclude(&record, down.iter().copied());
        if down.is_empty() {
            self.collector.pause.on_members_up();
        } else if self.dead_from_ms.values().any(Option::is_some) {
            self.collector.pause.obstruct(cx, GcPauseCause::MemberDown, down);
        }
        self.publish(cx);
    }

    pub fn on_shard(&mut self, cx: &mut Context, shard: u32, is_unfenced: bool) {
        match is_unfenced {
            true => self.unfenced.insert(shard),
            false => self.unfenced.remove(&shard),
        };
        self.restore_fence(cx);
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        self.collector.next_deadline()
    }

    pub fn next_fence_query(&self) -> Option<Tick> {
        (!self.unfenced.is_empty()).then_some(self.fence_query_at)
    }

    /// Starts a run if one is due, a tombstone is old enough, and all members are alive.
    pub fn start_run(&mut self, cx: &mut Context) {
        // All requests have the same timeout, so they expire in order.
        while let Some(oldest) = self.pending.first_entry().filter(|oldest| oldest.get().deadline <= cx.now) {
            oldest.remove();
        }
        self.collector.expire_stage(cx);
        if let Some(record) = cx.local.record.clone()
            && let Some(floor) = self.collector.due_floor(cx)
        {
            let down = self.down_members(cx);
            match self.dead_from_ms.values().flatten().min() {
                Some(_) if !down.is_empty() => {
                    self.collector.postpone(cx, GcPauseCause::MemberDown, down.clone())
                }
                // A run costs every member a disk write, so none starts for values that have yet to expire.
                Some(earliest) if *earliest <= floor.ms() => {
                    let requests = self.collector.start(cx, record.ring_version, floor, other_members(cx));
                    self.send_all(cx, requests);
                }
                Some(_) | None => self.collector.skip_run(cx),
            }
            if self.collector.pause.is_active() {
                for node in self.hint_survey.start(&record, floor, &down) {
                    self.send(cx, Target::Member(node), hint_survey::QUESTION, Purpose::SurveyHints(floor));
                }
            }
        }
        self.publish(cx);
    }

    /// Passes a member's fence to all local shards.
    pub fn on_fence(
        &mut self,
        cx: &mut Context,
        from: SyncRequester,
        gc_generation: GcGeneration,
        floor: Hlc,
    ) {
        let is_member = cx.is_member(&from.address.node);
        let id = if is_member { self.fence_requests.begin(cx.now, from, self.shards) } else { None };
        let Some(id) = id else {
            return cx.respond(from, Body::Refused(Refusal::NotServing));
        };
        for shard in 0..self.shards {
            let request = SyncRequest::Fence { gc_generation, floor };
            self.send(cx, Target::Shard(shard), request, Purpose::Fence { id, shard });
        }
    }

    /// Whether a reply answers one of this component's requests.
    pub fn awaits(&self, from: SyncRequester) -> bool {
        self.pending.get(&from.op.seq).is_some_and(|request| request.node == from.address.node)
    }

    /// Handles an awaited reply or refusal.
    pub fn on_reply(&mut self, cx: &mut Context, from: SyncRequester, reply: Result<&SyncReply, Refusal>) {
        let Some(request) = self.pending.remove(&from.op.seq) else { return };
        match (request.purpose, reply) {
            (Purpose::Collect(target), Ok(reply)) => {
                let requests = self.collector.on_reply(cx, target, reply, self.shards);
                self.send_all(cx, requests);
            }
            (Purpose::Collect(target), Err(refusal)) => self.collector.on_refusal(cx, target, refusal),
            (Purpose::Fence { id, shard }, Ok(reply)) => self.fence_requests.on_reply(cx, id, shard, reply),
            (Purpose::Fence { id, .. }, Err(refusal)) => self.fence_requests.on_refusal(cx, id, refusal),
            (Purpose::SurveyHints(floor), Ok(SyncReply::Fenced { .. })) => {
                self.hint_survey.on_reply(floor, request.node);
            }
            (Purpose::SurveyHints(_), _) => {
                if let Some(record) = &cx.local.record {
                    self.hint_survey.exclude(record, [request.node]);
                }
            }
            (Purpose::QueryFence, Ok(SyncReply::Fenced { gc_generation, floor, .. })) => {
                self.set_fence(cx, GcGeneration(gc_generation.0.saturating_add(LOST_DIRECTORY_JUMP)), *floor);
            }
            (Purpose::QueryFence | Purpose::RestoreFence, _) => {}
        }
        self.publish(cx);
    }

    /// Asks the members for their fence, on behalf of shards whose empty data directory has replaced a lost
    /// one. Such a shard accepts no data until it has a fence.
    pub fn restore_fence(&mut self, cx: &mut Context) {
        if cx.local.record.is_none() || self.next_fence_query().is_none_or(|at| cx.now < at) {
            return;
        }
        self.fence_query_at = cx.now.plus_ms(FENCE_QUERY_MS);
        let others = other_members(cx);
        if others.is_empty() {
            return self.set_fence(cx, GcGeneration(LOST_DIRECTORY_JUMP), Hlc(0));
        }
        for node in others {
            if self.is_alive(&node) {
                // The lowest fence changes nothing, and its reply contains the member's own.
                let request = SyncRequest::Fence { gc_generation: GcGeneration(0), floor: Hlc(0) };
                self.send(cx, Target::Member(node), request, Purpose::QueryFence);
            }
        }
    }

    fn set_fence(&mut self, cx: &mut Context, gc_generation: GcGeneration, floor: Hlc) {
        for shard in self.unfenced.clone() {
            let request = SyncRequest::InitFence { gc_generation, floor };
            self.send(cx, Target::Shard(shard), request, Purpose::RestoreFence);
        }
    }

    fn down_members(&self, cx: &Context) -> BTreeSet<NodeId> {
        other_members(cx).into_iter().filter(|node| !self.is_alive(node)).collect()
    }

    fn is_alive(&self, node: &NodeId) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.state == PeerState::Alive)
    }

    fn send(&mut self, cx: &mut Context, target: Target, request: SyncRequest, purpose: Purpose) {
        let to = match target {
            Target::Member(node) => syncer_of(node),
            Target::Shard(shard) => cx.local_replica(shard),
        };
        let deadline = cx.now.plus_ms(REQUEST_TIMEOUT_MS);
        let seq = cx.request(to, deadline, request);
        self.pending.insert(seq, PendingRequest { purpose, node: to.node, deadline });
    }

    /// Sends the requests of a new stage, if any. Replies to earlier stages and runs are ignored from then
    /// on: a late one would otherwise confirm a fence that its sender has not applied.
    fn send_all(&mut self, cx: &mut Context, requests: GcRequests) {
        if !requests.is_empty() {
            self.pending.retain(|_, request| !matches!(request.purpose, Purpose::Collect(_)));
        }
        for (target, request) in requests {
            self.send(cx, target, request, Purpose::Collect(target));
        }
    }

    fn publish(&mut self, cx: &mut Context) {
        if !self.collector.pause.is_active() {
            self.hint_survey.clear();
        }
        self.collector.pause.publish_if_changed(cx);
        self.hint_survey.publish_if_changed(cx);
    }
}

fn other_members(cx: &Context) -> Vec<NodeId> {
    let roster = cx.local.record.iter().flat_map(|record| &record.roster);
    roster.map(|entry| entry.member.node).filter(|node| *node != cx.local.id).collect()
}
