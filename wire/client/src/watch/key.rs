//! [`Watch`]: the states of one key.

use super::marker::Marker;
use super::run::{WatchDriver, WatchRead};
use crate::codec::{Codec, IntoBytes, Raw};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::handle::KeyspaceHandle;
use crate::options::Found;
use crate::request::get::{read, refuse_collection};
use crate::request::parse_key;
use crate::site::Site;
use anser_model::Key;
use anser_proto::drivers::watch::{Watcher, earliest_expiry_ms};
use anser_proto::queries::watch::WatchSelection;
use futures_util::Stream;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A [`Stream`] of a key's values, with `None` while it does not exist. Created by [`KeyspaceHandle::watch`].
/// Reading is cancel-safe. See the [module](super) for its guarantees and errors.
#[must_use = "a watch does nothing until it is read"]
pub struct Watch<C: Codec = Raw> {
    keyspace: KeyspaceHandle<C>,
    marker: Marker,
    /// The error of an invalid watch is returned once.
    active: Result<Active, Option<Error>>,
}

struct Active {
    key: Key,
    run: WatchDriver<Watcher, (Found, Site)>,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Reports a key's current value, and then each new one. Its reads have the handle's
    /// [level](Self::with_level) and timeout. Needs a read grant.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let mut banner = db.keyspace("default").text().watch("banner");
    /// while let Some(text) = banner.next().await.transpose()? {
    ///     println!("{}", text.as_deref().unwrap_or("no banner"));
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch(&self, key: impl IntoBytes) -> Watch<C> {
        let start = |key: Key| {
            let selection = WatchSelection::Key(key.clone());
            let watcher = Watcher::new(self.target.name()?.clone(), selection, self.target.options.level);
            Ok(Active { key, run: WatchDriver::new(&self.target, watcher) })
        };
        Watch {
            keyspace: self.clone(),
            marker: Marker::default(),
            active: parse_key(key).and_then(start).map_err(Some),
        }
    }
}

impl<C: Codec> Watch<C> {
    /// Omits the first report if the key still has the state that an earlier watch reported last.
    pub fn after(self, marker: Marker) -> Self {
        Watch { marker, ..self }
    }

    /// The marker of the last report.
    pub fn marker(&self) -> Marker {
        self.marker.clone()
    }

    /// Waits for the next state, and returns it as [`KeyspaceHandle::get`] would. `None` if an error has
    /// ended the watch.
    pub async fn next(&mut self) -> Option<Result<Option<C::Value>>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Like [`next`](Watch::next), but returns the state as [`KeyspaceHandle::entry`] would.
    pub async fn next_entry(&mut self) -> Option<Result<Entry<C::Value>>> {
        let found = poll_fn(|cx| self.poll_found(cx)).await?;
        Some(found.and_then(|(key, Found { versions, context, receipt }, site)| {
            Ok(Entry { versions: self.keyspace.decode(&key, versions)?, context, receipt, site })
        }))
    }

    fn poll_found(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<(Key, Found, Site)>>> {
        let Active { key, run } = match &mut self.active {
            Ok(active) => active,
            Err(error) => return Poll::Ready(error.take().map(Err)),
        };
        loop {
            let polled = run.poll(cx, |target, _| {
                let key = key.clone();
                Box::pin(async move { read(&target, &key, target.options).await })
            });
            match ready!(polled) {
                None => return Poll::Ready(None),
                Some(WatchRead::Failed(None)) => {}
                Some(WatchRead::Failed(Some(error))) => return Poll::Ready(Some(Err(error))),
                Some(WatchRead::Succeeded((found, site))) => {
                    run.watcher.on_read(earliest_expiry_ms(&found.versions));
                    if self.marker.0.record_key(key, &found.versions) {
                        return Poll::Ready(Some(Ok((key.clone(), found, site))));
                    }
                }
            }
        }
    }
}

impl<C: Codec> Stream for Watch<C> {
    type Item = Result<Option<C::Value>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(ready!(self.poll_found(cx)).map(|found| {
            let (key, found, _) = found?;
            refuse_collection(&self.keyspace.target, &key, &found)?;
            self.keyspace.merge(&key, found.versions, Some(found.context))
        }))
    }
}

impl<C: Codec> std::fmt::Debug for Watch<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}
