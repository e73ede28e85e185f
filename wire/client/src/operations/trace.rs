//! Reports requests to the features `tracing` and `metrics`. Without them, this compiles to nothing.
//!
//! Invariant: keys and values are never recorded, since they are users' data.

#![cfg_attr(not(feature = "tracing"), allow(unused_variables))]

#[cfg(feature = "metrics")]
use crate::meter;
use crate::transport::peer::Peer;
use anser_model::KeyspaceName;
use anser_proto::client::Outcome;
use anser_proto::drivers::retry::{Attempt, OpError};

/// The span and the metrics of one request, over all its attempts.
pub(crate) struct TraceSpan {
    #[cfg(feature = "tracing")]
    span: tracing::Span,
    #[cfg(feature = "metrics")]
    timer: meter::RequestTimer,
}

impl TraceSpan {
    pub fn new(op: &'static str, keyspace: &KeyspaceName) -> TraceSpan {
        TraceSpan {
            #[cfg(feature = "metrics")]
            timer: meter::RequestTimer::start(op),
            #[cfg(feature = "tracing")]
            span: tracing::debug_span!(
                target: "anser_client",
                "request",
                op,
                keyspace = keyspace.as_str(),
                outcome = tracing::field::Empty,
            ),
        }
    }

    /// Runs `future` in the span.
    pub fn instrument<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        #[cfg(feature = "tracing")]
        let future = tracing::Instrument::instrument(future, self.span.clone());
        future
    }

    /// Records the outcome. Only that of a write can be unknown.
    pub fn finish(self, result: &Result<Outcome, OpError>, is_write: bool) {
        let outcome = match result {
            Ok(_) => "ok",
            Err(error) if is_write && error.maybe_applied => "unknown",
            Err(_) => "failed",
        };
        self.record(outcome);
    }

    /// Like [`finish`](Self::finish), for a read whose result is already converted.
    pub fn finish_read(self, is_ok: bool) {
        self.record(if is_ok { "ok" } else { "failed" });
    }

    fn record(self, outcome: &'static str) {
        #[cfg(feature = "tracing")]
        self.span.record("outcome", outcome);
        #[cfg(feature = "metrics")]
        self.timer.finish(outcome);
    }
}

/// Reports an attempt that did not succeed.
pub(crate) fn attempt(peer: &Peer, attempt: &Attempt) {
    #[cfg(any(feature = "metrics", feature = "tracing"))]
    if !matches!(attempt, Attempt::Done(_)) {
        #[cfg(feature = "metrics")]
        meter::count_failed_attempt();
        #[cfg(feature = "tracing")]
        tracing::debug!(target: "anser_client", node = %peer.address, reason = ?attempt, "attempt failed");
    }
}
