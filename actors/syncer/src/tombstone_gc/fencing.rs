//! Tracks the members' requests to fence this node, and replies once every shard has applied the fence.

use crate::context::{Context, SyncRequester};
use alloc::collections::{BTreeMap, BTreeSet};
use anser_model::{GcGeneration, Hlc, RingVersion};
use anser_proto::quorum::sync::SyncReply;
use anser_proto::{Body, Refusal, Tick};

/// The most requests in flight.
const REQUESTS_MAX: usize = 256;

/// A request, with the combination of the shards' replies so far.
#[derive(Debug)]
struct FenceRequest {
    from: SyncRequester,
    awaited_shards: BTreeSet<u32>,
    /// The highest of all shards, so that the next generation exceeds them all.
    gc_generation: GcGeneration,
    /// The lowest of all shards, as is `ring_version`.
    floor: Hlc,
    ring_version: RingVersion,
    /// Changes when any shard restarts or loses data. It is a weighted sum, because the shards run on
    /// separate threads and reply in any order.
    instance: u64,
}

#[derive(Debug, Default)]
pub(super) struct FenceRequests {
    last_id: u64,
    in_flight: BTreeMap<u64, FenceRequest>,
}

impl FenceRequests {
    /// Registers a request and returns its ID; `None` if too many are in flight.
    pub fn begin(&mut self, now: Tick, from: SyncRequester, shards: u32) -> Option<u64> {
        self.in_flight.retain(|_, request| request.from.deadline > now);
        if self.in_flight.len() >= REQUESTS_MAX {
            return None;
        }
        self.last_id += 1;
        let gc_generation = GcGeneration(0);
        let floor = Hlc(u64::MAX);
        let ring_version = RingVersion(u64::MAX);
        let awaited_shards = (0..shards).collect();
        let request = FenceRequest { from, awaited_shards, gc_generation, floor, ring_version, instance: 0 };
        self.in_flight.insert(self.last_id, request);
        Some(self.last_id)
    }

    /// Adds a shard's reply, and responds to the member if it was the last.
    pub fn on_reply(&mut self, cx: &mut Context, id: u64, shard: u32, reply: &SyncReply) {
        let SyncReply::Fenced { gc_generation, floor, instance: generation, since } = *reply else { return };
        let Some(request) = self.in_flight.get_mut(&id) else { return };
        if !request.awaited_shards.remove(&shard) {
            return;
        }
        request.gc_generation = request.gc_generation.max(gc_generation);
        request.floor = request.floor.min(floor);
        request.ring_version = request.ring_version.min(since);
        let term = generation.wrapping_mul(u64::from(shard) * 2 + 1);
        request.instance = request.instance.wrapping_add(term);
        if request.awaited_shards.is_empty() {
            let FenceRequest { from, gc_generation, floor, ring_version: since, instance, .. } = *request;
            self.in_flight.remove(&id);
            let reply = SyncReply::Fenced { gc_generation, floor, instance, since };
            cx.respond(from, Body::Synced(reply));
        }
    }

    /// Refuses a request that a shard has refused. `Busy` tells the member that a slow link is the cause.
    pub fn on_refusal(&mut self, cx: &mut Context, id: u64, refusal: Refusal) {
        if let Some(request) = self.in_flight.remove(&id) {
            let refusal = if refusal == Refusal::Busy { refusal } else { Refusal::NotServing };
            cx.respond(request.from, Body::Refused(refusal));
        }
    }
}
