//! A background workload that records the outcome of every write, and checks the stored data against that
//! record.
//!
//! An acknowledged write must be present and intact. A write with an unknown outcome may be present, and then
//! must be intact. A failed write must be absent (I-7: a write that a replica may hold is never reported as
//! *failed*).

use crate::{SOON, block_on, wait_for};
use anser_client::{
    Certainty, Client, ContextArg, Found, GetOptions, Key, KeyspaceName, Level, Profile, PutError, PutOptions,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::task::JoinSet;

/// Default timeout of an operation, including retries. Longer than the client's default, since other clusters
/// and compilers may share the machine.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
/// Concurrent reads when checking a ledger.
const CONCURRENT_READS: usize = 32;
/// Timeout of such a read, including retries.
const READ_WITHIN: Duration = Duration::from_secs(30);
/// Maximum number of errors that a failed test prints.
const SHOWN_MAX: usize = 10;

/// Parameters of a workload.
#[derive(Clone, Copy)]
pub struct Plan {
    /// Concurrent writers.
    pub writers: usize,
    /// Timeout of an operation, including retries.
    pub timeout: Duration,
    /// A writer's pause after each two writes and one read. Without one, it saturates the cluster.
    pub pause: Duration,
}

impl Default for Plan {
    fn default() -> Plan {
        Plan { writers: 8, timeout: ANSWERED_WITHIN, pause: Duration::ZERO }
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
    once: BTreeMap<String, WriteOutcome>,
    counters: BTreeMap<String, Counter>,
    /// Descriptions of the operations that returned an error.
    pub failures: Vec<String>,
    /// Descriptions of the reads that returned an impossible result.
    pub wrong: Vec<String>,
    /// Number of reads during the workload.
    pub reads: u64,
}

/// The outcome of a key's only write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteOutcome {
    Acknowledged,
    Unknown,
    Refused,
}

/// A key that one writer overwrites with increasing numbers, starting at 1.
#[derive(Clone, Debug, Default)]
struct Counter {
    issued: u64,
    acknowledged: u64,
    refused: BTreeSet<u64>,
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
                let mut writers = JoinSet::new();
                for (number, client) in clients.iter().enumerate() {
                    let name = format!("{name}-{number}");
                    let stop = flag.clone();
                    let acknowledged = count.clone();
                    let ledger = Ledger::default();
                    let context = ContextArg::Blind;
                    let client = client.clone();
                    writers.spawn(Writer { client, name, plan, ledger, context, acknowledged }.run(stop));
                }
                let mut all = Ledger::default();
                while let Some(ledger) = writers.join_next().await {
                    all.merge(ledger.expect("a writer ends"));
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
struct Writer {
    client: Client,
    name: String,
    plan: Plan,
    ledger: Ledger,
    /// The context of the counter's last write.
    context: ContextArg,
    acknowledged: Arc<AtomicU64>,
}

impl Writer {
    async fn run(mut self, stop: Arc<AtomicBool>) -> Ledger {
        let mut iteration = 0;
        while !stop.load(Ordering::Relaxed) {
            self.write_new(iteration).await;
            self.count_up().await;
            self.read_back(iteration).await;
            iteration += 1;
            if !self.plan.pause.is_zero() {
                tokio::time::sleep(self.plan.pause).await;
            }
        }
        self.ledger
    }

    async fn put(&mut self, key: &str, number: u64, context: ContextArg) -> Result<String, WriteOutcome> {
        let options = PutOptions { context, timeout: self.plan.timeout, ..PutOptions::default() };
        match self.client.put(&keyspace(), &name(key), value_of(key, number), options).await {
            Ok(written) => {
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
                Ok(written.context)
            }
            Err(error) => {
                self.ledger.failures.push(format!("put {key} {number}: {error}"));
                Err(outcome_of(&error))
            }
        }
    }

    async fn write_new(&mut self, iteration: u64) {
        let key = format!("{}/{iteration}", self.name);
        let outcome = self.put(&key, 0, ContextArg::Blind).await.err().unwrap_or(WriteOutcome::Acknowledged);
        self.ledger.once.insert(key, outcome);
    }

    async fn count_up(&mut self) {
        let key = format!("{}/counter", self.name);
        let number = self.ledger.counters.entry(key.clone()).or_default().issued + 1;
        let context = std::mem::replace(&mut self.context, ContextArg::Blind);
        let put = self.put(&key, number, context).await;
        let counter = self.ledger.counters.entry(key).or_default();
        counter.issued = number;
        match put {
            Ok(token) => {
                counter.acknowledged = number;
                self.context = ContextArg::Token(token);
            }
            Err(WriteOutcome::Refused) => {
                counter.refused.insert(number);
            }
            Err(WriteOutcome::Acknowledged | WriteOutcome::Unknown) => {}
        }
    }

    /// Reads one of this writer's keys, alternating between the newest and an older one.
    async fn read_back(&mut self, iteration: u64) {
        let old = if iteration.is_multiple_of(2) { iteration } else { scatter(iteration) % iteration };
        let key = format!("{}/{old}", self.name);
        let options = GetOptions { timeout: self.plan.timeout, ..GetOptions::default() };
        self.ledger.reads += 1;
        match self.client.get(&keyspace(), &name(&key), options).await {
            Ok(found) => self.ledger.wrong.extend(self.ledger.check_single_write(&key, &found)),
            Err(error) => self.ledger.failures.push(format!("get {key}: {error}")),
        }
    }
}

fn outcome_of(error: &PutError) -> WriteOutcome {
    match error.certainty() {
        Certainty::Failed => WriteOutcome::Refused,
        Certainty::Unknown => WriteOutcome::Unknown,
    }
}

impl Ledger {
    /// Merges a ledger that covers different keys.
    pub fn merge(&mut self, other: Ledger) {
        self.once.extend(other.once);
        self.counters.extend(other.counters);
        self.failures.extend(other.failures);
        self.wrong.extend(other.wrong);
        self.reads += other.reads;
    }

    /// Number of acknowledged writes to new keys.
    pub fn acknowledged(&self) -> usize {
        self.once.values().filter(|outcome| **outcome == WriteOutcome::Acknowledged).count()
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
        let keys: Vec<String> = self.once.keys().chain(self.counters.keys()).cloned().collect();
        let mut wrong = Vec::new();
        for (key, found) in read_all(client, keys, level).await {
            wrong.extend(match found {
                Ok(found) if self.once.contains_key(&key) => self.check_single_write(&key, &found),
                Ok(found) => self.check_counter(&key, &found),
                Err(why) => Some(format!("{key}: {why}")),
            });
        }
        assert!(wrong.is_empty(), "{} keys are wrong: {}", wrong.len(), first(&wrong));
    }

    fn check_single_write(&self, key: &str, found: &Found) -> Option<String> {
        let outcome = self.once.get(key)?;
        let whole = found.versions.iter().all(|version| version.value == value_of(key, 0));
        let fine = match (outcome, found.versions.len()) {
            (WriteOutcome::Acknowledged, 1) | (WriteOutcome::Unknown, 0 | 1) => whole,
            (WriteOutcome::Refused, 0) => true,
            (WriteOutcome::Acknowledged | WriteOutcome::Unknown | WriteOutcome::Refused, _) => false,
        };
        (!fine).then(|| format!("{key}: the write is {outcome:?}, but the read returned {}", shown(found)))
    }

    fn check_counter(&self, key: &str, found: &Found) -> Option<String> {
        let counter = self.counters.get(key)?;
        let mut highest = 0;
        for version in &found.versions {
            let number = number_in(&version.value).unwrap_or_default();
            let issued = (1..=counter.issued).contains(&number) && !counter.refused.contains(&number);
            if !issued || version.value != value_of(key, number) {
                return Some(format!(
                    "{key}: the read returned a value that was never written: {}",
                    shown(found)
                ));
            }
            highest = highest.max(number);
        }
        let lost = highest < counter.acknowledged;
        lost.then(|| {
            format!(
                "{key}: {} was acknowledged, but the read returned {}",
                counter.acknowledged,
                shown(found)
            )
        })
    }
}

/// Reads keys concurrently.
pub async fn read_all(
    client: &Client,
    keys: Vec<String>,
    level: Option<Level>,
) -> Vec<(String, Result<Found, String>)> {
    let mut tasks = JoinSet::new();
    let mut results = Vec::new();
    for key in keys {
        if tasks.len() >= CONCURRENT_READS {
            results.extend(tasks.join_next().await.map(|read| read.expect("a read ends")));
        }
        let client = client.clone();
        tasks.spawn(async move {
            let options = GetOptions { level, timeout: READ_WITHIN };
            let found = client.get(&keyspace(), &name(&key), options).await;
            (key, found.map_err(|error| error.to_string()))
        });
    }
    while let Some(read) = tasks.join_next().await {
        results.push(read.expect("a read ends"));
    }
    results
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
pub fn value_of(key: &str, number: u64) -> Vec<u8> {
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

/// Extracts the write number from a value.
fn number_in(value: &[u8]) -> Option<u64> {
    let head = value.split(|byte| *byte == b';').next()?;
    std::str::from_utf8(head).ok()?.rsplit_once(' ')?.1.parse().ok()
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

    #[test]
    fn lost_or_torn_write_is_detected() {
        let judge = |outcome: WriteOutcome, values: &[Vec<u8>]| {
            let ledger = Ledger { once: [("k".to_owned(), outcome)].into(), ..Ledger::default() };
            ledger.check_single_write("k", &found(values)).is_none()
        };
        let whole = value_of("k", 0);
        let mut torn = value_of("k", 0);
        torn.pop();
        assert!(judge(WriteOutcome::Acknowledged, std::slice::from_ref(&whole)));
        assert!(!judge(WriteOutcome::Acknowledged, &[]));
        assert!(!judge(WriteOutcome::Acknowledged, &[whole.clone(), whole.clone()]));
        assert!(
            judge(WriteOutcome::Unknown, &[]) && judge(WriteOutcome::Unknown, std::slice::from_ref(&whole))
        );
        assert!(judge(WriteOutcome::Refused, &[]) && !judge(WriteOutcome::Refused, &[whole]));
        for outcome in [WriteOutcome::Acknowledged, WriteOutcome::Unknown, WriteOutcome::Refused] {
            assert!(!judge(outcome, std::slice::from_ref(&torn)), "{outcome:?}");
        }
    }

    #[test]
    fn counter_regression_is_detected() {
        let counter = Counter { issued: 5, acknowledged: 3, refused: [5].into() };
        let ledger = Ledger { counters: [("k".to_owned(), counter)].into(), ..Ledger::default() };
        let judge = |numbers: &[u64]| {
            let values: Vec<Vec<u8>> = numbers.iter().map(|number| value_of("k", *number)).collect();
            ledger.check_counter("k", &found(&values)).is_none()
        };
        assert!(judge(&[3]) && judge(&[4]) && judge(&[2, 3]) && judge(&[3, 4]));
        assert!(!judge(&[]) && !judge(&[2]), "an acknowledged write is lost");
        assert!(!judge(&[3, 5]) && !judge(&[6]) && !judge(&[0]), "refused, or never written");
    }
}
