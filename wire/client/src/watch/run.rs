//! Performs the steps of a watcher between its reads, and decides which failed reads are reported.

use crate::error::{Error, Result};
use crate::handle::HandleCore;
use anser_proto::client::Outcome;
use anser_proto::drivers::watch::{WatchStep, WatchSteps};
use futures_util::future::BoxFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// Temporary failures are reported once in this time.
const FAILURE_REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The loop of one watch, whose reads return a `T`.
pub(super) struct WatchDriver<W, T> {
    target: Arc<HandleCore>,
    pub watcher: W,
    started: Instant,
    step: Step<T>,
    /// When to report the next temporary failure; `None` while reads succeed.
    reports_failure_at: Option<Instant>,
}

enum Step<T> {
    Idle,
    Pausing(Pin<Box<Sleep>>),
    Waiting(BoxFuture<'static, Option<Outcome>>),
    Reading(BoxFuture<'static, Result<T>>),
    Ended,
}

/// The result of one read request.
pub(super) enum WatchRead<T> {
    Succeeded(T),
    /// The error, if the application must see it.
    Failed(Option<Error>),
}

impl<W: WatchSteps, T> WatchDriver<W, T> {
    pub fn new(target: &Arc<HandleCore>, watcher: W) -> WatchDriver<W, T> {
        let started = Instant::now();
        WatchDriver {
            target: Arc::clone(target),
            watcher,
            started,
            step: Step::Idle,
            reports_failure_at: Some(started),
        }
    }

    /// The time for the watcher's methods.
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Runs until a request from `read` has ended; `None` if the watch has. The caller must report a
    /// successful one to the watcher.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        mut read: impl FnMut(Arc<HandleCore>, &W) -> BoxFuture<'static, Result<T>>,
    ) -> Poll<Option<WatchRead<T>>> {
        loop {
            self.step = match &mut self.step {
                Step::Ended => return Poll::Ready(None),
                Step::Idle => match self.watcher.next(self.started.elapsed()) {
                    WatchStep::Pause(pause) => Step::Pausing(Box::pin(sleep(pause))),
                    WatchStep::Wait { request, following, timeout } => {
                        let client = self.target.client.clone();
                        Step::Waiting(Box::pin(async move {
                            client.shared.wait(request, following, timeout).await
                        }))
                    }
                    WatchStep::Read => Step::Reading(read(Arc::clone(&self.target), &self.watcher)),
                },
                Step::Pausing(pause) => {
                    ready!(pause.as_mut().poll(cx));
                    Step::Idle
                }
                Step::Waiting(wait) => {
                    let reply = ready!(wait.as_mut().poll(cx)).and_then(Outcome::into_wait_reply);
                    self.watcher.on_wait(reply, self.started.elapsed());
                    Step::Idle
                }
                Step::Reading(reading) => {
                    let result = ready!(reading.as_mut().poll(cx));
                    self.step = Step::Idle;
                    if result.is_ok() {
                        self.reports_failure_at = None;
                    }
                    return Poll::Ready(Some(result.map_or_else(
                        |error| WatchRead::Failed(self.on_error(error)),
                        WatchRead::Succeeded,
                    )));
                }
            };
        }
    }

    pub fn end(&mut self) {
        self.step = Step::Ended;
    }

    fn on_error(&mut self, error: Error) -> Option<Error> {
        if !error.is_retryable() {
            self.end();
            return Some(error);
        }
        self.watcher.on_read_failed(self.started.elapsed());
        let now = Instant::now();
        let is_due = self.reports_failure_at.take_if(|at| *at <= now).is_some();
        self.reports_failure_at.get_or_insert(now + FAILURE_REPORT_INTERVAL);
        is_due.then_some(error)
    }
}
