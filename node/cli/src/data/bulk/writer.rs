//! Runs the jobs of a source concurrently, until the source ends, fails or is interrupted.

use super::in_flight::{Finished, InFlight};
use super::job::{Job, Outcome};
use super::row::Content;
use super::target::JobError;
use crate::failure::Failure;
use crate::interruption::Signals;
use anser_client::Key;
use std::time::Duration;

/// How long the requests in flight may still take after a signal. Supervisors wait 10 s or more before they
/// kill a process, and the command has yet to report its state.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The keys of a bulk command.
pub(in crate::data) trait Source {
    /// What the source needs to know of a job when it has finished.
    type Tag: Send + 'static;

    /// The next job, or `None` at the end. Must be cancel-safe.
    async fn next(&mut self) -> Result<Option<Job<Self::Tag>>, Failure>;

    /// Takes note of a finished job. An error ends the run. The jobs that a run abandons get no outcome.
    fn record(&mut self, outcome: Outcome<Self::Tag>) -> Result<(), Failure>;
}

/// Runs sources, one after another. It receives the signals from its creation on.
pub(in crate::data) struct Writer {
    concurrency: usize,
    signals: Signals,
}

/// One source's jobs in flight.
struct Run<'a, S: Source> {
    source: &'a mut S,
    requests: InFlight<Reply<S::Tag>>,
    /// The collection of which a piece failed last. Its later pieces fail too, without a request.
    broken: Option<(Key, JobError)>,
}

/// The output of a request.
struct Reply<T> {
    tag: T,
    /// Whether further pieces of the key follow.
    is_continued: bool,
    result: Result<(), JobError>,
}

impl Writer {
    pub fn new(concurrency: u16) -> Result<Writer, Failure> {
        Ok(Writer { concurrency: concurrency.into(), signals: Signals::listen()? })
    }

    /// Runs all jobs of a source. After a failure it starts no more, but awaits those in flight.
    pub async fn run<S: Source>(&mut self, source: &mut S) -> Result<(), Failure> {
        let mut run = Run { source, requests: InFlight::new(self.concurrency), broken: None };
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

impl<S: Source> Run<'_, S> {
    async fn complete(&mut self) -> Result<(), Failure> {
        let started = self.start_all().await;
        started.and(self.drain().await)
    }

    async fn start_all(&mut self) -> Result<(), Failure> {
        while let Some(job) = self.next_job().await? {
            self.start(job).await?;
        }
        Ok(())
    }

    /// Records outcomes while it waits, since a source can be silent for long.
    async fn next_job(&mut self) -> Result<Option<Job<S::Tag>>, Failure> {
        loop {
            tokio::select! {
                biased;
                finished = self.requests.next(), if !self.requests.is_empty() => self.record(finished?)?,
                job = self.source.next() => return job,
            }
        }
    }

    async fn start(&mut self, Job { tag, target, key, action }: Job<S::Tag>) -> Result<(), Failure> {
        let bytes = key.as_bytes().len() + action.content().map_or(0, Content::bytes);
        let piece = action.content().and_then(Content::piece);
        while !self.requests.admits(&key, bytes) {
            let finished = self.requests.next().await?;
            self.record(finished)?;
        }
        let is_continued = piece.is_some_and(|piece| !piece.is_last);
        let broken = self.broken.take_if(|(broken, _)| *broken == key);
        let earlier_error = broken.filter(|_| piece.is_some_and(|piece| piece.offset > 0));
        self.requests.start(key.clone(), bytes, async move {
            let result = match earlier_error {
                Some((_, error)) => Err(error),
                None => action.run(&target, &key).await,
            };
            Reply { tag, is_continued, result }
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

    fn record(&mut self, finished: Option<Finished<Reply<S::Tag>>>) -> Result<(), Failure> {
        let Some(Finished { key, output, .. }) = finished else { return Ok(()) };
        let Reply { tag, is_continued, result } = output;
        if is_continued && let Err(error) = &result {
            self.broken = Some((key.clone(), error.clone()));
        }
        self.source.record(Outcome { tag, key, result })
    }
}
