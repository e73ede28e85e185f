//! Answers the probes that precede updates.

use super::Coordinator;
use crate::quorum::requester::Requester;
use crate::types::commands::{Receipt, executed};
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_proto::client::{Failure, Outcome};

impl Coordinator {
    /// Shows that this coordinator is running. A probe takes no capacity, and is not counted as a request.
    /// Another coordinator also learns whether the executor is slow.
    pub(super) fn answer_probe(&self, requester: Requester, out: &mut Outbox) {
        if !requester.is_client() && self.updates.is_slow(&self.view.config.me, requester.since) {
            return requester.reply(Outcome::Failed(Failure::Overloaded), &self.view, out);
        }
        let receipt =
            Receipt { replicas: 0, durable: 0, fallbacks: 0, ring_version: self.view.ring_version() };
        requester.reply(
            executed(Vec::new(), receipt).map_or_else(Outcome::Failed, Outcome::Executed),
            &self.view,
            out,
        );
    }
}
