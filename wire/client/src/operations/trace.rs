//! The spans and events of the feature `tracing`. Without it, these functions compile to nothing.
//!
//! Invariant: keys and values are never recorded, since they are users' data.

#![cfg_attr(not(feature = "tracing"), allow(unused_variables))]

use crate::transport::peer::Peer;
use anser_model::KeyspaceName;
use anser_proto::client::Outcome;
use anser_proto::retry::{Attempt, OpError};

/// The span of one get, put or delete, over all its attempts.
pub(crate) struct TraceSpan(#[cfg(feature = "tracing")] tracing::Span);

impl TraceSpan {
    pub fn new(op: &'static str, keyspace: &KeyspaceName) -> TraceSpan {
        TraceSpan(
            #[cfg(feature = "tracing")]
            tracing::debug_span!(
                target: "anser_client",
                "request",
                op,
                keyspace = keyspace.as_str(),
                outcome = tracing::field::Empty,
            ),
        )
    }

    /// Runs `future` in the span.
    pub fn instrument<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        #[cfg(feature = "tracing")]
        let future = tracing::Instrument::instrument(future, self.0.clone());
        future
    }

    /// Records the outcome. Only that of a write can be unknown.
    pub fn finish(&self, result: &Result<Outcome, OpError>, is_write: bool) {
        #[cfg(feature = "tracing")]
        self.0.record(
            "outcome",
            match result {
                Ok(_) => "ok",
                Err(error) if is_write && error.maybe_applied => "unknown",
                Err(_) => "failed",
            },
        );
    }
}

/// Reports an attempt that did not succeed.
pub(crate) fn attempt(peer: &Peer, attempt: &Attempt) {
    #[cfg(feature = "tracing")]
    if !matches!(attempt, Attempt::Done(_)) {
        tracing::debug!(target: "anser_client", node = %peer.address, reason = ?attempt, "attempt failed");
    }
}
