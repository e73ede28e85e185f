//! The keys of a Redis database as a source of the bulk writer. Each one that fails is listed.

use super::database::RedisDatabase;
use super::reader::Event;
use super::unusable::Unusable;
use crate::bulk::saved::Piece;
use crate::bulk::writer::{BulkJob, BulkKeyspace, ImportRow, JobOutcome, JobSource, queue};
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use indicatif::ProgressBar;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Expiry times that were derived from a remaining time count as equal within this difference.
const EXPIRY_TOLERANCE_MS: u64 = 2_000;
/// The interval between the lines that replace the progress bar where stderr is no terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// Most bytes of a key that are shown.
const SHOWN_KEY_BYTES_MAX: usize = 1024;

/// The outcomes so far.
#[derive(Default)]
pub(super) struct CopyCounts {
    /// The number of keys that the source had at the start.
    pub expected: Option<u64>,
    pub done: u64,
    pub failed: u64,
    /// The most serious kind among the failures.
    pub failure_kind: Option<FailureKind>,
}

/// The keys that the reader sends.
pub(super) struct RedisKeys {
    /// Set once all keys have been read.
    pub database: Option<RedisDatabase>,
    events: queue::QueueReceiver<Event>,
    target: Arc<BulkKeyspace>,
    verifies: bool,
    expiry_tolerance_ms: u64,
    bar: ProgressBar,
    progress_shown: Instant,
    counts: CopyCounts,
    unusable: Unusable,
    /// The keys of scans that were cut short. A later scan counts them again.
    repeated: u64,
}

impl JobSource for RedisKeys {
    type Tag = Option<Piece>;

    async fn next(&mut self) -> Result<Option<BulkJob<Self::Tag>>, Failure> {
        loop {
            match self.events.next().await.ok_or_else(|| Failure::bug("the reader thread panicked"))? {
                Event::Connected { keys, has_exact_expiry } => {
                    self.counts.expected = keys;
                    self.expiry_tolerance_ms = if has_exact_expiry { 0 } else { EXPIRY_TOLERANCE_MS };
                    self.bar = progress::bar(self.activity(), keys, false);
                }
                Event::Restarted { keys } => {
                    self.repeated += keys;
                    self.bar.inc_length(keys);
                    let warning = "warning: the server may have restarted, so its scan starts again";
                    self.bar.suspend(|| output::note(warning));
                }
                Event::Read(saved) => return Ok(Some(self.job(saved.into()))),
                Event::Refused { key, failure } => self.count(&key, Err(failure))?,
                Event::Ended(result) => {
                    self.database = Some(result?);
                    return Ok(None);
                }
            }
        }
    }

    /// A collection in pieces counts with its last one, which fails if any has.
    fn record(&mut self, JobOutcome { tag, key, result, .. }: JobOutcome<Self::Tag>) -> Result<(), Failure> {
        let mut result = result.map_err(|error| error.failure);
        if let Some(Piece { offset, is_last }) = tag {
            if !is_last {
                self.bar.set_message(format!("element {offset} of a collection"));
                self.show_progress();
                return Ok(());
            }
            self.bar.set_message("");
            if !self.verifies {
                result = result.map_err(|failure| failure.and("the keyspace may hold a part of it"));
            }
        }
        self.count(key.as_bytes(), result)
    }
}

impl RedisKeys {
    pub fn new(events: queue::QueueReceiver<Event>, target: Arc<BulkKeyspace>, verifies: bool) -> RedisKeys {
        RedisKeys {
            database: None,
            events,
            target,
            verifies,
            expiry_tolerance_ms: 0,
            bar: ProgressBar::hidden(),
            progress_shown: Instant::now(),
            counts: CopyCounts::default(),
            unusable: Unusable::default(),
            repeated: 0,
        }
    }

    /// Prints the warnings, and returns the counts. Those of a complete run have each key once.
    pub fn finish(mut self, is_complete: bool) -> CopyCounts {
        self.bar.finish_and_clear();
        self.unusable.warnings(quoted).for_each(|warning| output::note(&warning));
        if is_complete {
            self.counts.done = self.counts.done.saturating_sub(self.repeated);
        }
        self.counts
    }

    fn activity(&self) -> &'static str {
        if self.verifies { "verifying" } else { "loading" }
    }

    fn job(&mut self, row: ImportRow) -> BulkJob<Option<Piece>> {
        self.unusable.inspect(&row);
        let piece = row.content.piece();
        match self.verifies {
            true => BulkJob::verify(piece, &self.target, row, self.expiry_tolerance_ms),
            false => BulkJob::store(piece, &self.target, row),
        }
    }

    /// Counts a key. A failure that does not concern only that key ends the run.
    fn count(&mut self, key: &[u8], result: Result<(), Failure>) -> Result<(), Failure> {
        self.bar.inc(1);
        self.show_progress();
        let Err(failure) = result else {
            self.counts.done += 1;
            return Ok(());
        };
        let failure = printable_failure(&failure);
        if !matches!(failure.kind, FailureKind::Missing | FailureKind::Usage | FailureKind::Conflict) {
            return Err(failure.at(quoted(key)));
        }
        self.counts.failed += 1;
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

/// A failure without control characters. The SDK's messages can quote the key.
pub(super) fn printable_failure(failure: &Failure) -> Failure {
    Failure::new(failure.kind, failure.line.replace(char::is_control, "?"))
}

/// A key as redis-cli accepts it.
pub(super) fn quoted(key: &[u8]) -> String {
    match key.split_at_checked(SHOWN_KEY_BYTES_MAX) {
        Some((start, [_, ..])) => format!("\"{}\"…", start.escape_ascii()),
        _ => format!("\"{}\"", key.escape_ascii()),
    }
}
