//! Benchmarks group commit against a baseline: appending the same bytes to a file, with one `fdatasync` per
//! group.
//!
//! Run with `cargo measure commit`. The two alternate on one file system, so their ratio is meaningful
//! on a noisy machine. Actors and quorums are not involved: each group is submitted in one call. The loopback
//! benchmark shows how groups form under load.

use anser_benches::commit_log;
use anser_benches::mode::Mode;
use anser_machine::{DiskClient, DiskRequest, Feedback, LogRecord, Lsn, Superseded, Version};
use anser_model::ring::KeyPosition;
use anser_model::{Hlc, InstanceId, Key, KeyState, KeyspaceId, NodeId, PartitionId, RequestId};
use anser_node::disk::{Disk, DiskConfig, DiskHandle, FeedbackSink};
use anser_storage::{StoreKey, record};
use bytes::Bytes;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Pairs of group size in records and number of measured groups.
const GROUPS: [(u64, usize); 4] = [(1, 400), (8, 400), (64, 300), (512, 200)];
/// Unmeasured warm-up groups per group size.
const WARM_UP: usize = 10;
/// Pause before each group. Exceeds the commit thread's longest batching delay after a busy group.
const PAUSE: Duration = Duration::from_millis(6);
/// Timeout for committing one group.
const GROUP_TIMEOUT: Duration = Duration::from_secs(30);
const SHARD: DiskClient = DiskClient::Shard(0);
const NODE: NodeId = NodeId([7; 16]);

fn main() {
    let groups = match Mode::from_args("commit") {
        Mode::Skip => return,
        Mode::Measure => GROUPS,
        Mode::Test => GROUPS.map(|(records, _)| (records, 3)),
    };
    // The system's temporary directory may be in memory.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut store = Store::open(&directory.path().join("data"));
    let mut raw = File::create(directory.path().join("raw")).unwrap();
    println!(
        "group commit of 100-byte puts versus raw append + fdatasync of the same bytes; lower quartiles"
    );
    println!("commit log: {:?}", commit_log::selected());
    println!("records  groups     raw us   store us   ratio   store us/record");
    for (records, count) in groups {
        let mut raw_times = Vec::with_capacity(count);
        let mut store_times = Vec::with_capacity(count);
        for round in 0..count + WARM_UP.min(count) {
            std::thread::sleep(PAUSE);
            let group = store.group(records);
            // Alternate the order, so that neither always runs right after the other's sync.
            let early = (round % 2 == 0).then(|| append(&mut raw, &group));
            let spent_store = store.commit(group.clone());
            let spent_raw = early.unwrap_or_else(|| append(&mut raw, &group));
            if round >= WARM_UP.min(count) {
                raw_times.push(spent_raw);
                store_times.push(spent_store);
            }
        }
        let raw_us = quartile_us(raw_times);
        let store_us = quartile_us(store_times);
        let ratio = store_us / raw_us;
        let each_us = store_us / records as f64;
        println!("{records:>7} {count:>7} {raw_us:>10.1} {store_us:>10.1} {ratio:>7.2} {each_us:>17.2}");
    }
    store.disk.close();
}

fn append(file: &mut File, group: &[LogRecord]) -> Duration {
    let started = Instant::now();
    let content: Vec<u8> = group.iter().flat_map(|record| record.bytes.iter().copied()).collect();
    file.write_all(&content).unwrap();
    file.sync_data().unwrap();
    started.elapsed()
}

/// The lower quartile, which unrelated syncs on the same disk distort less than the median.
fn quartile_us(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 4].as_secs_f64() * 1e6
}

/// Forwards disk feedback to a channel.
struct Sink(Mutex<Sender<Feedback>>);

impl FeedbackSink for Sink {
    fn feed(&self, _asker: DiskClient, _generation: u32, feedback: Vec<Feedback>) {
        let answers = self.0.lock().unwrap();
        // The receiver may be gone during shutdown.
        feedback.into_iter().for_each(|feedback| drop(answers.send(feedback)));
    }
}

/// A data directory with one shard.
struct Store {
    disk: Disk,
    handle: DiskHandle,
    answers: Receiver<Feedback>,
    next: u64,
}

impl Store {
    fn open(dir: &Path) -> Store {
        let (sender, answers) = channel();
        let sink = Arc::new(Sink(Mutex::new(sender)));
        let config = DiskConfig { commit_log: commit_log::selected(), ..DiskConfig::new(NODE, 1) };
        let disk = Disk::open(dir, &config, sink).unwrap().disk;
        let handle = disk.handle();
        // Enable the newest format, as a node does after cluster initialisation.
        handle.submit(SHARD, 1, vec![DiskRequest::UpgradeFormat(Version::NEWEST), DiskRequest::Recover]);
        let next = loop {
            match answers.recv_timeout(GROUP_TIMEOUT).unwrap() {
                Feedback::RecoveredLog { next: Some(next), .. } => break next.0,
                Feedback::FormatUpgraded(Version::NEWEST)
                | Feedback::RecoveredTables { .. }
                | Feedback::RecoveredLog { .. } => {}
                other => panic!("unexpected feedback from an empty data directory: {other:?}"),
            }
        };
        Store { disk, handle, answers, next }
    }

    /// Builds the log records for `records` puts of new keys.
    fn group(&self, records: u64) -> Vec<LogRecord> {
        (self.next..self.next + records).map(|lsn| LogRecord { lsn: Lsn(lsn), bytes: put(lsn) }).collect()
    }

    /// Submits a group and returns the time until all its records are durable.
    fn commit(&mut self, group: Vec<LogRecord>) -> Duration {
        self.next += group.len() as u64;
        let last = Lsn(self.next - 1);
        let started = Instant::now();
        self.handle.submit(SHARD, 1, group.into_iter().map(DiskRequest::Append).collect());
        let answer = self.answers.recv_timeout(GROUP_TIMEOUT).unwrap();
        let spent = started.elapsed();
        assert!(
            matches!(answer, Feedback::Durable { through } if through == last),
            "a group was split: {answer:?}"
        );
        spent
    }
}

/// The log record of a put with a 16-byte key and a 100-byte value.
fn put(n: u64) -> Bytes {
    let key = StoreKey::new(
        PartitionId(200),
        KeyspaceId(1),
        KeyPosition(u32::try_from(n).unwrap().wrapping_mul(0x9e37_79b9)),
        &Key::new(format!("user:{n:011}").into_bytes()).unwrap(),
    );
    let mut state = KeyState::default();
    let write = anser_model::state::Write {
        rid: RequestId { writer: 1, seq: n },
        issued: Hlc(n),
        expires: None,
        body: anser_model::VersionBody::Value(Bytes::from(vec![b'v'; 100])),
        seen: anser_model::state::Supersedes::Present,
        retry: false,
    };
    state.mint(anser_model::DotAuthor { node: NODE, life: InstanceId(1) }, n + 1, &write).unwrap();
    record::encode(&key, &state.encode(), Superseded::NOTHING).bytes
}
