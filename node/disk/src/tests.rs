//! The fixture for disk tests: opens a data directory, submits requests and waits for the replies.

mod commit_logs;
mod compactions;
mod conformance;
mod corruption;
mod directories;
mod formats;
mod identities;
mod killed;
mod log_damage;
mod migration;
mod old_layout;
mod pins;
// Its recorder of system calls is loaded with LD_PRELOAD.
#[cfg(target_os = "linux")]
mod power;
mod read_only;
mod reclaim;
mod scrub;
mod volume_damage;
mod volumes;

use super::store_trees::StoreTrees;
use super::table_store::{TableStoreConfig, VOLUMES};
use super::*;
use anser_machine::{
    DiskClient, DiskRequest, Feedback, FetchId, FrozenMemtable, LogRecord, Lsn, MemtableEntry,
    PartitionGroup, SlotName, StoredTable, Superseded, TableId,
};
use anser_model::merkle::Fingerprint;
use anser_model::ring::KeyPosition;
use anser_model::{Key, KeyspaceId, NodeId, PartitionId};
use anser_storage::conformance::shard::{noise, whole_state};
use anser_storage::table::{TableMeta, block};
use anser_storage::{StoreKey, fingerprint_of};
use bytes::Bytes;
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

const NODE: NodeId = NodeId([7; 16]);
const COMMIT_LOGS: [CommitLog; 2] = [CommitLog::Sled, CommitLog::Files];
/// The timeout for a reply, generous enough for slow syncs on a busy machine.
const WAIT: Duration = Duration::from_secs(120);

/// Collects all replies, so that a test can wait for a specific one.
#[derive(Default)]
struct Replies {
    all: Mutex<Vec<(DiskClient, u32, Feedback)>>,
    more: Condvar,
}

impl FeedbackSink for Replies {
    fn feed(&self, client: DiskClient, generation: u32, feedback: Vec<Feedback>) {
        let mut all = self.all.lock().unwrap();
        all.extend(feedback.into_iter().map(|feedback| (client, generation, feedback)));
        self.more.notify_all();
    }
}

impl Replies {
    /// Removes and maps the first reply to `asker` that `pick` accepts.
    fn wait<T>(&self, client: DiskClient, mut pick: impl FnMut(&Feedback) -> Option<T>) -> T {
        let mut picked = None;
        let all = self.all.lock().unwrap();
        let (mut all, timeout) = self
            .more
            .wait_timeout_while(all, WAIT, |all| {
                let place = all.iter().position(|(of, _, feedback)| {
                    if *of == client {
                        picked = pick(feedback);
                    }
                    picked.is_some()
                });
                place.map(|place| all.remove(place)).is_none()
            })
            .unwrap();
        assert!(!timeout.timed_out(), "timed out; received {all:?}");
        all.retain(|_| true);
        picked.unwrap()
    }

    fn durable(&self, shard: u32, through: u64) {
        self.wait(DiskClient::Shard(shard), |feedback| match feedback {
            Feedback::Durable { through: lsn } if lsn.0 >= through => Some(()),
            _ => None,
        });
    }
}

struct Node {
    opened: OpenedDirectory,
    handle: DiskHandle,
    answers: Arc<Replies>,
}

fn config() -> DiskConfig {
    DiskConfig {
        cache_bytes: 4 << 20,
        volume_bytes_max: 1 << 20,
        open_volumes_max: 8,
        ..DiskConfig::new(NODE, 2)
    }
}

/// Opens the trees in a `store` directory, without the threads.
pub(crate) fn open_trees(store: &Path) -> StoreTrees {
    StoreTrees::open(store, table_config(store)).unwrap()
}

fn table_config(store: &Path) -> TableStoreConfig {
    TableStoreConfig {
        volumes: store.join(VOLUMES),
        cache_bytes: 4 << 20,
        open_volumes_max: 8,
        changes_min: 0,
        probes: Default::default(),
    }
}

pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < WAIT, "timed out waiting until {what}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// Store keys with their states.
type Entries = Vec<(Bytes, Bytes)>;

/// Keys of one partition group, in order, with incompressible values of this size.
fn entries_in(group: PartitionGroup, seed: u64, count: u32, bytes: usize) -> Entries {
    let entry = |number: u32| {
        let name = Key::new(number.to_be_bytes().to_vec()).unwrap();
        let key = StoreKey::new(PartitionId(group * 16), KeyspaceId(1), KeyPosition(number), &name);
        let seed = seed + u64::from(number);
        (key.as_bytes().clone(), whole_state(seed, noise(seed, bytes)))
    };
    (0..count).map(entry).collect()
}

fn entries(seed: u64, count: u32, bytes: usize) -> Entries {
    entries_in(0, seed, count, bytes)
}

/// Checks that a shard has one SSTable, with these entries.
fn assert_holds(node: &Node, shard: u32, entries: &[(Bytes, Bytes)]) {
    let [stored] = node.recover(shard).0.try_into().unwrap();
    let table = TableMeta::open(stored.id, stored.meta).unwrap();
    for (key, state) in entries {
        assert!(node.lookup(&table, key).as_ref() == Some(state), "{key:?} of shard {shard}");
    }
}

/// Every file in a directory and below it. Files may vanish meanwhile.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(files_in(&path));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

fn config_for(commit_log: CommitLog) -> DiskConfig {
    DiskConfig { commit_log, ..config() }
}

/// Opens a directory without its threads. Requests and the migration wait for [`Node::start`].
fn open_idle(dir: &Path, config: &DiskConfig) -> Node {
    let answers = Arc::new(Replies::default());
    let opened = Disk::open_idle(dir, config, answers.clone()).unwrap();
    let handle = opened.disk.handle();
    Node { opened, handle, answers }
}

fn open_with(dir: &Path, config: &DiskConfig) -> Result<Node, OpenError> {
    let answers = Arc::new(Replies::default());
    let opened = Disk::open(dir, config, answers.clone())?;
    let handle = opened.disk.handle();
    Ok(Node { opened, handle, answers })
}

fn open(dir: &Path) -> Node {
    open_with(dir, &config()).unwrap()
}

/// Opens a directory and raises it to the newest format.
fn open_with_log(dir: &Path, commit_log: CommitLog) -> Node {
    let node = open_with(dir, &config_for(commit_log)).unwrap();
    assert_eq!(formats::upgrade_format(&node, Version::NEWEST), Version::NEWEST);
    node
}

impl Node {
    fn start(&mut self) {
        self.opened.disk.start_threads().unwrap();
    }

    fn append(&self, shard: u32, lsn: u64, bytes: Bytes) {
        let record = LogRecord { lsn: Lsn(lsn), bytes };
        self.handle.submit(DiskClient::Shard(shard), 1, vec![DiskRequest::Append(record)]);
    }

    /// Flushes keys with their states, and returns the first SSTable.
    fn flush(&self, shard: u32, entries: &[(impl AsRef<[u8]>, Bytes)], through: u64) -> StoredTable {
        let stored = |key: &[u8], state: &Bytes| MemtableEntry {
            state: state.clone(),
            lsn: Lsn(through),
            fingerprint: fingerprint_of(key, state).unwrap_or(Fingerprint::NONE),
            replaces: Superseded::NOTHING,
        };
        let frozen: FrozenMemtable = entries
            .iter()
            .map(|(key, state)| (Bytes::copy_from_slice(key.as_ref()).into(), stored(key.as_ref(), state)))
            .collect();
        let request = DiskRequest::Flush { frozen: Arc::new(frozen), through: Lsn(through) };
        self.handle.submit(DiskClient::Shard(shard), 1, vec![request]);
        self.answers.wait(DiskClient::Shard(shard), |feedback| match feedback {
            Feedback::Flushed { tables, through: at } if at.0 == through => Some(tables[0].clone()),
            _ => None,
        })
    }

    fn recover(&self, shard: u32) -> (Vec<StoredTable>, Vec<LogRecord>, Lsn) {
        let client = DiskClient::Shard(shard);
        self.handle.submit(client, 2, vec![DiskRequest::Recover]);
        let mut all_tables = Vec::new();
        let mut all_records = Vec::new();
        loop {
            let (tables, records, next) = self.answers.wait(client, |feedback| match feedback {
                Feedback::RecoveredTables { tables, .. } => Some((tables.clone(), Vec::new(), None)),
                Feedback::RecoveredLog { records, next } => Some((Vec::new(), records.clone(), *next)),
                _ => None,
            });
            all_tables.extend(tables);
            all_records.extend(records);
            if let Some(next) = next {
                return (all_tables, all_records, next);
            }
        }
    }

    /// Wipes a partition group of shard 0. Panics if the store has stopped.
    fn wipe(&self, group: PartitionGroup) {
        let client = DiskClient::Shard(0);
        self.handle.submit(client, 2, vec![DiskRequest::Wipe { group }]);
        self.answers.wait(client, |feedback| match feedback {
            Feedback::DiskFailed => panic!("the store has stopped"),
            Feedback::Wiped { .. } => Some(()),
            _ => None,
        });
    }

    fn fetch(&self, table: TableId, number: u32) -> Option<Bytes> {
        let request = DiskRequest::Fetch { ticket: FetchId(9), table, block: number, count: 1, chunks: 1 };
        if let Some(Feedback::Fetched { blocks, .. }) = self.handle.fetch_inline(&request) {
            return blocks.first().cloned();
        }
        self.handle.submit(DiskClient::Shard(0), 2, vec![request]);
        self.answers.wait(DiskClient::Shard(0), |feedback| match feedback {
            Feedback::Fetched { blocks, .. } => Some(blocks.first().cloned()),
            Feedback::FetchFailed { .. } | Feedback::TableGone { .. } => Some(None),
            _ => None,
        })
    }

    fn lookup(&self, table: &TableMeta, key: impl AsRef<[u8]>) -> Option<Bytes> {
        let content = self.fetch(table.id(), table.block_of(key.as_ref())?)?;
        block::search(&content, key.as_ref()).unwrap()
    }

    fn save(&self, slot: SlotName, bytes: Bytes) {
        self.handle.submit(DiskClient::Control, 1, vec![DiskRequest::Save { slot, bytes }]);
        self.answers
            .wait(DiskClient::Control, |feedback| matches!(feedback, Feedback::Saved { .. }).then_some(()));
    }

    fn load(&self, slot: SlotName) -> Option<Bytes> {
        self.handle.submit(DiskClient::Control, 1, vec![DiskRequest::Load { slot }]);
        self.answers.wait(DiskClient::Control, |feedback| match feedback {
            Feedback::Loaded { bytes, .. } => Some(bytes.clone()),
            _ => None,
        })
    }

    fn store(&self) -> &Store {
        self.opened.disk.store.as_ref().unwrap()
    }

    fn trees(&self) -> &StoreTrees {
        &self.store().trees
    }

    fn segments(&self) -> usize {
        self.store().manifest().segments.len()
    }

    /// Copies the directory roughly as a kill would leave it. The manifest is locked meanwhile. A segment is
    /// listed after its creation and dropped after its removal from the list, and so is a volume. The copy
    /// therefore has all that are listed, in any copy order.
    fn copy(&self, from: &Path, to: &Path) {
        let _unchanged = self.store().manifest();
        copy_witness(from, to);
        let log = self.trees().log.database();
        let _frozen_log = log.freeze();
        let _frozen = self.trees().segments.freeze();
        copy(from, to);
    }

    fn close(self) {
        self.opened.disk.close();
    }
}

/// Copies a directory, the witness first so that it is never ahead of the store. Skips what is deleted
/// meanwhile.
pub(crate) fn copy(from: &Path, to: &Path) {
    copy_witness(from, to);
    for entry in std::fs::read_dir(from).into_iter().flatten().flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            if !target.ends_with("store/tail") {
                copy(&entry.path(), &target);
            }
        } else if !target.exists()
            && let Err(error) = std::fs::copy(entry.path(), target)
        {
            assert!(!entry.path().exists(), "{error}");
        }
    }
}

/// Copies the witness and the tail only once, since a later version could be ahead of the store.
fn copy_witness(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    if !to.join("witness").exists() {
        let _ = std::fs::copy(from.join("witness"), to.join("witness"));
    }
    if from.join("store/tail").exists() && !to.join("store/tail").exists() {
        copy(&from.join("store/tail"), &to.join("store/tail"));
    }
}

fn directory() -> (tempfile::TempDir, PathBuf) {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("data");
    (temporary, dir)
}
