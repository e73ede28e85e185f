//! Runs the background tasks that decided registers ask for, each as a series of waves of requests.
//!
//! Each kind of task has its own runner and budget, so that slow flushes never keep a key locked. Every
//! request is idempotent, so several nodes may run the same task. Deliberately absent: storage. The register
//! keeps the pending work, so the key's next proposal starts a dropped task again, at the latest when
//! tombstone GC reads it.

use super::answer::Answer;
use super::target::transfer_us;
use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::Attempt;
use crate::types::table::OpTable;
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use anser_machine::{Count, RegisterCount};
use anser_model::backoff;
use anser_proto::Tick;
use core::fmt::Debug;

/// The range of the pause after an incomplete wave.
const PAUSE_MS_FIRST: u64 = 5;
const PAUSE_MS_MAX: u64 = 500;
/// A wave gets this many of the proposer's rounds, within the following range.
const TIMEOUT_ROUNDS: u64 = 10;
const TIMEOUT_US_MIN: u64 = 1_000_000;
const TIMEOUT_US_MAX: u64 = 10_000_000;

/// The limits of one kind of task.
#[derive(Debug)]
pub(super) struct TaskBudget {
    /// Most tasks of a coordinator.
    pub tasks_max: usize,
    /// Once the tasks hold this many bytes, only those that hold none are admitted.
    pub held_bytes_max: usize,
    /// Most tasks with requests in flight.
    pub sending_max: usize,
    /// Most bytes that a wave carries. They extend its time.
    pub wave_bytes_max: usize,
    /// A task is dropped after this many consecutive waves without progress.
    pub setbacks_max: u32,
    /// Each of the first setbacks doubles the time of a wave, up to this number.
    pub doublings_max: u32,
    /// Counts a task that is refused or dropped.
    pub deferred: RegisterCount,
}

/// The result of a wave.
#[derive(Clone, Copy, Debug)]
pub(super) enum WaveEnd {
    /// Every request was acknowledged, and another wave follows.
    Complete,
    /// Some requests must be sent again.
    Incomplete { has_progressed: bool },
    /// The last wave was acknowledged.
    Finished,
    /// The task cannot succeed.
    Aborted,
}

/// Work that consists of waves of concurrent requests.
pub(super) trait Task: Debug {
    /// Equal for tasks that do the same work.
    type Id: Debug + Ord;
    const BUDGET: TaskBudget;

    fn id(&self) -> Self::Id;
    /// The size of the data that the task keeps in memory. It never changes.
    fn held_bytes(&self) -> usize;
    /// Sends the next requests under a new operation number, so that late replies are ignored. Returns that
    /// number, unless the keyspace was dropped.
    fn send_wave(&mut self, deadline: Tick, cx: &mut Cx<'_>) -> Option<OpNumber>;
    /// Returns whether every request of the wave is answered.
    fn on_answer(&mut self, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) -> bool;
    /// Ends the wave. Unanswered requests count as failed.
    fn end_wave(&mut self) -> WaveEnd;
}

/// An admitted task.
#[derive(Debug)]
struct AdmittedTask<T> {
    task: T,
    is_sending: bool,
    setbacks: u32,
    timeout_us: u64,
}

#[derive(Debug)]
pub(super) struct Runner<T: Task> {
    /// The tasks that await answers or a timer.
    table: OpTable<AdmittedTask<T>>,
    /// The tasks that await their turn to send.
    ready: VecDeque<Box<AdmittedTask<T>>>,
    running: BTreeSet<T::Id>,
    sending: usize,
    held_bytes: usize,
}

impl<T: Task> Default for Runner<T> {
    fn default() -> Runner<T> {
        Runner {
            table: OpTable::default(),
            ready: VecDeque::new(),
            running: BTreeSet::new(),
            sending: 0,
            held_bytes: 0,
        }
    }
}

impl<T: Task> Runner<T> {
    pub fn next_timeout(&self) -> Option<Tick> {
        self.table.next_timeout()
    }

    pub fn awaits(&self, op: OpNumber) -> bool {
        self.table.get(op).is_some()
    }

    /// The number of tasks.
    pub fn running(&self) -> usize {
        self.running.len()
    }

    pub fn is_running(&self, id: &T::Id) -> bool {
        self.running.contains(id)
    }

    /// Starts a task after a delay, unless it is running or exceeds the budget. Returns whether it was
    /// started. `round_us` is the duration of a round on its key.
    pub fn start(&mut self, task: T, delay_ms: u64, round_us: u64, cx: &mut Cx<'_>) -> bool {
        let id = task.id();
        if self.is_running(&id) {
            return false;
        }
        let lacks_memory = task.held_bytes() > 0 && self.held_bytes >= T::BUDGET.held_bytes_max;
        if lacks_memory || self.running.len() >= T::BUDGET.tasks_max {
            cx.out.count(Count::Register(T::BUDGET.deferred));
            return false;
        }
        self.running.insert(id);
        self.held_bytes += task.held_bytes();
        let rounds_us = round_us.saturating_mul(TIMEOUT_ROUNDS).clamp(TIMEOUT_US_MIN, TIMEOUT_US_MAX);
        let timeout_us = rounds_us + transfer_us(T::BUDGET.wave_bytes_max);
        self.resume_after(
            delay_ms,
            Box::new(AdmittedTask { task, is_sending: false, setbacks: 0, timeout_us }),
            cx,
        );
        self.send_ready(cx);
        true
    }

    pub fn on_answer(&mut self, op: OpNumber, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) {
        if self.table.get_mut(op).is_some_and(|run| run.task.on_answer(attempt, answer, cx)) {
            self.wake(op, cx);
        }
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        while let Some(op) = self.table.pop_due(cx.now.tick) {
            self.wake(op, cx);
        }
    }

    /// Continues a task whose wave or pause has ended.
    fn wake(&mut self, op: OpNumber, cx: &mut Cx<'_>) {
        let Some(mut run) = self.table.remove(op) else { return };
        let was_sending = core::mem::take(&mut run.is_sending);
        self.sending -= usize::from(was_sending);
        let pause_ms = if was_sending { run.end_wave(cx) } else { Some(0) };
        match pause_ms {
            Some(pause_ms) => self.resume_after(pause_ms, run, cx),
            None => self.end(&run.task),
        }
        self.send_ready(cx);
    }

    fn resume_after(&mut self, pause_ms: u64, run: Box<AdmittedTask<T>>, cx: &mut Cx<'_>) {
        if pause_ms == 0 {
            self.ready.push_back(run);
        } else {
            self.table.insert(cx.view.next_number(), cx.now.tick.plus_ms(pause_ms), cx.now.tick, run);
        }
    }

    fn send_ready(&mut self, cx: &mut Cx<'_>) {
        while self.sending < T::BUDGET.sending_max
            && let Some(mut run) = self.ready.pop_front()
        {
            let doublings = run.setbacks.min(T::BUDGET.doublings_max);
            let deadline = cx.now.tick.plus_us(backoff(run.timeout_us, TIMEOUT_US_MAX, doublings));
            match run.task.send_wave(deadline, cx) {
                Some(op) => {
                    run.is_sending = true;
                    self.sending += 1;
                    self.table.insert(op, deadline, cx.now.tick, run);
                }
                None => self.end(&run.task),
            }
        }
    }

    fn end(&mut self, task: &T) {
        self.held_bytes -= task.held_bytes();
        self.running.remove(&task.id());
    }
}

impl<T: Task> AdmittedTask<T> {
    /// Returns the pause before the next wave, unless the task ends.
    fn end_wave(&mut self, cx: &mut Cx<'_>) -> Option<u64> {
        self.setbacks = match self.task.end_wave() {
            WaveEnd::Finished => return None,
            WaveEnd::Complete => 0,
            WaveEnd::Incomplete { has_progressed: true } => 1,
            WaveEnd::Incomplete { has_progressed: false } => self.setbacks + 1,
            WaveEnd::Aborted => T::BUDGET.setbacks_max,
        };
        if self.setbacks >= T::BUDGET.setbacks_max {
            cx.out.count(Count::Register(T::BUDGET.deferred));
            return None;
        }
        let retries = self.setbacks.checked_sub(1);
        Some(retries.map_or(0, |retries| backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, retries)))
    }
}
