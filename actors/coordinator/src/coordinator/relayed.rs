//! Passes the messages that have bypassed a cut link to the registers and the channels.

use super::Coordinator;
use crate::indirect;
use crate::quorum::operation::Cx;
use crate::quorum::requester::Requester;
use alloc::boxed::Box;
use anser_machine::{Now, Outbox};
use anser_proto::indirect::{Content, Indirect};

impl Coordinator {
    pub(super) fn on_indirect(
        &mut self,
        sender: Requester,
        message: Box<Indirect>,
        now: Now,
        out: &mut Outbox,
    ) {
        let cx = &mut Cx { view: &mut self.view, now, out };
        let Some((path, content)) = indirect::receive(sender.address.node, message, sender.deadline, cx)
        else {
            return;
        };
        match content {
            Content::Probe => path.reply(Content::ProbeAck, cx),
            Content::ProbeAck => self.registers.on_indirect_ack(path),
            Content::Broadcast(batch) => self.channels.on_relayed_batch(path, batch, cx),
            Content::Received(next) => self.channels.on_relayed_ack(path, next, cx),
        }
    }
}
