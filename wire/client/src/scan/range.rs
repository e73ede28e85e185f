//! [`Range`]: the keys of one group, in order.
//!
//! Deliberately absent: prefetching, since most queries end within their first page.

use super::PAGE_TIMEOUT_DEFAULT;
use super::by_key;
use super::content::{ScanEntry, StoredKey};
use crate::client::Client;
use crate::codec::{Codec, IntoBytes, Raw};
use crate::error::{Error, ErrorKind, Result};
use crate::handle::KeyspaceHandle;
use crate::linearizable::Mode;
use crate::operations::trace::TraceSpan;
use anser_model::group::{BadRange, GroupRange, KeyGroup};
use anser_model::{Key, Level};
use anser_proto::drivers::range::RangeQuery;
use anser_proto::queries::range::{PageOrder, RangeOptions, RangeReply, RangeRequest};
use anser_proto::queries::scan::{KeyContent, ScannedKey};
use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// A [`Stream`] of the keys of one group, in byte order. Created by [`KeyspaceHandle::range`]. Set its
/// options before you read from it. The bounds are compared with the rest of each key, after `{group}`.
///
/// It has the guarantees of a [`Scan`](super::Scan): a key that exists throughout is returned exactly once,
/// but the result is no snapshot. An error in one key's value concerns only that key. Any other error ends
/// the range; resume with [`after`](Range::after) and the [`cursor`](Range::cursor). Reading is cancel-safe.
#[must_use = "a range does nothing until it is read"]
pub struct Range<C: Codec = Raw> {
    pub(crate) keyspace: KeyspaceHandle<C>,
    allows_large: bool,

    pub(crate) options: RangeOptions,
    pub(crate) limit: Option<u64>,
    pub(crate) timeout: Option<Duration>,
    keys: Result<GroupRange, BadRange>,
    /// The last key that this range or its predecessor has returned.
    cursor: Option<Bytes>,
    /// `None` until the first read.
    query: Option<RangeQuery>,
    fetch: Option<BoxFuture<'static, Result<Fetched>>>,
    is_linearizable: bool,
    page: VecDeque<ScannedKey>,
    has_failed: bool,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Reads the keys `{group}rest` of a [grouped](crate::Client::create_grouped_keyspace) keyspace, in
    /// order. `group` has no braces. Needs a read grant.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let events = db.keyspace("events").text();
    /// events.put("{ada}2026-03-14T09:30", "signed in").await?;
    /// let mut latest = events.range("ada").reverse().limit(20);
    /// while let Some((key, event)) = latest.next_value().await.transpose()? {
    ///     println!("{key}: {event}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn range(&self, group: impl AsRef<[u8]>) -> Range<C> {
        Range {
            keyspace: self.clone(),
            allows_large: false,
            options: RangeOptions {
                has_values: true,
                level: self.target.options.level,
                ..RangeOptions::default()
            },
            limit: None,
            timeout: None,
            keys: KeyGroup::named(group.as_ref()).map(GroupRange::whole),
            cursor: None,
            query: None,
            fetch: None,
            is_linearizable: false,
            page: VecDeque::new(),
            has_failed: false,
        }
    }
}

impl<C: Codec> Range<C> {
    /// Sets the inclusive lower bound, in either direction.
    pub fn from(self, rest: impl AsRef<[u8]>) -> Self {
        self.narrow(|keys| keys.start_at(rest.as_ref()))
    }

    /// Sets the exclusive upper bound, in either direction.
    pub fn to(self, rest: impl AsRef<[u8]>) -> Self {
        self.narrow(|keys| keys.end_before(rest.as_ref()))
    }

    /// Reads only the keys whose rest starts with `prefix`.
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        self.narrow(|keys| keys.keep_prefix(prefix.as_ref()))
    }

    fn narrow(mut self, change: impl FnOnce(&mut GroupRange)) -> Self {
        if let Ok(keys) = &mut self.keys {
            change(keys);
        }
        self
    }

    /// Continues after a complete key of the group, such as the [`cursor`](Range::cursor) of an earlier
    /// range.
    pub fn after(self, key: impl IntoBytes) -> Self {
        Range { cursor: Some(key.into_bytes()), ..self }
    }

    /// Returns the keys in descending order.
    pub fn reverse(mut self) -> Self {
        self.options.is_reverse = true;
        self
    }

    /// Ends after `keys` keys. Prefer this to dropping the stream, since the replicas then read less.
    pub fn limit(self, keys: u64) -> Self {
        Range { limit: Some(keys), ..self }
    }

    /// Omits the values, which then do not cross the network.
    pub fn keys_only(mut self) -> Self {
        self.options.has_values = false;
        self
    }

    /// Returns collections as such; see [`Scan::typed`](super::Scan::typed).
    pub fn typed(mut self) -> Self {
        self.options.is_typed = true;
        self
    }

    /// Like [`typed`](Self::typed), but returns a collection of over 4 MiB as [`ScanEntry::large`]. Otherwise
    /// such a key is an error that [exceeds a limit](crate::Error::exceeds_limit), after which reading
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

    /// Sets the timeout of each page, including its retries. By default the first eight pages have the
    /// handle's timeout, and later ones the 30 seconds of a scan.
    pub fn timeout(self, timeout: Duration) -> Self {
        Range { timeout: Some(timeout), ..self }
    }

    /// Returns the next key with all its versions, or `None` at the end.
    pub async fn next(&mut self) -> Option<Result<ScanEntry<C::Value>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next key with one value; see [`Scan::next_value`](super::Scan::next_value).
    pub async fn next_value(&mut self) -> Option<Result<(Key, C::Value)>> {
        let stored = poll_fn(|cx| self.poll_stored(cx)).await?;
        Some(stored.and_then(|stored| stored.into_value(&self.keyspace)))
    }

    /// The last key returned. No node keeps state for it, so it never expires.
    pub fn cursor(&self) -> Option<Key> {
        Key::new(self.cursor.clone()?).ok()
    }

    /// Whether the end of the range is known to be reached, and not just the limit.
    pub fn is_complete(&self) -> bool {
        self.page.is_empty() && self.query.as_ref().is_some_and(RangeQuery::is_complete)
    }

    /// The keys within the bounds and after the cursor.
    pub(crate) fn selected_keys(&self) -> Result<GroupRange> {
        let invalid = |why: BadRange| Error::new(ErrorKind::InvalidInput, why);
        let mut keys = self.keys.clone().map_err(invalid)?;
        if let Some(cursor) = &self.cursor {
            let foreign = || {
                Error::new(
                    ErrorKind::InvalidInput,
                    "the cursor must be a complete key of the group, with its braces",
                )
            };
            keys.skip_through(keys.group().rest_of(cursor).ok_or_else(foreign)?, self.options.is_reverse);
        }
        keys.check().map_err(invalid)?;
        Ok(keys)
    }

    fn poll_stored(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<StoredKey>>> {
        if !self.has_failed
            && let Err(error) = ready!(self.poll_fill(cx))
        {
            self.has_failed = true;
            return Poll::Ready(Some(Err(error)));
        }
        let Some(entry) = self.page.pop_front() else { return Poll::Ready(None) };
        self.cursor = Some(entry.key.as_bytes().clone());
        Poll::Ready(Some(Ok(StoredKey::new(entry, self.is_linearizable))))
    }

    /// Fetches pages until one has a key, or the query has ended.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let target = &self.keyspace.target;
        if self.query.is_none() {
            let limit = self.limit.unwrap_or(u64::MAX);
            self.query =
                Some(RangeQuery::new(target.name()?.clone(), self.selected_keys()?, self.options, limit));
        }
        while let Some(query) = self.query.as_mut()
            && self.page.is_empty()
        {
            let fetch = match &mut self.fetch {
                Some(fetch) => fetch,
                idle @ None => {
                    let Some(request) = query.request() else { break };
                    let usual =
                        if request.is_foreground { target.options.timeout } else { PAGE_TIMEOUT_DEFAULT };
                    let timeout = self.timeout.unwrap_or(usual);
                    idle.insert(Box::pin(fetch(target.client.clone(), request, timeout)))
                }
            };
            let Fetched { page, is_linearizable } = ready!(fetch.as_mut().poll(cx))?;
            self.is_linearizable = is_linearizable;
            self.fetch = None;
            query.advance(&page).map_err(|why| Error::new(ErrorKind::Internal, why))?;
            self.page = page.entries.into();
        }
        Poll::Ready(Ok(()))
    }
}

/// A page, with the mode that the revisions of its collections depend on.
struct Fetched {
    page: RangeReply,
    is_linearizable: bool,
}

/// Lists the keys of a page, and reads their values one by one.
async fn page_by_key(client: &Client, mut request: RangeRequest, timeout: Duration) -> Result<RangeReply> {
    request.options.has_values = false;
    let listed = client.shared.range_page(&request, timeout).await?;
    let order = if request.options.is_reverse { PageOrder::Descending } else { PageOrder::Ascending };
    let keyspace = client.keyspace(request.keyspace.as_str()).with_timeout(timeout);
    by_key::add_values(&keyspace, listed, order).await
}

async fn fetch(client: Client, request: RangeRequest, timeout: Duration) -> Result<Fetched> {
    let RangeOptions { is_typed, has_values, .. } = request.options;
    let span = TraceSpan::new("range", &request.keyspace);
    let done = span.instrument(client.shared.range_page(&request, timeout)).await;
    span.finish_read(done.is_ok());
    let page = match done {
        Err(error) if error.kind() == ErrorKind::DataLost && is_typed && has_values => {
            Box::pin(page_by_key(&client, request.clone(), timeout)).await?
        }
        page => page?,
    };
    let has_collection = page.entries.iter().any(|entry| matches!(entry.content, KeyContent::Collection(_)));
    // The view of a new client may still lack the modes.
    let is_linearizable = has_collection
        && (client.shared.view().is_linearizable(&request.keyspace)
            || Box::pin(client.keyspace_mode(&request.keyspace)).await? == Some(Mode::Linearizable));
    Ok(Fetched { page, is_linearizable })
}

impl<C: Codec> Stream for Range<C> {
    type Item = Result<ScanEntry<C::Value>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let stored = ready!(self.poll_stored(cx));
        Poll::Ready(stored.map(|stored| stored?.into_entry(&self.keyspace, self.allows_large)))
    }
}

impl<C: Codec> std::fmt::Debug for Range<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Range")
            .field("keyspace", &self.keyspace)
            .field("keys", &self.keys)
            .finish_non_exhaustive()
    }
}
