//! Reads and writes of many keys, as concurrent single requests.
//!
//! Invariant: the requests and bytes in flight are bounded, and every key gets its own result. Deliberately
//! absent: atomicity, and tasks, so that dropping the request stops all of it.

use super::write::encode_item;
use super::{Get, Put, parse_key};
use crate::codec::{Codec, Encode, IntoBytes};
use crate::entry::Stored;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::{HandleCore, KeyspaceHandle};
use crate::options::Options;
use anser_model::Key;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::ops::Deref;
use std::sync::Arc;

/// The default number of keys in flight in a [`GetMany`] or [`PutMany`].
pub const CONCURRENCY_DEFAULT: usize = 64;
/// The highest number of keys in flight; higher settings are reduced to it.
pub const CONCURRENCY_MAX: usize = 4096;
/// No further put starts while the values in flight have this size. Its timeout would run out in a queue.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// After this many keys in a row have found the cluster unreachable, the remaining keys are not attempted.
const UNREACHABLE_MAX: usize = 8;

/// Reads of many keys. Created by [`KeyspaceHandle::get_many`].
#[must_use = "a request does nothing until it is awaited"]
pub struct GetMany<C: Codec> {
    keyspace: KeyspaceHandle<C>,
    keys: Vec<Result<Key>>,
    options: Options,
    concurrency: usize,
}

/// Writes of many keys. Created by [`KeyspaceHandle::put_many`].
#[must_use = "a request does nothing until it is awaited"]
pub struct PutMany {
    target: Arc<HandleCore>,
    items: Vec<Result<(Key, Bytes)>>,
    options: Options,
    concurrency: usize,
}

/// The result of each write of a [`PutMany`], in the order of its items. Iterate over it, index it, or call
/// [`into_result`](Self::into_result).
#[derive(Clone, Debug)]
#[must_use = "some writes may have failed; check each result, or call `into_result`"]
pub struct PutResults(Vec<Result<Stored>>);

impl PutResults {
    /// Succeeds if every write did.
    ///
    /// # Errors
    /// The first error with an [unknown](Error::is_unknown) outcome, or else the first error. It describes
    /// one write; others may have been applied.
    pub fn into_result(self) -> Result<Vec<Stored>> {
        match self.iter().filter_map(|result| result.as_ref().err()).find(|error| error.is_unknown()) {
            Some(unknown) => Err(unknown.clone()),
            None => self.0.into_iter().collect(),
        }
    }
}

impl Deref for PutResults {
    type Target = [Result<Stored>];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl IntoIterator for PutResults {
    type Item = Result<Stored>;
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a PutResults {
    type Item = &'a Result<Stored>;
    type IntoIter = std::slice::Iter<'a, Result<Stored>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Reads many keys concurrently. Returns the result of a [`get`](Self::get) for each key, in the order of
    /// `keys`. The results are not a snapshot.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let keys = ["ada", "alan", "grace"];
    /// for (key, name) in keys.iter().zip(db.keyspace("names").text().get_many(keys).await) {
    ///     println!("{key}: {:?}", name?);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl IntoBytes>) -> GetMany<C> {
        GetMany {
            keyspace: self.clone(),
            keys: keys.into_iter().map(parse_key).collect(),
            options: self.target.options,
            concurrency: CONCURRENCY_DEFAULT,
        }
    }

    /// Stores many values concurrently. Returns the result of a [`put`](Self::put) for each item, in the
    /// order of `items`.
    ///
    /// This is not a transaction: some writes can succeed while others fail. Once the cluster is
    /// [unreachable](ErrorKind::Unreachable), the remaining items fail without waiting for their timeouts.
    /// All values are encoded in advance, so split a data set that does not fit in memory.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let squares = db.keyspace("squares").json::<u64>();
    /// let items = (0..1000u64).map(|n| (n.to_string(), n * n));
    /// squares.put_many(items).concurrency(128).await.into_result()?;
    /// # Ok(()) }
    /// ```
    pub fn put_many(&self, items: impl IntoIterator<Item = (impl IntoBytes, impl Encode<C>)>) -> PutMany {
        PutMany {
            target: Arc::clone(&self.target),
            items: items.into_iter().map(|(key, value)| encode_item::<C>(key, value)).collect(),
            options: self.target.options,
            concurrency: CONCURRENCY_DEFAULT,
        }
    }
}

impl<C: Codec> GetMany<C> {
    common_options!();

    /// Sets the number of keys in flight, from 1 to [`CONCURRENCY_MAX`]. Lower it for large values.
    pub fn concurrency(mut self, keys: usize) -> Self {
        self.concurrency = keys;
        self
    }

    /// Sends the requests, as `.await` does.
    pub async fn send(self) -> Vec<Result<Option<C::Value>>> {
        let GetMany { keyspace, keys, options, concurrency } = self;
        run(keys, concurrency, |_| 0, |key| Get::value(&keyspace, Ok(key), options).send()).await
    }
}

impl PutMany {
    common_options!();
    expiry_options!();

    /// Sets the number of keys in flight, from 1 to [`CONCURRENCY_MAX`]. It is lower while their values
    /// exceed 8 MiB in total.
    pub fn concurrency(mut self, keys: usize) -> Self {
        self.concurrency = keys;
        self
    }

    /// Sends the requests, as `.await` does.
    pub async fn send(self) -> PutResults {
        let PutMany { target, items, options, concurrency } = self;
        let put = |item| Put::new(&target, Ok(item), options).send();
        PutResults(run(items, concurrency, |(_, value)| value.len(), put).await)
    }
}

awaitable!([C: Codec] GetMany<C>, 'static, Vec<Result<Option<C::Value>>>, keyspace.target);
awaitable!([] PutMany, 'static, PutResults, target);

/// Runs a request for each valid item, and returns the results in the order of the items. A slow request
/// occupies one slot, and does not delay the items after it.
async fn run<I, T, F: Future<Output = Result<T>>>(
    items: Vec<Result<I>>,
    concurrency: usize,
    bytes_of: fn(&I) -> usize,
    request: impl Fn(I) -> F,
) -> Vec<Result<T>> {
    let concurrency = concurrency.clamp(1, CONCURRENCY_MAX);
    let mut results = Vec::with_capacity(items.len());
    let mut items = items.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut in_flight_bytes = 0;
    let mut unreachable = 0;
    let mut given_up: Option<Error> = None;
    loop {
        while running.len() < concurrency && in_flight_bytes < IN_FLIGHT_BYTES_MAX {
            let Some((index, item)) = items.next() else { break };
            match item.and_then(|item| given_up.clone().map_or(Ok(item), Err)) {
                Ok(item) => {
                    let bytes = bytes_of(&item);
                    in_flight_bytes += bytes;
                    // An `async` block would hold the large future twice.
                    running.push(request(item).map(move |result| (index, bytes, result)));
                }
                Err(error) => results.push((index, Err(error))),
            }
        }
        let Some((index, bytes, result)) = running.next().await else { break };
        in_flight_bytes -= bytes;
        let error = result.as_ref().err().filter(|error| error.kind() == ErrorKind::Unreachable);
        unreachable = if error.is_some() { unreachable + 1 } else { 0 };
        if unreachable >= UNREACHABLE_MAX {
            given_up = error.cloned();
        }
        results.push((index, result));
    }
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Runs items of these sizes, and returns the highest number in flight.
    async fn peak(sizes: Vec<usize>, concurrency: usize) -> usize {
        let now = &Cell::new(0);
        let peak = &Cell::new(0);
        let request = |_| async move {
            now.set(now.get() + 1);
            peak.set(peak.get().max(now.get()));
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            now.set(now.get() - 1);
            Ok(())
        };
        let count = sizes.len();
        assert_eq!(
            run(sizes.into_iter().map(Ok).collect(), concurrency, |size| *size, request).await.len(),
            count
        );
        peak.get()
    }

    #[tokio::test]
    async fn requests_and_bytes_in_flight_are_bounded() {
        assert_eq!(peak(vec![1; 20], 5).await, 5);
        assert_eq!(peak(vec![1; 3], 0).await, 1);
        assert_eq!(peak(vec![IN_FLIGHT_BYTES_MAX / 2; 6], 5).await, 2);
        assert_eq!(peak(vec![IN_FLIGHT_BYTES_MAX * 2; 3], 5).await, 1);
    }

    #[tokio::test]
    async fn slow_item_neither_delays_nor_reorders_the_others() {
        let last_done = &tokio::sync::Notify::new();
        let request = |item| async move {
            match item {
                0 => last_done.notified().await,
                9 => last_done.notify_one(),
                _ => {}
            }
            Ok(item)
        };
        let invalid = Error::new(ErrorKind::InvalidInput, "empty key");
        let items = (0..10).map(|item| if item == 4 { Err(invalid.clone()) } else { Ok(item) }).collect();
        let results: Vec<_> = run(items, 2, |_| 0, request).await.into_iter().map(Result::ok).collect();
        assert_eq!(results, (0..10).map(|item| (item != 4).then_some(item)).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn only_consecutive_unreachable_results_end_the_attempts() {
        for (reachable_every, expected) in [(usize::MAX, UNREACHABLE_MAX), (UNREACHABLE_MAX, 100)] {
            let attempts = &Cell::new(0);
            let request = |item: usize| async move {
                attempts.set(attempts.get() + 1);
                let is_reachable = item.is_multiple_of(reachable_every);
                if is_reachable { Ok(()) } else { Err(Error::new(ErrorKind::Unreachable, "down")) }
            };
            let results = run((1..=100).map(Ok).collect(), 1, |_| 0, request).await;
            assert_eq!((attempts.get(), results.len()), (expected, 100));
        }
    }
}
