//! Runs the jobs of a source concurrently, until the source ends, fails or is interrupted.

use super::in_flight::{BulkRequests, FinishedRequest};
use super::job::{BulkAction, BulkJob, JobOutcome};
use super::target::JobError;
use super::window::MemberWindow;
use crate::failure::Failure;
use crate::interruption::Signals;
use anser_client::Key;
use std::sync::Arc;
use std::time::Duration;

/// How long the requests in flight may still take after a signal. Supervisors wait 10 s or more before they
/// kill a process, and the command has yet to report its state.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The keys of a bulk command.
pub(crate) trait JobSource {
    /// What the source needs to know of a job when it has finished.
    type Tag: Send + 'static;

    /// The next job, or `None` at the end. Must be cancel-safe.
    async fn next(&mut self) -> Result<Option<BulkJob<Self::Tag>>, Failure>;

    /// Takes note of a finished job. An error ends the run. The jobs that a run abandons get no outcome.
    fn record(&mut self, outcome: JobOutcome<Self::Tag>) -> Result<(), Failure>;
}

/// Runs sources, one after another. It receives the signals from its creation on.
pub(crate) struct BulkWriter {
    concurrency: usize,
    signals: Signals,
}

/// One source's jobs in flight.
struct SourceJobs<'a, S: JobSource> {
    source: &'a mut S,
    requests: BulkRequests<Reply<S::Tag>>,
    /// The collection of which a piece failed last. Its later pieces fail too, without a request.
    broken: Option<(Key, JobError)>,
}

/// The output of a request.
struct Reply<T> {
    /// The tags of the jobs that it combined.
    tags: Vec<T>,
    /// Whether further pieces of the key follow.
    is_continued: bool,
    /// Whether the result is the failure of an earlier piece.
    is_inherited: bool,
    result: Result<(), JobError>,
}

/// Why a window takes no further job.
enum Filled<T> {
    Completely,
    /// This job does not continue it.
    Before(BulkJob<T>),
    /// The source has ended.
    AtEnd,
}

impl BulkWriter {
    pub fn new(concurrency: u16) -> Result<BulkWriter, Failure> {
        Ok(BulkWriter { concurrency: concurrency.into(), signals: Signals::listen()? })
    }

    /// Runs all jobs of a source. After a failure it starts no more, but awaits those in flight.
    pub async fn run<S: JobSource>(&mut self, source: &mut S) -> Result<(), Failure> {
        let mut run = SourceJobs { source, requests: BulkRequests::new(self.concurrency), broken: None };
        let interrupted = tokio::select! {
            biased;
            interrupted = self.signals.next() => interrupted,
            result = run.complete() => return result,
        };
        tokio::select! {
            _second_signal = self.signals.next() => {}
            _superseded = tokio::time::timeout(GRACE_PERIOD, run.drain()) => {}
        }
        Err(interrupted)
    }
}

impl<S: JobSource> SourceJobs<'_, S> {
    async fn complete(&mut self) -> Result<(), Failure> {
        let started = self.start_all().await;
        started.and(self.drain().await)
    }

    async fn start_all(&mut self) -> Result<(), Failure> {
        let mut following = None;
        loop {
            let next = if following.is_some() { following.take() } else { self.next_job().await? };
            let Some(BulkJob { tag, target, key, action }) = next else { return Ok(()) };
            let mut job = BulkJob { tag: vec![tag], target, key, action };
            if let BulkAction::Store(content) = &job.action
                && let Some(window) = MemberWindow::open(content)
            {
                job.action = BulkAction::StoreWindow(Box::new(window));
                match self.fill_window(&mut job).await? {
                    Filled::Completely => {}
                    Filled::Before(other) => following = Some(other),
                    Filled::AtEnd => return self.start(job).await,
                }
            }
            self.start(job).await?;
        }
    }

    /// Adds the source's next jobs to a window, as long as they continue it.
    async fn fill_window(&mut self, job: &mut BulkJob<Vec<S::Tag>>) -> Result<Filled<S::Tag>, Failure> {
        while let BulkAction::StoreWindow(window) = &mut job.action
            && !window.is_full()
        {
            let Some(next) = self.next_job().await? else { return Ok(Filled::AtEnd) };
            let is_same_key = next.key == job.key && Arc::ptr_eq(&next.target, &job.target);
            if !(is_same_key && matches!(&next.action, BulkAction::Store(content) if window.take(content))) {
                return Ok(Filled::Before(next));
            }
            job.tag.push(next.tag);
        }
        Ok(Filled::Completely)
    }

    /// Records outcomes while it waits, since a source can be silent for long.
    async fn next_job(&mut self) -> Result<Option<BulkJob<S::Tag>>, Failure> {
        loop {
            tokio::select! {
                biased;
                finished = self.requests.next(), if !self.requests.is_empty() => self.record(finished?)?,
                job = self.source.next() => return job,
            }
        }
    }

    async fn start(&mut self, job: BulkJob<Vec<S::Tag>>) -> Result<(), Failure> {
        let BulkJob { tag: tags, target, key, action } = job;
        let bytes = key.as_bytes().len() + action.bytes();
        let piece = action.piece();
        while !self.requests.admits(&key, bytes) {
            let finished = self.requests.next().await?;
            self.record(finished)?;
        }
        let is_continued = piece.is_some_and(|piece| !piece.is_last);
        let broken = self.broken.take_if(|(broken, _)| *broken == key);
        let earlier_error = if piece.is_some_and(|piece| piece.offset > 0) { broken } else { None };
        self.requests.start(key.clone(), bytes, async move {
            let is_inherited = earlier_error.is_some();
            let result = match earlier_error {
                Some((_, error)) => Err(error),
                None => action.run(&target, &key).await,
            };
            Reply { tags, is_continued, is_inherited, result }
        });
        Ok(())
    }

    /// Records all requests in flight, and returns the first failure.
    async fn drain(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        while !self.requests.is_empty() {
            let finished = self.requests.next().await;
            result = result.and(finished.and_then(|finished| self.record(finished)));
        }
        result
    }

    fn record(&mut self, finished: Option<FinishedRequest<Reply<S::Tag>>>) -> Result<(), Failure> {
        let Some(FinishedRequest { key, output, .. }) = finished else { return Ok(()) };
        let Reply { tags, is_continued, is_inherited, result } = output;
        if is_continued && let Err(error) = &result {
            self.broken = Some((key.clone(), error.clone()));
        }
        for (index, tag) in tags.into_iter().enumerate() {
            let is_inherited = is_inherited || index > 0;
            self.source.record(JobOutcome { tag, key: key.clone(), result: result.clone(), is_inherited })?;
        }
        Ok(())
    }
}
