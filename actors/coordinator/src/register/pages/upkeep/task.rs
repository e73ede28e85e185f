//! One flush or sweep, as a series of waves that ends with a command for the collection's register.
//!
//! Invariant (I-71, I-72): a step begins only once every request of the previous one is acknowledged.

use crate::dispatcher::KeyId;
use crate::operation::Cx;
use crate::register::answer::Answer;
use crate::register::pages::wave::{PageRequest, Wave, count};
use crate::register::target::{Target, transfer_us};
use crate::view::Attempt;
use alloc::vec;
use alloc::vec::Vec;
use anser_machine::PageCount;
use anser_model::operation::PageCommand;
use anser_model::pages::{
    Flush, FlushId, FlushStep, PageId, PageMap, Pages, STEP_BYTES_MAX, Sweep, SweepStep,
};
use anser_model::{Hlc, backoff};

/// A task is dropped after this many consecutive waves without progress.
const SETBACKS_MAX: u32 = 16;
/// The range of the pause after an incomplete wave.
const PAUSE_MS_FIRST: u64 = 5;
const PAUSE_MS_MAX: u64 = 500;
/// A wave gets this many of the proposer's rounds, within the following range. A setback doubles its time.
const TIMEOUT_ROUNDS: u64 = 10;
const TIMEOUT_US_MIN: u64 = 1_000_000;
const TIMEOUT_US_MAX: u64 = 10_000_000;

/// Identifies a task among those of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Goal {
    Install(FlushId),
    Forget(PageId),
}

#[derive(Debug)]
pub(super) enum Work {
    Flush { id: FlushId, flush: Flush, pending_at: Hlc },
    Sweep { root: PageId, sweep: Sweep },
}

#[derive(Debug)]
pub(super) struct Task {
    /// The size of the register whose buffer the task shares.
    pub held_bytes: usize,
    target: Target,
    work: Work,
    /// The pages of the last load.
    loaded: PageMap,
    /// The requests of the current step that must be sent again.
    unsent: Vec<PageRequest>,
    wave: Option<Wave>,
    is_last_step: bool,
    setbacks: u32,
    timeout_us: u64,
}

impl Task {
    pub fn new(target: &Target, work: Work, held_bytes: usize, round_us: u64) -> Task {
        Task {
            held_bytes,
            target: target.clone(),
            work,
            loaded: PageMap::default(),
            unsent: Vec::new(),
            wave: None,
            is_last_step: false,
            setbacks: 0,
            timeout_us: round_us.saturating_mul(TIMEOUT_ROUNDS).max(TIMEOUT_US_MIN)
                + transfer_us(STEP_BYTES_MAX),
        }
    }

    pub fn id(&self) -> (KeyId, Goal) {
        let goal = match self.work {
            Work::Flush { id, .. } => Goal::Install(id),
            Work::Sweep { root, .. } => Goal::Forget(root),
        };
        (self.target.id(), goal)
    }

    pub fn is_sending(&self) -> bool {
        self.wave.is_some()
    }

    /// Sends the next requests, unless the keyspace was dropped.
    pub fn send_wave(&mut self, cx: &mut Cx<'_>) -> Option<&Wave> {
        self.target.refresh(cx.view).ok()?;
        let requests =
            if self.unsent.is_empty() { self.next_step(cx) } else { core::mem::take(&mut self.unsent) };
        self.is_last_step = matches!(requests.as_slice(), [PageRequest::Root(_)]);
        let deadline = cx.now.tick.plus_us(backoff(self.timeout_us, TIMEOUT_US_MAX, self.setbacks));
        Some(self.wave.insert(Wave::send(requests, &self.target, deadline, cx)))
    }

    /// Returns whether the wave is complete.
    pub fn on_answer(&mut self, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) -> bool {
        let Some(wave) = &mut self.wave else { return false };
        wave.on_answer(attempt, answer, &self.target, cx);
        wave.is_complete()
    }

    /// Takes the results of the wave, if there is one. Returns the pause before the next, unless the task
    /// ends.
    pub fn end_wave(&mut self, cx: &mut Cx<'_>) -> Option<u64> {
        let Some(results) = self.wave.take().map(|mut wave| wave.finish()) else { return Some(0) };
        if results.is_aborted {
            count(PageCount::Deferred, cx);
            return None;
        }
        results.loaded.into_iter().for_each(|page| self.loaded.insert(page));
        if results.failed.len() < results.sent {
            self.setbacks = 0;
        }
        self.unsent = results.failed;
        for page in results.missing {
            match &mut self.work {
                // Usually another node has finished the flush, and the command has no effect.
                Work::Flush { id, .. } => self.unsent = vec![PageRequest::Root(PageCommand::Abandon(*id))],
                Work::Sweep { sweep, .. } => sweep.on_missing(page),
            }
        }
        if self.unsent.is_empty() {
            return (!self.is_last_step).then_some(0);
        }
        self.setbacks += 1;
        if self.setbacks >= SETBACKS_MAX {
            count(PageCount::Deferred, cx);
            return None;
        }
        Some(backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, self.setbacks - 1))
    }

    fn next_step(&mut self, cx: &mut Cx<'_>) -> Vec<PageRequest> {
        let cached = cx.view.page_cache.pages(self.target.keyspace, &self.target.key);
        let pages = Pages { cached, pinned: core::mem::take(&mut self.loaded), ..Pages::default() };
        match &mut self.work {
            Work::Flush { id, flush, pending_at } => match flush.advance(&pages) {
                FlushStep::Load(wanted) => wanted.into_iter().map(PageRequest::Load).collect(),
                FlushStep::Write(built) => built
                    .into_iter()
                    .map(|page| PageRequest::Write { page, pending_at: *pending_at })
                    .collect(),
                FlushStep::Done(tree) => {
                    count(PageCount::Flushed, cx);
                    vec![PageRequest::Root(PageCommand::Install { flush: *id, tree })]
                }
            },
            Work::Sweep { root, sweep } => match sweep.advance(&pages) {
                SweepStep::Load(wanted) => wanted.into_iter().map(PageRequest::Load).collect(),
                SweepStep::Delete(unused) => unused.into_iter().map(PageRequest::Delete).collect(),
                SweepStep::Done => vec![PageRequest::Root(PageCommand::Forget(*root))],
            },
        }
    }
}
