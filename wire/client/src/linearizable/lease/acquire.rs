//! Acquires a lease.
//!
//! A contender reads the key first, so waiting costs no writes. If it finds its own claim, an earlier write
//! with an unknown outcome took effect at an unknown time. It then overwrites that claim, which starts the
//! TTL at a known one.

use super::claim::{Claim, Terms};
use super::{Lease, WRITES_MAX};
use crate::codec::{Codec, IntoBytes};
use crate::error::{Error, ErrorKind, Result};
use crate::handle::{HandleCore, KeyspaceHandle};
use anser_model::{Key, backoff};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The default margin is this fraction of the TTL.
const MARGIN_PARTS: u32 = 5;
/// The first and the longest interval at which a waiting contender reads the key.
const POLL_FIRST_MS: u64 = 10;
const POLL_MAX_MS: u64 = 250;

/// The options of a lease that is yet to be acquired. Created by [`KeyspaceHandle::lease`].
#[derive(Clone)]
#[must_use = "a lease is not acquired until `acquire` or `try_acquire` is awaited"]
pub struct LeaseRequest {
    target: Arc<HandleCore>,
    key: Result<Key>,
    ttl: Duration,
    margin: Duration,
    holder: String,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Describes a lease on a key of a linearizable keyspace: a lock that expires `ttl` after its last
    /// renewal. Do not write the key in any other way. Each read and write has the handle's timeout.
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// # async fn compact(_: anser_client::Revision) {}
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let request = db.keyspace("locks").lease("compaction", Duration::from_secs(10)).holder("worker-3");
    /// if let Some(mut lease) = request.try_acquire().await? {
    ///     let token = lease.token();
    ///     lease.hold(compact(token)).await?;
    ///     lease.release().await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub fn lease(&self, key: impl IntoBytes, ttl: Duration) -> LeaseRequest {
        let target = Arc::clone(&self.target);
        let key = Key::new(key.into_bytes()).map_err(Error::from);
        LeaseRequest { target, key, ttl, margin: ttl / MARGIN_PARTS, holder: String::new() }
    }
}

impl LeaseRequest {
    /// Sets the name that [`KeyspaceHandle::lease_holder`] reports. It need not be unique.
    pub fn holder(self, name: impl Into<String>) -> LeaseRequest {
        LeaseRequest { holder: name.into(), ..self }
    }

    /// Sets how long before the end of the TTL the holder stops relying on the lease. It must exceed the skew
    /// between the nodes' clocks. The default is a fifth of the TTL.
    pub fn margin(self, margin: Duration) -> LeaseRequest {
        LeaseRequest { margin, ..self }
    }

    /// Acquires the lease, or returns `None` if it is held.
    ///
    /// # Errors
    /// Those of a read and a write. [`ErrorKind::NotLinearizable`] in an available keyspace,
    /// [`ErrorKind::Decode`] if the key holds another kind of value, and [`ErrorKind::InvalidInput`] unless
    /// the TTL exceeds the margin. After an unknown outcome or a cancellation the caller does not hold the
    /// lease, but the key may be taken for one TTL.
    pub async fn try_acquire(&self) -> Result<Option<Lease>> {
        self.contender()?.try_acquire().await
    }

    /// Waits until the lease is free, and acquires it. Temporary errors do not end the wait. Contenders are
    /// not served in order. The last read or write may outlast `wait_max`.
    ///
    /// # Errors
    /// [`ErrorKind::Contended`] if the lease is still held after `wait_max`, and those of
    /// [`try_acquire`](Self::try_acquire).
    pub async fn acquire(&self, wait_max: Duration) -> Result<Lease> {
        let mut contender = self.contender()?;
        let started = Instant::now();
        let mut random = self.target.client.shared.random();
        let mut polls = 0_u32;
        loop {
            let error = match contender.try_acquire().await {
                Ok(Some(lease)) => return Ok(lease),
                Ok(None) => contender.terms.error(ErrorKind::Contended, "is held; try again, or wait longer"),
                Err(error) if error.is_retryable() || error.is_unknown() => error,
                Err(error) => return Err(error),
            };
            let left = wait_max.saturating_sub(started.elapsed());
            if left.is_zero() {
                return Err(error);
            }
            let pause_ms = backoff(POLL_FIRST_MS, POLL_MAX_MS, polls);
            tokio::time::sleep(Duration::from_millis(random.u64(pause_ms / 2..=pause_ms)).min(left)).await;
            polls = polls.saturating_add(1);
        }
    }

    fn contender(&self) -> Result<Contender> {
        let target = Arc::clone(&self.target);
        let key = self.key.clone()?;
        let claim = Claim::new(self.holder.clone(), target.client.shared.random().u64(..));
        let terms = Terms { target, key, ttl: self.ttl, margin: self.margin };
        if terms.validity().is_zero() {
            return Err(terms.error(ErrorKind::InvalidInput, "needs a TTL that is longer than its margin"));
        }
        Ok(Contender { terms, claim, unknown: None })
    }
}

/// One call that acquires a lease.
struct Contender {
    terms: Terms,
    claim: Claim,
    /// The error of a write that may have taken the key.
    unknown: Option<Error>,
}

impl Contender {
    async fn try_acquire(&mut self) -> Result<Option<Lease>> {
        for _ in 0..WRITES_MAX {
            match self.read_and_write().await {
                Err(error) if error.kind() == ErrorKind::ConditionFailed => {}
                Err(error) if error.is_unknown() => self.unknown = Some(error),
                Err(error) if error.is_retryable() => return Err(self.unknown.clone().unwrap_or(error)),
                result => return result,
            }
        }
        self.unknown.clone().map_or(Ok(None), Err)
    }

    async fn read_and_write(&self) -> Result<Option<Lease>> {
        let put = self.terms.put(&self.claim)?;
        let put = match self.terms.read().await? {
            None => put.if_absent(),
            Some((claim, revision)) if claim == self.claim => put.if_revision(revision),
            Some(_) => return Ok(None),
        };
        let since = Instant::now();
        let revision = self.terms.write(put).await?;
        let terms = self.terms.clone();
        Ok(revision.map(|token| Lease { terms, claim: self.claim.with_token(token), token, revision, since }))
    }
}
