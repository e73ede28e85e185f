//! Builds the reply or the failure of a put.
//!
//! Invariant (I-7): a put is *failed* only if no attempt may have minted.

use super::PutOperation;
use super::minters::{Minters, PutSender};
use crate::quorum::failure::is_definite_for_retries;
use crate::quorum::operation::{Cx, Progress};
use crate::quorum::view::View;
use alloc::string::String;
use anser_model::state::Supersedes;
use anser_model::{KeyState, Token};
use anser_proto::client::{Failure, Outcome, PutReply};

impl<M: Minters> PutOperation<M> {
    /// Ends the put if its quorum write has ended.
    pub fn after_write(&self, progress: Progress<()>, cx: &mut Cx<'_>) -> Progress {
        progress.and_then(|()| match self.context(cx.view) {
            Some(_) if self.is_retried() && self.is_hidden(cx) => {
                Progress::Failed(self.write.hidden(cx.view))
            }
            Some(context) => {
                Progress::Done(Outcome::Put(PutReply { context, receipt: self.write.receipt() }))
            }
            None => Progress::Failed(self.failure(cx.view)),
        })
    }

    /// Whether a timestamp of the state hides the write. A minter with a wrong clock does not notice that.
    #[cold]
    fn is_hidden(&self, cx: &Cx<'_>) -> bool {
        let state = self.write.state().and_then(|state| KeyState::decode_without_values(state).ok());
        let drift_ms = cx.view.config.max_drift_ms;
        state.is_some_and(|state| state.newest().is_far_ahead(self.request.issued, cx.now.wall_ms, drift_ms))
    }

    /// The token with which the client's next write supersedes this one.
    fn context(&self, view: &mut View) -> Option<String> {
        if self.minters.sender().is_none() || self.seen == Supersedes::Ordered {
            return Some(String::new());
        }
        let state = KeyState::decode_without_values(self.write.state()?).ok()?;
        view.learn_stamp(state.newest());
        let mac_key = view.ring.as_ref()?.record().mac_keys.first()?;
        let token = Token::of_write(&state, &self.request.rid);
        Some(token.seal(mac_key, self.keyspace, &self.request.key))
    }

    /// The failure to report. Every failure before minting passes through `failure_or`, which enforces I-7;
    /// the quorum write reports only *unknown*.
    pub(super) fn failure(&self, view: &View) -> Failure {
        self.failure_or(self.minting.failure().unwrap_or_else(|| view.unavailable(self.write.plan())))
    }

    pub(super) fn failure_or(&self, failure: Failure) -> Failure {
        let open = self.is_minted() || self.minting.may_have_minted();
        // A large state loads slowly, so the forwarding coordinator often tries a second minter. It tracks
        // the earlier attempts itself, and can report a definite refusal only if each minter reports one.
        let is_forwarded = self.minters.sender() == Some(PutSender::Coordinator);
        let is_forwarded_refusal = is_forwarded && failure == Failure::TooManySiblings;
        if open || (self.request.retry && !is_definite_for_retries(&failure) && !is_forwarded_refusal) {
            return self.write.unknown_with(self.remote_acks);
        }
        failure
    }
}
