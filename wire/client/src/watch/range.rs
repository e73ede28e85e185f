//! [`RangeWatch`]: the changed and removed keys of a range.

use super::marker::Marker;
use super::run::{WatchDriver, WatchRead};
use crate::codec::{Codec, Raw};
use crate::entry::Version;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::KeyspaceHandle;
use crate::scan::Range;
use anser_model::Key;
use anser_proto::drivers::range::InvalidPage;
use anser_proto::drivers::watch::{KeyDifference, RangeWatcher, ReadBy};
use anser_proto::queries::range::RangeReply;
use bytes::Bytes;
use futures_util::Stream;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A key of a watched range that is new, has changed, or was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change<V = Bytes> {
    /// The key.
    pub key: Key,
    /// Its value, or several siblings. Empty if the key was deleted or has expired.
    pub versions: Vec<Version<V>>,
}

/// A report of [`RangeWatch::next_event`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RangeEvent<V = Bytes> {
    /// A key is new, has changed, or was removed.
    Changed(Change<V>),
    /// The first listing has ended, so the reports now add up to the whole range. It occurs once.
    Listed,
}

/// A [`Stream`] of the changes in a range. Created by [`Range::watch`]. Reading is cancel-safe. See the
/// [module](super) for its guarantees and errors.
#[must_use = "a watch does nothing until it is read"]
pub struct RangeWatch<C: Codec = Raw> {
    keyspace: KeyspaceHandle<C>,
    /// The error of an invalid watch is returned once.
    active: Result<Active, Option<Error>>,
}

struct Active {
    run: WatchDriver<RangeWatcher, (RangeReply, ReadBy)>,
    /// The unreported differences of the last page.
    differences: VecDeque<KeyDifference>,
}

/// A [`RangeEvent`] whose values are not decoded yet.
enum Report {
    Difference(KeyDifference),
    Listed,
}

impl<C: Codec> Range<C> {
    /// Reports the range's current keys, and then each key that changes or is removed. The keys of the
    /// first listing are in key order, unless they change meanwhile. A collection appears as JSON.
    ///
    /// A change costs the same in a range of any size, but the watch keeps about 130 bytes for each key,
    /// beyond the key itself. It takes the range's bounds, level and timeout, and refuses its other options.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let mut workers = db.keyspace("services").text().range("workers").watch();
    /// while let Some((key, address)) = workers.next_value().await.transpose()? {
    ///     match address {
    ///         Some(address) => println!("{key} is at {address}"),
    ///         None => println!("{key} has left"),
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch(self) -> RangeWatch<C> {
        let timeout = self.timeout.unwrap_or(self.keyspace.target.options.timeout);
        let keyspace = self.keyspace.clone().with_level(self.options.level).with_timeout(timeout);
        RangeWatch { active: self.start_watch(&keyspace).map_err(Some), keyspace }
    }

    fn start_watch(&self, keyspace: &KeyspaceHandle<C>) -> Result<Active> {
        let options = self.options;
        if self.limit.is_some() || options.is_reverse || options.is_typed || !options.has_values {
            let message = "a watch cannot have `limit`, `reverse`, `typed` or `keys_only`; omit them";
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        let keys = self.selected_keys()?;
        let watcher = RangeWatcher::new(keyspace.target.name()?.clone(), keys, options.level);
        Ok(Active { run: WatchDriver::new(&keyspace.target, watcher), differences: VecDeque::new() })
    }
}

impl<C: Codec> RangeWatch<C> {
    /// Reports only the differences from the states that an earlier watch has reported.
    pub fn after(mut self, marker: Marker) -> Self {
        if let Ok(active) = &mut self.active {
            let run = WatchDriver::new(&self.keyspace.target, active.run.watcher.after(marker.0));
            *active = Active { run, differences: VecDeque::new() };
        }
        self
    }

    /// The marker of all reports so far.
    pub fn marker(&self) -> Marker {
        self.active.as_ref().map(|active| Marker(active.run.watcher.marker().clone())).unwrap_or_default()
    }

    /// Waits for the next change. `None` if an error has ended the watch.
    pub async fn next(&mut self) -> Option<Result<Change<C::Value>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Like [`next`](RangeWatch::next), but merges siblings as a get does. A removed key has no value.
    pub async fn next_value(&mut self) -> Option<Result<(Key, Option<C::Value>)>> {
        let difference = poll_fn(|cx| self.poll_difference(cx)).await?;
        Some(difference.and_then(|KeyDifference { key, versions }| {
            let value = self.keyspace.merge(&key, versions, None)?;
            Ok((key, value))
        }))
    }

    /// Like [`next`](RangeWatch::next), but also reports the end of the first listing, even of an empty
    /// range.
    ///
    /// ```no_run
    /// use anser_client::watch::RangeEvent;
    ///
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let mut routes = db.keyspace("config").text().range("routes").watch();
    /// while let Some(event) = routes.next_event().await.transpose()? {
    ///     match event {
    ///         RangeEvent::Changed(change) => println!("{} has changed", change.key),
    ///         RangeEvent::Listed => println!("ready to serve"),
    ///         _ => {}
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn next_event(&mut self) -> Option<Result<RangeEvent<C::Value>>> {
        let report = poll_fn(|cx| self.poll_report(cx)).await?;
        Some(report.and_then(|report| match report {
            Report::Difference(difference) => self.decode(difference).map(RangeEvent::Changed),
            Report::Listed => Ok(RangeEvent::Listed),
        }))
    }

    fn decode(&self, KeyDifference { key, versions }: KeyDifference) -> Result<Change<C::Value>> {
        Ok(Change { versions: self.keyspace.decode(&key, versions)?, key })
    }

    fn poll_difference(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<KeyDifference>>> {
        loop {
            match ready!(self.poll_report(cx)) {
                None => return Poll::Ready(None),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                Some(Ok(Report::Difference(difference))) => return Poll::Ready(Some(Ok(difference))),
                Some(Ok(Report::Listed)) => {}
            }
        }
    }

    fn poll_report(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Report>>> {
        let active = match &mut self.active {
            Ok(active) => active,
            Err(error) => return Poll::Ready(error.take().map(Err)),
        };
        loop {
            if let Some(difference) = active.differences.pop_front() {
                active.run.watcher.record(&difference);
                return Poll::Ready(Some(Ok(Report::Difference(difference))));
            }
            if active.run.watcher.take_listing_end() {
                return Poll::Ready(Some(Ok(Report::Listed)));
            }
            let polled = active.run.poll(cx, |target, watcher| {
                let node = watcher.node();
                let request = watcher.request().ok_or_else(|| Error::new(ErrorKind::Internal, InvalidPage));
                Box::pin(async move {
                    target.client.shared.watched_page(node, &request?, target.options.timeout).await
                })
            });
            match ready!(polled) {
                None => return Poll::Ready(None),
                Some(WatchRead::Succeeded((page, read_by))) => active.on_page(page, read_by)?,
                Some(WatchRead::Failed(None)) => {}
                Some(WatchRead::Failed(Some(error))) => return Poll::Ready(Some(Err(error))),
            }
        }
    }
}

impl Active {
    fn on_page(&mut self, page: RangeReply, read_by: ReadBy) -> Result<()> {
        let compared = self.run.watcher.compare(page).map_err(|why| {
            self.run.end();
            Error::new(ErrorKind::Internal, why)
        })?;
        let now = self.run.now();
        self.differences = self.run.watcher.advance(compared, read_by, now).into();
        Ok(())
    }
}

impl<C: Codec> Stream for RangeWatch<C> {
    type Item = Result<Change<C::Value>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(ready!(self.poll_difference(cx)).map(|difference| self.decode(difference?)))
    }
}

impl<C: Codec> std::fmt::Debug for RangeWatch<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RangeWatch").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}
