//! Simulated power failures: each page written since the last `fdatasync` is randomly kept or lost.
//!
//! I-182: a crash or a power failure alone yields no loss record and no quarantine.

mod recorder;
mod volumes;
mod witness;

use super::conformance::OnDisk;
use super::{COMMIT_LOGS, CommitLog, Node, copy, copy_witness, files_in, old_layout};
use crate::sled_trees::database::SledDatabase;
use crate::sled_trees::pieces::TreePiece;
use crate::store_trees::SEGMENTS;
use anser_machine::{DiskClient, DiskRequest, Feedback, TableId};
use anser_proto::Version;
use anser_storage::conformance::disk::{DiskUnderTest, upgrade_format};
use anser_storage::conformance::model;
use anser_storage::record::LossRecord;
use anser_storage::store::TreeName;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const SEGMENT_BYTES: usize = 256 << 10;
const CACHE_BYTES: u64 = 1 << 20;
/// The unit that a disk writes atomically.
const PAGE_BYTES: usize = 4 << 10;
const VALUE_BYTES: usize = 4 << 10;
/// Values per table; about two segments.
const VALUES: u32 = 128;
/// Tables per writer.
const TABLES: u64 = 6;
/// sled writes a snapshot on each open and uses it on the next.
const OPENINGS: u64 = 2;
const WRITERS: u64 = 2;
/// The average number of syncs between power failures.
const CUT_EVERY: u32 = 6;
/// Steps in a whole-directory scenario.
const STEPS: u32 = 300;
const CUT_EVERY_STEPS: u32 = 15;
/// The average number of power failures before the format is raised.
const RAISE_EVERY_CUTS: u32 = 4;

/// The fill byte of each value, by table and key.
type Values = BTreeMap<(u64, u32), u8>;

/// A file's content after a power failure. Each page changed since the last sync is kept or lost, usually
/// together with its neighbours.
fn after_a_cut(path: &Path, random: &mut fastrand::Rng) -> Vec<u8> {
    let mut file = recorder::synced_content(path);
    let now = std::fs::read(path).unwrap_or_default();
    let together = [1, 4, SEGMENT_BYTES / PAGE_BYTES][random.usize(..3)];
    let synced = file.len().min(now.len());
    let length = [synced, random.usize(synced..=now.len()), now.len(), now.len()][random.usize(..4)];
    file.resize(length, 0);
    for (place, pages) in now[..length].chunks(together * PAGE_BYTES).enumerate() {
        if random.bool() {
            file[place * together * PAGE_BYTES..][..pages.len()].copy_from_slice(pages);
        }
    }
    file
}

/// A model of the values written to a database, and of those that it claims are durable.
struct Disk {
    dir: PathBuf,
    random: fastrand::Rng,
    /// Values written before the last completed sync began, and not dropped since.
    kept: Values,
    written: Values,
    cuts: u32,
}

impl Disk {
    fn new(dir: &Path, seed: u64) -> Disk {
        let random = fastrand::Rng::with_seed(seed);
        let (kept, written) = Default::default();
        Disk { dir: dir.to_path_buf(), random, kept, written, cuts: 0 }
    }

    /// Removes a dropped table from the model.
    fn forget(&mut self, table: u64) {
        self.kept.retain(|(of, _), _| *of != table);
        self.written.retain(|(of, _), _| *of != table);
    }

    /// Simulates a power failure, and checks that all durable values survive.
    fn cut(&mut self) {
        self.cuts += 1;
        let directory = tempfile::tempdir().unwrap();
        copy(&self.dir, directory.path());
        std::fs::write(directory.path().join("db"), after_a_cut(&self.dir.join("db"), &mut self.random))
            .unwrap();
        let database = open(directory.path());
        for ((table, key), tag) in &self.kept {
            let found =
                database.existing(piece(*table, *key)).and_then(|tree| tree.get(key.to_be_bytes()).unwrap());
            let found = found.map(|value| (value.len(), value.first().copied().unwrap_or_default()));
            assert_eq!(found, Some((VALUE_BYTES, *tag)), "cut {}: key {key} of table {table}", self.cuts);
        }
    }

    fn synced(&mut self, is_durable: bool) {
        if is_durable {
            self.kept = self.written.clone();
        } else if self.random.u32(..CUT_EVERY) == 0 {
            self.cut();
        }
    }
}

fn open(dir: &Path) -> SledDatabase {
    SledDatabase::open(dir, SEGMENT_BYTES, CACHE_BYTES).unwrap()
}

fn piece(table: u64, key: u32) -> TreePiece {
    TreePiece::of(TreeName::Table(TableId(table)), &key.to_be_bytes())
}

/// Writes pairs of tables with interleaved values, and drops one of each pair. This makes sled relocate the
/// rest and reuse the segments.
fn write_tables(database: &SledDatabase, disk: &Mutex<Disk>, tables: Range<u64>) {
    for table in tables.step_by(2) {
        let each = || (0..VALUES).flat_map(|key| [table, table + 1].map(|table| (table, key)));
        each().for_each(|(table, key)| database.put(piece(table, key), &key.to_be_bytes(), &[]).unwrap());
        for (table, key) in each() {
            let tag = (table * 31) as u8 ^ key as u8;
            database.put(piece(table, key), &key.to_be_bytes(), &vec![tag; VALUE_BYTES]).unwrap();
            disk.lock().unwrap().written.insert((table, key), tag);
        }
        database.sync().unwrap();
        disk.lock().unwrap().forget(table + 1);
        database.drop_piece(piece(table + 1, 0)).unwrap();
    }
}

/// Returns the number of power failures simulated.
fn run(seed: u64) -> u32 {
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(Mutex::new(Disk::new(directory.path(), seed)));
    for opening in 0..OPENINGS {
        let database = open(directory.path());
        database.sync().unwrap();
        disk.lock().unwrap().synced(true);
        let watching = disk.clone();
        *database.sync_hook.lock().unwrap() =
            Some(Box::new(move |durable| watching.lock().unwrap().synced(durable)));
        std::thread::scope(|scope| {
            let database = &database;
            let disk = &disk;
            for writer in opening * WRITERS..(opening + 1) * WRITERS {
                scope.spawn(move || write_tables(database, disk, writer * TABLES..(writer + 1) * TABLES));
            }
        });
        database.sync().unwrap();
        database.check_blobs().unwrap();
    }
    let disk = disk.lock().unwrap();
    disk.cuts
}

#[test]
#[ignore = "simulates many power failures"]
fn durable_values_survive_power_cuts() {
    recorder::for_each_seed(0..3, |seed| {
        let cuts = run(seed);
        assert!(cuts > 4, "{cuts}");
    });
}

#[test]
fn small_syncs_rarely_extend_the_file_and_survive_power_cuts() {
    const SYNCS: u32 = 400;
    recorder::for_each_seed(0..1, |seed| {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(Mutex::new(Disk::new(directory.path(), seed)));
        for table in 0..OPENINGS {
            let database = open(directory.path());
            (0..SYNCS).for_each(|key| database.put(piece(table, key), &key.to_be_bytes(), &[]).unwrap());
            database.sync().unwrap();
            let watching = disk.clone();
            *database.sync_hook.lock().unwrap() =
                Some(Box::new(move |durable| watching.lock().unwrap().synced(durable)));
            let mut extensions = 0;
            for key in 0..SYNCS {
                let before = database.bytes_on_disk();
                database.put(piece(table, key), &key.to_be_bytes(), &[key as u8; VALUE_BYTES]).unwrap();
                disk.lock().unwrap().written.insert((table, key), key as u8);
                database.sync().unwrap();
                extensions += u32::from(database.bytes_on_disk() > before);
            }
            assert!(extensions < SYNCS / 2, "{extensions} syncs extended the file");
        }
        assert!(disk.lock().unwrap().cuts > 20);
    });
}

/// Copies the directory of a running node as a power failure would leave it.
fn cut_power(node: &Node, dir: &Path, left: &Path, random: &mut fastrand::Rng) {
    // The manifest's lock keeps the catalogues unchanged. Volumes are still written and deleted.
    let _manifest = node.store().manifest();
    copy_witness(dir, left);
    let trees = node.trees();
    let log = trees.log.database();
    let _log = log.freeze();
    let _segments = trees.segments.freeze();
    copy_after_a_cut(dir, left, random);
}

/// Copies a directory, and loses unsynced pages of its store.
fn copy_after_a_cut(dir: &Path, left: &Path, random: &mut fastrand::Rng) {
    copy(dir, left);
    for copied in files_in(&left.join("store")) {
        let relative = copied.strip_prefix(left).unwrap();
        // The recorder does not follow the rename of `start`, which comes after its sync.
        let is_appended = relative.starts_with("store/tail") && !relative.ends_with("start");
        if relative.ends_with("db")
            || is_appended
            || ["store/segments", "store/volumes"].iter().any(|part| relative.starts_with(part))
        {
            std::fs::write(&copied, after_a_cut(&dir.join(relative), random)).unwrap();
        }
        // What has survived is durable.
        File::open(&copied).unwrap().sync_all().unwrap();
    }
}

/// Replaces the conformance suite's kills with power failures.
struct PowerCutDisk {
    disk: OnDisk,
    random: fastrand::Rng,
}

impl DiskUnderTest for PowerCutDisk {
    fn ask(&mut self, client: DiskClient, request: DiskRequest) {
        self.disk.ask(client, request);
    }

    fn answer(&mut self, client: DiskClient) -> Feedback {
        let feedback = self.disk.answer(client);
        if let Feedback::RecoveredLog { records, .. } = &feedback {
            let is_complete = records.iter().all(|record| LossRecord::decode(&record.bytes).is_none());
            assert!(is_complete, "a power failure was taken for damage");
        }
        feedback
    }

    /// Sometimes starts a migration, which the next power failure may interrupt.
    fn reopened(mut self) -> PowerCutDisk {
        let OnDisk { node, dir, logs } = self.disk;
        node.close();
        if self.random.bool() && !dir.join("store/tables").exists() {
            old_layout::convert(&dir);
        }
        PowerCutDisk { disk: OnDisk::open(dir, logs), random: self.random }
    }

    fn killed(mut self) -> PowerCutDisk {
        let left = self.disk.next_dir();
        cut_power(&self.disk.node, &self.disk.dir, &left, &mut self.random);
        self.disk.node.close();
        let mut disk = OnDisk::open(left, self.disk.logs);
        // The first few power failures hit format 11, and the others a protected log.
        if self.random.u32(..RAISE_EVERY_CUTS) == 0 {
            upgrade_format(&mut disk, Version::NEWEST);
        }
        PowerCutDisk { disk, random: self.random }
    }
}

/// Checks a directory against a map over repeated power cuts. Its starts use these commit logs in rotation.
fn survives_power_cuts(logs: &[CommitLog], seeds: Range<u64>) {
    recorder::for_each_seed(seeds, |seed| {
        let temporary = tempfile::tempdir().unwrap();
        let mut random = fastrand::Rng::with_seed(seed);
        let mut number = || random.u32(..);
        let steps = (0..STEPS).map(|step| {
            if step % CUT_EVERY_STEPS == 0 { model::KILL } else { [number(), number(), number()] }
        });
        let steps: Vec<[u32; 3]> = steps.collect();
        let disk = OnDisk::open(temporary.path().join("data"), logs.to_vec());
        let OnDisk { node, dir, .. } = model::check(PowerCutDisk { disk, random }, steps).disk;
        node.close();
        assert_eq!(dir.join("store").join(SEGMENTS).exists(), logs.contains(&CommitLog::Files));
    });
}

#[test]
#[ignore = "simulates many power failures"]
fn sled_log_survives_power_cuts() {
    survives_power_cuts(&[CommitLog::Sled], 0..1);
}

#[test]
#[ignore = "simulates many power failures"]
fn file_log_survives_power_cuts() {
    survives_power_cuts(&[CommitLog::Files], 1..2);
}

#[test]
fn switching_logs_at_every_start_survives_power_cuts() {
    survives_power_cuts(&COMMIT_LOGS, 2..3);
}
