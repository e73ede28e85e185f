//! The consumer's loop of a change feed: poll the shards, read the changed partitions, and advance the
//! cursor. The SDK, the gateway and the simulator all run it.
//!
//! Invariant (I-302): after a failure, the driver continues like a new one with the cursor of its last batch.
//! Deliberately absent: I/O, clocks, and the timeouts and retries of single requests.

mod cursor;
mod part;
mod reading;
mod round;
mod step;
#[cfg(test)]
mod tests;

pub use cursor::{BadCursor, FeedCursor};
pub use part::FeedPart;
pub use step::{FeedCall, FeedError, FeedStep, RawBatch, RawChange};

use crate::drivers::prefetch::Fetch;
use crate::feed::read::{FeedAction, FeedReply, FeedRequest};
use alloc::collections::BTreeMap;
use anser_model::{ClusterId, KeyspaceId, KeyspaceName, Level, backoff};
use core::time::Duration;
use reading::Reading;

/// The first and the longest pause after a failure.
const RETRY_FIRST_MS: u64 = 100;
const RETRY_MS_MAX: u64 = 2_000;

/// The keyspace of a feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedSource {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its name.
    pub keyspace: KeyspaceName,
    /// Its ID.
    pub keyspace_id: KeyspaceId,
}

/// The place at which a feed starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedStart {
    /// The first round reports every key.
    Beginning,
    /// The first round reports nothing, and only takes the checkpoints.
    Now,
    /// The feed continues after an earlier batch.
    After(FeedCursor),
}

/// The options of a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedOptions {
    /// The keys to report.
    pub part: FeedPart,
    /// Whether to read the replicas of only one data centre.
    pub is_local: bool,
    /// As in [`ScanRequest`](crate::queries::scan::ScanRequest::is_typed).
    pub is_typed: bool,
    /// A batch ends with the page that gives it this many changes and resynchronized ranges.
    pub events_max: usize,
    /// The shortest time between the starts of two rounds.
    pub interval: Duration,
    /// Whether pages are requested while a batch is complete. They are wasted if it is the caller's last.
    pub reads_ahead: bool,
}

/// A consistency level that a feed does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a feed reads a majority of the replicas; use the consistency level quorum or local_quorum")]
pub struct BadFeedLevel;

/// The state of one consumer. `E` is the caller's error for a failed request.
#[derive(Debug)]
pub struct FeedDriver<E> {
    source: FeedSource,
    options: FeedOptions,
    /// The place after the last batch.
    cursor: FeedCursor,
    /// Whether the next round reads no page.
    skips_round: bool,
    /// The ID of the poll in flight.
    poll: Option<u64>,
    reading: Option<Reading>,
    /// The pages in flight, by ID.
    fetches: BTreeMap<u64, Fetch>,
    /// A failure that is reported after the pages before it.
    failure: Option<FeedError<E>>,
    failures_in_a_row: u32,
    last_id: u64,
    /// When the last poll was sent.
    polled_at: Duration,
    polls_at: Duration,
}

impl Default for FeedOptions {
    fn default() -> FeedOptions {
        FeedOptions {
            part: FeedPart::WHOLE,
            is_local: false,
            is_typed: false,
            events_max: 1000,
            interval: Duration::from_secs(1),
            reads_ahead: true,
        }
    }
}

impl FeedOptions {
    /// Applies a consistency level. A linearizable keyspace ignores it.
    pub fn set_level(&mut self, level: Option<Level>, is_linearizable: bool) -> Result<(), BadFeedLevel> {
        self.is_local = match level {
            _ if is_linearizable => false,
            None | Some(Level::Quorum) => false,
            Some(Level::LocalQuorum) => true,
            Some(_) => return Err(BadFeedLevel),
        };
        Ok(())
    }
}

impl FeedSource {
    fn request(&self, cursor: &FeedCursor, action: FeedAction) -> FeedRequest {
        let mut checkpoints = cursor.checkpoints();
        if let FeedAction::Page(page) = &action {
            checkpoints.retain(|(shard, _)| shard.serves(page.partition));
        }
        FeedRequest {
            keyspace: self.keyspace.clone(),
            keyspace_id: self.keyspace_id,
            site: cursor.site.clone(),
            checkpoints,
            action,
        }
    }
}

impl<E> FeedDriver<E> {
    /// Starts a feed. Fails if the cursor does not cover the requested keys (I-303).
    pub fn new(source: FeedSource, start: FeedStart, options: FeedOptions) -> Result<Self, BadCursor> {
        let skips_round = start == FeedStart::Now;
        let mut cursor = match start {
            FeedStart::After(cursor) => cursor,
            FeedStart::Beginning | FeedStart::Now => FeedCursor::new(source.cluster, source.keyspace_id),
        };
        if !cursor.belongs_to(source.cluster, source.keyspace_id) {
            return Err(BadCursor::OtherKeyspace);
        }
        if !cursor.part.contains(options.part) {
            return Err(BadCursor::OtherPart);
        }
        cursor.part = options.part;
        Ok(FeedDriver {
            source,
            options,
            cursor,
            skips_round,
            poll: None,
            reading: None,
            fetches: BTreeMap::new(),
            failure: None,
            failures_in_a_row: 0,
            last_id: 0,
            polled_at: Duration::ZERO,
            polls_at: Duration::ZERO,
        })
    }

    /// The next step. `now` is the Unix time at the driver's creation, plus the monotonic time since.
    /// Drivers that share a cursor need similar clocks only for [`RawBatch::outlasts_retention`].
    pub fn next(&mut self, now: Duration) -> FeedStep<E> {
        let has_failed = self.failure.is_some();
        let has_batch = self.reading.as_mut().is_some_and(|reading| {
            reading.fill(self.options.events_max, now) || (has_failed && reading.has_pages())
        });
        let may_fetch = !has_failed && (self.options.reads_ahead || !has_batch);
        if may_fetch && let Some(call) = self.start_page() {
            return FeedStep::Send(call);
        }
        if has_batch && let Some(batch) = self.take_batch(now) {
            return FeedStep::Batch(batch);
        }
        if let Some(error) = self.failure.take() {
            self.abandon_reading(now);
            return FeedStep::Failed(error);
        }
        if self.reading.is_some() || self.poll.is_some() {
            FeedStep::Wait
        } else if now < self.polls_at {
            FeedStep::Pause(self.polls_at - now)
        } else {
            FeedStep::Send(self.start_poll(now))
        }
    }

    /// Records the result of a request. That of an abandoned request is ignored.
    pub fn on_reply(&mut self, id: u64, reply: Result<FeedReply, E>) {
        if self.poll == Some(id) {
            self.poll = None;
            match reply {
                Ok(FeedReply::Poll(mut poll)) => {
                    if self.skips_round {
                        poll.to_read.clear();
                    }
                    self.reading = Some(Reading::new(self.cursor.clone(), poll, self.polled_at));
                }
                other => self.failure = Some(error_of(other)),
            }
        } else if let Some(fetch) = self.fetches.remove(&id)
            && let Some(reading) = &mut self.reading
        {
            let added = match reply {
                Ok(FeedReply::Page(page)) => {
                    reading.on_page(&fetch, page).map_err(|_| FeedError::InvalidReply)
                }
                other => Err(error_of(other)),
            };
            match added {
                Ok(()) => {}
                Err(_) if fetch.is_prefetch => reading.window.hold(&fetch),
                Err(error) => self.failure = Some(error),
            }
        }
    }

    fn start_poll(&mut self, now: Duration) -> FeedCall {
        self.polled_at = now;
        self.last_id += 1;
        self.poll = Some(self.last_id);
        let request = self.source.request(&self.cursor, FeedAction::Poll { is_local: self.options.is_local });
        FeedCall { id: self.last_id, request, partition: None, segment: 0, is_prefetch: false }
    }

    fn start_page(&mut self) -> Option<FeedCall> {
        let reading = self.reading.as_mut()?;
        let fetch = reading.window.next_fetch()?;
        let page = reading.page_request(&fetch, self.options.is_typed);
        self.last_id += 1;
        let call = FeedCall {
            id: self.last_id,
            partition: Some(page.partition),
            request: self.source.request(&reading.base, FeedAction::Page(page)),
            segment: fetch.segment,
            is_prefetch: fetch.is_prefetch,
        };
        self.fetches.insert(call.id, fetch);
        Some(call)
    }

    fn take_batch(&mut self, now: Duration) -> Option<RawBatch> {
        let batch = self.reading.as_mut()?.take_batch(now);
        self.cursor = batch.cursor.clone();
        self.skips_round = false;
        self.failures_in_a_row = 0;
        if batch.is_caught_up {
            self.reading = None;
            self.polls_at = self.polled_at.saturating_add(self.options.interval);
        }
        Some(batch)
    }

    fn abandon_reading(&mut self, now: Duration) {
        self.reading = None;
        self.fetches.clear();
        let pause_ms = backoff(RETRY_FIRST_MS, RETRY_MS_MAX, self.failures_in_a_row);
        self.polls_at = now + Duration::from_millis(pause_ms);
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
    }
}

/// The error of a request that did not get its kind of reply.
fn error_of<E>(reply: Result<FeedReply, E>) -> FeedError<E> {
    match reply {
        Err(error) => FeedError::Request(error),
        Ok(FeedReply::NoFeed) => FeedError::NoFeed,
        Ok(_) => FeedError::InvalidReply,
    }
}
