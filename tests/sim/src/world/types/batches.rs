//! Attributes each change of a typed key to the batch or the blind write that caused it, and checks it.
//!
//! A change is recognized when it is appended, not by its reply: it may survive a crash that prevents the
//! reply.

use crate::invariants::{
    metadata_is_bounded, replies_match_plain_values, requests_are_atomic, updates_execute_once,
    updates_survive,
};
use crate::node::{SHARDS, replica_actor, true_wall_ms};
use crate::oracle::{Bounds, Change, Execution, Fate, Mark, Replay, Step};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::world::World;
use anser_machine::{Lsn, Now};
use anser_model::operation::{Command, Reply};
use anser_model::state::Write;
use anser_model::{Body as Value, Hlc, KeyState, RequestId, RingVersion};
use anser_proto::client::ClientRequest;
use anser_proto::replicate::ReplicaRequest;
use anser_proto::update::{ApplyCommands, Batch};
use anser_proto::{Address, Body, Envelope, OpId, Tick};
use std::collections::HashMap;
use std::rc::Rc;

/// The requests for typed keys that replicas have received.
#[derive(Debug, Default)]
pub(crate) struct ReplicaRequests {
    /// The batches that are neither executed nor answered, oldest first.
    batches: Vec<ReceivedBatch>,
    mints: HashMap<RequestId, Write>,
    /// The number of reads that coordinators have sent, by node and slot.
    pub(super) reads: HashMap<(usize, usize), u64>,
    /// The slot of each unanswered request whose reply has a state, by node, sender and operation.
    pub(super) slots: HashMap<(usize, Address, OpId), usize>,
}

#[derive(Debug)]
struct ReceivedBatch {
    node: usize,
    slot: usize,
    /// The node's boot, and the generation of its replica actor.
    receiver: (u32, u32),
    at: u64,
    deadline: Tick,
    op: OpId,
    epoch: RingVersion,
    request: ApplyCommands,
}

/// One log record of a typed key.
#[derive(Clone, Copy)]
pub(in crate::world) struct Append<'a> {
    pub node: usize,
    pub slot: usize,
    pub lsn: Lsn,
    pub before: &'a KeyState,
    pub after: &'a Rc<KeyState>,
}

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

impl World {
    fn receiver(&self, n: usize, slot: usize) -> (u32, u32) {
        let host = self.nodes[n].hosts.get(replica_actor(self.oracle.slots[slot].partition().0));
        (self.nodes[n].boot, host.map_or(0, |host| host.generation))
    }

    /// Observes a message just before an actor of node `n` handles it.
    pub(in crate::world) fn observe_typed_request(&mut self, n: usize, envelope: &Envelope) {
        if let Body::Client(ClientRequest::Execute(execute)) | Body::ForwardExecute(execute) = &envelope.body
        {
            return self.observe_arrival(n, &execute.request.commands);
        }
        let Body::Replicate(request) = &envelope.body else { return };
        let (place, key) = match request {
            ReplicaRequest::MintVersion { place, key, .. } | ReplicaRequest::ReadState { place, key, .. } => {
                (place, key)
            }
            ReplicaRequest::ApplyCommands(apply) => (&apply.place, &apply.key),
            _ => return,
        };
        let Some(slot) = self.oracle.typed_slot(place.keyspace, key) else { return };
        self.replica_requests.slots.insert((n, envelope.from, envelope.op), slot);
        if let ReplicaRequest::MintVersion { write, .. } = request {
            self.observe_blind_write(slot, write);
        }
        let ReplicaRequest::ApplyCommands(apply) = request else { return };
        for commands in requests_of(apply) {
            self.observe_batched(n, slot, envelope.ring_version, commands);
        }
        let receiver = self.receiver(n, slot);
        let at = self.now();
        let op = envelope.op;
        let epoch = envelope.ring_version;
        let deadline = envelope.deadline;
        let request = (**apply).clone();
        let batch = ReceivedBatch { node: n, slot, receiver, at, deadline, op, epoch, request };
        let batches = &mut self.replica_requests.batches;
        batches.retain(|old| (old.node, old.slot) != (n, slot) || old.receiver == receiver);
        batches.push(batch);
    }

    /// Observes the arrival of a request at the coordinator of node `n`.
    fn observe_arrival(&mut self, n: usize, commands: &[Command]) {
        let Some(number) = self.oracle.types.request_with(commands) else { return };
        let request = &mut self.oracle.types.requests[number];
        let reads = self.replica_requests.reads.get(&(n, request.slot)).copied().unwrap_or(0);
        request.arrivals.push((n, reads));
    }

    /// Checks one request of a batch that a replica of node `n` receives.
    fn observe_batched(&mut self, n: usize, slot: usize, epoch: RingVersion, commands: &[Command]) {
        let number = self.oracle.types.request_with(commands);
        let sent = number.and_then(|number| self.oracle.types.requests.get(number));
        self.verify(Invariant::RequestsAreAtomic, requests_are_atomic::check_request(commands, sent));
        let sets = self.oracle.replica_sets_at(slot, epoch);
        let Some(request) = number.and_then(|number| self.oracle.types.requests.get_mut(number)) else {
            return;
        };
        request.is_at_fallback = sets.iter().flatten().all(|site| site.node != self.nodes[n].id());
        let reads = self.replica_requests.reads.get(&(n, slot)).copied().unwrap_or(0);
        let result = replies_match_plain_values::check_read_began(request, n, reads);
        self.verify(Invariant::RepliesMatchPlainValues, result);
    }

    /// Forgets a batch that a replica of node `n` has answered.
    pub(super) fn forget_batch(&mut self, n: usize, op: OpId) {
        self.replica_requests.batches.retain(|batch| (batch.node, batch.op) != (n, op));
    }

    /// Remembers a write to be minted. A coordinator may have made it from a client's `Set`.
    fn observe_blind_write(&mut self, slot: usize, write: &Write) {
        let known = self.replica_requests.mints.insert(write.rid, write.clone());
        let Value::Value(value) = &write.body else { return };
        let is_new = known.is_none_or(|known| known.issued != write.issued);
        if let Some(request) = self.oracle.types.lone_set(value).filter(|_| is_new) {
            let number = self.oracle.begin(write.rid, slot, write.issued, false, Vec::new());
            self.oracle.types.requests[request].write = Some(number);
        }
    }

    /// Records the change that an append makes, unless it only merges.
    pub(super) fn observe_change(&mut self, append: Append<'_>) {
        self.observe_typed_mint(append);
        if requests_are_atomic::is_whole(self.oracle.types.key(append.slot), append.after) {
            return;
        }
        let receiver = self.receiver(append.node, append.slot);
        let now = self.now();
        let batches = &self.replica_requests.batches;
        let Now { tick, wall_ms } = self.nodes[append.node].now(now);
        let mut candidates: Vec<(bool, bool, usize)> = batches
            .iter()
            .enumerate()
            .filter(|(_, it)| (it.node, it.slot, it.receiver) == (append.node, append.slot, receiver))
            .map(|(index, batch)| (batch.at != now, batch.deadline < tick, index))
            .collect();
        // An earlier batch may have expired, or have made no edit and be waiting for a sync before its reply.
        candidates.sort_unstable();
        let replayed = candidates
            .into_iter()
            .map(|(_, _, index)| (index, replay(&batches[index].request, append, wall_ms)));
        let cause = replayed.filter(|(_, it)| !it.steps.is_empty()).min_by_key(|(_, it)| it.result.is_err());
        if let Some((index, replayed)) = cause {
            let batch = self.replica_requests.batches.remove(index);
            self.observe_batch(append, &batch, replayed);
        }
    }

    fn observe_typed_mint(&mut self, Append { node, slot, before, after, .. }: Append<'_>) {
        let Some(stamp) = after.watermark().copied() else { return };
        let Some(write) = self.replica_requests.mints.get(&stamp.rid).cloned() else { return };
        let shard = self.oracle.slots[slot].shard(SHARDS);
        let history = self.oracle.types.key(slot);
        let mut dots = after.live().iter().flat_map(|(_, version)| &version.dots);
        let Some(dot) = dots.find(|dot| {
            self.nodes[node].minted(shard, dot)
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
            write: self.oracle.write_of(&stamp.rid),
            fate: Fate::Durable,
            replacement: Some(Rc::clone(after)),
        };
        let string = if let Value::Value(value) = write.body { Some(value) } else { None };
        let request = string.as_ref().and_then(|value| self.oracle.types.lone_set(value));
        let step = Step::Replace { string, expires_at_ms: write.expires };
        self.log(|| format!("node {node} changes key {slot} at {:?}: blind {step:?}", stamp.issued));
        let number = self.oracle.types.key_mut(slot).record(change, before, &[step]);
        if before.has_cells() {
            self.coverage.sometimes(Situation::BlindWriteOverCells);
        }
        if let Some(request) = request.filter(|_| !is_repeated) {
            self.coverage.sometimes(Situation::SetAsBlindPut);
            self.record_edits(slot, request, number);
        }
        if request.is_some_and(|request| self.oracle.types.requests[request].has_ended) {
            self.oracle.types.sequential.remove(&slot);
        }
    }

    /// Records and checks a batch as the cause of an append.
    fn observe_batch(&mut self, append: Append<'_>, batch: &ReceivedBatch, replayed: Replayed) {
        let Append { node, slot, lsn, after, .. } = append;
        let Replayed { before, mark, first, last, time_ms, steps, requests, result } = replayed;
        let swept = swept_of(after);
        self.log(|| format!("node {node} changes key {slot} at {last:?} as {mark:x?}: {steps:?}"));
        let replaces = steps.iter().any(|step| matches!(step, Step::Replace { .. }));
        self.verify_stamps(append, batch, &before, replaces.then_some(first), last);
        self.verify(Invariant::RepliesMatchPlainValues, result);
        let write = self.oracle.begin_batch(slot, mark, last);
        let change = Change {
            node,
            mark,
            first: first.max(if replaces { swept.tick(0) } else { swept }).min(last),
            last,
            time_ms,
            watermark: after.watermark().copied(),
            write: Some(write),
            fate: if mark == Mark::Plain { Fate::Durable } else { Fate::Unsynced(lsn) },
            replacement: replaces.then(|| Rc::clone(after)),
        };
        let number = self.oracle.types.key_mut(slot).record(change, &before, &steps);
        if let Mark::Cells(writer) = mark {
            self.oracle.types.unsynced.push((slot, number));
            self.observe_writer(node, slot, writer);
            self.verify(
                Invariant::MetadataIsBounded,
                metadata_is_bounded::check_batch(writer, &before, after),
            );
        }
        self.cover_batch(append, batch, &before, requests.iter().filter(|(_, edits)| *edits).count());
        let before = Rc::new(before);
        for (commands, (replies, edits)) in requests_of(&batch.request).iter().zip(requests) {
            let Some(request) = self.oracle.types.request_with(commands) else { continue };
            let execution = Execution { before: Rc::clone(&before), replies, epoch: batch.epoch };
            self.oracle.types.requests[request].execution = Some(execution);
            if edits {
                self.oracle.types.requests[request].write = Some(write);
                self.record_edits(slot, request, number);
            }
        }
        self.verify_merges(append);
        self.fail_targeted_update(node, slot);
    }

    /// Checks a batch's last timestamp, and its watermark. `replaced_from` bounds that of a replacement.
    fn verify_stamps(
        &mut self,
        Append { node, slot, after, .. }: Append<'_>,
        batch: &ReceivedBatch,
        before: &KeyState,
        replaced_from: Option<Hlc>,
        last: Hlc,
    ) {
        let history = self.oracle.types.key(slot);
        let wall_ms = self.nodes[node].now(self.now()).wall_ms;
        let time_ms = replies_match_plain_values::time_of(last, wall_ms);
        let bounds = [
            ("the state's newest", before.newest()),
            ("the coordinator's clock", batch.request.clock),
            ("the replica's clock", Hlc(Hlc::from_ms(wall_ms).0 - 1)),
            ("that of a collected state", history.erased),
        ];
        let horizon = history.horizon_of(before, time_ms);
        let allowed = match replaced_from {
            Some(first) => Bounds { low: first, high: last },
            None => history.expect(&horizon, &horizon).swept,
        };
        let swept = swept_of(after);
        if time_ms < last.ms() {
            self.coverage.sometimes(Situation::UpdateOfFutureKey);
        }
        if replaced_from.is_none() && swept > horizon.swept() {
            self.coverage.sometimes(Situation::ExpiryStored);
        }
        self.verify(
            Invariant::RepliesMatchPlainValues,
            replies_match_plain_values::check_stamp(last, &bounds),
        );
        self.verify(Invariant::UpdatesSurvive, updates_survive::check_sweep(swept, allowed));
        let true_ms = true_wall_ms(self.now());
        self.oracle.types.clocks.note(true_ms, last.ms().max(true_ms));
    }

    /// Records that a change holds the edits of a request.
    fn record_edits(&mut self, slot: usize, request: usize, change: usize) {
        let known = &mut self.oracle.types.requests[request];
        let result = updates_execute_once::check_execution(request, known);
        known.change = Some(change);
        if known.has_ended {
            self.coverage.sometimes(Situation::UpdateRanLate);
            self.oracle.types.sequential.remove(&slot);
        }
        self.verify(Invariant::UpdatesExecuteOnce, result);
    }

    fn cover_batch(&mut self, append: Append<'_>, batch: &ReceivedBatch, before: &KeyState, editors: usize) {
        let history = self.oracle.types.key(append.slot);
        let earlier = history.changes.iter().rev().skip(1).find(|change| change.fate != Fate::Lost);
        let is_collected = earlier.is_some_and(|change| change.last <= history.erased);
        let is_missed = earlier.is_some_and(|change| !change.mark.is_covered_by(before, change.last));
        for (situation, occurs) in [
            (Situation::UpdatesBatched, editors > 1),
            (Situation::Purged, batch.request.batch == Batch::Purge),
            (Situation::UpdateLearned, batch.request.learned.is_some()),
            (Situation::ConcurrentUpdates, is_missed && !is_collected),
            (Situation::TypedKeyRecreated, is_collected),
            (Situation::FallbackExecuted, !self.oracle.slots[append.slot].nodes.contains(&append.node)),
        ] {
            if occurs {
                self.coverage.sometimes(situation);
            }
        }
    }
}
