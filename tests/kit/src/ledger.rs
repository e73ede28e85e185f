//! A background workload that records the outcome of every write, and checks the stored data against that
//! record.
//!
//! An acknowledged write must be present and intact. A write with an unknown outcome may be present, and then
//! must be intact. A failed write must be absent (I-7: a write that a replica may hold is never reported as
//! *failed*).

use crate::history::{History, Outcome};
use crate::load::concurrently;
use crate::{SOON, block_on, wait_for};
use anser_client::{
    Certainty, Client, ContextArg, Found, GetOptions, Key, KeyspaceName, Level, Profile, PutError, PutOptions,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Default timeout of an operation, including retries. Longer than the client's default, since other clusters
/// and compilers may share the machine.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
/// Concurrent reads when checking a ledger.
const CONCURRENT_READS: usize = 32;
/// Timeout of such a read, including retries.
const READ_WITHIN: Duration = Duration::from_secs(30);
/// Maximum number of errors that a failed test prints.
const SHOWN_MAX: usize = 10;
/// The key that a writer overwrites. It writes each of its later keys once.
const COUNTER: u64 = 0;

/// Parameters of a workload.
#[derive(Clone, Copy)]
pub struct Plan {
    /// Concurrent writers.
    pub writers: usize,
    /// Timeout of an operation, including retries.
    pub timeout: Duration,
    /// A writer's pause after each two writes and one read. Without one, it saturates the cluster.
    pub pause: Duration,
    /// The number of keys that a writer creates. After that it only overwrites its counter, and reads.
    pub new_keys_max: u64,
}

impl Default for Plan {
    fn default() -> Plan {
        Plan { writers: 8, timeout: ANSWERED_WITHIN, pause: Duration::ZERO, new_keys_max: u64::MAX }
    }
}

/// A workload that runs on its own thread until [`Load::end`].
pub struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    thread: JoinHandle<Ledger>,
}

/// The outcome of every write of a workload.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The writes of each writer, by the prefix of its keys.
    histories: BTreeMap<String, History>,
    /// Descriptions of the operations that returned an error.
    pub failures: Vec<String>,
    /// Descriptions of the reads that returned an impossible result.
    pub wrong: Vec<String>,
    /// Number of reads during the workload.
    pub reads: u64,
}

impl Load {
    /// Starts the workload. `name` prefixes its keys, and must be unique within the cluster.
    pub fn start(profile: Profile, name: &str, plan: Plan) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let name = name.to_owned();
        let flag = stop.clone();
        let count = acknowledged.clone();
        let thread = std::thread::spawn(move || {
            block_on(async {
                // One client per writer: a client uses one node at a time, and whichever node fails should
                // have requests in flight.
                let mut clients = Vec::new();
                for _ in 0..plan.writers {
                    clients.push(Client::connect(profile.clone()).await.expect("the cluster is reached"));
                }
                let writers = clients.iter().enumerate().map(|(number, client)| Writer {
                    client,
                    name: format!("{name}-{number}"),
                    plan,
                    ledger: Ledger::default(),
                    acknowledged: &count,
                });
                let mut all = Ledger::default();
                for ledger in concurrently(plan.writers, writers.map(|writer| writer.run(&flag))).await {
                    all.merge(ledger);
                }
                for client in clients {
                    client.close().await;
                }
                all
            })
        });
        Load { stop, acknowledged, thread }
    }

    /// Waits until `more` further writes have been acknowledged.
    #[track_caller]
    pub fn await_writes(&self, more: u64) {
        let goal = self.acknowledged.load(Ordering::Relaxed) + more;
        wait_for(&format!("{more} more writes are acknowledged"), SOON, || {
            self.acknowledged.load(Ordering::Relaxed) >= goal || self.thread.is_finished()
        });
        assert!(!self.thread.is_finished(), "the workload stopped unexpectedly");
    }

    /// Stops the workload and returns its ledger.
    pub fn end(self) -> Ledger {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the load ends")
    }
}

/// One writer. Each iteration writes a new key, increments a counter and reads a key back.
struct Writer<'a> {
    client: &'a Client,
    name: String,
    plan: Plan,
    ledger: Ledger,
    acknowledged: &'a AtomicU64,
}

impl Writer<'_> {
    async fn run(mut self, stop: &AtomicBool) -> Ledger {
        let mut iteration = 0;
        let mut context = ContextArg::Blind;
        while !stop.load(Ordering::Relaxed) {
            if iteration < self.plan.new_keys_max {
                self.put(new_key(iteration), ContextArg::Blind).await;
            }
            context = self.put(COUNTER, context).await;
            self.read_back(iteration % self.plan.new_keys_max).await;
            iteration += 1;
            if !self.plan.pause.is_zero() {
                tokio::time::sleep(self.plan.pause).await;
            }
        }
        self.ledger
    }

    /// Writes the next version of a key. Returns the context for the write after it.
    async fn put(&mut self, number: u64, context: ContextArg) -> ContextArg {
        let history = self.ledger.histories.entry(self.name.clone()).or_default();
        let write = history.write(number);
        let key = format!("{}/{number}", self.name);
        let options = PutOptions { context, timeout: self.plan.timeout, ..PutOptions::default() };
        match self.client.put(&keyspace(), &name(&key), value_of(&key, write.version), options).await {
            Ok(written) => {
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
                history.finish(write, Outcome::Acknowledged);
                ContextArg::Token(written.context)
            }
            Err(error) => {
                self.ledger.failures.push(format!("put {key} {}: {error}", write.version));
                history.finish(write, outcome_of(&error));
                ContextArg::Blind
            }
        }
    }

    /// Reads one of this writer's keys, alternating between the newest and an older one.
    async fn read_back(&mut self, iteration: u64) {
        let old = if iteration.is_multiple_of(2) { iteration } else { scatter(iteration) % iteration };
        let key = format!("{}/{}", self.name, new_key(old));
        let options = GetOptions { timeout: self.plan.timeout, ..GetOptions::default() };
        self.ledger.reads += 1;
        match self.client.get(&keyspace(), &name(&key), options).await {
            Ok(found) => self.ledger.wrong.extend(self.ledger.check_read(&key, &found).err()),
            Err(error) => self.ledger.failures.push(format!("get {key}: {error}")),
        }
    }
}

/// The number of the key that a writer creates in an iteration.
fn new_key(iteration: u64) -> u64 {
    COUNTER + 1 + iteration
}

fn outcome_of(error: &PutError) -> Outcome {
    match error.certainty() {
        Certainty::Failed => Outcome::Failed,
        Certainty::Unknown => Outcome::Unknown,
    }
}

impl Ledger {
    /// Merges a ledger that covers different keys.
    pub fn merge(&mut self, other: Ledger) {
        self.histories.extend(other.histories);
        self.failures.extend(other.failures);
        self.wrong.extend(other.wrong);
        self.reads += other.reads;
    }

    /// Number of acknowledged writes to new keys.
    pub fn acknowledged(&self) -> usize {
        let count = |history: &History| {
            (new_key(0)..history.keys()).filter(|key| history.is_acknowledged(*key)).count()
        };
        self.histories.values().map(count).sum()
    }

    /// Asserts that every operation succeeded and that no read returned an impossible result.
    #[track_caller]
    pub fn assert_no_errors(&self) {
        assert!(
            self.failures.is_empty(),
            "{} operations failed: {}",
            self.failures.len(),
            first(&self.failures)
        );
        self.assert_valid_reads();
    }

    /// Asserts that no read returned an impossible result.
    #[track_caller]
    pub fn assert_valid_reads(&self) {
        assert!(self.wrong.is_empty(), "{} reads are wrong: {}", self.wrong.len(), first(&self.wrong));
    }

    /// Reads every written key and checks it against the ledger. Every read must succeed.
    pub async fn check(&self, client: &Client, level: Option<Level>) {
        let keys = self
            .histories
            .iter()
            .flat_map(|(writer, history)| (0..history.keys()).map(move |key| format!("{writer}/{key}")))
            .collect();
        let mut wrong = Vec::new();
        for (key, found) in read_all(client, keys, level).await {
            wrong.extend(match found {
                Ok(found) => self.check_read(&key, &found).err(),
                Err(why) => Some(format!("{key}: {why}")),
            });
        }
        assert!(wrong.is_empty(), "{} keys are wrong: {}", wrong.len(), first(&wrong));
    }

    fn check_read(&self, key: &str, found: &Found) -> Result<(), String> {
        let (writer, number) = key.rsplit_once('/').expect("a writer's key");
        let history = &self.histories[writer];
        let read = history.read(number.parse().expect("a key number"));
        let versions: Option<Vec<u32>> =
            found.versions.iter().map(|version| number_in(key, &version.value)).collect();
        let versions = versions.ok_or_else(|| format!("{key} has a wrong value: {}", shown(found)))?;
        history.check(read, &versions).map_err(|why| format!("{writer}: {why}: {}", shown(found)))
    }
}

/// Reads keys concurrently.
pub async fn read_all(
    client: &Client,
    keys: Vec<String>,
    level: Option<Level>,
) -> Vec<(String, Result<Found, String>)> {
    let read = async |key: String| {
        let options = GetOptions { level, timeout: READ_WITHIN };
        let found = client.get(&keyspace(), &name(&key), options).await;
        (key, found.map_err(|error| error.to_string()))
    };
    concurrently(CONCURRENT_READS, keys.into_iter().map(read)).await
}

/// The default keyspace.
pub fn keyspace() -> KeyspaceName {
    KeyspaceName::new("default").expect("a valid keyspace name")
}

/// Converts text to a key.
pub fn name(key: &str) -> Key {
    Key::new(key.as_bytes().to_vec()).expect("a valid key")
}

/// Formats the first few errors, one per line.
pub fn first(wrong: &[String]) -> String {
    wrong.iter().take(SHOWN_MAX).cloned().collect::<Vec<_>>().join("\n")
}

fn shown(found: &Found) -> String {
    let versions: Vec<String> = found
        .versions
        .iter()
        .map(|version| {
            let text = String::from_utf8_lossy(&version.value);
            format!("{:?} ({} bytes)", text.chars().take(40).collect::<String>(), version.value.len())
        })
        .collect();
    format!("{versions:?} from {} replicas", found.receipt.answered)
}

/// Hashes a number with the SplitMix64 finalizer.
pub fn scatter(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The value of write `number` to `key`: the key and number, then pseudo-random bytes derived from them. Most
/// values are short; a few are long.
pub fn value_of(key: &str, number: u32) -> Vec<u8> {
    let mut value = format!("{key} {number};").into_bytes();
    let seed = value.iter().fold(7, |seed, byte| scatter(seed ^ u64::from(*byte)));
    let long = match seed % 64 {
        0 => 70_000,
        1..=4 => 5_000,
        _ => 20 + seed % 200,
    };
    let bytes = (0..long / 8).flat_map(|i| scatter(seed.wrapping_add(i)).to_le_bytes());
    value.extend(bytes);
    value
}

/// Extracts the write number from a value, if it is intact and belongs to `key`.
fn number_in(key: &str, value: &[u8]) -> Option<u32> {
    let head = value.split(|byte| *byte == b';').next()?;
    let number = std::str::from_utf8(head).ok()?.rsplit_once(' ')?.1.parse().ok()?;
    (value == value_of(key, number)).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_client::{GetReceipt, ShownVersion};
    use anser_model::{Dot, DotAuthor, InstanceId, NodeId, RingVersion};

    fn found(values: &[Vec<u8>]) -> Found {
        let dot = Dot { actor: DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, counter: 1 };
        let version = |value: &Vec<u8>| ShownVersion {
            value: value.clone().into(),
            dot,
            written_at_ms: 0,
            expires_at_ms: None,
        };
        let receipt =
            GetReceipt { replicas: 3, answered: 2, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
        Found { versions: values.iter().map(version).collect(), context: String::new(), receipt }
    }

    /// Whether a read of `k/0` may return `values` after writes with these outcomes.
    fn passes(outcomes: &[Outcome], values: &[Vec<u8>]) -> bool {
        let mut history = History::default();
        for outcome in outcomes {
            let write = history.write(0);
            history.finish(write, *outcome);
        }
        let ledger = Ledger { histories: [("k".to_owned(), history)].into(), ..Ledger::default() };
        ledger.check_read("k/0", &found(values)).is_ok()
    }

    #[test]
    fn lost_or_torn_write_is_detected() {
        let judge = |outcome, values: &[Vec<u8>]| passes(&[outcome], values);
        let whole = value_of("k/0", 1);
        let mut torn = value_of("k/0", 1);
        torn.pop();
        assert!(judge(Outcome::Acknowledged, std::slice::from_ref(&whole)));
        assert!(!judge(Outcome::Acknowledged, &[]));
        assert!(!judge(Outcome::Acknowledged, &[whole.clone(), whole.clone()]));
        assert!(judge(Outcome::Unknown, &[]) && judge(Outcome::Unknown, std::slice::from_ref(&whole)));
        assert!(judge(Outcome::Failed, &[]) && !judge(Outcome::Failed, &[whole]));
        for outcome in [Outcome::Acknowledged, Outcome::Unknown, Outcome::Failed] {
            assert!(!judge(outcome, std::slice::from_ref(&torn)), "{outcome:?}");
        }
    }

    #[test]
    fn counter_regression_is_detected() {
        let outcomes = [
            Outcome::Acknowledged,
            Outcome::Unknown,
            Outcome::Acknowledged,
            Outcome::Unknown,
            Outcome::Failed,
        ];
        let judge = |numbers: &[u32]| {
            let values: Vec<Vec<u8>> = numbers.iter().map(|number| value_of("k/0", *number)).collect();
            passes(&outcomes, &values)
        };
        assert!(judge(&[3]) && judge(&[4]) && judge(&[2, 3]) && judge(&[3, 4]));
        assert!(!judge(&[]) && !judge(&[2]), "an acknowledged write is lost");
        assert!(!judge(&[3, 5]) && !judge(&[6]) && !judge(&[0]), "refused, or never written");
    }
}
