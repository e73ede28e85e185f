//! Sends and relays the messages that bypass a cut link between two members.
//!
//! Invariant: a message passes one relay, and only between members. A hop of a request has an operation
//! number of its own, so that a refusal of it is ignored.

use crate::quorum::operation::Cx;
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use anser_model::NodeId;
use anser_proto::indirect::{Content, Indirect};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};

/// The way on which a relayed message has arrived, and on which its reply returns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Path {
    pub origin: NodeId,
    pub relay: NodeId,
    op: OpId,
    deadline: Tick,
}

impl Path {
    pub fn reply(self, content: Content, cx: &mut Cx<'_>) {
        let reply = Indirect { origin: cx.view.config.me, destination: self.origin, op: self.op, content };
        send_hop(self.relay, Box::new(reply), self.deadline, cx);
    }
}

/// Sends a request to `destination` through `relay`.
pub(crate) fn send(relay: NodeId, destination: NodeId, content: Content, deadline: Tick, cx: &mut Cx<'_>) {
    let op = next_op(cx);
    send_hop(relay, Box::new(Indirect { origin: cx.view.config.me, destination, op, content }), deadline, cx);
}

/// Returns a message for this node, and relays one for another.
pub(crate) fn receive(
    from: NodeId,
    message: Box<Indirect>,
    deadline: Tick,
    cx: &mut Cx<'_>,
) -> Option<(Path, Content)> {
    if !cx.view.is_member(&message.origin) || !cx.view.is_member(&message.destination) {
        return None;
    }
    if message.destination == cx.view.config.me {
        return Some((
            Path { origin: message.origin, relay: from, op: message.op, deadline },
            message.content,
        ));
    }
    if from == message.origin {
        send_hop(message.destination, message, deadline, cx);
    }
    None
}

fn send_hop(node: NodeId, message: Box<Indirect>, deadline: Tick, cx: &mut Cx<'_>) {
    let op = if message.is_request() { next_op(cx) } else { message.op };
    cx.out.send(Envelope {
        from: cx.view.address(),
        to: Address { node, role: Role::Coordinator, slot: 0 },
        op,
        ring_version: cx.view.ring_version(),
        deadline,
        body: Body::Indirect(message),
    });
}

fn next_op(cx: &mut Cx<'_>) -> OpId {
    let op = cx.view.next_number();
    let epoch = cx.view.ring_version();
    cx.view.op_id(RequestHeader { op, attempt: Attempt::default(), epoch, deadline: cx.now.tick })
}
