//! A get: a [`QuorumRead`], and the reply that its merged state gives.
//!
//! The reply has all concurrent versions, the *siblings*, and a context token. A put with that token
//! supersedes exactly those versions.

use crate::quorum::failure::count_u32;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::{QuorumRead, ReadResult};
use crate::quorum::read_budget::ReadCharge;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::{KeyState, Token};
use anser_proto::client::{Failure, GetReceipt, GetReply, Outcome, ShownVersion};
use anser_proto::objection::Objection;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Tick};

/// The form in which a get returns a key's state.
pub(crate) trait ReplyForm: core::fmt::Debug + Send {
    fn reply(&self, read: &QuorumRead, state: &KeyState, receipt: GetReceipt, cx: &mut Cx<'_>) -> Progress;
}

/// The form of a plain get: the versions, and their context.
#[derive(Debug)]
pub(crate) struct Versions;

impl ReplyForm for Versions {
    fn reply(&self, read: &QuorumRead, state: &KeyState, receipt: GetReceipt, cx: &mut Cx<'_>) -> Progress {
        let mac_key = cx.view.ring.as_ref().and_then(|ring| ring.record().mac_keys.first());
        let Some(mac_key) = mac_key else { return Progress::Failed(Failure::NotReady) };
        let versions = shown(state, cx.now.wall_ms);
        if !versions.is_empty() {
            cx.out.count(Count::Siblings(count_u32(versions.len())));
        }
        // Sealed, since a forged context could supersede versions that nobody has seen.
        let context = Token::seal_read(state, cx.now.wall_ms, mac_key, read.keyspace(), read.key());
        Progress::Done(Outcome::Get(GetReply { versions, context, receipt }))
    }
}

/// A get in flight.
#[derive(Debug)]
pub(crate) struct GetOperation<F> {
    read: QuorumRead,
    form: F,
    charge: ReadCharge,
}

impl<F: ReplyForm> GetOperation<F> {
    /// Sends the first requests.
    #[inline]
    pub fn start(read: QuorumRead, form: F, cx: &mut Cx<'_>) -> (Box<Self>, Progress) {
        let mut get = Box::new(GetOperation { read, form, charge: ReadCharge::default() });
        let progress = get.read.begin(cx);
        let progress = progress.and_then(|read| get.reply(read, cx));
        (get, progress)
    }

    fn reply(&self, ReadResult { state, receipt, .. }: ReadResult, cx: &mut Cx<'_>) -> Progress {
        // Fallback nodes hold only recent writes. They cannot prove that the key does not exist, and have
        // only a part of a counter or collection.
        if receipt.answered == 0 && (state.has_cells() || !state.is_visible(cx.now.wall_ms)) {
            return Progress::Failed(self.read.failure_without_replica(cx.view));
        }
        // The reply carries the clock, so the client stamps its next write after these versions.
        cx.view.learn_stamp(state.newest());
        self.form.reply(&self.read, &state, receipt, cx)
    }
}

impl<F: ReplyForm> OpMachine for GetOperation<F> {
    fn wakes_at(&self) -> Tick {
        self.read.wakes_at()
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let state_bytes = match &input {
            Input::Answer(_, _, Body::Replicated(ReplicaReply::State { state, .. })) => state.len(),
            _ => 0,
        };
        let progress = self.read.on(input, cx);
        // A large state stays in memory while the read waits for further replicas.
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
