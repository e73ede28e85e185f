//! Tells the other coordinators of this node that its executor is slow. They use the same disk, and each
//! would otherwise lose an update to find that out.
//!
//! A notice is a slow node's answer to a probe that was never sent. It does not leave the node, its receiver
//! does not pass it on, and its loss is harmless.

use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View, split_seq};
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::{Address, Body, OpId};

/// No operation has this number.
const NOTICE_OP: OpNumber = 0;
/// The time within which a notice must arrive.
const DELIVERY_MS_MAX: u64 = 1_000;

/// Sends a notice to each other coordinator.
pub(super) fn send(cx: &mut Cx<'_>) {
    let header = RequestHeader {
        op: NOTICE_OP,
        attempt: Attempt::PRESENCE,
        epoch: cx.view.ring_version(),
        deadline: cx.now.tick.plus_ms(DELIVERY_MS_MAX),
    };
    for number in cx.view.config.pool.others(cx.view.config.generation) {
        let reply = ClientReply { clock: cx.view.clock(), outcome: Outcome::Failed(Failure::Overloaded) };
        let mut notice = cx.view.envelope(cx.view.address(), header, Body::ForwardPutReply(reply));
        // Only the coordinator's number in a generation routes a reply.
        notice.op.generation = number;
        cx.out.send(notice);
    }
}

/// Whether an answer is a notice, whatever its generation.
pub(crate) fn is_slow_notice(from: Address, op: OpId, view: &View) -> bool {
    split_seq(op.seq) == (NOTICE_OP, Attempt::PRESENCE) && from == view.address()
}
