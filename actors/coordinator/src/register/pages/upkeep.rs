//! Runs the flushes and sweeps of paged collections in the background.
//!
//! Invariant (I-71, I-72): a task starts only from a decided register. Every request is idempotent, so
//! several nodes may run the same task. Deliberately absent: storage. The register keeps the pending work, so
//! the key's next proposal starts a lost task again, at the latest when tombstone GC reads it.

mod task;

use super::wave::count;
use crate::dispatcher::KeyId;
use crate::operation::Cx;
use crate::register::answer::Answer;
use crate::register::target::Target;
use crate::table::Table;
use crate::timers::OpNumber;
use crate::view::Attempt;
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use anser_machine::PageCount;
use anser_model::Hlc;
use anser_model::pages::Flush;
use anser_model::state::register::{Backing, Register};
use anser_proto::Tick;
use bytes::Bytes;
use task::{Goal, Task, Work};

/// Most tasks of a coordinator, and the most bytes of registers that they hold.
const TASKS_MAX: usize = 16 * 1024;
const HELD_BYTES_MAX: usize = 128 << 20;
/// Most tasks with requests in flight.
const SENDING_MAX: usize = 16;

/// The pending work in a proposal.
#[derive(Debug)]
pub(in crate::register) struct Due {
    backing: Backing,
    /// A time before the proposal's decision. It is above the GC floor even if this node's clock is behind.
    pending_at: Hlc,
    state_bytes: usize,
}

impl Due {
    /// The work in a register that the local replica has just proposed.
    pub fn of(state: &Bytes, wall_ms: u64) -> Option<Box<Due>> {
        let register = Register::decode_if_backed(state)?;
        let backing = register.backing().filter(|backing| backing.pending_since_ms().is_some())?.clone();
        let pending_at = Hlc::from_ms(wall_ms).max(register.latest_clock());
        Some(Box::new(Due { backing, pending_at, state_bytes: state.len() }))
    }
}

#[derive(Debug, Default)]
pub(in crate::register) struct Upkeep {
    /// The tasks that await answers or a timer.
    table: Table<Task>,
    /// The tasks that await their turn to send.
    ready: VecDeque<Box<Task>>,
    running: BTreeSet<(KeyId, Goal)>,
    sending: usize,
    held_bytes: usize,
}

impl Upkeep {
    pub fn next_timeout(&self) -> Option<Tick> {
        self.table.next_timeout()
    }

    pub fn awaits(&self, op: OpNumber) -> bool {
        self.table.get(op).is_some()
    }

    /// Starts the tasks of a decided proposal, unless they are running. `round_us` is the duration of its
    /// round.
    pub fn start(&mut self, target: &Target, due: &Due, round_us: u64, cx: &mut Cx<'_>) {
        let Due { backing, pending_at, state_bytes } = due;
        if let Some(frozen) = &backing.frozen
            && self.admit(target, Goal::Install(frozen.flush), cx)
        {
            let flush = Flush::new(backing.tree, frozen);
            let work = Work::Flush { id: frozen.flush, flush, pending_at: *pending_at };
            self.held_bytes += state_bytes;
            self.ready.push_back(Box::new(Task::new(target, work, *state_bytes, round_us)));
        }
        if let Some((retired, sweep)) = backing.next_sweep()
            && self.admit(target, Goal::Forget(retired.tree.id), cx)
        {
            let task = Task::new(target, Work::Sweep { root: retired.tree.id, sweep }, 0, round_us);
            // A time far in the future comes from a wrong clock, and ends the delay too.
            let delay_ms =
                cx.view.config.sweep_delay_ms.saturating_sub(cx.now.wall_ms.abs_diff(retired.time_ms));
            self.resume_after(delay_ms, Box::new(task), cx);
        }
        self.send_ready(cx);
    }

    pub fn on_answer(&mut self, op: OpNumber, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) {
        if self.table.get_mut(op).is_some_and(|task| task.on_answer(attempt, answer, cx)) {
            self.wake(op, cx);
        }
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        while let Some(op) = self.table.pop_due(cx.now.tick) {
            self.wake(op, cx);
        }
    }

    fn admit(&mut self, target: &Target, goal: Goal, cx: &mut Cx<'_>) -> bool {
        let id = (target.id(), goal);
        let is_full = self.running.len() >= TASKS_MAX || self.held_bytes >= HELD_BYTES_MAX;
        if is_full && !self.running.contains(&id) {
            count(PageCount::Deferred, cx);
            return false;
        }
        self.running.insert(id)
    }

    /// Continues a task whose wave or pause has ended.
    fn wake(&mut self, op: OpNumber, cx: &mut Cx<'_>) {
        let Some(mut task) = self.table.remove(op) else { return };
        self.sending -= usize::from(task.is_sending());
        match task.end_wave(cx) {
            Some(pause_ms) => self.resume_after(pause_ms, task, cx),
            None => self.end(&task),
        }
        self.send_ready(cx);
    }

    fn resume_after(&mut self, pause_ms: u64, task: Box<Task>, cx: &mut Cx<'_>) {
        if pause_ms == 0 {
            self.ready.push_back(task);
        } else {
            self.table.insert(cx.view.next_number(), cx.now.tick.plus_ms(pause_ms), cx.now.tick, task);
        }
    }

    fn send_ready(&mut self, cx: &mut Cx<'_>) {
        while self.sending < SENDING_MAX
            && let Some(mut task) = self.ready.pop_front()
        {
            match task.send_wave(cx) {
                Some(wave) => {
                    self.sending += 1;
                    self.table.insert(wave.op, wave.deadline, cx.now.tick, task);
                }
                None => self.end(&task),
            }
        }
    }

    fn end(&mut self, task: &Task) {
        self.held_bytes -= task.held_bytes;
        self.running.remove(&task.id());
    }
}
