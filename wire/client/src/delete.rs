//! Deletes the keys of a group or with a prefix, as a listing and a series of single deletes. See
//! [`KeyspaceHandle::delete_group`] and [`KeyspaceHandle::delete_prefix`].
//!
//! Invariant: only the listing's pages and the deletes in flight are held in memory. Deliberately absent: a
//! cursor, since a deleted key is not listed again; and range tombstones, which every read would consult.

use crate::codec::Codec;
use crate::error::{Error, ErrorKind, Result, unexpected};
use crate::handle::{HandleCore, KeyspaceHandle};
use crate::options::Options;
use crate::request::{awaitable, common_options};
use crate::scan::{Range, Scan};
use anser_model::ring::{Blind, Conflicts};
use anser_model::types::operation::{Command, KeyCommand, Reply};
use anser_model::{Key, VersionBody, backoff};
use anser_proto::replace;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// Most deletes in flight.
const DELETES_MAX: usize = 128;
/// The same for deletes that read their key's values first.
const READING_DELETES_MAX: usize = 16;
/// Most attempts for one key, each with the request's timeout.
const ATTEMPTS_MAX: u32 = 5;
/// The range of the pause between two attempts.
const PAUSE_MS_FIRST: u64 = 100;
const PAUSE_MS_MAX: u64 = 1000;
/// The least timeout of a page, which waits behind the deletes.
const PAGE_TIMEOUT_MIN: Duration = Duration::from_secs(30);
/// The interval at which progress is reported while no key is found.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A delete of all keys of a group, or with a prefix. Created by [`KeyspaceHandle::delete_group`] and
/// [`KeyspaceHandle::delete_prefix`]. It returns the number of deleted keys.
///
/// **It is not atomic.** It lists the keys and deletes each, whatever its type, size and siblings. Readers
/// see the keys disappear one by one, and a key that is written meanwhile may or may not be deleted. After an
/// error or a cancellation, repeat the call: it continues with the keys that are left.
///
/// The level applies to the listing and to the deletes. The timeout applies to each attempt to delete a key.
#[must_use = "a request does nothing until it is awaited"]
pub struct DeleteKeys<'a> {
    target: Arc<HandleCore>,
    listing: Result<Listing>,
    options: Options,
    is_dry_run: bool,
    on_progress: Box<dyn FnMut(DeleteProgress) + Send + 'a>,
}

/// The progress of a [`DeleteKeys`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct DeleteProgress {
    /// The number of keys that have been deleted, or counted in a dry run.
    pub keys: u64,
    /// The fraction of the keyspace that has been searched for a prefix, from 0 to 1. `None` for a group,
    /// whose size is not known in advance.
    pub fraction: Option<f64>,
}

/// The keys to delete.
enum Listing {
    Group(Box<Range>),
    Prefix(Box<Scan>),
}

/// How a key is deleted. Neither is a blind delete, which spares versions from a clock that is ahead.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    /// A command, which reads the key within the cluster.
    Command,
    /// A read and a replacing tombstone, where the keyspace's rule for blind writes forbids commands.
    Replacement,
}

/// The end of all attempts to delete one key.
struct Failed {
    error: Error,
    /// Whether any of the attempts may have been applied.
    is_unknown: bool,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Deletes the keys `{group}rest` of a [grouped](crate::Client::create_grouped_keyspace) keyspace, one by
    /// one. `group` has no braces. See [`DeleteKeys`] for the guarantees.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let events = db.keyspace("events");
    /// let total = events.delete_group("ada").dry_run().await?;
    /// events.delete_group("ada").on_progress(|done| eprint!("\r{} of {total}", done.keys)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of a [`range`](Self::range) and a [`delete`](Self::delete). If [`Error::is_unknown`], some keys
    /// may have been deleted. After any other error none was. The call is safe to repeat in both cases.
    pub fn delete_group<'a>(&self, group: impl AsRef<[u8]>) -> DeleteKeys<'a> {
        let range = self.raw().range(group).keys_only();
        DeleteKeys::new(&self.target, Ok(Listing::Group(Box::new(range))))
    }

    /// Deletes the keys that start with `prefix`, one by one. Like a [`scan`](Self::scan), it reads the whole
    /// keyspace, unless the prefix includes a whole `{group}`. See [`DeleteKeys`] for the guarantees.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let deleted = db.keyspace("cache").delete_prefix("thumbnail:").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`InvalidInput`](ErrorKind::InvalidInput) for an empty prefix, which would select every key. Otherwise
    /// the same as for [`delete_group`](Self::delete_group).
    pub fn delete_prefix<'a>(&self, prefix: impl AsRef<[u8]>) -> DeleteKeys<'a> {
        let listing = if prefix.as_ref().is_empty() {
            let message = "the prefix is empty; nothing was deleted; to delete every key, drop the keyspace";
            Err(Error::new(ErrorKind::InvalidInput, message))
        } else {
            Ok(Listing::Prefix(Box::new(self.raw().scan().prefix(prefix).keys_only())))
        };
        DeleteKeys::new(&self.target, listing)
    }
}

impl<'a> DeleteKeys<'a> {
    fn new(target: &Arc<HandleCore>, listing: Result<Listing>) -> DeleteKeys<'a> {
        DeleteKeys {
            target: Arc::clone(target),
            listing,
            options: Options { expiry: None, ..target.options },
            is_dry_run: false,
            on_progress: Box::new(|_| {}),
        }
    }

    common_options!();

    /// Counts the keys, and deletes none. This needs only a read grant.
    pub fn dry_run(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Calls `report` after each key, and several times per second between keys. It must not block.
    pub fn on_progress(mut self, report: impl FnMut(DeleteProgress) + Send + 'a) -> Self {
        self.on_progress = Box::new(report);
        self
    }

    /// Sends the requests, as `.await` does.
    pub async fn send(self) -> Result<u64> {
        let DeleteKeys { target, listing, options, is_dry_run, mut on_progress } = self;
        let mut listing = listing?.with_options(options);
        let method = Method::of(&target).await?;
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut deletes = FuturesUnordered::new();
        let mut keys = 0;
        let mut is_listing = true;
        let mut is_unknown = false;
        let mut first_error = None;
        // After an error the deletes in flight still finish, so that the error can say what has happened.
        while is_listing || !deletes.is_empty() {
            let has_room = deletes.len() < method.deletes_max();
            tokio::select! {
                biased;
                Some(result) = deletes.next() => match result {
                    Ok(()) => keys += 1,
                    Err(Failed { error, is_unknown: may_be_deleted }) => {
                        is_unknown |= may_be_deleted;
                        first_error.get_or_insert(error);
                    }
                },
                listed = listing.next(), if is_listing && has_room => match listed {
                    Some(Ok(_)) if is_dry_run => keys += 1,
                    Some(Ok(key)) => deletes.push(method.delete_persistently(&target, key, options)),
                    Some(Err(error)) => first_error = Some(error),
                    None => is_listing = false,
                },
                _ = ticks.tick() => {}
            }
            is_listing &= first_error.is_none();
            on_progress(DeleteProgress { keys, fraction: listing.fraction() });
        }
        match first_error {
            None => Ok(keys),
            Some(error) if is_dry_run || (keys == 0 && !is_unknown) => Err(error),
            Some(error) => Err(error.after_deletes(keys)),
        }
    }
}

awaitable!(['a] DeleteKeys<'a>, 'a, Result<u64>, target);

impl Listing {
    fn with_options(self, options: Options) -> Listing {
        let timeout = options.timeout.max(PAGE_TIMEOUT_MIN);
        match self {
            Listing::Group(range) => Listing::Group(Box::new(range.level(options.level).timeout(timeout))),
            Listing::Prefix(scan) => Listing::Prefix(Box::new(scan.level(options.level).timeout(timeout))),
        }
    }

    /// The next key. Cancel-safe.
    async fn next(&mut self) -> Option<Result<Key>> {
        let entry = match self {
            Listing::Group(range) => Range::next(range).await,
            Listing::Prefix(scan) => Scan::next(scan).await,
        };
        Some(entry?.map(|entry| entry.key))
    }

    fn fraction(&self) -> Option<f64> {
        match self {
            Listing::Group(_) => None,
            Listing::Prefix(scan) => Some(scan.progress()),
        }
    }
}

impl Method {
    /// The method for a keyspace. If that does not exist, the listing reports it.
    async fn of(target: &HandleCore) -> Result<Method> {
        let name = target.name()?;
        let record = target.client.ring().await?.record;
        let forbids_commands = record.keyspace(name).is_some_and(|keyspace| {
            !record.is_linearizable(keyspace.id)
                && keyspace.conflicts == Conflicts::Siblings
                && keyspace.blind != Blind::Supersede
        });
        Ok(if forbids_commands { Method::Replacement } else { Method::Command })
    }

    fn deletes_max(self) -> usize {
        match self {
            Method::Command => DELETES_MAX,
            Method::Replacement => READING_DELETES_MAX,
        }
    }

    /// Also repeats a delete whose outcome is unknown, so that the failure of a node does not end the series.
    async fn delete_persistently(
        self,
        target: &HandleCore,
        key: Key,
        options: Options,
    ) -> Result<(), Failed> {
        let mut is_unknown = false;
        let mut attempts = 0;
        loop {
            let Err(error) = self.delete(target, &key, options).await else { return Ok(()) };
            is_unknown |= error.is_unknown();
            attempts += 1;
            if attempts == ATTEMPTS_MAX || !(error.is_retryable() || error.is_unknown()) {
                return Err(Failed { error, is_unknown });
            }
            let pause_ms = backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, attempts - 1);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    async fn delete(self, target: &HandleCore, key: &Key, options: Options) -> Result<()> {
        let shared = &target.client.shared;
        let name = target.name()?;
        match self {
            Method::Command => {
                let commands = [Command::Key(KeyCommand::Delete)];
                match shared.run_typed(name, key, &commands, options).await?.as_slice() {
                    [Reply::Integer(_)] => Ok(()),
                    [Reply::Rejected(why)] => Err(Error::rejected(name, key, *why)),
                    other => Err(unexpected(&other, true)),
                }
            }
            Method::Replacement => {
                let of_read = |last| Error::of_read(last, name);
                let token = shared.read(name, key, options.level, options.timeout, of_read).await?.0.context;
                let context = replace::context(Some(&token));
                let written = shared.write(name, key, VersionBody::Tombstone, &context, options).await;
                written.map(drop).map_err(|failed| Error::of_write(failed.error, name))
            }
        }
    }
}
