//! Baselines for the engine benchmark: a plain sled tree, an append-only file, and a round trip between two
//! threads.

use crate::store::Store;
use anser_storage::StoreKey;
use bytes::Bytes;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::Instant;

/// Segment size of the plain sled baseline.
const SEGMENT_BYTES: usize = 8 << 20;

/// Measures `times` sequential round trips to another thread.
pub fn thread_round_trips(times: u64, measured: &mut crate::Measurement) {
    let (question, questions) = channel::<u64>();
    let (answer, answers) = channel();
    let other = std::thread::spawn(move || questions.into_iter().try_for_each(|asked| answer.send(asked)));
    for number in 0..times {
        let started = Instant::now();
        question.send(number).unwrap();
        assert_eq!(answers.recv().unwrap(), number);
        measured.op(1, started.elapsed());
    }
    drop(question);
    other.join().unwrap().unwrap();
}

/// The sled configuration of Anser's disk layer.
fn sled_config(dir: &Path, cache_bytes: usize, segment_bytes: usize) -> sled::Config {
    sled::Config::new()
        .path(dir)
        .mode(sled::Mode::HighThroughput)
        .segment_size(segment_bytes)
        .cache_capacity(cache_bytes as u64)
        .flush_every_ms(None)
}

/// A single sled tree that maps keys to states, with Anser's sled configuration.
pub struct RawSled {
    dir: PathBuf,
    db: sled::Db,
    file: File,
}

impl RawSled {
    pub fn create(dir: &Path, cache_bytes: usize) -> RawSled {
        let db = sled_config(dir, cache_bytes, SEGMENT_BYTES).open().unwrap();
        let file = File::options().read(true).write(true).open(dir.join("db")).unwrap();
        RawSled { dir: dir.to_path_buf(), db, file }
    }
}

impl Store for RawSled {
    fn write(&mut self, batch: &[(StoreKey, Bytes)]) {
        for (key, state) in batch {
            self.db.insert(key.as_bytes(), state.as_ref()).unwrap();
        }
        self.db.flush().unwrap();
        self.file.sync_data().unwrap();
    }

    fn get(&mut self, key: &StoreKey) -> Option<Bytes> {
        self.db.get(key.as_bytes()).unwrap().map(|value| Bytes::copy_from_slice(&value))
    }

    fn get_many(&mut self, keys: &[StoreKey]) -> usize {
        keys.iter().filter(|key| self.get(key).is_some()).count()
    }

    fn get_batch(&mut self, keys: &[StoreKey]) -> usize {
        self.get_many(keys)
    }

    fn scan(&mut self) -> usize {
        self.db.iter().map(Result::unwrap).count()
    }

    fn settle(&mut self, _idle: bool) {}

    fn is_busy(&mut self) -> bool {
        false
    }

    fn filters(&self) -> (u64, u64) {
        (0, 0)
    }

    fn dir(&self) -> &Path {
        &self.dir
    }
}

/// A write-only file. Each batch is appended and followed by an `fdatasync`.
pub struct RawFile {
    dir: PathBuf,
    file: File,
}

impl RawFile {
    pub fn create(dir: &Path) -> RawFile {
        std::fs::create_dir_all(dir).unwrap();
        RawFile { dir: dir.to_path_buf(), file: File::create(dir.join("file")).unwrap() }
    }
}

impl Store for RawFile {
    fn write(&mut self, batch: &[(StoreKey, Bytes)]) {
        let mut content = Vec::new();
        for (key, state) in batch {
            content.extend_from_slice(key.as_bytes());
            content.extend_from_slice(state);
        }
        self.file.write_all(&content).unwrap();
        self.file.sync_data().unwrap();
    }

    fn get(&mut self, _key: &StoreKey) -> Option<Bytes> {
        None
    }

    fn get_many(&mut self, _keys: &[StoreKey]) -> usize {
        0
    }

    fn get_batch(&mut self, _keys: &[StoreKey]) -> usize {
        0
    }

    fn scan(&mut self) -> usize {
        0
    }

    fn settle(&mut self, _idle: bool) {}

    fn is_busy(&mut self) -> bool {
        false
    }

    fn filters(&self) -> (u64, u64) {
        (0, 0)
    }

    fn dir(&self) -> &Path {
        &self.dir
    }
}
