//! Attributes each change of a typed key to the batch or the blind write that caused it, and checks it.
//!
//! A change is recognized when it is appended, not by its reply: it may survive a crash that prevents the
//! reply.

use super::{Append, Arrival, ReceivedBatch, TypedKeys, states, writers};
use crate::actor::{SHARDS, replica_actor};
use crate::invariants::{
    metadata_is_bounded, replies_match_plain_values, requests_are_atomic, updates_execute_once,
    updates_survive,
};
use crate::kernel::true_wall_ms;
use crate::observers::View;
use crate::oracle::{Change, ChangeFate, Execution, Mark, Replay, Step, WatermarkBounds, is_refused};
use crate::recorder::{Invariant, Situation};
use anser_machine::Now;
use anser_model::state::{Supersedes, Write};
use anser_model::types::operation::{Command, Reply};
use anser_model::{Hlc, KeyState, RingVersion, VersionBody};
use anser_proto::client::ClientRequest;
use anser_proto::replicate::ReplicaRequest;
use anser_proto::types::update::{ApplyCommands, Batch, ForwardUpdate};
use anser_proto::{Body, Envelope, OpId, Tick};
use std::rc::Rc;

/// The outcome of a batch on a plain value.
struct Replayed {
    /// The state on which the batch ran.
    before: KeyState,
    mark: Mark,
    /// Bounds on the timestamps of its edits.
    first: Hlc,
    last: Hlc,
    /// The Unix time in milliseconds by which its commands judge expiry.
    time_ms: u64,
    steps: Vec<Step>,
    /// Each request's replies, and whether it made an edit.
    requests: Vec<(Vec<Reply>, bool)>,
    result: Result<(), String>,
}

fn requests_of(request: &ApplyCommands) -> &[Vec<Command>] {
    match &request.batch {
        Batch::Requests(requests) => requests,
        Batch::Purge => &[],
    }
}

fn swept_of(state: &KeyState) -> Hlc {
    state.watermark().map_or(Hlc::default(), |watermark| watermark.issued)
}

/// Replays a batch as if it had caused an append. A purge has a step only if the key is absent.
fn replay(request: &ApplyCommands, Append { before, after, .. }: Append<'_>, wall_ms: u64) -> Replayed {
    let mut before = before.clone();
    if let Some(learned) = &request.learned {
        before.merge(&KeyState::decode(learned).expect("a coordinator sends valid states"));
    }
    let (mark, last) = match after.seen().iter().find(|seen| !before.seen().contains(seen)) {
        Some((writer, stamp)) => (Mark::Cells(*writer), *stamp),
        None => (Mark::Plain, swept_of(after)),
    };
    // Each command takes at most one timestamp.
    let commands = requests_of(request).iter().map(Vec::len).sum::<usize>() as u64;
    let first = Hlc(last.0.saturating_sub(commands)).max(before.newest().tick(last.ms())).min(last);
    let time_ms = replies_match_plain_values::time_of(first, wall_ms);
    let mut replay = Replay::of_state(&before, first, time_ms, request.default_ttl_ms);
    if request.batch == Batch::Purge && replay.visible().is_none() {
        replay.steps.push(Step::DropDeadlines);
    }
    let mut run = |commands: &Vec<Command>| {
        let steps = replay.steps.len();
        (replay.run(commands), replay.steps.len() > steps)
    };
    let requests = requests_of(request).iter().map(&mut run).collect();
    let result = replies_match_plain_values::check_result(after, &replay, time_ms);
    let steps = replay.steps;
    Replayed { before, mark, first, last, time_ms, steps, requests, result }
}

/// Orders the indices of the batches that may have caused an append. An earlier batch may have expired, or
/// have made no edit and be waiting for a sync before its reply.
fn likeliest_first(mut batches: Vec<(usize, Arrival)>, now: u64, tick: Tick) -> impl Iterator<Item = usize> {
    batches.sort_by_key(|(_, arrival)| (arrival.at != now, arrival.deadline < tick));
    batches.into_iter().map(|(index, _)| index)
}

impl TypedKeys {
    /// Observes a message just before an actor of node `n` handles it.
    pub fn observe_request(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        if view.profile.has_lone_sets {
            self.answered.observe_request(view, n, envelope);
        }
        if let Body::Client(ClientRequest::Execute(execute)) | Body::ForwardExecute(execute) = &envelope.body
        {
            return self.observe_arrival(view, n, &execute.request.commands);
        }
        if let Body::ForwardUpdate(update) = &envelope.body {
            return self.observe_arrival(view, n, &update.execute.request.commands);
        }
        let Body::Replicate(request) = &envelope.body else { return };
        let (place, key) = match request {
            ReplicaRequest::MintVersion { place, key, .. }
            | ReplicaRequest::MintRemote { place, key, .. }
            | ReplicaRequest::ReadState { place, key, .. } => (place, key),
            ReplicaRequest::ApplyCommands(apply) => (&apply.place, &apply.key),
            ReplicaRequest::AdoptMint(adopt) => (&adopt.place, &adopt.key),
            _ => return,
        };
        let Some(slot) = view.oracle.typed_slot(place.keyspace, key) else { return };
        self.slots.insert((n, envelope.from, envelope.op), slot);
        if let ReplicaRequest::MintVersion { write, .. } | ReplicaRequest::MintRemote { write, .. } = request
        {
            self.observe_blind_write(view, slot, write);
        }
        let ReplicaRequest::ApplyCommands(apply) = request else { return };
        for commands in requests_of(apply) {
            self.observe_batched(view, n, slot, envelope.ring_version, commands);
        }
        let receiver = receiver(view, n, slot);
        let batch = ReceivedBatch {
            node: n,
            slot,
            receiver,
            arrival: Arrival { at: view.recorder.now(), deadline: envelope.deadline },
            op: envelope.op,
            epoch: envelope.ring_version,
            request: (**apply).clone(),
        };
        let batches = &mut self.batches;
        batches.retain(|old| (old.node, old.slot) != (n, slot) || old.receiver == receiver);
        batches.push(batch);
    }

    /// Observes the arrival of a request at the coordinator of node `n`.
    fn observe_arrival(&self, view: &mut View<'_>, n: usize, commands: &[Command]) {
        let Some(number) = view.oracle.types.request_with(commands) else { return };
        let request = &mut view.oracle.types.requests[number];
        let reads = self.reads.get(&(n, request.slot)).copied().unwrap_or(0);
        request.arrivals.push((n, reads));
    }

    /// Checks the read with which the coordinator of node `n` forwards an update to `executor`.
    pub(super) fn observe_early_read(
        &self,
        view: &mut View<'_>,
        n: usize,
        executor: usize,
        update: &ForwardUpdate,
    ) {
        let Some(number) = view.oracle.types.request_with(&update.execute.request.commands) else { return };
        let request = &mut view.oracle.types.requests[number];
        let slot = request.slot;
        let reads = self.reads.get(&(n, slot)).copied().unwrap_or(0);
        let result = replies_match_plain_values::check_read_began(request, n, reads);
        request.read_for.push(executor);
        view.recorder.verify(Invariant::RepliesMatchPlainValues, result);
        states::verify_sent(view, n, Some(slot), &update.read.state);
    }

    /// Checks one request of a batch that a replica of node `n` receives.
    fn observe_batched(
        &self,
        view: &mut View<'_>,
        n: usize,
        slot: usize,
        epoch: RingVersion,
        commands: &[Command],
    ) {
        let number = view.oracle.types.request_with(commands);
        let sent = number.and_then(|number| view.oracle.types.requests.get(number));
        view.recorder
            .verify(Invariant::RequestsAreAtomic, requests_are_atomic::check_request(commands, sent));
        let sets = view.oracle.replica_sets_at(slot, epoch);
        let Some(request) = number.and_then(|number| view.oracle.types.requests.get_mut(number)) else {
            return;
        };
        request.is_at_fallback = sets.iter().flatten().all(|site| site.node != view.nodes[n].id());
        let reads = self.reads.get(&(n, slot)).copied().unwrap_or(0);
        let result = replies_match_plain_values::check_read_began(request, n, reads);
        view.recorder.verify(Invariant::RepliesMatchPlainValues, result);
    }

    /// Forgets a batch that a replica of node `n` has answered.
    pub(super) fn forget_batch(&mut self, n: usize, op: OpId) {
        self.batches.retain(|batch| (batch.node, batch.op) != (n, op));
    }

    /// Remembers a write to be minted. A coordinator may have made it from a client's `Set`.
    fn observe_blind_write(&mut self, view: &mut View<'_>, slot: usize, write: &Write) {
        let known = self.mints.insert(write.rid, write.clone());
        let VersionBody::Value(value) = &write.body else { return };
        let is_resent = known.is_some();
        let is_new = known.is_none_or(|known| known.issued != write.issued);
        if is_new && let Some(request) = view.oracle.types.lone_set(value) {
            view.recorder.sometimes_if(Situation::SetRestamped, is_resent);
            let number = view.oracle.begin(write.rid, slot, write.issued, false, Vec::new());
            // Without an executor, a `Set` looks the same in both orders.
            let is_in_timestamp_order = write.seen == Supersedes::Older
                && view.oracle.rings.has_had_timestamp_order(view.oracle.slots[slot].keyspace);
            view.recorder.sometimes_if(Situation::SetInTimestampOrder, is_in_timestamp_order);
            let request = &mut view.oracle.types.requests[request];
            request.write = Some(number);
            request.is_in_timestamp_order = is_in_timestamp_order;
        }
    }

    /// Records the change that an append makes, unless it only merges.
    pub(super) fn observe_change(&mut self, view: &mut View<'_>, append: Append<'_>) {
        self.observe_typed_mint(view, append);
        if requests_are_atomic::is_whole(view.oracle.types.key(append.slot), append.after) {
            return;
        }
        let receiver = receiver(view, append.node, append.slot);
        let now = view.recorder.now();
        let batches = &self.batches;
        let Now { tick, wall_ms } = view.nodes[append.node].now(now);
        let candidates = batches
            .iter()
            .enumerate()
            .filter(|(_, it)| (it.node, it.slot, it.receiver) == (append.node, append.slot, receiver))
            .map(|(index, batch)| (index, batch.arrival));
        let replayed = likeliest_first(candidates.collect(), now, tick)
            .map(|index| (index, replay(&batches[index].request, append, wall_ms)));
        let cause = replayed.filter(|(_, it)| !it.steps.is_empty()).min_by_key(|(_, it)| it.result.is_err());
        if let Some((index, replayed)) = cause {
            let batch = self.batches.remove(index);
            self.observe_batch(view, append, &batch, replayed);
        }
    }

    fn observe_typed_mint(
        &mut self,
        view: &mut View<'_>,
        Append { node, slot, before, after, .. }: Append<'_>,
    ) {
        let Some(stamp) = after.watermark().copied() else { return };
        let Some(write) = self.mints.get(&stamp.rid).cloned() else { return };
        let shard = view.oracle.slots[slot].shard(SHARDS);
        let history = view.oracle.types.key(slot);
        let mut dots = after.live().iter().flat_map(|(_, version)| &version.dots);
        let Some(dot) = dots.find(|dot| {
            view.nodes[node].minted(shard, dot)
                && !before.context().contains(dot)
                && history.changes.iter().all(|change| change.mark != Mark::Minted(**dot))
        }) else {
            return;
        };
        let is_repeated = history.has_watermark(&stamp);
        let change = Change {
            node,
            mark: Mark::Minted(*dot),
            first: stamp.issued,
            last: stamp.issued,
            time_ms: stamp.issued.ms(),
            watermark: Some(stamp),
            write: view.oracle.write_of(&stamp.rid),
            fate: ChangeFate::Durable,
            replacement: Some(Rc::clone(after)),
        };
        let string = if let VersionBody::Value(value) = write.body { Some(value) } else { None };
        let request = string.as_ref().and_then(|value| view.oracle.types.lone_set(value));
        let step = Step::Replace { string, expires_at_ms: write.expires };
        view.recorder.log(|| format!("node {node} changes key {slot} at {:?}: blind {step:?}", stamp.issued));
        let number = view.oracle.types.key_mut(slot).record(change, before, &[step]);
        view.recorder.sometimes_if(Situation::BlindWriteOverCells, before.has_cells());
        view.recorder.sometimes_if(Situation::SetMintedAgain, is_repeated && request.is_some());
        if view.profile.has_lone_sets && request.is_some() {
            self.executed = Some(slot);
        }
        if !is_repeated && let Some(request) = request {
            view.recorder.sometimes(Situation::SetAsBlindPut);
            record_edits(view, slot, request, number);
        }
        if request.is_some_and(|request| view.oracle.types.requests[request].has_ended) {
            view.oracle.types.sequential.remove(&slot);
        }
    }

    /// Records and checks a batch as the cause of an append.
    fn observe_batch(
        &mut self,
        view: &mut View<'_>,
        append: Append<'_>,
        batch: &ReceivedBatch,
        replayed: Replayed,
    ) {
        let Append { node, slot, lsn, after, .. } = append;
        let Replayed { before, mark, first, last, time_ms, steps, requests, result } = replayed;
        let swept = swept_of(after);
        view.recorder.log(|| format!("node {node} changes key {slot} at {last:?} as {mark:x?}: {steps:?}"));
        let replaces = steps.iter().any(|step| matches!(step, Step::Replace { .. }));
        verify_stamps(view, append, batch, &before, replaces.then_some(first), last);
        view.recorder.verify(Invariant::RepliesMatchPlainValues, result);
        let write = view.oracle.begin_batch(slot, mark, last);
        let change = Change {
            node,
            mark,
            first: first.max(if replaces { swept.tick(0) } else { swept }).min(last),
            last,
            time_ms,
            watermark: after.watermark().copied(),
            write: Some(write),
            fate: if mark == Mark::Plain { ChangeFate::Durable } else { ChangeFate::Unsynced(lsn) },
            replacement: replaces.then(|| Rc::clone(after)),
        };
        let number = view.oracle.types.key_mut(slot).record(change, &before, &steps);
        if let Mark::Cells(writer) = mark {
            view.oracle.types.unsynced.push((slot, number));
            writers::observe_writer(view, node, slot, writer);
            view.recorder.verify(
                Invariant::MetadataIsBounded,
                metadata_is_bounded::check_batch(writer, &before, after),
            );
        }
        cover_batch(view, append, batch, &before, requests.iter().filter(|(_, edits)| *edits).count());
        let before = Rc::new(before);
        for (commands, (replies, edits)) in requests_of(&batch.request).iter().zip(requests) {
            let Some(request) = view.oracle.types.request_with(commands) else { continue };
            view.recorder.sometimes_if(Situation::UpdateRefused, is_refused(commands, &replies));
            let execution = Execution { before: Rc::clone(&before), replies, epoch: batch.epoch };
            view.oracle.types.requests[request].execution = Some(execution);
            if edits {
                view.oracle.types.requests[request].write = Some(write);
                record_edits(view, slot, request, number);
            }
        }
        states::verify_merges(view, append);
        self.executed = Some(slot);
    }
}

fn receiver(view: &View<'_>, n: usize, slot: usize) -> (u32, u32) {
    let host = view.nodes[n].hosts.get(replica_actor(view.oracle.slots[slot].partition().0));
    (view.nodes[n].boot, host.map_or(0, |host| host.generation))
}

/// Checks a batch's last timestamp, and its watermark. `replaced_from` bounds that of a replacement.
fn verify_stamps(
    view: &mut View<'_>,
    Append { node, slot, after, .. }: Append<'_>,
    batch: &ReceivedBatch,
    before: &KeyState,
    replaced_from: Option<Hlc>,
    last: Hlc,
) {
    let history = view.oracle.types.key(slot);
    let wall_ms = view.nodes[node].now(view.recorder.now()).wall_ms;
    let time_ms = replies_match_plain_values::time_of(last, wall_ms);
    let bounds = [
        ("the state's newest", before.newest()),
        ("the coordinator's clock", batch.request.clock),
        ("the replica's clock", Hlc(Hlc::from_ms(wall_ms).0 - 1)),
        ("that of a collected state", history.erased),
    ];
    let horizon = history.horizon_of(before, time_ms);
    let allowed = match replaced_from {
        Some(first) => WatermarkBounds { low: first, high: last },
        None => history.expect(&horizon, &horizon).swept,
    };
    let swept = swept_of(after);
    view.recorder.sometimes_if(Situation::UpdateOfFutureKey, time_ms < last.ms());
    if replaced_from.is_none() && swept > horizon.swept() {
        view.recorder.sometimes(Situation::ExpiryStored);
    }
    view.recorder
        .verify(Invariant::RepliesMatchPlainValues, replies_match_plain_values::check_stamp(last, &bounds));
    view.recorder.verify(Invariant::UpdatesSurvive, updates_survive::check_sweep(swept, allowed));
    let true_ms = true_wall_ms(view.recorder.now());
    view.oracle.types.clocks.note(true_ms, last.ms().max(true_ms));
}

/// Records that a change holds the edits of a request.
fn record_edits(view: &mut View<'_>, slot: usize, request: usize, change: usize) {
    let known = &mut view.oracle.types.requests[request];
    let result = updates_execute_once::check_execution(request, known);
    known.change = Some(change);
    if known.has_ended {
        view.recorder.sometimes(Situation::UpdateRanLate);
        view.oracle.types.sequential.remove(&slot);
    }
    view.recorder.verify(Invariant::UpdatesExecuteOnce, result);
}

fn cover_batch(
    view: &mut View<'_>,
    append: Append<'_>,
    batch: &ReceivedBatch,
    before: &KeyState,
    editors: usize,
) {
    let history = view.oracle.types.key(append.slot);
    let earlier = history.changes.iter().rev().skip(1).find(|change| change.fate != ChangeFate::Lost);
    let is_collected = earlier.is_some_and(|change| change.last <= history.erased);
    let is_missed = earlier.is_some_and(|change| !change.mark.is_covered_by(before, change.last));
    view.recorder.sometimes_if(Situation::UpdatesBatched, editors > 1);
    view.recorder.sometimes_if(Situation::Purged, batch.request.batch == Batch::Purge);
    view.recorder.sometimes_if(Situation::UpdateLearned, batch.request.learned.is_some());
    view.recorder.sometimes_if(Situation::ConcurrentUpdates, is_missed && !is_collected);
    view.recorder.sometimes_if(Situation::TypedKeyRecreated, is_collected);
    view.recorder.sometimes_if(
        Situation::FallbackExecuted,
        !view.oracle.slots[append.slot].nodes.contains(&append.node),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_batch_is_preferred_to_an_expired_one() {
        let expired = Arrival { at: 10, deadline: Tick(25) };
        let pending = Arrival { at: 20, deadline: Tick(50) };
        let current = Arrival { at: 30, deadline: Tick(60) };
        let order = likeliest_first(vec![(0, expired), (1, pending), (2, current)], 30, Tick(30));
        assert_eq!(order.collect::<Vec<_>>(), [2, 1, 0]);
    }
}
