//! The state machine of one request, over all its attempts and reissues.
//!
//! Invariants: a failed write is never applied (I-7), and a linearizable write (I-33) or an update (I-43)
//! takes effect at most once. So, once an attempt may have been applied:
//!
//! - an update ends, and every further attempt of another write is marked as a retry. A proposer may have
//!   forgotten the request ID, and then relies on that flag to refuse a duplicate;
//! - the write is never reissued under a new request ID;
//! - every error is unknown, except a failed condition, which a register records for all attempts.
//!
//! A write in doubt whose reply is [kept](RetryDriver::keep_reply) continues until its time ends, whatever
//! the state of the replicas (I-320).
//!
//! An attempt that was not sent, or that a node refused without effect, does not count. Marking its successor
//! as a retry would make a busy key's horizon refuse writes that were merely delayed by overload.
//!
//! The attempts over one [`RetryRoute`] form a *pass*. Only a reissued put and a scan page have several.

use super::keeping::ReplyKeeping;
use super::policy::RetryPolicy;
use super::{Attempt, Cause, OpError, RetryStep, patience};
use crate::client::{Failure, Outcome};
use crate::objection::Objection;
use crate::types::update::PROBE_PATIENCE;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::state::register::{ReplyConfirmation, Request};
use core::mem;
use core::time::Duration;

/// The longest time for the attempts of one request ID. Nodes refuse retries older than six minutes.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// Most reissues of a put. The first corrects a clock that runs ahead; the corrected timestamp may then be
/// behind the version that it must supersede.
const PUT_REISSUES_MAX: u32 = 2;
/// Most reissues of a linearizable write. A key's horizon can advance between two of them.
const LINEARIZABLE_REISSUES_MAX: u32 = 4;
/// Most refusals of its extension after which a request in doubt still keeps it.
const EXTENSION_REFUSALS_MAX: u8 = 3;
/// The payload for which a scan page's attempts allow time. A page reads many blocks, and may be throttled.
const PAGE_ALLOWANCE_BYTES: usize = 4 << 20;
/// The last pass of a page gets its timeout divided by this number, however late it starts. The program may
/// have blocked the runtime meanwhile, as in `anser scan | less`.
const PAGE_RESERVED_PARTS: u32 = 4;
/// The pause between two passes of a page.
const PAGE_PAUSE: Duration = Duration::from_millis(100);
/// A write in doubt is not prolonged for less time than this.
const PROLONGATION_MIN: Duration = Duration::from_millis(20);

/// Selects the retry rules of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryKind {
    /// A request without effect.
    Read,
    /// A scan page. Unlike a read, it retries an unavailable partition until the timeout, so that a long scan
    /// survives a restart or a move.
    Page,
    /// A scan page that is fetched ahead. It has one pass, since it is repeated in its turn.
    Prefetch,
    /// A put or delete in an available keyspace. Its request ID selects the minter, so a reissue is rerouted.
    Put,
    /// Commands that write in an available keyspace. They are sent again only after a refusal without effect,
    /// so an attempt gets all the remaining time.
    Update,
    /// A request in a linearizable keyspace. See [`AttemptLimits`](super::AttemptLimits).
    Linearizable,
}

/// The nodes that a request can try. The caller keeps the list, best first.
#[derive(Clone, Copy, Debug)]
pub struct RetryRoute {
    /// The number of nodes.
    pub candidates: usize,
    /// The first node's usual latency; zero if it is not known.
    pub latency: Duration,
}

impl RetryRoute {
    /// A route whose latency is not known.
    pub fn unmeasured(candidates: usize) -> RetryRoute {
        RetryRoute { candidates, latency: Duration::ZERO }
    }
}

/// The state of one request. Its methods take the time that has `elapsed` since the request's start.
#[derive(Debug)]
pub struct RetryDriver {
    kind: RetryKind,
    bytes: usize,
    timeout: Duration,
    pass: Pass,
    reissues: u32,
    /// The wait before the first attempt of a write that has just been reissued.
    delay: Option<Duration>,
    has_overdue: bool,
    probe_patience: Duration,
    refused: u64,
    /// Boxed, since most requests have none.
    keeping: Option<Box<ReplyKeeping>>,
    /// Whether the cluster's protocol version is too old for the extension of a request.
    is_extension_refused: bool,
    extension_refusals: u8,
}

/// The attempts over one route.
#[derive(Debug)]
struct Pass {
    policy: RetryPolicy,
    latency: Duration,
    /// Counted from the request's start.
    deadline: Duration,
    /// Whether another pass follows a temporary failure.
    is_repeatable: bool,
}

impl Pass {
    fn new(kind: RetryKind, bytes: usize, timeout: Duration, route: RetryRoute, elapsed: Duration) -> Pass {
        let RetryRoute { candidates, latency } = route;
        let mut policy = RetryPolicy::new(candidates, bytes).with_latency(latency);
        let mut left = timeout.saturating_sub(elapsed);
        let mut is_repeatable = false;
        match kind {
            RetryKind::Read | RetryKind::Put | RetryKind::Update => {}
            // A silent node can be left early, because its attempt stays open.
            RetryKind::Linearizable => policy = policy.with_first_attempt(patience::first_slice(latency)),
            RetryKind::Page | RetryKind::Prefetch => {
                // The earlier passes end before the reserved time, and the last pass gets all of it.
                let reserved = timeout / PAGE_RESERVED_PARTS;
                let is_last = left < reserved + PAGE_PAUSE;
                left = if is_last { reserved } else { left - reserved };
                is_repeatable = kind == RetryKind::Page && !is_last;
            }
        }
        Pass { policy, latency, deadline: elapsed + left.min(TIMEOUT_MAX), is_repeatable }
    }
}

impl RetryDriver {
    /// Starts a request with `bytes` of payload.
    pub fn new(kind: RetryKind, bytes: usize, timeout: Duration, route: RetryRoute) -> RetryDriver {
        let bytes =
            if matches!(kind, RetryKind::Page | RetryKind::Prefetch) { PAGE_ALLOWANCE_BYTES } else { bytes };
        RetryDriver {
            kind,
            bytes,
            timeout,
            pass: Pass::new(kind, bytes, timeout, route, Duration::ZERO),
            reissues: 0,
            delay: None,
            has_overdue: false,
            probe_patience: PROBE_PATIENCE,
            refused: 0,
            keeping: None,
            is_extension_refused: false,
            extension_refusals: 0,
        }
    }

    /// Has the register keep the reply of a linearizable write, for a caller that may ask for the time
    /// `asking`. The attempts also carry `confirmations` of the key's earlier replies.
    ///
    /// The caller must pass each attempt to [`RetryDriver::extend`], and must
    /// [take the confirmations](RetryDriver::take_confirmations) however the request ends.
    pub fn keep_reply(&mut self, asking: Duration, confirmations: Vec<ReplyConfirmation>) {
        assert!(self.kind == RetryKind::Linearizable, "only a register keeps replies");
        self.keeping = Some(Box::new(ReplyKeeping::new(asking, confirmations)));
    }

    /// Completes the extension of the next attempt, or removes it if the cluster has refused it.
    pub fn extend(&mut self, request: &mut Request) {
        if self.is_extension_refused {
            request.remove_extension();
        } else if let Some(keeping) = &mut self.keeping {
            keeping.extend(request);
        }
    }

    /// The confirmations that the caller owes once the request has ended or is abandoned.
    pub fn take_confirmations(&mut self) -> Vec<ReplyConfirmation> {
        let maybe_applied = self.error().maybe_applied;
        self.keeping.take().map_or(Vec::new(), |mut keeping| keeping.take_confirmations(maybe_applied))
    }

    /// Whether the request is in doubt, and a further attempt can learn its outcome however late it comes.
    pub fn awaits_kept_reply(&self) -> bool {
        let error = self.error();
        let is_temporary = match &error.cause {
            Cause::Denied(failure) => {
                matches!(failure, Failure::BadClock { .. } | Failure::DiskFull) || failure.is_full_keyspace()
            }
            _ => true,
        };
        self.keeping.is_some() && !self.is_extension_refused && error.maybe_applied && is_temporary
    }

    /// Decides the next step, given a random `jitter` from 0 to 1.
    pub fn next(&mut self, elapsed: Duration, jitter: f64) -> RetryStep {
        let left = self.left(elapsed);
        if let Some(keeping) = &mut self.keeping
            && let Some(node_ms) = keeping.take_restamp_ms()
        {
            return RetryStep::Restamp { node_ms };
        }
        // A reissued write first waits until the nodes accept its new timestamp. A put also needs a new
        // route, since its new request ID may select another minter.
        match self.delay.take() {
            Some(delay) if self.kind != RetryKind::Put => return RetryStep::Wait(delay.min(left)),
            Some(delay) if delay < left => return RetryStep::Reroute(delay),
            Some(_) => return RetryStep::GiveUp(self.error().clone()),
            None => {}
        }
        match self.pass.policy.next(left, jitter) {
            // An update is never repeated after a timeout, so it keeps no time for a further attempt.
            RetryStep::Try { candidate, retry, .. } if self.kind == RetryKind::Update => {
                RetryStep::Try { candidate, slice: left, retry }
            }
            RetryStep::GiveUp(error) if self.awaits_kept_reply() && left >= PROLONGATION_MIN => {
                // The new timestamp follows the backoff, or a busy key's horizon would pass it meanwhile.
                if let (Cause::Denied(Failure::BadClock { node_ms }), Some(keeping)) =
                    (error.cause, &mut self.keeping)
                {
                    keeping.restamp_ms = Some(node_ms);
                }
                self.pass.policy.resume_after_backoff(left, jitter)
            }
            RetryStep::GiveUp(error) => self.recover(error, left),
            step => step,
        }
    }

    /// Decides whether the request continues although its attempts have ended with `error`.
    fn recover(&mut self, error: OpError, left: Duration) -> RetryStep {
        let has_reissue = match self.kind {
            // Even without time left, since the reissue corrects the caller's clock.
            RetryKind::Put => self.reissues < PUT_REISSUES_MAX,
            RetryKind::Linearizable => self.reissues < LINEARIZABLE_REISSUES_MAX && !left.is_zero(),
            RetryKind::Read | RetryKind::Page | RetryKind::Prefetch | RetryKind::Update => false,
        };
        // Nodes recognize a duplicate only by its request ID. Under a new ID, a write in doubt could take
        // effect twice.
        let may_reissue = has_reissue && !error.maybe_applied;
        // An attempt that is still open may yet report the outcome. It is awaited once, and without a result
        // the next call continues below.
        if mem::take(&mut self.has_overdue) {
            return RetryStep::AwaitOverdue(patience::overdue_wait(self.pass.latency).min(left));
        }
        let is_temporary = !matches!(error.cause, Cause::Denied(_));
        match error.cause {
            // These two refusals concern only the timestamp, which a reissue replaces.
            Cause::Denied(Failure::BadClock { node_ms }) if may_reissue => self.reissue(Some(node_ms)),
            Cause::Denied(Failure::TooOld) if may_reissue => self.reissue(None),
            _ if is_temporary && self.pass.is_repeatable => RetryStep::Reroute(PAGE_PAUSE),
            _ => RetryStep::GiveUp(error),
        }
    }

    fn reissue(&mut self, node_ms: Option<u64>) -> RetryStep {
        self.reissues += 1;
        match self.kind {
            // Even a delay of zero makes the next step a reroute, which starts a new pass.
            RetryKind::Put => self.delay = Some(Duration::ZERO),
            // A linearizable write continues its pass at the node that has refused it.
            _ => self.pass.policy.resume(),
        }
        RetryStep::Reissue { node_ms }
    }

    /// After [`RetryStep::GiveUp`], lets a linearizable write in doubt continue under its request ID for
    /// `time`. Returns false for any other request, and if a further attempt cannot learn the outcome.
    pub fn prolong(&mut self, time: Duration, elapsed: Duration) -> bool {
        let keeping = self.keeping.as_ref().filter(|_| self.awaits_kept_reply());
        // The request ID stays the same, so its time limit covers all prolongations together.
        let time = time.min(keeping.map_or(TIMEOUT_MAX, |keeping| keeping.asking()).saturating_sub(elapsed));
        let error = self.error();
        let is_in_doubt = self.kind == RetryKind::Linearizable && error.maybe_applied;
        // A denial holds on every node, so a further attempt would only be denied again.
        let is_denied = matches!(error.cause, Cause::Denied(_)) && keeping.is_none();
        if !is_in_doubt || is_denied || time < PROLONGATION_MIN {
            return false;
        }
        self.pass.deadline = elapsed + time;
        self.pass.policy.resume();
        true
    }

    /// After [`RetryStep::Reissue`] or [`RetryStep::Restamp`], reports that nodes will accept the new
    /// timestamp only after `delay`.
    pub fn delay_reissue(&mut self, delay: Duration) {
        self.delay = Some(delay);
    }

    /// After [`RetryStep::Reroute`], starts a pass over the new candidates.
    ///
    /// # Panics
    /// If the request is a write that may have been applied, which a new pass would forget.
    pub fn reroute(&mut self, route: RetryRoute, elapsed: Duration) {
        assert!(self.kind == RetryKind::Page || !self.error().maybe_applied, "a write in doubt was rerouted");
        self.pass = Pass::new(self.kind, self.bytes, self.timeout, route, elapsed);
    }

    /// Records the result of an attempt. Returns the outcome if the request succeeded.
    pub fn record(&mut self, attempt: Attempt) -> Option<Outcome> {
        if let Some(keeping) = &mut self.keeping {
            keeping.is_in_flight = false;
            keeping.is_decided = attempt.is_decided() && !self.is_extension_refused;
        }
        match attempt {
            Attempt::Denied(Failure::Declined(Objection::ExtensionUnsupported))
                if !self.is_extension_refused =>
            {
                // A new timestamp shows that the cluster has been upgraded, and that this node is behind.
                // Without its extension, such an attempt could pass a horizon that covers the first one.
                if self.keeping.as_ref().is_some_and(|keeping| keeping.is_restamped()) {
                    return self.record(Attempt::NotReady);
                }
                // A node that has just joined may be behind too, so a request in doubt first asks the others.
                if self.error().maybe_applied && self.extension_refusals < EXTENSION_REFUSALS_MAX {
                    self.extension_refusals += 1;
                    return self.record(Attempt::NotReady);
                }
                self.is_extension_refused = true;
                return None;
            }
            Attempt::Denied(Failure::Declined(Objection::NoRoomForAnyAttempt)) => {
                self.pass.policy.exclude_earlier_attempts();
                return self.pass.policy.record(Attempt::Denied(Failure::DiskFull));
            }
            // A node with an outdated ring or grant must not end the search for the only copy of a reply.
            Attempt::Denied(Failure::UnknownKeyspace | Failure::NotLinearizable | Failure::NotAllowed)
                if self.awaits_kept_reply() =>
            {
                return self.record(Attempt::NotReady);
            }
            Attempt::Overloaded | Attempt::NotReady => self.refused = self.refused.saturating_add(1),
            // An update is not idempotent: a second attempt could apply an increment twice.
            Attempt::Unknown { .. } if self.kind == RetryKind::Update => self.pass.policy.stop(),
            // A retry could be acknowledged, although the write stays hidden (I-367).
            Attempt::Unknown { .. } if attempt.is_hidden() => self.pass.policy.stop(),
            // A register gives all attempts of a request the same result. A failed condition therefore proves
            // that the unconfirmed attempts have no effect either.
            _ if self.kind == RetryKind::Linearizable && attempt.is_decided() => {
                self.pass.policy.exclude_earlier_attempts();
            }
            _ => {}
        }
        self.pass.policy.record(attempt)
    }

    /// Records that an attempt has waited for a slot of the client's
    /// [limit](crate::drivers::overload::ConcurrencyLimit), and has got one. After a refusal, the request is
    /// then repeated until shortly before its timeout.
    pub fn record_queued(&mut self) {
        self.pass.policy.record_queued();
    }

    /// Records that an attempt of a linearizable request has timed out, but stays open. The caller records
    /// its late reply only if that is [decided](Attempt::is_decided).
    pub fn record_overdue(&mut self) {
        self.has_overdue = true;
        self.record(Attempt::TIMED_OUT);
    }

    /// The timeout of a [probe](crate::types::update::needs_probe) of a node with this usual latency.
    pub fn probe_timeout(&self, latency: Duration) -> Duration {
        self.probe_patience + latency
    }

    /// Checks the reply to a probe. Each silent node doubles the timeout of later probes, so that distant or
    /// slow nodes are eventually used.
    ///
    /// # Errors
    /// The result to record instead of sending the update.
    pub fn check_probe(&mut self, probe: Attempt) -> Result<(), Attempt> {
        match probe {
            Attempt::Done(_) => Ok(()),
            Attempt::Unknown { .. } => {
                self.probe_patience = (self.probe_patience * 2).min(TIMEOUT_MAX);
                // Only the probe was sent, so the update can still go to another node.
                Err(Attempt::NotSent)
            }
            refusal => Err(refusal),
        }
    }

    /// The time that remains for the current pass.
    pub fn left(&self, elapsed: Duration) -> Duration {
        self.pass.deadline.saturating_sub(elapsed)
    }

    /// The error of a request that its caller abandons between two attempts.
    pub fn error(&self) -> &OpError {
        self.pass.policy.error()
    }

    /// The number of attempts that were refused as overloaded or not ready.
    pub fn refused(&self) -> u64 {
        self.refused
    }
}

#[cfg(test)]
mod tests;
