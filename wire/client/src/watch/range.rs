//! [`RangeWatch`]: the changed and removed keys of a range.

use super::marker::Marker;
use super::run::{Read, Run};
use crate::codec::{Codec, Raw};
use crate::entry::Version;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::KeyspaceHandle;
use crate::scan::Range;
use anser_model::Key;
use anser_proto::range::{InvalidPage, RangeReply};
use anser_proto::watch::{Difference, RangeRead, RangeReadError, Selection};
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

/// A [`Stream`] of the changes in a range. Created by [`Range::watch`]. Reading is cancel-safe. See the
/// [module](super) for its guarantees and errors.
#[must_use = "a watch does nothing until it is read"]
pub struct RangeWatch<C: Codec = Raw> {
    keyspace: KeyspaceHandle<C>,
    marker: Marker,
    /// The error of an invalid watch is returned once.
    active: Result<Active, Option<Error>>,
}

struct Active {
    selection: Selection,
    run: Run<RangeReply>,
    /// The state in which each read starts.
    unread: RangeRead,
    read: RangeRead,
    /// The unreported differences of the last page.
    differences: VecDeque<Difference>,
}

impl<C: Codec> Range<C> {
    /// Reports the range's current keys, and then each key that changes or is removed. The changes that one
    /// read finds are in key order. A collection appears as JSON.
    ///
    /// Every change causes a read of the whole range, which may therefore hold at most 10,000 keys. A watch
    /// takes the range's bounds, level and timeout, and refuses its other options.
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
        RangeWatch { active: self.start_watch(&keyspace).map_err(Some), keyspace, marker: Marker::default() }
    }

    fn start_watch(&self, keyspace: &KeyspaceHandle<C>) -> Result<Active> {
        let options = self.options;
        if self.limit.is_some() || options.is_reverse || options.is_typed || !options.has_values {
            let message = "a watch cannot have `limit`, `reverse`, `typed` or `keys_only`; omit them";
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        let keys = self.selected_keys()?;
        let read = RangeRead::new(keyspace.target.name()?.clone(), keys.clone(), options.level);
        let selection = Selection::Range(keys);
        let run = Run::new(&keyspace.target, selection.clone())?;
        Ok(Active { selection, run, unread: read.clone(), read, differences: VecDeque::new() })
    }
}

impl<C: Codec> RangeWatch<C> {
    /// Reports only the differences from the states that an earlier watch has reported.
    pub fn after(self, mut marker: Marker) -> Self {
        if let Ok(active) = &self.active {
            marker.0.restrict(&active.selection);
        }
        RangeWatch { marker, ..self }
    }

    /// The marker of all reports so far.
    pub fn marker(&self) -> Marker {
        self.marker.clone()
    }

    /// Waits for the next change. `None` if an error has ended the watch.
    pub async fn next(&mut self) -> Option<Result<Change<C::Value>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Like [`next`](RangeWatch::next), but merges siblings as a get does. A removed key has no value.
    pub async fn next_value(&mut self) -> Option<Result<(Key, Option<C::Value>)>> {
        let difference = poll_fn(|cx| self.poll_difference(cx)).await?;
        Some(difference.and_then(|Difference { key, versions }| {
            let value = self.keyspace.merge(&key, versions, None)?;
            Ok((key, value))
        }))
    }

    fn poll_difference(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Difference>>> {
        let active = match &mut self.active {
            Ok(active) => active,
            Err(error) => return Poll::Ready(error.take().map(Err)),
        };
        loop {
            if let Some(difference) = active.differences.pop_front() {
                self.marker.0.record(&difference);
                return Poll::Ready(Some(Ok(difference)));
            }
            let polled = active.run.poll(cx, |target| {
                let request =
                    active.read.request().ok_or_else(|| Error::new(ErrorKind::Internal, InvalidPage));
                Box::pin(
                    async move { target.client.shared.range_page(&request?, target.options.timeout).await },
                )
            });
            match ready!(polled) {
                None => return Poll::Ready(None),
                Some(Read::Succeeded(page)) => active.on_page(page, &self.marker)?,
                Some(Read::Failed(error)) => {
                    active.read = active.unread.clone();
                    if let Some(error) = error {
                        return Poll::Ready(Some(Err(error)));
                    }
                }
            }
        }
    }
}

impl Active {
    fn on_page(&mut self, page: RangeReply, marker: &Marker) -> Result<()> {
        let differences = self.read.advance(page, &marker.0).map_err(|why| {
            self.run.end();
            match why {
                RangeReadError::TooManyKeys => Error::new(ErrorKind::InvalidInput, why),
                RangeReadError::InvalidPage(_) => Error::new(ErrorKind::Internal, why),
            }
        });
        self.differences = differences?.into();
        if self.read.request().is_none() {
            self.run.on_read(self.read.expires_at_ms());
            self.read = self.unread.clone();
        }
        Ok(())
    }
}

impl<C: Codec> Stream for RangeWatch<C> {
    type Item = Result<Change<C::Value>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(ready!(self.poll_difference(cx)).map(|difference| {
            let Difference { key, versions } = difference?;
            Ok(Change { versions: self.keyspace.decode(&key, versions)?, key })
        }))
    }
}

impl<C: Codec> std::fmt::Debug for RangeWatch<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RangeWatch").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}
