//! The time for which the gateway asks again for the outcome of a linearizable write.
//!
//! A write that got no answer may have been applied, and a pop may then have taken a job. Its key's register
//! remembers the result, so a repetition under the same request ID either returns that or runs the write. A
//! reply that the register keeps is asked for as long as a client waits for it.

use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// The longest wait of one command for slow replicas, or for long locks. A large batch gets no further time
/// after 120 s.
pub(crate) const DELAY_WAIT_MAX: Duration = Duration::from_secs(150);

/// How long after the latest start of its command a write is repeated. With the default `max_wait`, the reply
/// then precedes the 5 s timeout of common libraries, which would send the command a second time.
pub(crate) const PERSISTENCE: Duration = Duration::from_millis(2500);
/// How long after its last ordinary attempt a request is in overtime. This covers the transfer of its data.
const OVERTIME_AFTER: Duration = Duration::from_secs(5);

/// What a connection shows about its client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientPresence {
    /// It may have left.
    Unknown,
    /// It is connected, so a request that [may run late](super::may_run_late) may outwait slow replicas.
    Connected,
    /// It certainly has not given up, so any request may outwait those, and a long lock.
    Waiting,
}

/// Whether a linearizable key keeps the reply to a write. That gives the write a definite result after any
/// outage, and may cost a round for the confirmation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeepReply {
    /// The sender knows that the reply is not needed, although the commands may suggest that.
    Never,
    /// The commands decide.
    IfNeeded,
    /// The client cannot cope with an unknown outcome.
    Always,
}

/// The limits on the repetitions of a write in doubt. Its first attempt has its usual time in any case.
#[derive(Clone, Copy)]
pub(crate) struct Persistence<'a> {
    /// The end of the last attempt, without the time for the write's data.
    pub until: Instant,
    /// No attempt follows once this is cancelled.
    pub abandoned: Option<&'a CancellationToken>,
    /// Tells whether a client is still connected. While one is, the other limits do not apply to a request
    /// whose reply is kept.
    pub has_client: Option<&'a dyn Fn() -> bool>,
    /// `None` unless the request is that of one Redis connection.
    pub presence: Option<&'a dyn Fn() -> ClientPresence>,
    pub keep_reply: KeepReply,
    /// Whether `has_client` also prolongs a request whose reply is not kept, for as long as nodes accept its
    /// request ID.
    pub is_patient: bool,
    /// Whether the write stores data that its client has just removed, and so may use the room for moves.
    pub is_move: bool,
    /// Whether the write undoes a removal that was authorized. It then outlasts the password or certificate.
    pub is_settling: bool,
}

impl Persistence<'_> {
    /// The limits for a command that must start by `start_by`.
    pub(crate) fn after(start_by: Instant) -> Persistence<'static> {
        Persistence::until(start_by + PERSISTENCE)
    }

    /// The limits for a write whose last attempt ends at `until`.
    pub(crate) fn until(until: Instant) -> Persistence<'static> {
        Persistence {
            until,
            abandoned: None,
            has_client: None,
            presence: None,
            keep_reply: KeepReply::IfNeeded,
            is_patient: false,
            is_move: false,
            is_settling: false,
        }
    }

    /// Like [`Persistence::after`], but the write is also repeated for as long as `is_awaited` holds.
    pub(crate) fn patient(start_by: Instant, is_awaited: &dyn Fn() -> bool) -> Persistence<'_> {
        Persistence { has_client: Some(is_awaited), is_patient: true, ..Persistence::after(start_by) }
    }

    /// Awaits a request, and calls `release` if that outlasts these limits. A request whose reply is kept can
    /// wait for days, and must not hold the resources that the requests for healthy keys need.
    pub(crate) async fn release_in_overtime<T>(
        self,
        release: impl FnOnce(),
        request: impl Future<Output = T>,
    ) -> T {
        let mut request = pin!(request);
        if let Ok(result) = timeout_at(self.until + OVERTIME_AFTER, request.as_mut()).await {
            return result;
        }
        release();
        request.await
    }

    pub(super) fn is_awaited(self) -> bool {
        self.has_client.is_some_and(|has_client| has_client())
    }

    pub(super) fn is_abandoned(self) -> bool {
        self.abandoned.is_some_and(CancellationToken::is_cancelled)
            || (self.is_patient && Instant::now() >= self.until && !self.is_awaited())
    }
}
