//! Reads a possibly damaged commit log through sled. That is the only way to find what was written before
//! the log was protected. sled overwrites what it cannot read, so it gets a copy where possible.

use super::durable::remove_dir_if_exists;
use super::log_files::LogDirectory;
use super::probes::DiskProbes;
use super::segment_files::SegmentFiles;
use super::sled_trees::errors::{failed, guarded};
use super::sled_trees::{LOG, SledConfig, SledTrees, derived_files};
use super::store_trees::{SEGMENTS, StoreTrees};
use anser_storage::store::cell::{self, DurableCell};
use anser_storage::store::log::{self, LogEntry};
use anser_storage::store::log_files::LogFiles as _;
use anser_storage::store::{Manifest, StoreError, TreeName, TreeStore as _};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

/// The bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;
/// The time allowed for a replay, because corruption can make sled hang.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(600);

/// Whatever sled and the segment files have returned.
#[derive(Debug, Default)]
pub(super) struct ReplayedLog {
    /// The unflushed records, each with its segment.
    pub entries: Vec<(u64, LogEntry)>,
    /// The number of pieces in each intact segment.
    pub pieces: BTreeMap<u64, u64>,
    /// The slots, by the names of their cells.
    pub slots: BTreeMap<u8, Bytes>,
    pub problems: Vec<String>,
}

/// Replays a copy of the log, in the new directory `scratch`. Only the segments of `manifest` are read, or
/// all if there is none.
pub(super) fn replay_copy(
    files: &mut LogDirectory<'_>,
    scratch: &Path,
    manifest: Option<&Manifest>,
) -> Result<ReplayedLog, StoreError> {
    // The directory may be in a place that other users can read.
    fs::DirBuilder::new().mode(0o700).create(scratch).map_err(failed)?;
    let replayed = copy_log(files, scratch).and_then(|()| match replay_in_place(scratch, manifest) {
        // The segment files are still readable beside an empty database.
        Err(StoreError::Corrupt(problem)) => {
            remove_dir_if_exists(&scratch.join(LOG)).map_err(failed)?;
            let mut replayed = replay_in_place(scratch, manifest)?;
            replayed.problems.push(format!("store/log/db is corrupt: {problem}"));
            Ok(replayed)
        }
        replayed => replayed,
    });
    remove_dir_if_exists(scratch).map_err(failed)?;
    replayed
}

fn copy_log(files: &mut LogDirectory<'_>, scratch: &Path) -> Result<(), StoreError> {
    for directory in [LOG, SEGMENTS] {
        fs::create_dir(scratch.join(directory)).map_err(failed)?;
    }
    for file in files.list()?.into_iter().filter(|file| file.has_records()) {
        let mut copy = File::create(scratch.join(file.to_string())).map_err(failed)?;
        for offset in (0..u64::MAX).step_by(COPY_BYTES) {
            let content = files.read(file, offset, COPY_BYTES)?;
            copy.write_all(&content).map_err(failed)?;
            if content.len() < COPY_BYTES {
                break;
            }
        }
    }
    derived_files::copy_intact(&files.store.join(LOG), &scratch.join(LOG))
}

/// Like [`replay_copy`], but lets sled change the database.
pub(super) fn replay_in_place(store: &Path, manifest: Option<&Manifest>) -> Result<ReplayedLog, StoreError> {
    let store = store.to_path_buf();
    let manifest = manifest.cloned();
    let (sender, replayed) = mpsc::channel();
    let body = move || drop(sender.send(guarded(|| replay(&store, manifest.as_ref()))));
    std::thread::Builder::new().name("anser-replay".into()).spawn(body).map_err(failed)?;
    let timed_out = |_| StoreError::Corrupt(format!("no response for {} s", REPLAY_TIMEOUT.as_secs()));
    replayed.recv_timeout(REPLAY_TIMEOUT).map_err(timed_out)?
}

fn replay(store: &Path, manifest: Option<&Manifest>) -> Result<ReplayedLog, StoreError> {
    let config = SledConfig::log(store);
    config.read_ahead()?;
    let database = SledTrees::open(config, DiskProbes::default())?;
    let segments = SegmentFiles::open(store.join(SEGMENTS))?;
    let trees = StoreTrees::new(database, segments, (), DiskProbes::default());

    let mut found = ReplayedLog::default();
    for name in trees.names()? {
        let TreeName::Log(segment) = name else { continue };
        if manifest.is_some_and(|manifest| !manifest.segments.contains(&segment)) {
            continue;
        }
        let mut keep = |entry: LogEntry<&[u8]>| {
            let LogEntry { shard, lsn, bytes } = entry;
            if manifest.is_none_or(|manifest| lsn > manifest.flushed(shard)) {
                found.entries.push((segment, LogEntry { shard, lsn, bytes: Bytes::copy_from_slice(bytes) }));
            }
        };
        let replayed = guarded(|| log::replay(&trees, segment, &mut keep));
        if let Some(replayed) = found.unless_corrupt(replayed)? {
            found.pieces.insert(segment, replayed.pieces);
        }
    }
    let names = guarded(|| cell::names_in(&trees, TreeName::Slots));
    for name in found.unless_corrupt(names)?.unwrap_or_default() {
        let value = guarded(|| DurableCell::named(name).read(&trees));
        if let Some(Some(value)) = found.unless_corrupt(value)? {
            found.slots.insert(name, value);
        }
    }
    Ok(found)
}

impl ReplayedLog {
    /// Notes corruption as a problem, so that the replay continues with the next item.
    fn unless_corrupt<T>(&mut self, result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match result {
            Err(StoreError::Corrupt(problem)) => {
                self.problems.push(problem);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
