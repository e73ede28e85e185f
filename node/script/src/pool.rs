//! The threads that run scripts.
//!
//! Invariant: long runs occupy at most [`LONG_RUNS_MAX`] of [`THREADS_MAX`] threads, so endless scripts do
//! not hold up short ones. A run that turns out to be long while all those places are taken is interrupted,
//! and starts again when one is free. Not time slices, since Lua 5.1 cannot suspend a run from a hook.
//! A run that has consumed its workspace cannot start again, and leaves that to its caller.

use crate::budget::{ScriptBudget, ScriptLimits, Stop};
use crate::cache::Script;
use crate::invocation::{Invocation, ScriptOutcome};
use crate::sandbox::Sandbox;
use anser_evaluator::Workspace;
use anser_resp::Frame;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

const THREADS_MAX: usize = 8;
const LONG_RUNS_MAX: usize = 2;
/// A run is attempted this often before it waits among the long ones, since on a busy machine a short run can
/// look long.
const SHORT_ATTEMPTS_MAX: u32 = 3;
/// Maximum number of runs that wait for their first start.
const WAITING_MAX: usize = 16_384;
/// Maximum number of interrupted runs that wait to start again.
const WAITING_LONG_MAX: usize = 256;
/// Lua nests at most 200 native calls, each of which may match a pattern. Unused pages cost no memory.
const STACK_BYTES: usize = 16 << 20;

enum Task {
    Compile(Script),
    Run(Box<Invocation>),
    /// With the invocation's workspace, until the script starts.
    RunOnce(Box<Invocation>, RefCell<Option<Box<Workspace>>>),
}

impl Task {
    fn can_start_again(&self) -> bool {
        match self {
            Task::Compile(_) | Task::Run(_) => true,
            Task::RunOnce(_, workspace) => workspace.borrow().is_some(),
        }
    }
}

/// The result of a [`Task`] of the same kind.
enum Product {
    Compiled(Frame),
    Ran(Box<ScriptOutcome>),
}

struct Job {
    task: Task,
    outcome: oneshot::Sender<Result<Product, Stop>>,
    interruptions: u32,
}

#[derive(Default)]
struct Queues {
    waiting: VecDeque<Job>,
    waiting_long: VecDeque<Job>,
    long_runs: usize,
    threads: usize,
    idle_threads: usize,
    is_closed: bool,
}

impl Queues {
    fn admit_long_run(&mut self) -> bool {
        let is_admitted = self.long_runs < LONG_RUNS_MAX;
        self.long_runs += usize::from(is_admitted);
        is_admitted
    }

    /// Queues an interrupted job again, unless its client has left or too many wait.
    fn repeat(&mut self, mut job: Job) {
        job.interruptions += 1;
        if job.interruptions < SHORT_ATTEMPTS_MAX {
            return self.waiting.push_back(job);
        }
        self.waiting_long.push_back(job);
        self.waiting_long.retain(|job| !job.outcome.is_closed());
        self.waiting_long.truncate(WAITING_LONG_MAX);
    }
}

struct Shared {
    limits: ScriptLimits,
    queues: Mutex<Queues>,
    has_work: Condvar,
}

pub(crate) struct Pool(Arc<Shared>);

impl Pool {
    pub(crate) fn new(limits: ScriptLimits) -> Pool {
        Pool(Arc::new(Shared { limits, queues: Mutex::default(), has_work: Condvar::new() }))
    }

    /// Returns `OK` or the compiler's error.
    pub(crate) async fn compile(&self, script: Script) -> Result<Frame, Stop> {
        match self.execute(Task::Compile(script)).await? {
            Product::Compiled(reply) => Ok(reply),
            Product::Ran(_) => unreachable!("the script was only compiled"),
        }
    }

    pub(crate) async fn run(&self, invocation: Invocation) -> Result<ScriptOutcome, Stop> {
        self.execute_run(Task::Run(Box::new(invocation))).await
    }

    pub(crate) async fn run_once(&self, mut invocation: Invocation) -> Result<ScriptOutcome, Stop> {
        let workspace = RefCell::new(Some(Box::new(invocation.workspace.take())));
        self.execute_run(Task::RunOnce(Box::new(invocation), workspace)).await
    }

    async fn execute_run(&self, task: Task) -> Result<ScriptOutcome, Stop> {
        match self.execute(task).await? {
            Product::Ran(outcome) => Ok(*outcome),
            Product::Compiled(_) => unreachable!("the script was run"),
        }
    }

    async fn execute(&self, task: Task) -> Result<Product, Stop> {
        let (outcome, receiver) = oneshot::channel();
        self.submit(Job { task, outcome, interruptions: 0 });
        receiver.await.unwrap_or(Err(Stop::Busy))
    }

    /// Drops the job if there is no capacity.
    fn submit(&self, job: Job) {
        let mut queues = self.0.queues();
        if queues.waiting.len() >= queues.idle_threads && queues.threads < THREADS_MAX {
            let shared = self.0.clone();
            let builder = std::thread::Builder::new();
            match builder.name("script".into()).stack_size(STACK_BYTES).spawn(move || shared.work()) {
                Ok(_) => queues.threads += 1,
                Err(error) => tracing::debug!(%error, "cannot start a script thread"),
            }
        }
        if queues.threads > 0 && queues.waiting.len() < WAITING_MAX {
            queues.waiting.push_back(job);
            drop(queues);
            self.0.has_work.notify_one();
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.queues().is_closed = true;
        self.0.has_work.notify_all();
    }
}

/// A job on its thread.
struct Running {
    job: Job,
    is_long: Cell<bool>,
}

impl Shared {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(self: Arc<Self>) {
        let mut sandbox = None;
        while let Some(running) = self.next().map(Rc::new) {
            let outcome = match running.job.outcome.is_closed() {
                true => Err(Stop::Interrupted),
                false => self.attempt(&running, &mut sandbox),
            };
            let mut queues = self.queues();
            queues.long_runs -= usize::from(running.is_long.get());
            let Some(Running { job, .. }) = Rc::into_inner(running) else { continue };
            if matches!(outcome, Err(Stop::Interrupted)) && job.task.can_start_again() {
                queues.repeat(job);
            } else {
                drop(queues);
                // The client may have disconnected.
                let _ = job.outcome.send(outcome);
            }
        }
    }

    /// Waits for a job. `None` once the pool is closed.
    fn next(&self) -> Option<Running> {
        let mut queues = self.queues();
        while !queues.is_closed {
            let is_long = !queues.waiting_long.is_empty() && queues.admit_long_run();
            if let Some(job) =
                if is_long { queues.waiting_long.pop_front() } else { queues.waiting.pop_front() }
            {
                if is_long && !queues.waiting.is_empty() {
                    // This thread may have been woken for a short job.
                    self.has_work.notify_one();
                }
                return Some(Running { job, is_long: Cell::new(is_long) });
            }
            queues.idle_threads += 1;
            queues = self.has_work.wait(queues).unwrap_or_else(PoisonError::into_inner);
            queues.idle_threads -= 1;
        }
        None
    }

    /// `sandbox` keeps the interpreter between runs while it is reusable.
    fn attempt(
        self: &Arc<Self>,
        running: &Rc<Running>,
        sandbox: &mut Option<Sandbox>,
    ) -> Result<Product, Stop> {
        let shared = self.clone();
        let this = running.clone();
        let task = &running.job.task;
        let may_continue = Box::new(move || {
            this.is_long.set(this.is_long.get() || shared.queues().admit_long_run());
            this.is_long.get() && !this.job.outcome.is_closed()
        });
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut current = sandbox.take().map_or_else(|| Sandbox::new(&self.limits), Ok)?;
            let budget = ScriptBudget::new(self.limits, may_continue);
            let result = match task {
                Task::Compile(script) => current.check(script, budget).map(Product::Compiled),
                Task::Run(invocation) => {
                    let copy = || invocation.workspace.clone();
                    current.run(invocation, copy, budget).map(Box::new).map(Product::Ran)
                }
                Task::RunOnce(invocation, workspace) => {
                    let take = || match workspace.take() {
                        Some(workspace) => *workspace,
                        None => unreachable!("a run without its workspace does not start again"),
                    };
                    current.run(invocation, take, budget).map(Box::new).map(Product::Ran)
                }
            };
            *sandbox = Some(current).filter(Sandbox::is_reusable);
            mlua::Result::Ok(result)
        }));
        match result {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => Err(Stop::Failed(error.to_string())),
            Err(_) => Err(Stop::Failed("it has panicked".to_owned())),
        }
    }
}
