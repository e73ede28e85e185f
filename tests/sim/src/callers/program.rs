//! A random script on the ledgers. Its keys and writes depend on its reads, so a wrong guess changes both.
//! Other programs work on the keys that expire, on streams, or on the baton.

use super::baton::{self, BatonCall};
use super::script::Script;
use crate::clients::streams::random_plan;
use crate::oracle::ledgers::{CallHistory, LEDGERS, Visit, ledger_key};
use crate::oracle::streams::{STREAMS, StreamPlan, StreamUse, stream_key};
use crate::rng::SimRng;
use anser_evaluator::{Halt, Workspace};
use anser_model::Key;
use anser_model::types::operation::{Command, End, ListCommand, Reply};

/// Most steps of a program.
const STEPS_MAX: usize = 3;
/// A program that can meet a limit does so if its last length is a multiple of this.
const LIMIT_PERIOD: usize = 3;
/// One in this many programs has the pattern of write skew.
const SKEW_PERIOD: u64 = 6;

#[derive(Clone, Copy, Debug)]
enum Action {
    Read,
    Append,
    AppendIfEven,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    /// `None` for an undeclared ledger, which follows from the previous length.
    ledger: Option<usize>,
    action: Action,
    /// Selects the item that it reads besides the last.
    salt: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CallProgram {
    steps: Vec<Step>,
    /// A ledger that it declares without using it.
    unused: Option<usize>,
    can_meet_limit: bool,
    /// Its commands on the keys that expire.
    pub script: Script,
    streams: Vec<StreamPlan>,
    pub baton: Option<BatonCall>,
}

impl CallProgram {
    /// Draws a program. Most begin with the ledger `hot`, so that they share batches.
    pub fn random(hot: usize, rng: &mut SimRng) -> CallProgram {
        if rng.below(SKEW_PERIOD) == 0 {
            return CallProgram::skewed(rng);
        }
        let is_read_only = rng.below(4) == 0;
        let count = 1 + rng.index(STEPS_MAX).min(rng.index(2 * STEPS_MAX));
        let step = |position| Step {
            ledger: match rng.below(8) {
                0..6 if position == 0 => Some(hot),
                0..=2 | 6 => None,
                _ => Some(rng.index(LEDGERS)),
            },
            action: [Action::Read, Action::Append, Action::AppendIfEven]
                [if is_read_only { 0 } else { rng.index(3) }],
            salt: rng.index(1 << 16),
        };
        let steps = (0..count).map(step).collect();
        let unused = (rng.below(8) == 0).then(|| rng.index(LEDGERS));
        CallProgram { steps, unused, can_meet_limit: rng.below(10) == 0, ..CallProgram::default() }
    }

    /// Draws a program that only reads one ledger, and appends to one or two others. Two of them would show
    /// write skew, unless the reads of one see the other.
    fn skewed(rng: &mut SimRng) -> CallProgram {
        let read = rng.index(LEDGERS);
        let written = read + 1 + rng.index(LEDGERS - 2);
        let actions = [(read, Action::Read), (written, Action::Append), (written + 1, Action::Append)];
        let count = 2 + rng.index(2);
        let step =
            |(ledger, action)| Step { ledger: Some(ledger % LEDGERS), action, salt: rng.index(1 << 16) };
        CallProgram { steps: actions.into_iter().take(count).map(step).collect(), ..CallProgram::default() }
    }

    /// Draws a program that uses no ledger.
    pub fn on_expiring_keys(rng: &mut SimRng) -> CallProgram {
        CallProgram { script: Script::random(rng), ..CallProgram::default() }
    }

    pub fn on_baton(call: BatonCall) -> CallProgram {
        CallProgram { baton: Some(call), ..CallProgram::default() }
    }

    /// Draws a program on one or two streams. `hot` selects the first stream of most.
    pub fn on_streams(hot: usize, calls: &[CallHistory], rng: &mut SimRng) -> CallProgram {
        let first = if rng.below(4) == 0 { rng.index(STREAMS.len()) } else { hot };
        let count = if rng.below(4) == 0 { 2 } else { 1 };
        let plans = (first..first + count).map(|stream| random_plan(stream % STREAMS.len(), calls, rng));
        CallProgram { streams: plans.collect(), ..CallProgram::default() }
    }

    /// The ledger of its first step, if that is declared.
    pub fn first_ledger(&self) -> Option<usize> {
        self.steps.first()?.ledger
    }

    /// The program that runs instead after a failed watch. Its read gives it a place in the serial order.
    pub fn after_failed_watch(&self) -> CallProgram {
        let read = self.steps.first().map(|step| Step { action: Action::Read, ..*step });
        CallProgram { steps: Vec::from_iter(read), ..CallProgram::default() }
    }

    /// Whether it only reads ledgers.
    pub fn only_reads(&self) -> bool {
        !self.steps.is_empty() && self.steps.iter().all(|step| matches!(step.action, Action::Read))
    }

    pub fn declared_keys(&self) -> Vec<Key> {
        let ledgers = self.steps.iter().filter_map(|step| step.ledger).chain(self.unused);
        let streams = self.streams.iter().map(|plan| stream_key(plan.stream));
        let batons = self.baton.into_iter().flat_map(|_| baton::keys());
        ledgers.map(ledger_key).chain(self.script.keys.iter().cloned()).chain(streams).chain(batons).collect()
    }

    /// Runs its commands on streams, as the call with this number.
    pub fn run_on_streams(&self, number: usize, workspace: &mut Workspace) -> Result<Vec<StreamUse>, Halt> {
        let mut uses = Vec::new();
        for plan in &self.streams {
            let key = stream_key(plan.stream);
            let mut used = StreamUse::new(number, plan.clone());
            for command in &used.commands {
                used.replies.push(workspace.execute(&key, command.clone())?);
            }
            uses.push(used);
        }
        Ok(uses)
    }

    /// Runs as the call with this number. Returns its visits, and whether it must be undone.
    pub fn run(&self, number: usize, workspace: &mut Workspace) -> Result<(Vec<Visit>, bool), Halt> {
        let mut visits: Vec<Visit> = Vec::new();
        let mut length = 0;
        for step in &self.steps {
            let ledger = step.ledger.unwrap_or((length + step.salt) % LEDGERS);
            if visits.iter().all(|visit| visit.ledger != ledger) {
                let visit = step.visit(ledger, length, number, workspace)?;
                length = visit.length;
                visits.push(visit);
            }
        }
        let is_undone = self.can_meet_limit && length.is_multiple_of(LIMIT_PERIOD);
        visits.iter_mut().for_each(|visit| visit.has_appended &= !is_undone);
        Ok((visits, is_undone))
    }
}

impl Step {
    /// `previous` is the length that the previous step has read.
    fn visit(
        self,
        ledger: usize,
        previous: usize,
        number: usize,
        workspace: &mut Workspace,
    ) -> Result<Visit, Halt> {
        let key = ledger_key(ledger);
        let mut run = |command| workspace.execute(&key, Command::List(command));
        let Reply::Integer(length) = run(ListCommand::Length)? else { panic!("a ledger is a list") };
        let length = length as usize;
        let mut samples = Vec::new();
        for index in length.checked_sub(1).into_iter().flat_map(|last| [last, self.salt % length]) {
            samples.push((index, item_of(&run(ListCommand::Get(index as i64))?)));
        }
        let has_appended = match self.action {
            Action::Read => false,
            Action::Append => true,
            Action::AppendIfEven => (previous + length).is_multiple_of(2),
        };
        if has_appended {
            run(ListCommand::Push {
                end: End::Back,
                items: vec![number.to_string().into()],
                needs_key: false,
            })?;
        }
        Ok(Visit { ledger, length, samples, has_appended })
    }
}

fn item_of(reply: &Reply) -> Option<usize> {
    if let Reply::Bytes(item) = reply { number_of(item) } else { None }
}

/// The number of the call that has appended an item.
pub(super) fn number_of(item: &[u8]) -> Option<usize> {
    str::from_utf8(item).ok()?.parse().ok()
}
