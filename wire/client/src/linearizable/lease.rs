//! Leases: locks that expire unless their holder renews them.
//!
//! A lease is a key with a TTL, written only under conditions. Invariant: a [`Lease`] reports remaining time
//! only while its key cannot have expired. That time runs on the local monotonic clock from *before* the last
//! acknowledged write was sent, less a margin for the nodes' clocks. An unknown outcome never extends it.

mod acquire;
mod claim;

pub use acquire::LeaseRequest;
pub use claim::Holder;

use super::{Command, Revision};
use crate::error::{Error, ErrorKind, Result};
use claim::{Claim, Terms};
use futures_util::future::{Either, select};
use std::fmt;
use std::pin::pin;
use std::time::{Duration, Instant};

/// Most conditional writes in one call. Each after the first resolves an unknown outcome or a lost race.
const WRITES_MAX: u32 = 4;
/// [`Lease::hold`] renews after this fraction of the validity, which leaves the rest for failover.
const RENEW_AFTER_PARTS: u32 = 3;
/// The pause of [`Lease::hold`] after a renewal that did not succeed.
const RENEW_PAUSE: Duration = Duration::from_millis(50);

/// An acquired lease. Created by [`KeyspaceHandle::lease`](crate::KeyspaceHandle::lease).
///
/// A process can be paused between checking [`remaining`](Lease::remaining) and acting on it. If two holders
/// must never both write to a resource, send the [`token`](Lease::token) with each write, and make the
/// resource refuse tokens below the highest that it has seen.
///
/// Dropping a lease sends nothing: it expires after its TTL.
#[must_use = "a lease expires unless it is renewed"]
pub struct Lease {
    terms: Terms,
    /// The value that renewals write.
    claim: Claim,
    token: Revision,
    /// The key's last known revision; `None` once the lease is lost.
    revision: Option<Revision>,
    /// An instant before the last acknowledged write was sent.
    since: Instant,
}

impl Lease {
    /// The fencing token. It stays the same across renewals, and every later holder of the key gets a greater
    /// one.
    pub fn token(&self) -> Revision {
        self.token
    }

    /// How long the lease is certainly still held; zero if it may have expired. This sends no request.
    ///
    /// On some systems, including Linux, the monotonic clock stops while the machine is suspended.
    pub fn remaining(&self) -> Duration {
        self.revision.map_or(Duration::ZERO, |_| self.terms.validity().saturating_sub(self.since.elapsed()))
    }

    /// Restarts the TTL. It can succeed even if no time [remains](Lease::remaining), but only if the key has
    /// not expired, so the lease was held throughout.
    ///
    /// # Errors
    /// [`ErrorKind::LeaseLost`] if the lease has expired or was removed. After any other error, an unknown
    /// outcome included, or a cancellation, the remaining time is unchanged and the call is safe to repeat.
    pub async fn renew(&mut self) -> Result<()> {
        self.change(self.terms.put(&self.claim)?).await
    }

    /// Gives the lease up, so that the next holder need not wait for its expiry. Succeeds if it was already
    /// lost, and never affects another holder.
    ///
    /// # Errors
    /// Those of a write. The lease then expires after its TTL.
    pub async fn release(mut self) -> Result<()> {
        match self.change(Command::delete()).await {
            Err(error) if error.kind() == ErrorKind::LeaseLost => Ok(()),
            result => result,
        }
    }

    /// Runs `work` and renews the lease until it ends. The lease is still held afterwards.
    ///
    /// Renewals run in the caller's task, so `work` must not block its thread.
    ///
    /// # Errors
    /// [`ErrorKind::LeaseLost`] once no time remains, or the error of a renewal that cannot succeed. `work`
    /// is dropped in both cases.
    pub async fn hold<F: IntoFuture>(&mut self, work: F) -> Result<F::Output> {
        match select(pin!(self.keep_renewing()), pin!(work.into_future())).await {
            Either::Left((error, _)) => Err(error),
            Either::Right((output, _)) => Ok(output),
        }
    }

    /// Returns only when the lease can no longer be relied on.
    async fn keep_renewing(&mut self) -> Error {
        let interval = self.terms.validity() / RENEW_AFTER_PARTS;
        let mut pause = Duration::ZERO;
        while !self.remaining().is_zero() {
            let due = interval.saturating_sub(self.since.elapsed());
            tokio::time::sleep(due.max(pause).min(self.remaining())).await;
            if self.remaining().is_zero() {
                break;
            }
            pause = match tokio::time::timeout(self.remaining(), self.renew()).await {
                Ok(Ok(())) | Err(_) => Duration::ZERO,
                Ok(Err(error)) if error.is_retryable() || error.is_unknown() => RENEW_PAUSE,
                Ok(Err(error)) => return error,
            };
        }
        self.terms.lost("was not renewed in time")
    }

    /// Applies a put or delete if the key still holds this lease.
    async fn change(&mut self, command: Command) -> Result<()> {
        for _ in 0..WRITES_MAX {
            let revision = self.revision.ok_or_else(|| self.terms.lost("has expired or was removed"))?;
            let sent = Instant::now();
            match self.terms.write(command.clone().if_revision(revision)).await {
                Ok(revision) => {
                    self.revision = revision;
                    self.since = sent;
                    return Ok(());
                }
                Err(error) if error.kind() != ErrorKind::ConditionFailed => return Err(error),
                Err(error) if error.current_revision().is_none() => {
                    self.revision = None;
                    continue;
                }
                Err(_) => {}
            }
            // An unacknowledged renewal may have changed the revision. Only renewals write a claim with the
            // token, each over its predecessor, so finding one proves that the lease was never lost.
            self.revision = match self.terms.read().await {
                Ok(found) => found.filter(|(claim, _)| *claim == self.claim).map(|(_, revision)| revision),
                Err(error) if error.kind() == ErrorKind::Decode => None,
                Err(error) => return Err(error),
            };
        }
        Err(self.terms.contended())
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("token", &self.token)
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}
