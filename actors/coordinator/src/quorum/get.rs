//! A get, or a request of read commands: a [`QuorumRead`], and the reply that its state gives.

use crate::quorum::failure::count_u32;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::{QuorumRead, ReadResult};
use crate::quorum::read_budget::ReadCharge;
use crate::types::commands::executed;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::types::operation::Command;
use anser_model::{KeyState, Token};
use anser_proto::client::{Failure, GetReceipt, GetReply, Outcome, ShownVersion};
use anser_proto::objection::Objection;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Tick};

/// A get in flight.
#[derive(Debug)]
pub(crate) struct GetOperation {
    read: QuorumRead,
    /// The commands to evaluate on the state; `None` to return its versions.
    commands: Option<Vec<Command>>,
    charge: ReadCharge,
}

impl GetOperation {
    /// Sends the first requests.
    pub fn start(
        mut read: QuorumRead,
        commands: Option<Vec<Command>>,
        cx: &mut Cx<'_>,
    ) -> (GetOperation, Progress) {
        let progress = read.begin(cx);
        let get = GetOperation { read, commands, charge: ReadCharge::default() };
        let progress = progress.and_then(|read| get.reply(read, cx));
        (get, progress)
    }

    fn reply(&self, ReadResult { state, receipt, .. }: ReadResult, cx: &mut Cx<'_>) -> Progress {
        let now_ms = cx.now.wall_ms;
        // Fallback nodes hold only recent writes. They cannot prove that the key does not exist, and have
        // only a part of a counter or collection.
        if receipt.answered == 0 && (state.has_cells() || !state.is_visible(now_ms)) {
            return Progress::Failed(self.read.failure_without_replica(cx.view));
        }
        cx.view.learn_stamp(state.newest());
        let Some(commands) = &self.commands else { return self.versions(&state, receipt, cx) };
        let replies = state.read(commands, now_ms, cx.view.random.below(u64::MAX));
        executed(replies, receipt.into())
            .map_or_else(Progress::Failed, |it| Progress::Done(Outcome::Executed(it)))
    }

    fn versions(&self, state: &KeyState, receipt: GetReceipt, cx: &mut Cx<'_>) -> Progress {
        let mac_key = cx.view.ring.as_ref().and_then(|ring| ring.record().mac_keys.first());
        let Some(mac_key) = mac_key else { return Progress::Failed(Failure::NotReady) };
        let versions = shown(state, cx.now.wall_ms);
        if !versions.is_empty() {
            cx.out.count(Count::Siblings(count_u32(versions.len())));
        }
        let token = Token::of_read(state, cx.now.wall_ms);
        let context = token.seal(mac_key, self.read.keyspace(), self.read.key());
        Progress::Done(Outcome::Get(GetReply { versions, context, receipt }))
    }
}

impl OpMachine for GetOperation {
    fn wakes_at(&self) -> Tick {
        self.read.wakes_at()
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let state_bytes = match &input {
            Input::Answer(_, _, Body::Replicated(ReplicaReply::State { state, .. })) => state.len(),
            _ => 0,
        };
        let progress = self.read.on(input, cx);
        let is_waiting = matches!(progress, Progress::Wait);
        if is_waiting && !cx.view.read_budget.try_charge(&mut self.charge, state_bytes) {
            return Progress::Failed(Failure::Overloaded);
        }
        match progress.and_then(|read| self.reply(read, cx)) {
            Progress::Failed(Failure::Unknown { .. } | Failure::Unavailable { .. })
                if self.read.is_blocked_by_damage(cx.view) =>
            {
                Progress::Failed(Objection::DamagedKey.into())
            }
            progress => progress,
        }
    }
}

/// The versions that a get or a scan returns for a state. Counters and collections are rendered.
pub(crate) fn shown(state: &KeyState, now_ms: u64) -> Vec<ShownVersion> {
    let version = |shown: anser_model::state::ShownValue| ShownVersion {
        value: shown.value,
        dot: shown.dot,
        written_at_ms: shown.written_at_ms,
        expires_at_ms: shown.expires_at_ms,
    };
    state.shown(now_ms).into_iter().map(version).collect()
}
