//! Following all changes of a keyspace, for example into a search index. See [`KeyspaceHandle::feed`].
//!
//! A feed works in *rounds*. The first reports every key, and each later one the keys that have changed or
//! were deleted. A key is reported in its latest state, at least once, and not in the order of the writes.
//! After a round, the consumer has every write that a majority of the replicas held when it began.
//!
//! Apply each batch, and then save its cursor:
//!
//! ```no_run
//! use std::collections::{HashMap, HashSet};
//!
//! # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
//! let users = db.keyspace("users").text();
//! let mut copy = HashMap::new();
//! let mut feed = users.feed();
//! while let Some(batch) = feed.next().await {
//!     let batch = match batch {
//!         Err(error) if error.is_retryable() => continue,
//!         batch => batch?,
//!     };
//!     for change in &batch.changes {
//!         match change.value(&users)? {
//!             Some(name) => copy.insert(change.key.clone(), (change.position.clone(), name)),
//!             None => copy.remove(&change.key),
//!         };
//!     }
//!     let reported: HashSet<_> = batch.changes.iter().map(|change| &change.key).collect();
//!     for range in &batch.resyncs {
//!         copy.retain(|key, (position, _)| reported.contains(key) || !range.contains(&*position));
//!     }
//!     println!("continue after {}", batch.cursor);
//! }
//! # Ok(()) }
//! ```

mod batch;
mod reader;

use crate::codec::Codec;
use crate::error::Result;
use crate::handle::KeyspaceHandle;
use anser_model::Level;
pub use anser_proto::drivers::feed::{BadCursor, FeedCursor};
use anser_proto::drivers::feed::{FeedOptions, FeedStart};
pub use anser_proto::feed::read::FeedPosition;
pub use batch::{FeedBatch, FeedChange};
use futures_util::Stream;
use futures_util::stream::BoxStream;
use reader::FeedSettings;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The default of [`Feed::timeout`].
const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// An endless [`Stream`] of the changes in a keyspace. Created by [`KeyspaceHandle::feed`]. Set its options
/// before you read from it; later changes have no effect.
///
/// After a [retryable](crate::Error::is_retryable) error, the next read pauses, and continues after the last
/// batch. Any other error ends the feed. Reading is cancel-safe.
///
/// Within a round, background tasks prefetch pages. They end when the feed is dropped.
#[must_use = "a feed does nothing until it is read"]
pub struct Feed {
    settings: FeedSettings,
    batches: Option<BoxStream<'static, Result<FeedBatch>>>,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Reads the keyspace's [change feed](crate::feed), which must be [turned on](crate::Client::set_feed).
    /// Needs a read grant.
    pub fn feed(&self) -> Feed {
        let settings = FeedSettings {
            target: Arc::clone(&self.target),
            start: FeedStart::Beginning,
            options: FeedOptions::default(),
            part: (0, 1),
            level: self.target.options.level,
            timeout: REQUEST_TIMEOUT_DEFAULT,
        };
        Feed { settings, batches: None }
    }
}

impl Feed {
    /// Continues after the batch with this cursor. `None` has no effect.
    pub fn after(mut self, cursor: impl Into<Option<FeedCursor>>) -> Self {
        if let Some(cursor) = cursor.into() {
            self.settings.start = FeedStart::After(cursor);
        }
        self
    }

    /// Omits the existing keys, unless the feed has a [cursor](Feed::after). The first batch is then empty,
    /// and the later ones cover the writes that begin after it.
    pub fn from_now(mut self) -> Self {
        if self.settings.start == FeedStart::Beginning {
            self.settings.start = FeedStart::Now;
        }
        self
    }

    /// Reads only one of `count` parts of about equal size, numbered from 0. A cursor is valid for its own
    /// part, and for every part within it.
    pub fn part(mut self, index: u32, count: u32) -> Self {
        self.settings.part = (index, count);
        self
    }

    /// Returns collections as a scan [`with_large`](crate::scan::Scan::with_large) does, instead of as
    /// versions that hold JSON.
    pub fn typed(mut self) -> Self {
        self.settings.options.is_typed = true;
        self
    }

    /// Sets the consistency level: [`Level::Quorum`], which `None` also selects, or [`Level::LocalQuorum`].
    /// A linearizable keyspace ignores it.
    pub fn level(mut self, level: impl Into<Option<Level>>) -> Self {
        self.settings.level = level.into();
        self
    }

    /// Sets the timeout of each request, including its retries. The default is 30 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// Sets the shortest time between the starts of two rounds. The default is one second.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.settings.options.interval = interval;
        self
    }

    /// Ends a batch with the page that gives it this many changes and resynchronized ranges, or about 1 MiB.
    /// The default is 1,000.
    pub fn batch_size(mut self, events: usize) -> Self {
        self.settings.options.events_max = events;
        self
    }

    /// Returns the next batch, or `None` if an error has ended the feed. A round without changes is one empty
    /// batch. A round begins only during this call.
    pub async fn next(&mut self) -> Option<Result<FeedBatch>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for Feed {
    type Item = Result<FeedBatch>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Feed { settings, batches } = self.get_mut();
        batches.get_or_insert_with(|| reader::batches(settings.clone())).as_mut().poll_next(cx)
    }
}

impl std::fmt::Debug for Feed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Feed").field("keyspace", &self.settings.target.name().ok()).finish_non_exhaustive()
    }
}
