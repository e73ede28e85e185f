//! The fixture for disk tests: opens a data directory, submits requests and waits for the replies.

mod block_reader;
mod commit_logs;
mod conformance;
mod corruption;
mod directories;
mod formats;
mod killed;
mod power;
mod read_only;
mod reclaim;

use super::store_trees::StoreTrees;
use super::*;
use anser_machine::{
    DiskClient, DiskRequest, Feedback, FrozenMemtable, Group, LogRecord, Lsn, MemtableEntry, SlotName,
    StoredTable, Superseded, TableId, Ticket,
};
use anser_model::NodeId;
use anser_model::merkle::Fingerprint;
use anser_storage::conformance::shard::noise;
use anser_storage::table::{Table, block};
use bytes::Bytes;
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Condvar, Mutex};
use std::time::Duration;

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
    DiskConfig { cache_bytes: 4 << 20, ..DiskConfig::new(NODE, 2) }
}

fn config_for(commit_log: CommitLog) -> DiskConfig {
    DiskConfig { commit_log, ..config() }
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
    fn append(&self, shard: u32, lsn: u64, bytes: Bytes) {
        let record = LogRecord { lsn: Lsn(lsn), bytes };
        self.handle.submit(DiskClient::Shard(shard), 1, vec![DiskRequest::Append(record)]);
    }

    fn flush(&self, shard: u32, entries: &[(String, Bytes)], through: u64) -> StoredTable {
        let stored = |state: &Bytes| MemtableEntry {
            state: state.clone(),
            lsn: Lsn(through),
            fingerprint: Fingerprint::NONE,
            replaces: Superseded::NOTHING,
        };
        let frozen: FrozenMemtable =
            entries.iter().map(|(key, state)| (Bytes::from(key.clone()).into(), stored(state))).collect();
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
        let tables = self.answers.wait(client, |feedback| match feedback {
            Feedback::RecoveredTables { tables, .. } => Some(tables.clone()),
            _ => None,
        });
        let mut all = Vec::new();
        loop {
            let (records, next) = self.answers.wait(client, |feedback| match feedback {
                Feedback::RecoveredLog { records, next } => Some((records.clone(), *next)),
                _ => None,
            });
            all.extend(records);
            if let Some(next) = next {
                return (tables, all, next);
            }
        }
    }

    /// Wipes a partition group of shard 0. Panics if the store has stopped.
    fn wipe(&self, group: Group) {
        let client = DiskClient::Shard(0);
        self.handle.submit(client, 2, vec![DiskRequest::Wipe { group }]);
        self.answers.wait(client, |feedback| match feedback {
            Feedback::DiskFailed => panic!("the store has stopped"),
            Feedback::Wiped { .. } => Some(()),
            _ => None,
        });
    }

    fn fetch(&self, table: TableId, number: u32) -> Option<Bytes> {
        let request = DiskRequest::Fetch { ticket: Ticket(9), table, block: number, count: 1 };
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

    fn lookup(&self, table: &Table, key: &str) -> Option<Bytes> {
        let content = self.fetch(table.id(), table.block_of(key.as_bytes())?)?;
        block::search(&content, key.as_bytes()).unwrap()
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

    fn trees(&self) -> &StoreTrees {
        &self.opened.disk.store.as_ref().unwrap().trees
    }

    fn segments(&self) -> usize {
        self.opened.disk.store.as_ref().unwrap().manifest().segments.len()
    }

    /// Copies the directory roughly as a kill would leave it. The manifest is locked meanwhile. A segment is
    /// listed after its creation and dropped after its removal from the list, so the copy has every listed
    /// segment in any copy order.
    fn copy(&self, from: &Path, to: &Path) {
        let _unchanged = self.opened.disk.store.as_ref().unwrap().manifest();
        copy_witness(from, to);
        let _frozen = self.trees().segments.freeze();
        copy(from, to);
    }

    fn close(self) {
        self.opened.disk.close();
    }
}

/// Copies a directory, the witness first so that it is never ahead of the store.
fn copy(from: &Path, to: &Path) {
    copy_witness(from, to);
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else if !target.exists() {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Copies the witness only once, since a later version could be ahead of the store.
fn copy_witness(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    if !to.join("witness").exists() {
        let _ = std::fs::copy(from.join("witness"), to.join("witness"));
    }
}

fn directory() -> (tempfile::TempDir, PathBuf) {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("data");
    (temporary, dir)
}
