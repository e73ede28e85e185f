//! Decides how many operations of a batch run at once, and until when they may start.
//!
//! Invariant: like a whole request, no operation starts after a [stall](crate::stalls), since its client may
//! have given up.

use crate::cause::Cause;
use crate::http::problem::Problem;
use crate::http::stale_input;
use crate::store::Scope;
use anser_proto::Tick;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Most keys with a request in flight.
pub(super) const KEYS_MAX: usize = 256;
/// The time in which the operations must start, unless the request has a longer `timeout`.
const START_WITHIN: Duration = Duration::from_secs(10);

/// The limits on the start of a batch's remaining steps.
pub(super) struct Pace<'a> {
    scope: &'a Scope,
    stopping: &'a CancellationToken,
    start_by: Instant,
    /// The end of the last stall of the process before the batch.
    last_stall: Tick,
}

impl<'a> Pace<'a> {
    pub fn start(scope: &'a Scope, stopping: &'a CancellationToken) -> Pace<'a> {
        let start_by = Instant::now() + scope.timeout.unwrap_or_default().max(START_WITHIN);
        Pace { scope, stopping, start_by, last_stall: scope.store.sockets().detector().last_end() }
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Checks that a further step may start.
    pub fn check(&self) -> Result<(), Problem> {
        if self.scope.store.sockets().detector().last_end() != self.last_stall {
            return Err(stale_input::refusal());
        }
        if self.is_stopping() {
            let detail = "this node is stopping; nothing was changed; use another node";
            return Err(Problem::new(Cause::NotServing, detail));
        }
        if Instant::now() >= self.start_by {
            let detail =
                "the batch ran out of time; nothing was changed; send fewer operations, or raise `timeout`";
            return Err(Problem::new(Cause::TimedOut, detail));
        }
        Ok(())
    }
}
