//! Observes the consensus on registers: follows proposals and votes in the replicas' messages and appends,
//! and checks their invariants.

use super::{View, job_queues, transactions};
use crate::actor::SHARDS;
use crate::invariants::{
    decided_proposals_are_extended, gc_collects_clean_tombstones, proposal_ids_are_unique,
    protocol_version_is_respected, quorums_are_valid, requests_apply_once, revisions_grow, short_proposal,
};
use crate::kernel::SECOND;
use crate::oracle::{OpenRound, Phase, Subject};
use crate::recorder::{Invariant, Situation};
use anser_model::state::register::{Proposal, ProposalId, Register, Request, Verdict};
use anser_model::types::operation::{Command, Reply};
use anser_model::{GcGeneration, Hlc, InstanceId, KeyState, RingVersion};
use anser_proto::consensus::register::{RegisterAction, RegisterReply, RegisterRequest};
use anser_proto::quorum::sync::SyncReply;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, OpId, Refusal, Role};
use std::collections::BTreeMap;

/// A round is forgotten after this time, which exceeds every deadline.
const ROUND_US_MAX: u64 = 60 * SECOND;

/// A proposer's request that awaits its reply.
#[derive(Debug)]
enum Asked {
    Propose(Batch),
    Vote { phase: Phase, may_use_reserve: bool },
}

/// The content of a `Propose` request.
#[derive(Debug)]
struct Batch {
    slot: usize,
    epoch: RingVersion,
    requests: Vec<Request>,
    learned: ProposalId,
    supersedes: bool,
}

/// The observer's own state.
#[derive(Debug, Default)]
pub(crate) struct Consensus {
    /// By the proposer's node, the replica's node and the operation ID.
    asked: BTreeMap<(usize, usize, OpId), Asked>,
    /// The highest GC floor that any shard has reported.
    floor: Hlc,
}

fn register_of(state: &[u8]) -> Register {
    KeyState::decode(state).expect("a machine sends valid states").into_register()
}

impl Consensus {
    /// Observes node `n` appending a new state of a register.
    pub(super) fn observe_register(
        &self,
        view: &mut View<'_>,
        n: usize,
        slot: usize,
        before: &KeyState,
        after: &KeyState,
    ) {
        match (before.register(), after.register()) {
            (Some(collected), None) => {
                let result = gc_collects_clean_tombstones::check(n, collected, self.floor);
                view.recorder.verify(Invariant::GcCollectsCleanTombstones, result);
                view.oracle.registers.lineage(slot).collected.insert(collected.accepted_id());
                view.recorder.sometimes(Situation::RegisterCollected);
                view.recorder.log(|| {
                    format!("node {n} collects key {slot}: {}", short_proposal(collected.accepted_id()))
                });
            }
            (before, Some(after)) => {
                view.recorder.log(|| {
                    let promised = short_proposal(ProposalId { ballot: after.promised(), seq: 0 });
                    format!(
                        "node {n} key {slot}: promised {promised}, holds {}",
                        short_proposal(after.accepted_id())
                    )
                });
                if let Some(proposal) = after.accepted() {
                    see_proposal(view, slot, proposal, before);
                }
            }
            (None, None) => {}
        }
    }

    /// Observes a message that an actor of node `n` sends.
    pub(super) fn observe_message(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        match &envelope.body {
            Body::Replicate(ReplicaRequest::Register(request)) => {
                self.observe_asked(view, n, envelope, request)
            }
            Body::Replicated(ReplicaReply::Register(reply)) => self.observe_replied(view, n, envelope, reply),
            Body::Synced(SyncReply::Fenced { floor, .. }) => {
                self.floor = self.floor.max(*floor);
            }
            Body::ForwardExecute(_) if envelope.from.role == Role::Replica => {
                view.recorder.sometimes(Situation::RegisterReadForGc);
            }
            Body::Refused(Refusal::Lost) => view.recorder.sometimes(Situation::LostReplicaRefused),
            _ => {}
        }
    }

    fn observe_asked(
        &mut self,
        view: &mut View<'_>,
        n: usize,
        envelope: &Envelope,
        request: &RegisterRequest,
    ) {
        let Some(slot) = view.oracle.find_slot(request.place.keyspace, &request.key) else { return };
        let epoch = envelope.ring_version;
        let gc_generation = request.place.gc_generation;
        let may_use_reserve = matches!(request.action, RegisterAction::AcceptFromReserve { .. });
        let vote =
            |subject| Asked::Vote { phase: Phase { slot, subject, epoch, gc_generation }, may_use_reserve };
        let asked = match &request.action {
            RegisterAction::Propose { requests, learned, supersedes, .. } => {
                let learned =
                    learned.as_ref().map(|state| register_of(state).accepted_id()).unwrap_or_default();
                Asked::Propose(Batch {
                    slot,
                    epoch,
                    requests: requests.clone(),
                    learned,
                    supersedes: *supersedes,
                })
            }
            RegisterAction::Prepare { ballot, .. } => vote(Subject::Promise(*ballot)),
            RegisterAction::Accept { state } | RegisterAction::AcceptFromReserve { state, .. } => {
                vote(Subject::Proposal(register_of(state).accepted_id()))
            }
            RegisterAction::Read | RegisterAction::Confirm { .. } | RegisterAction::FindWaiters => return,
        };
        self.asked.insert((n, view.oracle.node(&envelope.to.node), envelope.op), asked);
    }

    fn observe_replied(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope, reply: &RegisterReply) {
        let proposer = view.oracle.node(&envelope.to.node);
        let request = (proposer, n, envelope.op);
        match (self.asked.remove(&request), reply) {
            (Some(Asked::Propose(batch)), RegisterReply::Preparing { ballot, gc_generation, .. }) => {
                begin_round(view, n, &batch, Subject::Promise(*ballot), *gc_generation);
            }
            (Some(Asked::Propose(batch)), RegisterReply::Proposed { state, id, verdicts, gc_generation }) => {
                let before = view.oracle.stores[n].memory(batch.slot).register().cloned();
                let proposal = register_of(state).accepted().cloned().expect("a proposal");
                see_proposal(view, batch.slot, &proposal, before.as_ref());
                observe_proposed(view, n, &batch, *id, verdicts);
                begin_round(view, n, &batch, Subject::Proposal(*id), *gc_generation);
            }
            (
                Some(Asked::Vote { phase, may_use_reserve }),
                RegisterReply::Voted { promised, .. } | RegisterReply::VotedWithoutRoom { promised, .. },
            ) => {
                if *promised == phase.subject.ballot() {
                    let is_low = matches!(reply, RegisterReply::VotedWithoutRoom { .. });
                    view.recorder.sometimes_if(Situation::AcceptedFromReserve, is_low && may_use_reserve);
                    observe_vote(view, n, phase);
                } else {
                    // The rejection of a repeated request may overtake a vote that still awaits its sync.
                    self.asked.insert(request, Asked::Vote { phase, may_use_reserve });
                }
            }
            (_, RegisterReply::Waiters { exist: false }) => {
                view.recorder.sometimes(Situation::ReleaseDeferred)
            }
            (_, RegisterReply::Waiters { exist: true }) => view.recorder.sometimes(Situation::ReleaseWatched),
            (_, RegisterReply::OwnerChanged) => view.recorder.sometimes(Situation::OwnerChanged),
            _ => {}
        }
    }
}

fn see_proposal(view: &mut View<'_>, slot: usize, proposal: &Proposal, before: Option<&Register>) {
    let lineage = view.oracle.registers.lineage(slot);
    let result = proposal_ids_are_unique::check(lineage, proposal);
    lineage.see(proposal, before.map(Register::accepted_id).unwrap_or_default());
    view.recorder.verify(Invariant::ProposalIdsAreUnique, result);
    check_kept_replies(view, proposal);
}

/// Checks that every member can read a proposal with kept replies.
pub(super) fn check_kept_replies(view: &mut View<'_>, proposal: &Proposal) {
    if proposal.kept_replies() > 0 {
        let oldest = view.oracle.members().into_iter().map(|n| view.nodes[n].protocol).min();
        let result = protocol_version_is_respected::check_kept_reply(oldest.expect("a cluster has members"));
        view.recorder.verify(Invariant::ProtocolVersionIsRespected, result);
    }
}

/// Observes a new proposal of node `n`.
fn observe_proposed(view: &mut View<'_>, n: usize, batch: &Batch, id: ProposalId, verdicts: &[Verdict]) {
    let mut results = Vec::new();
    let mut steps = Vec::new();
    for (request, verdict) in batch.requests.iter().zip(verdicts).filter(|(request, _)| !request.is_read()) {
        if let (Some(step), Verdict::Replied(replies)) = (request.transaction(), verdict) {
            steps.push((step.clone(), replies.clone()));
        }
        if request.is_cleanup() {
            continue;
        }
        observe_verdict(view, (batch.slot, id), request, verdict);
        if let Verdict::Replied(replies) = verdict {
            // The retry of a step gets only this part again.
            results.push((request.rid, request.recorded_part(replies).to_vec()));
        }
    }
    let slot = batch.slot;
    let is_batched = results.len() > 1;
    let is_shared = !results.is_empty() && batch.requests.iter().any(Request::is_deferrable);
    view.recorder.sometimes_if(Situation::CleanupShared, is_shared);
    view.recorder.sometimes_if(Situation::ProposalSuperseded, batch.supersedes);
    if batch.supersedes {
        view.oracle.registers.lineage(slot).proposals.get_mut(&id).expect("a seen proposal").parent =
            batch.learned;
    }
    view.oracle.registers.lineage(slot).report(id, batch.learned, results);
    if view.profile.has_queues {
        job_queues::observe_proposed(view, slot, id, &batch.requests, verdicts);
    }
    let lineage = view.oracle.registers.lineage(slot);
    let history = lineage.proposals.get_mut(&id).expect("a reported proposal");
    history.steps = steps;
    history.proposed_at = view.recorder.now();
    history.was_read_as_absent =
        batch.requests.iter().zip(verdicts).any(|(request, verdict)| is_read_of_absent_key(request, verdict));
    let checks = [
        (Invariant::DecidedProposalsAreExtended, decided_proposals_are_extended::check_proposal(lineage, id)),
        (Invariant::RevisionsGrow, revisions_grow::check(lineage, id)),
        (Invariant::QuorumsAreValid, quorums_are_valid::check_proposal(lineage, id)),
    ];
    let proposal = &lineage.proposals[&id];
    let inherited = lineage.proposals.get(&proposal.parent).and_then(|parent| parent.content.entry());
    let has_value = proposal.content.entry().is_some();
    let is_unchanged = proposal.content.revision() == proposal.revision_before;
    view.recorder.sometimes_if(Situation::Batched, is_batched);
    view.recorder.sometimes_if(Situation::PrepareSkipped, id.seq > 0);
    view.recorder.sometimes_if(Situation::ExpiryDecided, inherited.is_some() && !has_value && is_unchanged);
    view.recorder.sometimes_if(
        Situation::RegisterRecreated,
        has_value && lineage.collected.contains(&proposal.parent),
    );
    view.recorder.log(|| {
        let id = short_proposal(id);
        let parent = short_proposal(proposal.parent);
        format!("node {n} proposes {id} after {parent} for key {slot}: {:?} {verdicts:?}", batch.requests)
    });
    checks.into_iter().for_each(|(invariant, result)| view.recorder.verify(invariant, result));
}

/// Whether the read of a scan or a feed has found no value.
fn is_read_of_absent_key(request: &Request, verdict: &Verdict) -> bool {
    let Verdict::Replied(replies) = verdict else { return false };
    matches!((&request.commands[..], &replies[..]), ([Command::Piece(_)], [Reply::Value(None)]))
}

/// Observes the verdict on one attempt of a write.
fn observe_verdict(view: &mut View<'_>, proposal: (usize, ProposalId), request: &Request, verdict: &Verdict) {
    let known = view.oracle.registers.request(request.rid);
    let is_replied = matches!(verdict, Verdict::Replied(_));
    view.recorder.sometimes_if(Situation::ResultRepeated, is_replied && known.result.is_some());
    view.recorder
        .sometimes_if(Situation::RetryTooOld, request.retry && matches!(verdict, Verdict::TooOld { .. }));
    view.recorder.sometimes_if(Situation::FirstAttemptOvertaken, !request.retry && known.was_retried);
    view.recorder.sometimes_if(Situation::PopWithheld, *verdict == Verdict::Withheld);
    view.recorder.sometimes_if(Situation::ProposalLackedRoom, *verdict == Verdict::NoRoom);
    known.proposed_in = known.proposed_in.max(is_replied.then_some(proposal));
    known.was_retried |= request.retry;
    let result = requests_apply_once::check_failure(&request.rid, known);
    view.recorder.verify(Invariant::RequestsApplyOnce, result);
}

/// The boot and the instance ID of node `n`'s replica of a key.
fn instance_of(view: &View<'_>, n: usize, slot: usize) -> (u32, InstanceId) {
    (view.nodes[n].boot, view.nodes[n].instances[view.oracle.slots[slot].shard(SHARDS)])
}

fn begin_round(view: &mut View<'_>, n: usize, batch: &Batch, subject: Subject, gc_generation: GcGeneration) {
    let phase = Phase { slot: batch.slot, subject, epoch: batch.epoch, gc_generation };
    let instance = instance_of(view, n, batch.slot);
    let began = view.recorder.now();
    let rounds = &mut view.oracle.registers.rounds;
    rounds.retain(|round| round.began + ROUND_US_MAX > began);
    rounds.push(OpenRound { phase, proposer: n, instance, is_durable: false, voters: Vec::new(), began });
}

/// Observes the vote of node `n` on a `Prepare` or an `Accept`.
fn observe_vote(view: &mut View<'_>, n: usize, phase: Phase) {
    view.recorder.verify(Invariant::QuorumsAreValid, quorums_are_valid::check_vote(view.oracle, n, &phase));
    let rounds = &mut view.oracle.registers.rounds;
    if let Some(index) = rounds.iter().rposition(|round| round.phase == phase) {
        rounds[index].voters.push(n);
        conclude_round(view, index);
    }
}

/// Counts the votes of node `n` in its own rounds, after a sync.
pub(super) fn count_own_votes(view: &mut View<'_>, n: usize) {
    for index in (0..view.oracle.registers.rounds.len()).rev() {
        let round = &mut view.oracle.registers.rounds[index];
        if round.proposer == n && !round.is_durable {
            let Phase { slot, subject, .. } = round.phase;
            round.is_durable = subject.is_held_by(view.oracle.stores[n].durable(slot).register());
            conclude_round(view, index);
        }
    }
}

/// Ends a round if it has a quorum, or if its proposer's replica is gone.
fn conclude_round(view: &mut View<'_>, index: usize) {
    let round = &view.oracle.registers.rounds[index];
    let is_void = round.instance != instance_of(view, round.proposer, round.phase.slot);
    if !is_void && !quorums_are_valid::has_quorum(view.oracle, round) {
        return;
    }
    let Phase { slot, subject, epoch, .. } = view.oracle.registers.rounds.remove(index).phase;
    if is_void {
        return;
    }
    view.oracle.registers.lineage(slot).quorum_times.push(view.recorder.now());
    match subject {
        Subject::Promise(ballot) => _ = view.oracle.registers.lineage(slot).prepared.insert(ballot),
        Subject::Proposal(id) => {
            let sets = view.oracle.replica_sets_at(slot, epoch);
            let has_five = sets.iter().any(|set| set.len() == 5);
            view.recorder.sometimes_if(Situation::DecidedInMove, sets.len() > 1);
            view.recorder.sometimes_if(Situation::DecidedByFive, has_five);
            decide(view, slot, id);
        }
    }
}

fn decide(view: &mut View<'_>, slot: usize, id: ProposalId) {
    view.recorder.log(|| format!("key {slot}: {} is decided", short_proposal(id)));
    let lineage = view.oracle.registers.lineage(slot);
    let effective = lineage.decide(id);
    let result = decided_proposals_are_extended::check_decision(lineage, id);
    view.recorder.verify(Invariant::DecidedProposalsAreExtended, result);
    for ancestor in effective {
        transactions::observe_effective(view, slot, ancestor);
        let registers = &mut view.oracle.registers;
        let proposal = &registers.lineages[&slot].proposals[&ancestor];
        let result = requests_apply_once::check_proposal(&registers.requests, proposal);
        for (rid, replies) in &proposal.results {
            let request = registers.requests.entry(*rid).or_default();
            request.result.get_or_insert_with(|| replies.clone());
            request.heard_at = proposal.proposed_at;
        }
        view.recorder.verify(Invariant::RequestsApplyOnce, result);
        view.recorder.sometimes_if(Situation::UndecidedAdopted, ancestor.ballot.owner != id.ballot.owner);
    }
}
