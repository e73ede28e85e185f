//! The memory of request and response bodies.
//!
//! Invariant: all large bodies together stay within one limit, however slowly their clients send or read. A
//! request is charged as its bytes arrive, so a declared length reserves nothing.

use super::problem::Problem;
use super::stale_input::{self, StaleBody};
use crate::cause::Cause;
use axum::body::{Body, HttpBody};
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use serde::Serialize;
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
pub(super) struct Buffers {
    used: Arc<AtomicUsize>,
    bytes_max: usize,
}

/// A body that counts against the limit until it is dropped.
struct Charged {
    content: Bytes,
    charge: Charge,
}

/// Memory that counts against the limit until this is dropped.
pub(super) struct Charge {
    used: Arc<AtomicUsize>,
    bytes: usize,
}

impl Buffers {
    pub fn new(bytes_max: usize) -> Buffers {
        Buffers { used: Arc::default(), bytes_max }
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
            self.raise(&mut charge, bytes)?;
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
        let mut charged = Charged { content, charge: self.no_charge() };
        self.raise(&mut charged.charge, charged.content.len())?;
        Ok(Bytes::from_owner(charged))
    }

    /// The response to a read, with a JSON document.
    pub fn json(&self, document: &impl Serialize) -> Result<Response, Problem> {
        let content = serde_json::to_vec(document).map_err(Problem::bug)?;
        let mut response = Response::new(self.hold(content.into())?.into());
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(response)
    }

    fn no_charge(&self) -> Charge {
        Charge { used: Arc::clone(&self.used), bytes: 0 }
    }

    /// Raises a charge to at least `bytes`. A single body may exceed the limit, so that every key stays
    /// readable.
    pub fn raise(&self, charge: &mut Charge, bytes: usize) -> Result<(), Problem> {
        if bytes <= UNCHARGED_BYTES_MAX.max(charge.bytes) {
            return Ok(());
        }
        let others = self.used.load(Relaxed) - charge.bytes;
        if others > 0 && others + bytes > self.bytes_max {
            return Err(Problem::unavailable(
                "too many large values are in transit; nothing was changed; retry later or reduce concurrency",
            ));
        }
        self.used.fetch_add(bytes - charge.bytes, Relaxed);
        charge.bytes = bytes;
        Ok(())
    }
}

impl Charge {
    /// The charged size, which is 0 for a small body.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Charges a response's body instead, until it has been sent. This cannot fail, so that the results of
    /// writes are never lost.
    pub fn transfer_to(mut self, content: Bytes) -> Bytes {
        if content.len() <= UNCHARGED_BYTES_MAX {
            return content;
        }
        self.used.fetch_add(content.len(), Relaxed);
        self.used.fetch_sub(self.bytes, Relaxed);
        self.bytes = content.len();
        Bytes::from_owner(Charged { content, charge: self })
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Relaxed);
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
