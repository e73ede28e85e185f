//! Ends the calls of a decided batch, and those that add data while disk space is low or their keyspace
//! is full.

use super::Proposer;
use crate::consensus::call::RegisterCall;
use crate::quorum::failure::{Setback, behind, count_u32};
use crate::quorum::operation::Cx;
use alloc::vec::Vec;
use anser_machine::{Count, RegisterCount};
use anser_model::state::register::{Request, Verdict};
use anser_model::types::operation::Reply;
use anser_proto::client::Failure;
use anser_proto::objection::Objection;

impl Proposer {
    /// Answers the calls of a decided batch, or returns them to the queue.
    pub(super) fn finish_batch(&mut self, verdicts: Vec<Verdict>, cx: &mut Cx<'_>) {
        cx.out.count(Count::Register(RegisterCount::Batch(count_u32(verdicts.len()))));
        let lacks_room = self.target.lacks_room(cx.view);
        let full_keyspace = self.target.full_keyspace(cx.view);
        // The register has no result of these calls, and this decision ends all earlier proposals.
        let is_refused = |at| verdicts.get(at) == Some(&Verdict::NoRoom);
        self.queue.batched_at(is_refused).for_each(RegisterCall::mark_superseded);
        // The votes of this round may have shown that a shortage has ended.
        if self.has_lacked_room && !lacks_room && full_keyspace.is_none() {
            self.queue.put_back(is_refused);
        }
        // This returns the blocked calls to the queue, before `finish` answers all that remain.
        self.parking.on_decided(&mut self.queue, &verdicts, self.round_us, cx);
        self.queue.finish(verdicts, |call, verdict| {
            if let (Verdict::NoRoom, Some(failure)) = (&verdict, &full_keyspace) {
                return Err(Setback::Final(failure.clone()));
            }
            let lacks_room = match call.request.is_move() {
                true => self.is_superseding || self.target.lacks_room_to_move(cx.view, &call.request),
                false => lacks_room,
            };
            result(call, verdict, lacks_room, cx)
        });
    }

    /// Turns a move that no quorum would store into an addition, which the register refuses (I-421). The
    /// reports may admit a move whose proposal was just refused, since its draft is larger.
    pub(super) fn check_move(&self, mut request: Request, cx: &Cx<'_>) -> Request {
        if request.is_move() && (self.is_superseding || self.target.lacks_room_to_move(cx.view, &request)) {
            request.extension.get_or_insert_default().is_move = false;
        }
        request
    }

    /// Returns the calls that the register would refuse for lack of space, since their proposal would be
    /// logged on the nearly full disks. A call in doubt stays, since the register may have its result.
    pub(super) fn refuse_growth(&mut self, cx: &Cx<'_>) {
        let lacks_room = self.target.surely_lacks_room(cx.view, cx.now.tick);
        if lacks_room || cx.view.space.is_local_low {
            let is_refused = |call: &RegisterCall| call.request.adds_data() && !call.is_in_doubt();
            self.queue.give_up(|call, _| is_refused(call).then(|| no_room(lacks_room)));
        }
    }
}

/// If only the local replica lacks room, another proposer can succeed.
fn no_room(quorum_lacks_room: bool) -> Setback {
    if quorum_lacks_room { Setback::Final(Failure::DiskFull) } else { Setback::Elsewhere(Failure::DiskFull) }
}

/// The result of a call in a decided batch.
fn result(
    call: &RegisterCall,
    verdict: Verdict,
    lacks_room: bool,
    cx: &mut Cx<'_>,
) -> Result<Vec<Reply>, Setback> {
    match verdict {
        Verdict::Replied(replies) => {
            if call.request.is_read() {
                cx.out.count(Count::Register(RegisterCount::SlowRead));
            }
            Ok(replies)
        }
        // The register no longer knows whether an earlier attempt was applied.
        Verdict::Forgotten => Err(Setback::Final(Failure::TooOld)),
        Verdict::TooOld { .. } if call.request.retry && call.request.keeping().is_none() => {
            Err(Setback::Final(Failure::TooOld))
        }
        // No attempt has been applied, so the client may repeat the request with a later timestamp.
        Verdict::TooOld { after } => {
            cx.view.learn_stamp(after);
            Err(Setback::Final(behind(after.max(cx.view.clock()))))
        }
        Verdict::NoRoomForAnyAttempt => Err(Setback::Final(Objection::NoRoomForAnyAttempt.into())),
        Verdict::NoRoom => Err(no_room(lacks_room)),
        Verdict::Blocked | Verdict::Backlogged | Verdict::Withheld => {
            unreachable!("a blocked call returns to the queue")
        }
        Verdict::TooNew => Err(Setback::Final(Failure::BadClock { node_ms: cx.now.wall_ms })),
    }
}
