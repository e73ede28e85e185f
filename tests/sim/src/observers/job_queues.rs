//! Follows the pushes, the pops and the kept replies of the job queues, and checks the end of each request.

use super::{View, observe_failure};
use crate::invariants::{kept_replies_are_bounded, pops_are_received, short_id};
use crate::kernel::{MS, SECOND};
use crate::oracle::job_queues::{QueueEnding, popped};
use crate::oracle::{KeptReply, Oracle};
use crate::recorder::{Invariant, Recorder, Situation};
use crate::setup::RETRY_WINDOW_MS;
use anser_model::state::register::{ProposalId, Request, Verdict};
use anser_model::types::operation::{Command, ListCommand};
use anser_proto::client::Failure;
use anser_proto::drivers::retry::Cause;
use bytes::Bytes;

/// No reply is dropped this soon after its request was applied.
const KEPT_US_MIN: u64 = RETRY_WINDOW_MS * MS;
/// A request that takes longer has outlasted the recent results of its key.
const LONG_REQUEST_US: u64 = 11 * SECOND;

/// Observes the new proposal `id` of a queue.
pub(super) fn observe_proposed(
    view: &mut View<'_>,
    slot: usize,
    id: ProposalId,
    requests: &[Request],
    verdicts: &[Verdict],
) {
    // With a wrong clock, a reply may end early, and a confirmation may be ignored.
    if view.oracle.clocks_agree {
        follow_kept_replies(view, slot, id, requests, verdicts);
    }
    let history = view.oracle.job_queues_mut();
    for (request, verdict) in requests.iter().zip(verdicts) {
        match (request.commands.as_slice(), verdict) {
            ([Command::List(ListCommand::Push { items, .. })], Verdict::Replied(_)) => {
                history.pushes.insert(request.rid, items.clone());
            }
            ([Command::List(ListCommand::Pop { .. })], Verdict::Replied(_)) => {
                history.pops.insert(request.rid);
            }
            _ => {}
        }
    }
}

/// Derives the young replies that a proposal keeps from those of its parent, and checks their bounds.
fn follow_kept_replies(
    view: &mut View<'_>,
    slot: usize,
    id: ProposalId,
    requests: &[Request],
    verdicts: &[Verdict],
) {
    let now = view.recorder.now();
    let proposals = &view.oracle.registers.lineages[&slot].proposals;
    let parent = proposals.get(&proposals[&id].parent);
    let mut kept = parent.map_or(Vec::new(), |parent| parent.young_replies.clone());
    kept.retain(|reply| now < reply.applied_at + KEPT_US_MIN);
    let inherited = kept.len();
    for confirmation in requests.iter().flat_map(Request::confirmations) {
        kept.retain(|reply| reply.rid.sequential_hash() != confirmation.hash);
    }
    let mut count_max = parent.map_or(0, |parent| parent.content.kept_replies()) + kept.len();
    for (request, verdict) in requests.iter().zip(verdicts) {
        let Verdict::Replied(replies) = verdict else { continue };
        if request.keeping().is_none() {
            continue;
        }
        count_max += 1;
        let is_listed = kept.iter().any(|reply| reply.rid == request.rid);
        if !is_listed && !view.oracle.job_queues().pops.contains(&request.rid) {
            let result = kept_replies_are_bounded::check_share(&kept, &request.rid);
            view.recorder.verify(Invariant::KeptRepliesAreBounded, result);
            let bytes = popped(replies).iter().map(Bytes::len).sum();
            kept.push(KeptReply { rid: request.rid, bytes, applied_at: now });
        }
    }
    let result =
        kept_replies_are_bounded::check_count(&proposals[&id].content, count_max.saturating_sub(inherited));
    view.recorder.verify(Invariant::KeptRepliesAreBounded, result);
    view.oracle.registers.lineage(slot).proposals.get_mut(&id).expect("a proposal").young_replies = kept;
}

/// Observes the end of a request on a queue.
pub(crate) fn observe_ending(oracle: &mut Oracle, recorder: &mut Recorder, ending: QueueEnding) {
    let now = recorder.now();
    recorder.log(|| {
        let result = ending.result.as_ref().map(|replies| popped(replies).len());
        format!("request {} on queue {} ends: {result:?}", short_id(&ending.rid), ending.queue)
    });
    match &ending.result {
        Ok(replies) => {
            let result = pops_are_received::check_replies(oracle, &ending.rid, replies);
            recorder.verify(Invariant::PopsAreReceived, result);
            let is_late = now > ending.began + LONG_REQUEST_US;
            recorder.sometimes_if(Situation::PopOutlastedOutage, is_late && !popped(replies).is_empty());
        }
        Err(error) if error.maybe_applied => {
            let result = pops_are_received::check_unknown(oracle, &ending, error, now);
            recorder.verify(Invariant::PopsAreReceived, result);
            let is_forgotten = ending.asks_until.is_some() && error.cause == Cause::Denied(Failure::TooOld);
            let was_applied = oracle.registers.request(ending.rid).result.is_some();
            recorder.sometimes_if(Situation::ReplyDropped, is_forgotten && was_applied);
        }
        Err(error) => {
            observe_failure(oracle, recorder, ending.rid);
            recorder
                .sometimes_if(Situation::QueueRefusedFull, error.cause == Cause::Denied(Failure::DiskFull));
        }
    }
    oracle.job_queues_mut().last_result = Some(ending.result);
}
