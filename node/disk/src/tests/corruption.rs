//! Corrupts every file of a data directory. The corruption must either be reported or leave every key
//! readable as before: no wrong value, no panic in our code and no hang.
//!
//! sled 0.34.7 reacts to corruption in six ways: an error on open; an error on reading the page; a panic at
//! either time; a rollback of the whole store; a rollback of single pages, because it skips the rest of the
//! affected segment; or not at all, if the bytes were unused.

use super::conformance::{open_shard, reported_damage};
use super::{
    NODE, SlotName, TableId, WAIT, config, config_for, copy, files_in, old_layout, open_trees, open_with,
    wait_until,
};
use crate::store_trees::{SEGMENTS, StoreTrees};
use crate::{CommitLog, DiskConfig};
use anser_machine::{Separation, Superseded};
use anser_storage::conformance::shard::{key, noise, state};
use anser_storage::store::{ChunkReader, TableEntry, TreeName, TreeStore};
use anser_storage::{EngineLimits, StoreKey, record};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{RngSeed, TestRunner};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::mpsc::channel;

const KEYS: u32 = 900;
const LIMITS: EngineLimits = EngineLimits { memtable_bytes: 600_000, frozen_max: 2, cache_bytes: 0 };
/// Keys written between two slot writes.
const SLOT_EVERY: u32 = 150;
/// Deterministic cases per sled file; other files get a quarter as many. Setting the variable below changes
/// the count and makes the cases random.
const CASES: u32 = 12;
const CASES_BY: &str = "ANSER_DAMAGE_CASES";
/// The number of files of volumes that are damaged.
const VOLUME_FILES: usize = 6;

/// A cleanly closed directory with SSTables, value tables, log records and slots.
struct Original {
    _guard: tempfile::TempDir,
    dir: PathBuf,
    /// A copy from before the migration to volumes, without the last round.
    before_volumes: PathBuf,
    states: BTreeMap<StoreKey, Bytes>,
    slots: [Bytes; 2],
}

static ORIGINAL: LazyLock<Original> = LazyLock::new(|| {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("data");
    let before_volumes = temporary.path().join("before volumes");
    let mut states = BTreeMap::new();
    let mut slots = [Bytes::new(), Bytes::new()];
    super::formats::create_at_format_11(&dir, &config_for(CommitLog::Sled));
    // Two rounds make sled write a snapshot and several segments. The third writes the log to files.
    for round in 0..3 {
        let mut shard = open_shard(&dir, &config_for(CommitLog::Sled), LIMITS).unwrap();
        if round == 2 {
            // The other shard never flushes this record, so a segment in sled stays live beside the files.
            shard.disk.node.append(1, 1, record::encode(&key(0), &state(0, 6000), Superseded::NOTHING).bytes);
            shard.disk.node.answers.durable(1, 1);
            shard.disk.node.close();
            old_layout::convert(&dir);
            copy(&dir, &before_volumes);
            let config = DiskConfig { volume_bytes_max: 8 << 20, ..config_for(CommitLog::Files) };
            shard = open_shard(&dir, &config, LIMITS).unwrap();
            // The larger values go to value tables, and the others stay inline.
            shard.separate_values(Separation { inline_bytes_max: 10_000, table_bytes_min: 0 });
        }
        for number in 0..KEYS {
            let seed = u64::from(round * KEYS + number);
            if number % SLOT_EVERY == 0 {
                slots = [noise(seed, 300), noise(seed, 50_000)];
                shard.disk.node.save(SlotName::Ring, slots[0].clone());
                shard.disk.node.save(SlotName::Peers, slots[1].clone());
            }
            let key = key(number);
            let state =
                state(seed, if number % 30 == 7 || (round == 2 && number % 4 == 0) { 20_000 } else { 6000 });
            shard.put(&key, &state);
            states.insert(key, state);
        }
        shard.settle();
        wait_until("the migration is complete", || !dir.join("store/tables").exists());
        assert!(shard.tables() > 3);
        assert_eq!(shard.value_tables().is_empty(), round < 2);
        shard.disk.node.close();
    }
    for database in ["log", "tables"] {
        let bytes = std::fs::metadata(db(&before_volumes, database)).unwrap().len();
        assert!(bytes > 8 << 20, "sled has one segment only, of {bytes} bytes, in {database}");
    }
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
    Original { _guard: temporary, dir, before_volumes, states, slots }
});

#[derive(Clone, Copy, Debug)]
enum Corruption {
    Flip { bit: u8 },
    Zero { length: usize },
    Scramble { length: usize },
    Truncate,
}

impl Corruption {
    fn apply(self, content: &mut Vec<u8>, at: usize) {
        match self {
            Corruption::Flip { bit } => content[at] ^= 1 << bit,
            Corruption::Zero { length } => content[at..].iter_mut().take(length).for_each(|byte| *byte = 0),
            Corruption::Scramble { length } => {
                content[at..].iter_mut().take(length).for_each(|byte| *byte ^= 0x5a)
            }
            Corruption::Truncate => content.truncate(at),
        }
    }
}

fn corruption() -> impl Strategy<Value = Corruption> {
    let length = || prop_oneof![1..64_usize, 4096..4097_usize, 100_000..200_000_usize];
    prop_oneof![
        4 => (0..8_u8).prop_map(|bit| Corruption::Flip { bit }),
        2 => length().prop_map(|length| Corruption::Zero { length }),
        2 => length().prop_map(|length| Corruption::Scramble { length }),
        1 => Just(Corruption::Truncate),
    ]
}

/// The file of a sled database.
fn db(dir: &Path, database: &str) -> PathBuf {
    dir.join("store").join(database).join("db")
}

/// Every file in the directory except the empty lock file. Of the volumes, only the first few.
fn files(dir: &Path) -> Vec<PathBuf> {
    let volumes = dir.join("store/volumes");
    let others =
        files_in(dir).into_iter().filter(|file| !file.starts_with(&volumes) && !file.ends_with("LOCK"));
    others.chain(files_in(&volumes).into_iter().take(VOLUME_FILES)).collect()
}

/// The states of all keys, in order, and the slots.
type Contents = (Vec<Option<Bytes>>, [Option<Bytes>; 2]);

/// Reads everything that a node would read, on a separate thread to detect hangs. Returns `None` if the
/// directory is refused or a read fails.
fn read_all(dir: &Path) -> Option<Contents> {
    let (sender, read) = channel();
    let dir = dir.to_path_buf();
    let reader = std::thread::spawn(move || {
        let config = DiskConfig { cache_bytes: 4 << 20, ..DiskConfig::new(NODE, 2) };
        let read = open_shard(&dir, &config, LIMITS).ok().and_then(|mut shard| {
            let states: Result<Vec<_>, _> = ORIGINAL.states.keys().map(|key| shard.get(key)).collect();
            let slots = [SlotName::Ring, SlotName::Peers].map(|slot| shard.disk.node.load(slot));
            shard.disk.node.close();
            Some((states.ok()?, slots))
        });
        let _ = sender.send(read);
    });
    match read.recv_timeout(WAIT * 2) {
        Ok(read) => {
            reader.join().unwrap();
            read
        }
        Err(error) => panic!("{error}: opening a corrupt directory hung or panicked"),
    }
}

/// Wipes the SSTables and continues writing, as a node does after corruption. Returns the number of SSTables
/// whose first block was unreadable, or `None` if the directory is refused.
fn wipe_and_continue(dir: &Path) -> Option<usize> {
    let node = open_with(dir, &config()).ok()?;
    let (tables, _, next) = node.recover(0);
    let unreadable = tables.iter().filter(|table| node.fetch(table.id, 0).is_none()).count();
    node.wipe(0);
    node.append(0, next.0, noise(1, 300));
    node.answers.durable(0, next.0);
    let table = node.flush(0, &[("key", noise(2, 300))], next.0);
    node.close();
    let node = open_with(dir, &config()).unwrap();
    let (tables, records, _) = node.recover(0);
    assert_eq!((tables.len(), tables[0].id, records.len()), (1, table.id, 0));
    node.close();
    Some(unreadable)
}

#[test]
fn table_database_continues_after_wiping_an_unreadable_sstable() {
    let scratch = tempfile::tempdir().unwrap();
    let sound = scratch.path().join("sound");
    copy(&ORIGINAL.before_volumes, &sound);
    // On opening, sled replays everything written since the previous open.
    super::open_idle(&sound, &config()).close();
    let trees = open_trees(&sound.join("store"));
    let manifest = trees.tables.manifest().unwrap();
    let database = trees.tables.database().unwrap();
    let bundle =
        |entry: &TableEntry| database.trees.get(TreeName::Table(TableId(entry.id)), &0_u32.to_be_bytes());
    let bundles: Vec<Bytes> = manifest.tables_of(0).map(|entry| bundle(entry).unwrap().unwrap()).collect();
    drop(database);
    drop(trees);
    let corrupt_and_wipe = |bundle: Bytes| {
        let dir = tempfile::tempdir_in(&scratch).unwrap();
        copy(&sound, dir.path());
        let mut content = std::fs::read(db(dir.path(), "tables")).unwrap();
        // Corrupt sled's framing rather than the value, which has our own checksum.
        find_all(&content, &bundle).into_iter().for_each(|place| content[place - 1] ^= 4);
        std::fs::write(db(dir.path(), "tables"), content).unwrap();
        wipe_and_continue(dir.path())
    };
    let unreadable: Vec<usize> = bundles.into_iter().take(3).filter_map(corrupt_and_wipe).collect();
    assert!(unreadable.contains(&1), "{unreadable:?}");
}

/// The effect of a corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Reported,
    Harmless,
}

fn try_corruption(file: &Path, at: Index, corruption: Corruption) -> Outcome {
    let original = &*ORIGINAL;
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("data");
    copy(&original.dir, &dir);
    let path = dir.join(file);
    let before = std::fs::read(&path).unwrap();
    let mut content = before.clone();
    // Skip the zeroed tail that sled preallocates.
    let used = before.iter().rposition(|byte| *byte != 0).unwrap_or_default() + 1;
    corruption.apply(&mut content, at.index(used));
    if content == before {
        return Outcome::Harmless;
    }
    std::fs::write(&path, &content).unwrap();
    let damages = reported_damage(&dir);
    assert!(std::fs::read(&path).unwrap() == content, "an inspection changed {}", file.display());
    let read = read_all(&dir);
    if let Some((states, slots)) = &read {
        let right = states.iter().map(Option::as_ref).eq(original.states.values().map(Some));
        assert!(right, "read a wrong value; inspection reported {damages:?}");
        assert!(
            slots.iter().map(Option::as_ref).eq(original.slots.iter().map(Some)),
            "a wrong slot was read"
        );
    }
    wipe_and_continue(&dir);
    if damages.is_empty() {
        assert!(read.is_some(), "the inspection passed, but the directory is unreadable");
        Outcome::Harmless
    } else {
        Outcome::Reported
    }
}

#[test]
#[ignore = "takes a minute or two unless it is optimized"]
fn corruption_anywhere_is_reported_or_harmless() {
    let (cases, rng_seed) = match std::env::var(CASES_BY) {
        Ok(cases) => (cases.parse().unwrap(), RngSeed::Random),
        Err(_) => (CASES, RngSeed::Fixed(1)),
    };
    let outcomes: RefCell<BTreeMap<(PathBuf, Outcome), u32>> = RefCell::default();
    for path in files(&ORIGINAL.dir) {
        let file = path.strip_prefix(&ORIGINAL.dir).unwrap();
        let share = if file.ends_with("db") { cases } else { cases.div_ceil(4) };
        let config = ProptestConfig {
            cases: share,
            max_shrink_iters: 0,
            failure_persistence: None,
            rng_seed,
            ..ProptestConfig::default()
        };
        let tried = TestRunner::new(config).run(&(any::<Index>(), corruption()), |(at, corruption)| {
            let outcome = try_corruption(file, at, corruption);
            *outcomes.borrow_mut().entry((file.to_path_buf(), outcome)).or_default() += 1;
            Ok(())
        });
        tried.unwrap();
    }
    let outcomes = outcomes.into_inner();
    println!("{outcomes:?}");
    let reported_damage = |file: &Path| {
        outcomes.iter().any(|((of, outcome), _)| of.ends_with(file) && *outcome == Outcome::Reported)
    };
    assert!(
        ["identity", "witness", "db"].map(Path::new).into_iter().all(reported_damage),
        "no corruption was detected"
    );
}

#[test]
fn unresponsive_store_is_reported() {
    use crate::inspect::{InspectEvent, InspectOptions, inspect};
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let no_timeout = InspectOptions {
        scratch: Some(scratch.path().to_path_buf()),
        timeout: Some(std::time::Duration::ZERO),
    };
    let mut last = None;
    runtime.block_on(inspect(&ORIGINAL.dir, &no_timeout, |event| last = Some(event))).unwrap();
    assert!(
        matches!(&last, Some(InspectEvent::Corruption(damage)) if damage.description.contains("no response")),
        "{last:?}"
    );
}

#[test]
fn rolled_back_slot_is_reported_and_refused() {
    let (_guard, dir) = super::directory();
    let node = super::open(&dir);
    node.save(SlotName::Incarnation, Bytes::from_static(b"5"));
    node.close();
    let slot = |change: &dyn Fn(&StoreTrees)| {
        let trees = open_trees(&dir.join("store"));
        change(&trees);
        trees.sync().unwrap();
    };
    let before = RefCell::new(Bytes::new());
    slot(&|trees| *before.borrow_mut() = trees.get(TreeName::Slots, &[2]).unwrap().unwrap());
    let node = super::open(&dir);
    node.save(SlotName::Incarnation, Bytes::from_static(b"6"));
    node.close();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
    slot(&|trees| trees.put(TreeName::Slots, &[2], &before.borrow()).unwrap());
    assert_eq!(reported_damage(&dir), ["the store: slot 2 was rolled back from write 2 to write 1"]);
    let error = super::open_with(&dir, &config()).err().unwrap();
    assert!(error.to_string().contains("slot 2 was rolled back"), "{error}");
}

#[test]
#[ignore = "takes a minute or two unless it is optimized"]
fn flipped_bit_in_every_copy_of_a_live_value_is_reported() {
    let scratch = tempfile::tempdir().unwrap();
    let read = scratch.path().join("read");
    copy(&ORIGINAL.dir, &read);
    let trees = open_trees(&read.join("store"));
    let manifest = trees.tables.manifest().unwrap();
    let mut values: Vec<(TreeName, Bytes)> = Vec::new();
    for table in manifest.tables.iter().flat_map(TableEntry::ids) {
        let mut reader = ChunkReader::of(table);
        let chunks = Vec::from_iter((0..).map_while(|number| reader.chunk(&trees.tables, number).unwrap()));
        let ends = chunks.first().into_iter().chain(chunks.last());
        values.extend(ends.map(|chunk| (TreeName::Table(table), chunk.clone())));
    }
    for name in manifest.segments.iter().copied().map(TreeName::Log).chain([TreeName::Slots]) {
        let mut of_tree = Vec::new();
        trees
            .walk(name, &mut |_, value| {
                of_tree.push((name, Bytes::copy_from_slice(value)));
                ControlFlow::Continue(())
            })
            .unwrap();
        of_tree.retain(|(_, value)| value.len() > 20);
        let first = of_tree.first().cloned();
        let last = of_tree.last().cloned();
        values.extend(first.into_iter().chain(last));
    }
    let in_files = trees.segments.segments();
    assert!(!in_files.is_empty() && in_files.len() < manifest.segments.len(), "both logs have segments");
    drop(trees);
    let mut hit = HashSet::new();
    for (name, value) in values {
        let place = match name {
            TreeName::Log(segment) if in_files.contains(&segment) => SEGMENTS,
            TreeName::Log(_) | TreeName::Slots => "log",
            TreeName::Manifest | TreeName::Table(_) => "volumes",
        };
        let dir = scratch.path().join("damaged");
        copy(&ORIGINAL.dir, &dir);
        let mut copies = 0;
        for file in files_in(&dir.join("store").join(place)) {
            let mut content = std::fs::read(&file).unwrap();
            // sled may hold a value in parts.
            let places: Vec<usize> = find_all(&content, &value);
            places.iter().for_each(|place| content[place + value.len() / 2] ^= 4);
            copies += places.len();
            std::fs::write(file, content).unwrap();
        }
        let damages = reported_damage(&dir);
        assert!(copies == 0 || !damages.is_empty(), "{copies} copies of a value of {name}");
        std::fs::remove_dir_all(&dir).unwrap();
        hit.extend((copies > 0).then(|| std::mem::discriminant(&name)));
    }
    assert!(hit.len() >= 3, "must hit SSTables, log segments and slots");
}

fn find_all(content: &[u8], value: &[u8]) -> Vec<usize> {
    memchr::memmem::find_iter(content, value).collect()
}
