//! Writes or verifies the keys that the reader sends, and lists each one that fails.
//!
//! Invariant: a key has one request in flight, since its pieces have an order, and a scan can repeat a key.

use super::reader::Event;
use crate::data::bulk::in_flight::InFlight;
use crate::data::bulk::row::Content;
use crate::data::bulk::target::Replacer;
use crate::data::bulk::verify;
use crate::data::saved::SavedKey;
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use anser_client::{Key, KeyspaceHandle};
use indicatif::ProgressBar;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Expiry times that were derived from a remaining time count as equal within this difference.
const EXPIRY_TOLERANCE_MS: u64 = 2_000;
/// The interval between the lines that replace the progress bar where stderr is no terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// Most bytes of a key that are shown.
const SHOWN_KEY_BYTES_MAX: usize = 1024;

/// The outcomes so far.
#[derive(Default)]
pub(super) struct Counts {
    /// The number of keys that the source had at the start.
    pub expected: Option<u64>,
    pub done: u64,
    pub failed: u64,
    /// The failed keys of which the keyspace has another value.
    pub different: u64,
    /// The most serious kind among the failures.
    pub failure_kind: Option<FailureKind>,
}

/// One run of the command.
pub(super) struct Copier {
    target: Replacer,
    verifies: bool,
    has_exact_expiry: bool,
    requests: InFlight<(Key, Result<(), Failure>)>,
    keys_in_flight: BTreeSet<Key>,
    /// The outcome of the pieces so far, while a collection awaits its last one.
    open_collection: Option<Result<(), Failure>>,
    bar: ProgressBar,
    progress_shown: Instant,
    counts: Counts,
}

impl Copier {
    pub fn new(target: Replacer, verifies: bool, concurrency: usize) -> Copier {
        Copier {
            target,
            verifies,
            has_exact_expiry: true,
            requests: InFlight::new(concurrency),
            keys_in_flight: BTreeSet::new(),
            open_collection: None,
            bar: ProgressBar::hidden(),
            progress_shown: Instant::now(),
            counts: Counts::default(),
        }
    }

    /// Handles all events. A failure that does not concern one key ends the run.
    pub async fn run(&mut self, mut batches: mpsc::Receiver<Vec<Event>>) -> Result<(), Failure> {
        while let Some(batch) = batches.recv().await {
            for event in batch {
                match event {
                    Event::Connected(survey) => {
                        survey
                            .warnings
                            .iter()
                            .for_each(|warning| output::note(&format!("warning: {warning}")));
                        self.counts.expected = survey.keys;
                        self.has_exact_expiry = survey.has_exact_expiry;
                        self.bar = progress::bar(self.activity(), survey.keys, false);
                    }
                    Event::Read(saved) => self.handle(saved).await?,
                    Event::Refused { key, failure } => self.end_key(&key, Err(failure))?,
                    Event::Ended(result) => {
                        while self.count_next().await? {}
                        return result;
                    }
                }
            }
        }
        Err(Failure::bug("the reader thread panicked"))
    }

    pub fn finish(self) -> Counts {
        self.bar.finish_and_clear();
        self.counts
    }

    fn activity(&self) -> &'static str {
        if self.verifies { "verifying" } else { "loading" }
    }

    async fn handle(&mut self, saved: SavedKey) -> Result<(), Failure> {
        let key = saved.key.clone();
        let bytes = saved.bytes();
        let piece = saved.piece;
        while !self.requests.has_room(bytes) || self.keys_in_flight.contains(&key) {
            self.count_next().await?;
        }
        let request = self.request(saved);
        let Some(piece) = piece else {
            self.keys_in_flight.insert(key.clone());
            self.requests.start(bytes, async move { (key, request.await) });
            return Ok(());
        };
        self.bar.set_message(format!("element {} of a collection", piece.offset));
        self.show_progress();
        let result = match self.open_collection.take() {
            Some(Err(earlier)) => Err(earlier),
            Some(Ok(())) | None => request.await,
        };
        self.open_collection = Some(result.clone());
        if piece.is_last { self.end_key(key.as_bytes(), result) } else { Ok(()) }
    }

    fn request(&self, saved: SavedKey) -> impl Future<Output = Result<(), Failure>> + use<> {
        let target = self.target.clone();
        let Copier { verifies, has_exact_expiry, .. } = *self;
        async move {
            match verifies {
                true => check(&target.keyspace, saved, has_exact_expiry).await,
                false => Ok(target.replace(&saved).await?),
            }
        }
    }

    /// Counts the key that the reader sent last, of which some pieces may have been written.
    fn end_key(&mut self, key: &[u8], mut result: Result<(), Failure>) -> Result<(), Failure> {
        self.bar.set_message("");
        if self.open_collection.take().is_some() && !self.verifies {
            result = result.map_err(|failure| failure.and("the keyspace may hold a part of it"));
        }
        self.count(key, result)
    }

    /// Waits for a request, and counts it. Returns false if none is in flight.
    async fn count_next(&mut self) -> Result<bool, Failure> {
        let Some((key, result)) = self.requests.next().await? else { return Ok(false) };
        self.keys_in_flight.remove(&key);
        self.count(key.as_bytes(), result).map(|()| true)
    }

    fn count(&mut self, key: &[u8], result: Result<(), Failure>) -> Result<(), Failure> {
        self.bar.inc(1);
        self.show_progress();
        let Err(failure) = result else {
            self.counts.done += 1;
            return Ok(());
        };
        // The SDK's messages can quote the key.
        let failure = Failure::new(failure.kind, failure.line.replace(char::is_control, "?"));
        if !matches!(failure.kind, FailureKind::Missing | FailureKind::Usage | FailureKind::Conflict) {
            return Err(failure.at(quoted(key)));
        }
        self.counts.failed += 1;
        self.counts.different += u64::from(failure.kind == FailureKind::Conflict);
        self.counts.failure_kind = self.counts.failure_kind.max(Some(failure.kind));
        let verdict = if self.verifies { "not verified" } else { "not copied" };
        self.bar.suspend(|| output::note(&format!("{verdict}: {}: {failure}", quoted(key))));
        Ok(())
    }

    fn show_progress(&mut self) {
        if self.progress_shown.elapsed() >= PROGRESS_INTERVAL && self.bar.is_hidden() {
            self.progress_shown = Instant::now();
            output::note(&format!("{}: {} keys so far", self.activity(), self.counts.done));
        }
    }
}

/// A key as redis-cli accepts it.
fn quoted(key: &[u8]) -> String {
    match key.split_at_checked(SHOWN_KEY_BYTES_MAX) {
        Some((start, [_, ..])) => format!("\"{}\"…", start.escape_ascii()),
        _ => format!("\"{}\"", key.escape_ascii()),
    }
}

/// Compares a key of the source with its copy.
async fn check(
    keyspace: &KeyspaceHandle,
    mut saved: SavedKey,
    has_exact_expiry: bool,
) -> Result<(), Failure> {
    if !has_exact_expiry && !saved.is_continuation() {
        adopt_close_expiry(keyspace, &mut saved).await;
    }
    let content = match saved.collections.pop() {
        Some(collection) => Content::Collection { collection, hidden: 0, revision: None, piece: saved.piece },
        None => Content::Versions(saved.versions, None),
    };
    verify::check(keyspace, &saved.key, &content).await
}

/// Takes over the copy's expiry time if it is within the tolerance. The comparison reports a failed read.
async fn adopt_close_expiry(keyspace: &KeyspaceHandle, saved: &mut SavedKey) {
    let adopt = |expected: &mut u64, found: Option<u64>| {
        *expected =
            found.filter(|found| found.abs_diff(*expected) <= EXPIRY_TOLERANCE_MS).unwrap_or(*expected);
    };
    if let Some(expected) = saved.versions.first_mut().and_then(|version| version.expires_at_ms.as_mut())
        && let Ok(entry) = keyspace.entry(&saved.key).await
    {
        adopt(expected, entry.versions.first().and_then(|version| version.expires_at_ms));
    }
    if let Some(expected) = saved.collections.first_mut().and_then(|first| first.expires_at_ms.as_mut())
        && let Some(Ok(first)) = keyspace.collection_pieces(&saved.key).next().await
    {
        adopt(expected, first.expires_at_ms);
    }
}
