//! The read commands of an available keyspace: a get, whose reply is their results on the merged state.

use super::commands::executed;
use crate::quorum::get::ReplyForm;
use crate::quorum::operation::{Cx, Progress};
use crate::quorum::read::QuorumRead;
use alloc::vec::Vec;
use anser_model::KeyState;
use anser_model::types::operation::Command;
use anser_proto::client::{GetReceipt, Outcome};

/// Commands that only read.
#[derive(Debug)]
pub(crate) struct ReadCommands(pub Vec<Command>);

impl ReplyForm for ReadCommands {
    fn reply(&self, _: &QuorumRead, state: &KeyState, receipt: GetReceipt, cx: &mut Cx<'_>) -> Progress {
        let replies = state.read(&self.0, cx.now.wall_ms, cx.view.random.below(u64::MAX));
        executed(replies, receipt.into())
            .map_or_else(Progress::Failed, |reply| Progress::Done(Outcome::Executed(reply)))
    }
}
