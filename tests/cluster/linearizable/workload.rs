//! Concurrent clients that run on their own thread and record a history.

use super::recorder::{History, Interface, Recorder};
use anser_client::Profile;
use anser_sim::SimRng;
use anser_sim::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply, Condition};
use anser_testkit::{READY_WITHIN, SOON, block_on, wait_for};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::task::JoinSet;

/// The keys below this number get half of all operations, so that clients contend for them.
const HOT_KEYS: u64 = 12;
/// The SDK instances that the clients share. With one each, a node's restart starts more handshakes than the
/// single thread can finish within their timeout on a busy machine.
const INTERFACES: [Interface; 3] = [Interface::Execute, Interface::Plain, Interface::Execute];
/// A client's pause after an error, which keeps it from spinning during an outage.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(20);

/// The parameters of a workload.
#[derive(Clone, Copy)]
pub struct Plan {
    pub seed: u64,
    pub clients: u64,
    /// The number of keys. A rarely written key shows a lost write that a hot one would soon overwrite.
    pub keys: u64,
    /// The use of each key, by its number modulo the length.
    pub uses: &'static [Use],
    /// The timeout of each client, by its number modulo the length.
    pub timeouts: &'static [Duration],
}

/// How the clients use a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Puts and deletes, with and without conditions.
    Register,
    /// Values with a TTL that are acquired and renewed, but never deleted.
    Lease,
    /// Increments by 1.
    Counter,
}

/// A running workload. It stops when dropped.
pub struct Workload {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<History>>,
}

#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    /// Acknowledged puts and increments.
    writes: AtomicU64,
}

impl Workload {
    /// Starts the clients.
    pub fn start(profile: Profile, plan: Plan) -> Workload {
        let progress = Arc::new(Progress::default());
        let shared = progress.clone();
        let thread = Some(std::thread::spawn(move || block_on(run_clients(profile, plan, shared))));
        Workload { progress, thread }
    }

    /// The number of acknowledged puts and increments so far.
    pub fn writes(&self) -> u64 {
        self.progress.writes.load(Ordering::Relaxed)
    }

    /// Waits for this many more acknowledged writes.
    pub fn await_writes(&self, count: u64) {
        let target = self.writes() + count;
        wait_for("writes make progress", READY_WITHIN, || {
            assert!(!self.thread.as_ref().unwrap().is_finished(), "a client panicked");
            self.writes() >= target
        });
    }

    /// Stops the clients, and then reads every key that they used. These reads must succeed.
    pub fn end(mut self) -> History {
        self.progress.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().expect("a client panicked")
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.progress.stop.store(true, Ordering::Relaxed);
    }
}

async fn run_clients(profile: Profile, plan: Plan, progress: Arc<Progress>) -> History {
    let mut connections = Vec::new();
    for interface in INTERFACES {
        connections.push(Recorder::connect(profile.clone(), interface, SOON).await);
    }
    let mut clients = JoinSet::new();
    for (number, connection) in (0..plan.clients).zip(connections.iter().cycle()) {
        let recorder = connection.fork(plan.timeouts[number as usize % plan.timeouts.len()]);
        let rng = SimRng::new(plan.seed, &format!("client {number}"));
        clients.spawn(Worker { recorder, rng, plan, number, progress: progress.clone() }.run());
    }
    let mut history = History::default();
    let mut readers = Vec::new();
    for recorder in clients.join_all().await {
        readers.push(recorder.fork(SOON));
        history.merge(recorder.history);
    }
    let keys: Vec<u64> =
        history.events.iter().map(|event| event.key).collect::<BTreeSet<_>>().into_iter().collect();
    let mut final_reads = JoinSet::new();
    for (keys, mut reader) in keys.chunks(keys.len().div_ceil(readers.len())).map(Vec::from).zip(readers) {
        final_reads.spawn(async move {
            for key in keys {
                reader.reply(key, CheckedCommand::Get).await;
            }
            reader.history
        });
    }
    final_reads.join_all().await.into_iter().for_each(|reads| history.merge(reads));
    history
}

/// One client, which runs one operation at a time.
struct Worker {
    recorder: Recorder,
    rng: SimRng,
    plan: Plan,
    number: u64,
    progress: Arc<Progress>,
}

impl Worker {
    async fn run(mut self) -> Recorder {
        while !self.progress.stop.load(Ordering::Relaxed) {
            let keys = if self.rng.chance(500_000) { HOT_KEYS.min(self.plan.keys) } else { self.plan.keys };
            let key = self.rng.below(keys);
            let key_use = self.plan.uses[key as usize % self.plan.uses.len()];
            let condition = match (self.rng.below(10), key_use) {
                (0..3, _) => {
                    self.send(key, CheckedCommand::Get).await;
                    continue;
                }
                (_, Use::Counter) | (3..5, Use::Register) => Condition::None,
                (5, Use::Register) => Condition::Present,
                (6, Use::Register) | (3..9, Use::Lease) => Condition::Absent,
                (_, Use::Register | Use::Lease) => match self.send(key, CheckedCommand::Get).await {
                    Some(CheckedReply::Value { revision, .. }) => Condition::Revision(revision),
                    _ => Condition::Absent,
                },
            };
            let value = (self.recorder.history.events.len() as u64 * self.plan.clients + self.number) as i64;
            let write = match key_use {
                Use::Counter => CheckedCommand::Increment { by: 1, expires: false },
                Use::Register if self.rng.chance(200_000) => CheckedCommand::Delete { condition },
                Use::Register | Use::Lease => {
                    CheckedCommand::Put { value, condition, expires: key_use == Use::Lease }
                }
            };
            if let Some(CheckedReply::Written { .. } | CheckedReply::Value { .. }) =
                self.send(key, write).await
            {
                self.progress.writes.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.recorder
    }

    async fn send(&mut self, key: u64, command: CheckedCommand) -> Option<CheckedReply> {
        if let CheckedOutcome::Replied { reply, .. } = self.recorder.run(key, command).await {
            return Some(reply);
        }
        tokio::time::sleep(PAUSE_AFTER_ERROR).await;
        None
    }
}
