//! Listing the keys of a keyspace, with their values. See [`KeyspaceHandle::scan`] and
//! [`KeyspaceHandle::range`].

mod by_key;
mod content;
mod cursor;
mod range;
mod reader;
#[doc(hidden)]
pub mod snapshot;
mod source;

use crate::codec::{Codec, Raw};
use crate::error::Result;
use crate::handle::KeyspaceHandle;
use anser_model::{Key, Level, NodeId};
use bytes::Bytes;
pub use content::ScanEntry;
use content::StoredKey;
pub use cursor::Cursor;
use futures_util::Stream;
use futures_util::future::BoxFuture;
pub use range::Range;
use reader::ScanReader;
use source::{FetchOptions, ScannedKeyspace};
pub(crate) use source::{denied, fetch_record};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The default of [`Scan::timeout`].
const PAGE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// A node whose replicas a scan of [all reachable replicas](Scan::all_reachable) could not read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnreadReplica {
    /// The node's ID.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The number of partitions of which the node's replica was not read, wholly or in part.
    pub partitions: u32,
}

/// A [`Stream`] of the keys of a keyspace, in hash order. Created by [`KeyspaceHandle::scan`]. Set its
/// options before you read from it; later changes may have no effect.
///
/// A key that exists throughout the scan is returned exactly once, at least as new as a get at the same
/// consistency level would have returned it at the scan's start. A key that is created or deleted meanwhile
/// may or may not be returned. In a linearizable keyspace, each key is read as by a get: only decided values
/// are returned, and [`level`](Scan::level) and [`all_reachable`](Scan::all_reachable) have no effect.
///
/// An [`ErrorKind::Decode`](crate::ErrorKind::Decode), [`ErrorKind::WrongType`](crate::ErrorKind::WrongType)
/// or [`ErrorKind::Conflict`](crate::ErrorKind::Conflict) concerns one key, and the scan continues. Any other
/// error ends it; resume with [`after`](Scan::after) and the [`cursor`](Scan::cursor). Reading is
/// cancel-safe.
///
/// The scan prefetches up to 16 MiB in background tasks, which end when it is dropped.
#[must_use = "a scan does nothing until it is read"]
pub struct Scan<C: Codec = Raw> {
    keyspace: KeyspaceHandle<C>,
    allows_large: bool,
    options: FetchOptions,
    after: Cursor,
    part: (u32, u32),
    limit: u64,
    returned: u64,
    opening: Option<BoxFuture<'static, Result<ScanReader>>>,
    reader: Option<ScanReader>,
    has_ended: bool,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Lists the keyspace's keys and values. Needs a read grant.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let mut users = db.keyspace("default").text().scan().prefix("user:");
    /// while let Some((key, name)) = users.next_value().await.transpose()? {
    ///     println!("{key}: {name}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn scan(&self) -> Scan<C> {
        let options = FetchOptions {
            prefix: Bytes::new(),
            has_values: true,
            is_typed: false,
            level: self.target.options.level,
            all_reachable: false,
            timeout: PAGE_TIMEOUT_DEFAULT,
        };
        Scan {
            keyspace: self.clone(),
            allows_large: false,
            options,
            after: Cursor::START,
            part: (0, 1),
            limit: u64::MAX,
            returned: 0,
            opening: None,
            reader: None,
            has_ended: false,
        }
    }
}

impl<C: Codec> Scan<C> {
    /// Returns only the keys that start with `prefix`. This is a filter: the replicas still read every key,
    /// unless the prefix includes the whole `{group}` of a grouped keyspace.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.options.prefix = Bytes::copy_from_slice(prefix.as_ref());
        self
    }

    /// Continues an earlier scan of this keyspace from its [`cursor`](Scan::cursor).
    ///
    /// ```no_run
    /// use anser_client::scan::Cursor;
    ///
    /// # async fn example(orders: anser_client::KeyspaceHandle, cursor: Cursor) -> anser_client::Result<()> {
    /// let mut page = orders.scan().keys_only().after(cursor).limit(100);
    /// while let Some(entry) = page.next().await {
    ///     println!("{}", entry?.key);
    /// }
    /// let next: Option<Cursor> = (!page.is_complete()).then(|| page.cursor());
    /// # Ok(()) }
    /// ```
    pub fn after(self, cursor: Cursor) -> Self {
        Scan { after: cursor, ..self }
    }

    /// Ends after `keys` keys. In the rare case that the next key has the same hash as the last, it is
    /// returned too, so that the cursor is exact. In a grouped keyspace, that is the rest of its group.
    pub fn limit(self, keys: u64) -> Self {
        Scan { limit: keys, ..self }
    }

    /// Scans only one of `count` parts of about equal size, numbered from 0. Together they hold every key
    /// once.
    pub fn part(self, index: u32, count: u32) -> Self {
        Scan { part: (index, count), ..self }
    }

    /// Omits the values, which then do not cross the network.
    pub fn keys_only(mut self) -> Self {
        self.options.has_values = false;
        self
    }

    /// Returns maps, sets, sorted sets and lists as [`ScanEntry::collections`], instead of as versions that
    /// hold JSON. Use it to copy data, or to skip collections. For [`next_value`](Scan::next_value), a
    /// collection is then an [`ErrorKind::WrongType`](crate::ErrorKind::WrongType).
    pub fn typed(mut self) -> Self {
        self.options.is_typed = true;
        self
    }

    /// Like [`typed`](Self::typed), but returns a collection of over 4 MiB as [`ScanEntry::large`]. Otherwise
    /// such a key is an error that [exceeds a limit](crate::Error::exceeds_limit), after which reading
    /// continues.
    ///
    /// A smaller collection with [lost pages](ScanEntry::has_lost_pages) is returned in the same way.
    /// Otherwise it is an [`ErrorKind::DataLost`](crate::ErrorKind::DataLost), after which a typed scan
    /// continues.
    pub fn with_large(mut self) -> Self {
        self.allows_large = true;
        self.typed()
    }

    /// Sets the consistency level. `None` uses the keyspace's level for reads.
    pub fn level(mut self, level: impl Into<Option<Level>>) -> Self {
        self.options.level = level.into();
        self
    }

    /// Reads every reachable intact replica, and at least as many as the level requires. [`Scan::unread`]
    /// reports the others.
    pub fn all_reachable(mut self) -> Self {
        self.options.all_reachable = true;
        self
    }

    /// Sets the timeout of each page, including its retries. The default is 30 seconds, whatever the handle's
    /// timeout, so that a scan outlasts a short outage.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// Returns the next key with all its versions, or `None` at the end.
    pub async fn next(&mut self) -> Option<Result<ScanEntry<C::Value>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next key with one value, as [`KeyspaceHandle::get`] would: siblings are merged by the
    /// handle's resolver, and are otherwise an [`ErrorKind::Conflict`](crate::ErrorKind::Conflict) without a
    /// context.
    pub async fn next_value(&mut self) -> Option<Result<(Key, C::Value)>> {
        let stored = poll_fn(|cx| self.poll_stored(cx)).await?;
        self.has_ended |= !self.options.has_values;
        Some(stored.and_then(|stored| stored.into_value(&self.keyspace)))
    }

    /// The place after the keys returned so far. A scan [`after`](Scan::after) it misses no key. It repeats
    /// one only if this scan was abandoned between two keys with the same hash, never after a limit or an
    /// error that ended it. In a grouped keyspace, it repeats the current group after an error too.
    pub fn cursor(&self) -> Cursor {
        self.reader.as_ref().map_or(self.after, ScanReader::cursor)
    }

    /// Whether the scan has reached the end of the keyspace, or of its part.
    pub fn is_complete(&self) -> bool {
        self.reader.as_ref().is_some_and(ScanReader::is_complete)
    }

    /// The fraction of the hash space, or of the scan's part, that lies before the cursor: from 0 to 1.
    pub fn progress(&self) -> f64 {
        self.reader.as_ref().map_or(0.0, ScanReader::progress)
    }

    /// With [`Scan::all_reachable`], the nodes that were not read for some of the keys so far, sorted by
    /// name.
    pub fn unread(&self) -> Vec<UnreadReplica> {
        self.reader.as_ref().map_or_else(Vec::new, ScanReader::unread)
    }

    /// Polls for the next key and its stored versions, and stops the fetches at the end.
    fn poll_stored(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<StoredKey>>> {
        let is_at_limit =
            self.returned >= self.limit && !self.reader.as_ref().is_some_and(ScanReader::is_within_hash);
        let next = match self.has_ended || is_at_limit {
            true => None,
            false => match ready!(self.poll_reader(cx)) {
                Ok(reader) => ready!(reader.poll_next(cx)),
                Err(error) => Some(Err(error)),
            },
        };
        if let Some(Ok(_)) = next {
            self.returned += 1;
        } else {
            self.has_ended = true;
            self.reader.iter_mut().for_each(ScanReader::stop);
        }
        let is_linearizable = self.reader.as_ref().is_some_and(ScanReader::is_linearizable);
        Poll::Ready(next.map(|entry| entry.map(|entry| StoredKey::new(entry, is_linearizable))))
    }

    /// Opens the scan on first use.
    fn poll_reader(&mut self, cx: &mut Context<'_>) -> Poll<Result<&mut ScanReader>> {
        let Scan { keyspace, options, after, part, opening, reader, .. } = self;
        let reader = match reader {
            Some(reader) => return Poll::Ready(Ok(reader)),
            unopened @ None => unopened,
        };
        let open = opening.get_or_insert_with(|| {
            let client = keyspace.target.client.clone();
            let name = keyspace.target.name().cloned();
            let options = options.clone();
            let part = *part;
            let after = *after;
            Box::pin(async move {
                if !options.prefix.is_empty() {
                    Key::new(options.prefix.clone())?;
                }
                let (index, count) = part;
                ScanReader::new(
                    Arc::new(ScannedKeyspace::open(client, name?, options).await?),
                    index,
                    count,
                    after,
                )
            })
        });
        let opened = ready!(open.as_mut().poll(cx));
        *opening = None;
        Poll::Ready(opened.map(|opened| reader.insert(opened)))
    }
}

impl<C: Codec> Stream for Scan<C> {
    type Item = Result<ScanEntry<C::Value>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let stored = ready!(self.poll_stored(cx));
        Poll::Ready(stored.map(|stored| stored?.into_entry(&self.keyspace, self.allows_large)))
    }
}

impl<C: Codec> std::fmt::Debug for Scan<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scan")
            .field("keyspace", &self.keyspace)
            .field("cursor", &self.cursor())
            .finish_non_exhaustive()
    }
}
