//! The memory of request and response bodies, and of the keys that watches know.
//!
//! Invariant: all large bodies together stay within one limit, however slowly their clients send or read. A
//! request is charged as its bytes arrive, so a declared length reserves nothing.
//!
//! Deliberately absent: waiting for room, since the holders of partial charges would wait for each other.

use super::problem::Problem;
use super::stale_input::{self, StaleBody};
use crate::cause::Cause;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures_util::StreamExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A body up to this size is not charged, since the limit on connections bounds those.
const UNCHARGED_BYTES_MAX: usize = 16 << 10;
/// The longest pause within a request's body.
const BODY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// After that time, a body must have arrived at this average rate.
const BODY_BYTES_PER_SECOND_MIN: usize = 16 << 10;

/// The memory that all connections share.
#[derive(Clone)]
pub(super) struct Buffers(Arc<Budget>);

struct Budget {
    used: AtomicUsize,
    bytes_max: usize,
}

/// A body that counts against the limit until it is dropped.
struct Charged<C> {
    content: Bytes,
    _charge: C,
}

/// Memory that counts against the limit until this is dropped.
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Buffers {
    pub fn new(bytes_max: usize) -> Buffers {
        Buffers(Arc::new(Budget { used: AtomicUsize::new(0), bytes_max }))
    }

    /// Reads a request's body of at most `limit` bytes, and passes it to `write`.
    pub async fn receive<T>(
        &self,
        body: Body,
        limit: usize,
        write: impl AsyncFnOnce(Bytes) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let (content, _charge) = self.read(body, limit, || Problem::too_large(limit as u64)).await?;
        write(content.into()).await
    }

    /// Reads a request's body of at most `limit` bytes, and returns it with its charge.
    pub async fn read(
        &self,
        body: Body,
        limit: usize,
        too_large: impl Fn() -> Problem,
    ) -> Result<(Vec<u8>, Charge), Problem> {
        if body.size_hint().lower() > limit as u64 {
            return Err(too_large());
        }
        let too_slow =
            |_| Problem::new(Cause::SlowRequest, "the body arrived too slowly; nothing was changed");
        let started = Instant::now();
        let mut deadline = started + BODY_PAUSE_MAX;
        let mut charge = self.no_charge();
        let mut content = Vec::new();
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = timeout_at(deadline, chunks.next()).await.map_err(too_slow)? {
            let chunk = chunk.map_err(|error| match error.into_inner().is::<StaleBody>() {
                true => stale_input::refusal(),
                false => Problem::invalid("the body is incomplete; nothing was changed"),
            })?;
            let bytes = content.len() + chunk.len();
            if bytes > limit {
                return Err(too_large());
            }
            charge.raise(bytes)?;
            content.extend_from_slice(&chunk);
            let earned = Duration::from_secs((bytes / BODY_BYTES_PER_SECOND_MIN) as u64);
            deadline = Instant::now().min(started + earned) + BODY_PAUSE_MAX;
        }
        Ok((content, charge))
    }

    /// Charges a response's body until it has been sent.
    pub fn hold(&self, content: Bytes) -> Result<Bytes, Problem> {
        if content.len() <= UNCHARGED_BYTES_MAX {
            return Ok(content);
        }
        let mut charge = self.no_charge();
        charge.raise(content.len())?;
        Ok(Bytes::from_owner(Charged { content, _charge: charge }))
    }

    pub fn no_charge(&self) -> Charge {
        Charge { budget: Arc::clone(&self.0), bytes: 0 }
    }
}

impl Charge {
    /// The charged size, which is 0 for a small body.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The limit on all charges together.
    pub fn limit_bytes(&self) -> usize {
        self.budget.bytes_max
    }

    /// Raises the charge of a body to at least `bytes`.
    pub fn raise(&mut self, bytes: usize) -> Result<(), Problem> {
        if self.try_raise(bytes, self.limit_bytes()) {
            return Ok(());
        }
        Err(Problem::unavailable(
            "too many large values are in transit; nothing was changed; retry later or reduce concurrency",
        ))
    }

    /// Raises the charge to at least `bytes`, unless all charges would then exceed `total_bytes_max`. A sole
    /// charge may exceed that, so that every key stays readable.
    pub fn try_raise(&mut self, bytes: usize, total_bytes_max: usize) -> bool {
        if bytes <= UNCHARGED_BYTES_MAX.max(self.bytes) {
            return true;
        }
        // The check and the charge are one step, since other threads charge too.
        let raised = self.budget.used.fetch_update(Relaxed, Relaxed, |used| {
            let others = used - self.bytes;
            (others == 0 || others + bytes <= total_bytes_max).then_some(others + bytes)
        });
        if raised.is_ok() {
            self.bytes = bytes;
        }
        raised.is_ok()
    }

    /// Changes the charge, even beyond the limit. This cannot fail, so that the results of writes are never
    /// lost.
    pub fn set(&mut self, bytes: usize) {
        let bytes = if bytes > UNCHARGED_BYTES_MAX { bytes } else { 0 };
        // A small body leaves the counter alone, which all threads share.
        if bytes > self.bytes {
            self.budget.used.fetch_add(bytes - self.bytes, Relaxed);
        } else if bytes < self.bytes {
            self.budget.used.fetch_sub(self.bytes - bytes, Relaxed);
        }
        self.bytes = bytes;
    }

    /// Keeps the charge until this part of a response has been sent.
    pub fn cover(self: &Arc<Charge>, content: Bytes) -> Bytes {
        if self.bytes == 0 {
            return content;
        }
        Bytes::from_owner(Charged { content, _charge: Arc::clone(self) })
    }
}

impl<C> AsRef<[u8]> for Charged<C> {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_body_keeps_out_large_ones_but_not_small_ones() {
        let buffers = Buffers::new(100_000);
        let hold = |bytes| buffers.hold(vec![0; bytes].into());
        let unsent_tail = hold(200_000).unwrap().slice(199_999..);
        assert!(hold(50_000).unwrap_err().is_temporary());
        assert!(hold(100).is_ok());
        drop(unsent_tail);
        let held = [50_000; 3].map(hold);
        assert_eq!(held.map(|body| body.is_ok()), [true, true, false]);
    }
}
