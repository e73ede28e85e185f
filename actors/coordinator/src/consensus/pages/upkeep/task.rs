//! One flush or sweep, as a series of waves that ends with a command for the collection's register.
//!
//! Invariant (I-71, I-72): a step begins only once every request of the previous one is acknowledged.

use crate::consensus::answer::Answer;
use crate::consensus::pages::wave::{Wave, WaveRequest, count};
use crate::consensus::runner::{Task, TaskBudget, WaveEnd};
use crate::consensus::target::Target;
use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::Attempt;
use crate::types::dispatcher::KeyId;
use alloc::vec;
use alloc::vec::Vec;
use anser_machine::{PageCount, RegisterCount};
use anser_model::Hlc;
use anser_model::types::operation::PageCommand;
use anser_model::types::pages::{
    Flush, FlushId, FlushStep, PageId, PageMap, Pages, STEP_BYTES_MAX, Sweep, SweepStep,
};
use anser_proto::Tick;

/// Identifies a task among those of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::consensus) enum Goal {
    Install(FlushId),
    Forget(PageId),
}

#[derive(Debug)]
pub(super) enum UpkeepWork {
    Flush { id: FlushId, flush: Flush, pending_at: Hlc },
    Sweep { root: PageId, sweep: Sweep },
}

#[derive(Debug)]
pub(in crate::consensus) struct PageTask {
    /// The size of the register whose buffer the task shares.
    held_bytes: usize,
    target: Target,
    work: UpkeepWork,
    /// The pages of the last load.
    loaded: PageMap,
    /// The requests of the current step that must be sent again.
    unsent: Vec<WaveRequest>,
    wave: Option<Wave>,
    is_last_step: bool,
}

impl Task for PageTask {
    type Id = (KeyId, Goal);
    const BUDGET: TaskBudget = TaskBudget {
        tasks_max: 16 * 1024,
        held_bytes_max: 128 << 20,
        sending_max: 16,
        wave_bytes_max: STEP_BYTES_MAX,
        setbacks_max: 16,
        doublings_max: u32::MAX,
        deferred: RegisterCount::Page(PageCount::Deferred),
    };

    fn id(&self) -> (KeyId, Goal) {
        let goal = match self.work {
            UpkeepWork::Flush { id, .. } => Goal::Install(id),
            UpkeepWork::Sweep { root, .. } => Goal::Forget(root),
        };
        (self.target.id(), goal)
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn send_wave(&mut self, deadline: Tick, cx: &mut Cx<'_>) -> Option<OpNumber> {
        self.target.refresh(cx.view).ok()?;
        let requests =
            if self.unsent.is_empty() { self.next_step(cx) } else { core::mem::take(&mut self.unsent) };
        self.is_last_step = matches!(requests.as_slice(), [WaveRequest::Root(_)]);
        Some(self.wave.insert(Wave::send(requests, &self.target, deadline, cx)).op)
    }

    fn on_answer(&mut self, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) -> bool {
        let Some(wave) = &mut self.wave else { return false };
        wave.on_answer(attempt, answer, &self.target, cx);
        wave.is_complete()
    }

    fn end_wave(&mut self) -> WaveEnd {
        let results = self.wave.take().map(|mut wave| wave.finish());
        let Some(results) = results.filter(|results| !results.is_aborted) else { return WaveEnd::Aborted };
        results.loaded.into_iter().for_each(|page| self.loaded.insert(page));
        let has_progressed = results.failed.len() < results.sent;
        self.unsent = results.failed;
        for page in results.missing {
            match &mut self.work {
                // Usually another node has finished the flush, and the command has no effect.
                UpkeepWork::Flush { id, .. } => {
                    self.unsent = vec![WaveRequest::Root(PageCommand::Abandon(*id))]
                }
                UpkeepWork::Sweep { sweep, .. } => sweep.on_missing(page),
            }
        }
        if !self.unsent.is_empty() {
            WaveEnd::Incomplete { has_progressed }
        } else if self.is_last_step {
            WaveEnd::Finished
        } else {
            WaveEnd::Complete
        }
    }
}

impl PageTask {
    pub(super) fn new(target: &Target, work: UpkeepWork, held_bytes: usize) -> PageTask {
        PageTask {
            held_bytes,
            target: target.clone(),
            work,
            loaded: PageMap::default(),
            unsent: Vec::new(),
            wave: None,
            is_last_step: false,
        }
    }

    fn next_step(&mut self, cx: &mut Cx<'_>) -> Vec<WaveRequest> {
        let cached = cx.view.page_cache.pages(self.target.keyspace, &self.target.key);
        let pages = Pages { cached, pinned: core::mem::take(&mut self.loaded) };
        match &mut self.work {
            UpkeepWork::Flush { id, flush, pending_at } => match flush.advance(&pages) {
                FlushStep::Load(wanted) => wanted.into_iter().map(WaveRequest::Load).collect(),
                FlushStep::Write(built) => built
                    .into_iter()
                    .map(|page| WaveRequest::Write { page, pending_at: *pending_at })
                    .collect(),
                FlushStep::Done(tree) => {
                    count(PageCount::Flushed, cx);
                    vec![WaveRequest::Root(PageCommand::Install { flush: *id, tree })]
                }
            },
            UpkeepWork::Sweep { root, sweep } => match sweep.advance(&pages) {
                SweepStep::Load(wanted) => wanted.into_iter().map(WaveRequest::Load).collect(),
                SweepStep::Delete(unused) => unused.into_iter().map(WaveRequest::Delete).collect(),
                SweepStep::Done => vec![WaveRequest::Root(PageCommand::Forget(*root))],
            },
        }
    }
}
