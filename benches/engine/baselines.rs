//! Baselines for the engine benchmark: a plain sled tree, an append-only file, Anser's SSTable rows read
//! directly through sled, and a round trip between two threads.

use crate::store::Store;
use crate::workload::Distribution;
use anser_storage::StoreKey;
use bytes::Bytes;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// Segment size of the plain sled baseline.
const SEGMENT_BYTES: usize = 8 << 20;
/// How long to wait for the lock of a database that was just closed. A sled thread may still hold it.
const LOCKED_MAX: Duration = Duration::from_secs(10);

/// Extra lookups of a leaf after each read, as in Anser's disk layer. sled needs them to evict pages that
/// exceed its cache capacity.
const EXTRA_LOOKUPS: usize = 7;

/// The SSTables of a closed data directory, opened directly with sled.
pub struct Tables {
    rows: Vec<(sled::Tree, sled::IVec)>,
    records: u64,
    /// Keeps the trees open.
    _db: sled::Db,
}

impl Tables {
    /// Opens a data directory that holds `records` records.
    pub fn open(dir: &Path, cache_bytes: usize, records: u64) -> Tables {
        let dir = dir.join("store/tables");
        let db = open_closed(&sled_config(&dir, cache_bytes / 3, segment_bytes(&dir)));
        let tables = db.tree_names().into_iter().filter(|name| name.starts_with(b"sst/"));
        let mut rows = Vec::new();
        for name in tables {
            let tree = db.open_tree(name).unwrap();
            let filled = tree.iter().map(Result::unwrap).filter(|(_, row)| !row.is_empty());
            rows.extend(filled.map(|(key, _)| (tree.clone(), key)));
        }
        assert!(!rows.is_empty(), "no SSTable was written: too few records");
        Tables { rows, records, _db: db }
    }

    /// Reads the row at the same relative position as record `number`. This may be a metadata row.
    fn read(&self, number: u64) {
        let place = number * self.rows.len() as u64 / self.records;
        let (tree, key) = &self.rows[usize::try_from(place).unwrap()];
        assert!(!tree.get(key).unwrap().unwrap().is_empty());
        (0..EXTRA_LOOKUPS).for_each(|_| assert!(tree.contains_key(key).unwrap()));
    }

    /// Reads one row per draw, sequentially.
    pub fn get(
        &self,
        distribution: &Distribution,
        draws: std::ops::Range<u64>,
        measured: &mut crate::Measurement,
    ) {
        for draw in draws {
            let started = Instant::now();
            self.read(distribution.draw(draw, self.records));
            measured.op(1, started.elapsed());
        }
    }

    /// Reads `gets` random rows on two threads. Returns rows per second.
    pub fn get_many(&self, gets: u64) -> f64 {
        let started = Instant::now();
        std::thread::scope(|scope| {
            for draws in [0..gets / 2, gets / 2..gets] {
                scope.spawn(|| {
                    draws.for_each(|draw| self.read(Distribution::Uniform.draw(draw, self.records)))
                });
            }
        });
        gets as f64 / started.elapsed().as_secs_f64()
    }

    /// Reads all rows in order. Returns records per second.
    pub fn scan(&self) -> f64 {
        let started = Instant::now();
        self.rows.iter().for_each(|(tree, key)| assert!(tree.get(key).unwrap().is_some()));
        self.records as f64 / started.elapsed().as_secs_f64()
    }
}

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

/// Reads a database's segment size, which Anser chooses from the size of the file system.
fn segment_bytes(dir: &Path) -> usize {
    let conf = std::fs::read(dir.join("conf")).unwrap();
    let conf = String::from_utf8_lossy(&conf);
    conf.lines().find_map(|line| line.strip_prefix("segment_size: ")).unwrap().parse().unwrap()
}

/// Opens a database that was just closed, retrying while it is still locked.
fn open_closed(config: &sled::Config) -> sled::Db {
    let started = Instant::now();
    loop {
        match config.open() {
            Ok(db) => return db,
            Err(error) => assert!(started.elapsed() < LOCKED_MAX, "{error}"),
        }
        std::thread::park_timeout(Duration::from_millis(5));
    }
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
