//! Repeatedly kills a process while it appends, flushes, compacts, relocates, migrates and drops, and checks
//! that everything acknowledged as durable is intact.
//!
//! The process is this test binary, selected by an environment variable. Run more rounds with
//! `ANSER_KILL_ROUNDS=200 cargo test -p anser-disk killed`.

use super::*;
use anser_machine::{CompactionInputs, Separation, UncompressedKeyspaces};
use anser_model::merkle::{HashSum, MerkleTree};
use anser_model::ring::KeyPosition;
use anser_model::{Key, KeyState, KeyspaceId, PartitionId, VersionBody};
use anser_storage::compaction::choice::{self, CompactionChoice, ShardActivity, ShardConditions};
use anser_storage::compaction::value_gc::choose_batch;
use anser_storage::conformance::shard::whole_state;
use anser_storage::{Engine, EngineLimits, Lookup, StoreKey, fingerprint_of, record};
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::sync::mpsc;
use std::time::Instant;

/// The default number of rounds.
const ROUNDS: u64 = 8;
/// Gives the child process its directory.
const DIRECTORY: &str = "ANSER_KILLED_FOLDER";
/// Set if the process is to write its commit log to files.
const FILE_LOG: &str = "ANSER_KILLED_FILE_LOG";
/// The commit log of each round, in rotation. Each log is recovered by itself and by the other one.
const LOGS: [CommitLog; 4] = [CommitLog::Sled, CommitLog::Files, CommitLog::Files, CommitLog::Sled];
/// The file in which the child records the last LSN acknowledged as durable.
const ACKED: &str = "acked";
const KEYS: u64 = 3_000;
/// With more SSTables than this, they are compacted between rounds.
const TABLES_MAX: usize = 60;
/// The compaction conditions during writes.
const BUSY: ShardConditions =
    ShardConditions { activity: ShardActivity::Busy, low_space: false, free_bytes: u64::MAX };
/// Low, so that about half of the states go to value tables.
const SEPARATION: Separation = Separation { inline_bytes_max: 450, table_bytes_min: 0 };
/// Maximum number of writes that are not yet durable.
const AHEAD: u64 = 500;
/// A new directory is started after this many rounds.
const DIRECTORY_ROUNDS: u64 = 20;
/// Before this round of a directory, its tables are moved to a table database.
const MIGRATION_ROUND: u64 = 4;
/// Small, so that tables span volumes, and the migration takes many commits.
const VOLUME_BYTES_MAX: u64 = 128 << 10;
/// More writes than the memtables hold, so an SSTable exists once they are durable.
const FLUSHED: u64 = 3_000;

fn scatter(number: u64) -> u64 {
    let mixed = (number ^ (number >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 29)
}

/// The key written at an LSN.
fn key_of(lsn: u64) -> StoreKey {
    let number = scatter(lsn) % KEYS;
    let partition = PartitionId(u16::try_from(number % 48).unwrap());
    let within = KeyPosition(u32::try_from(number).unwrap().wrapping_mul(0x9e37_79b9));
    StoreKey::new(partition, KeyspaceId(1), within, &Key::new(number.to_be_bytes().to_vec()).unwrap())
}

/// The state written at an LSN: the LSN followed by noise, which is occasionally large.
fn state_of(lsn: u64) -> Bytes {
    let length = if lsn.is_multiple_of(401) { 90_000 } else { usize::try_from(scatter(lsn) % 900).unwrap() };
    whole_state(lsn, [&lsn.to_be_bytes()[..], &noise(lsn, length)].concat().into())
}

/// The LSN stored in a state.
fn position_of(state: &[u8]) -> u64 {
    let state = KeyState::decode(state).unwrap();
    let VersionBody::Value(value) = &state.live()[0].1.body else { panic!("unexpected tombstone") };
    u64::from_be_bytes(*value.first_chunk().unwrap())
}

struct Channel(mpsc::Sender<Feedback>);

impl FeedbackSink for Channel {
    fn feed(&self, _: DiskClient, _: u32, feedback: Vec<Feedback>) {
        for one in feedback {
            // The receiver is gone while the directory closes.
            let _ = self.0.send(one);
        }
    }
}

/// A storage engine on the directory, without the replica machine.
struct Shard {
    opened: OpenedDirectory,
    handle: DiskHandle,
    answers: mpsc::Receiver<Feedback>,
    engine: Engine,
    next: u64,
    durable: u64,
    merging: bool,
    /// The LSN of each key's last write.
    written: BTreeMap<StoreKey, u64>,
}

impl Shard {
    fn open(dir: &Path, commit_log: CommitLog) -> Shard {
        let (sender, answers) = mpsc::channel();
        let config = DiskConfig {
            cache_bytes: 1 << 20,
            volume_bytes_max: VOLUME_BYTES_MAX,
            commit_log,
            ..DiskConfig::new(NODE, 1)
        };
        let opened = Disk::open(dir, &config, Arc::new(Channel(sender))).unwrap();
        let handle = opened.disk.handle();
        let limits = EngineLimits { memtable_bytes: 300_000, frozen_max: 2, cache_bytes: 1 << 20 };
        let mut shard = Shard {
            opened,
            handle,
            answers,
            engine: Engine::new(limits),
            next: 0,
            durable: 0,
            merging: false,
            written: BTreeMap::new(),
        };
        shard.engine.separate_values(SEPARATION);
        shard.ask(DiskClient::Shard(0), DiskRequest::Recover);
        while shard.next == 0 {
            shard.process_reply();
        }
        shard.written = (1..shard.next).map(|lsn| (key_of(lsn), lsn)).collect();
        shard
    }

    fn ask(&self, client: DiskClient, request: DiskRequest) {
        self.handle.submit(client, 1, vec![request]);
    }

    /// Processes one reply.
    fn process_reply(&mut self) -> Option<(FetchId, Option<Bytes>)> {
        match self.answers.recv_timeout(WAIT).expect("the disk answers") {
            Feedback::Durable { through } => self.durable = self.durable.max(through.0),
            Feedback::RecoveredTables { tables, corrupt } => {
                assert!(corrupt.is_empty(), "a kill must not corrupt anything");
                self.engine.recovered_tables(tables).unwrap();
            }
            Feedback::RecoveredLog { records, next } => {
                let is_complete =
                    records.iter().all(|found| record::LossRecord::decode(&found.bytes).is_none());
                assert!(is_complete, "a kill was taken for damage");
                self.engine.recovered_log(&records, |_, _| ()).unwrap();
                if let Some(next) = next {
                    self.next = next.0.max(1);
                    self.durable = next.0.saturating_sub(1);
                }
            }
            Feedback::Flushed { tables, through } => self.engine.flushed(tables, through).unwrap(),
            Feedback::TablesReplaced { removed, added } => self.engine.replaced(&removed, added).unwrap(),
            Feedback::Compacted { .. } => self.merging = false,
            Feedback::FormatUpgraded(_) => {}
            Feedback::Fetched { ticket, blocks } => return Some((ticket, blocks.into_iter().next())),
            Feedback::TableGone { ticket } => return Some((ticket, None)),
            other => panic!("{other:?}"),
        }
        None
    }

    fn write(&mut self) {
        let key = key_of(self.next);
        let lsn = Lsn(self.next);
        let counts = |lsn: u64| fingerprint_of(key.as_bytes(), &state_of(lsn)).unwrap();
        let before = self.written.insert(key.clone(), self.next);
        let replaces = before.map_or(Superseded::NOTHING, |lsn| Superseded::of(&state_of(lsn), counts(lsn)));
        let encoded = record::encode(&key, &state_of(self.next), replaces);
        self.ask(DiskClient::Shard(0), DiskRequest::Append(LogRecord { lsn, bytes: encoded.bytes }));
        self.engine.insert(&key, encoded.state, counts(self.next), lsn, replaces);
        self.next += 1;
        while self.engine.is_full() {
            self.process_reply();
            self.flush();
        }
        self.flush();
    }

    fn flush(&mut self) {
        if let Some((frozen, through)) = self.engine.freeze() {
            self.ask(DiskClient::Shard(0), DiskRequest::Flush { frozen, through });
            self.merge(self.next.is_multiple_of(2));
        }
    }

    /// Starts a compaction unless one is running: the policy's choice, or else a group's oldest tables, or
    /// only the oldest if `alone`. In that case a due relocation goes first.
    fn merge(&mut self, alone: bool) {
        if self.merging {
            return;
        }
        let groups = choice::runs(&self.engine.tables());
        let worth = groups.values().find_map(|runs| match choice::choose(runs, BUSY) {
            CompactionChoice::Compaction { inputs, .. } => Some(inputs),
            CompactionChoice::Nothing => None,
        });
        let some = groups.values().nth(usize::try_from(self.next % 3).unwrap()).map(|runs| {
            let mut oldest = runs.iter().rev().take(2).flat_map(|run| &run.tables).map(|table| table.id);
            match oldest.next() {
                Some(oldest) if alone => CompactionInputs::Single(oldest),
                first => CompactionInputs::Adjacent(first.into_iter().chain(oldest).collect()),
            }
        });
        let relocation = if alone { self.relocation() } else { None };
        if let Some(inputs) = relocation.or(worth).or(some) {
            self.merging = true;
            self.ask(
                DiskClient::Compactor,
                DiskRequest::Compaction {
                    shard: 0,
                    inputs,
                    plain: UncompressedKeyspaces::default(),
                    horizons: Default::default(),
                    duty: 100,
                },
            );
        }
    }

    /// The first relocation that garbage collection would choose.
    fn relocation(&self) -> Option<CompactionInputs> {
        let tables = self.engine.tables();
        let batch = choose_batch(&tables, |_| true, BUSY);
        let sstable =
            tables.iter().find(|table| table.values.iter().any(|used| batch.contains(&used.table)))?;
        Some(CompactionInputs::Relocation { table: sstable.id, value_tables: batch.into_iter().collect() })
    }

    /// Compacts the SSTables that accumulate because kills interrupt most compactions.
    fn compact_backlog(&mut self) {
        while self.engine.tables().len() > TABLES_MAX {
            self.merge(false);
            while self.merging {
                self.process_reply();
            }
        }
    }

    fn get(&mut self, key: &StoreKey) -> Option<Bytes> {
        let mut out = anser_machine::Outbox::new();
        let mut lookup = self.engine.lookup(key, &mut out);
        loop {
            let search = match lookup {
                Lookup::Memory { state, .. } | Lookup::Table { state } => return Some(state),
                Lookup::Absent => return None,
                Lookup::Corrupt(damage) => panic!("corruption: {damage:?}"),
                Lookup::Fetch(search) => search,
            };
            let ticket = FetchId(1);
            self.ask(DiskClient::Shard(0), search.request(ticket));
            let fetched = loop {
                if let Some((_, fetched)) = self.process_reply() {
                    break fetched;
                }
            };
            lookup = match fetched {
                Some(content) => self.engine.resume(search, content, &mut out),
                None => self.engine.again(&search, &mut out),
            };
        }
    }
}

/// The child process: writes endlessly and records the last durable LSN.
fn write_until_killed(dir: &Path) -> ! {
    let commit_log = std::env::var_os(FILE_LOG).map_or(CommitLog::Sled, |_| CommitLog::Files);
    let mut shard = Shard::open(&dir.join("data"), commit_log);
    // The first round of a directory runs in format 11.
    if shard.next > 1 {
        shard.ask(DiskClient::Control, DiskRequest::UpgradeFormat(Version::NEWEST));
    }
    let acked = File::options().write(true).open(dir.join(ACKED)).unwrap();
    loop {
        shard.write();
        while shard.next - shard.durable > AHEAD {
            shard.process_reply();
        }
        acked.write_all_at(&shard.durable.to_be_bytes(), 0).unwrap();
    }
}

/// The last LSN that a child saw acknowledged.
fn acked(dir: &Path) -> u64 {
    let acked = std::fs::read(dir.join(ACKED)).unwrap();
    u64::from_be_bytes(*acked.first_chunk().unwrap())
}

/// Checks that every key holds its last acknowledged state or a newer one, intact.
fn check(shard: &mut Shard, acked: u64) {
    let newest: BTreeMap<StoreKey, u64> = (1..=acked).map(|lsn| (key_of(lsn), lsn)).collect();
    for (key, lsn) in newest {
        let state = shard.get(&key).unwrap_or_else(|| panic!("{key:?} of position {lsn} is lost"));
        let found = position_of(&state);
        assert!(found >= lsn && found < shard.next, "{key:?}: position {found} instead of {lsn}");
        assert!(key_of(found) == key && state == state_of(found), "{key:?} of position {found} is torn");
    }
    check_leaves(shard);
}

/// Checks that the persisted Merkle leaves match the data.
fn check_leaves(shard: &mut Shard) {
    let mut trees: BTreeMap<PartitionId, MerkleTree> = BTreeMap::new();
    for key in shard.written.clone().into_keys() {
        let state = shard.get(&key).unwrap();
        let (partition, keyspace, _) = key.parts().unwrap();
        let within = u32::from_be_bytes(*key.as_bytes()[6..].first_chunk().unwrap());
        let depth = shard.engine.leaves(partition, keyspace).unwrap().depth();
        let tree = trees.entry(partition).or_insert_with(|| MerkleTree::new(depth));
        tree.change(KeyPosition(within), HashSum::of(fingerprint_of(key.as_bytes(), &state).unwrap()));
    }
    for (partition, tree) in trees {
        assert_eq!(shard.engine.leaves(partition, KeyspaceId(1)), Some(&tree), "{partition:?}");
    }
}

#[test]
fn acknowledged_writes_survive_kills() {
    if let Some(dir) = std::env::var_os(DIRECTORY) {
        write_until_killed(Path::new(&dir));
    }
    let rounds = std::env::var("ANSER_KILL_ROUNDS").map_or(ROUNDS, |text| text.parse().expect("a number"));
    let all = Vec::from_iter(0..rounds);
    all.chunks(DIRECTORY_ROUNDS as usize).for_each(kill_repeatedly);
}

fn has_table_database(dir: &Path) -> bool {
    dir.join("data/store/tables").exists()
}

fn volume_directories(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir.join("data/store").join(VOLUMES)).into_iter().flatten();
    entries.flatten().map(|entry| entry.path()).collect()
}

/// Waits for the moment of a round's kill. Except in every fourth round, which may hit the start, that
/// follows the child's progress, however slow the disk is.
fn await_kill(dir: &Path, round: u64) {
    let mut delay_ms = scatter(round) % 700;
    if has_table_database(dir) {
        let before = volume_directories(dir);
        let is_new = |volume: &PathBuf| !before.contains(volume);
        wait_until("a volume is written", || volume_directories(dir).iter().any(is_new));
        // The first kill must precede the end of the migration.
        delay_ms = if before.is_empty() { 0 } else { delay_ms / 2 };
    } else if round % 4 == 2 {
        delay_ms += 150;
    } else {
        let goal = acked(dir) + FLUSHED;
        wait_until("a memtable is flushed", || acked(dir) >= goal);
    }
    std::thread::sleep(Duration::from_millis(delay_ms));
}

/// Runs these rounds on a new directory.
fn kill_repeatedly(rounds: &[u64]) {
    let guard = tempfile::TempDir::new().unwrap();
    std::fs::write(guard.path().join(ACKED), 0_u64.to_be_bytes()).unwrap();
    let mut longest = Duration::ZERO;
    let mut tables = 0;
    let mut migration_kills = 0;
    let log_of = |round: u64| LOGS[usize::try_from(round).unwrap() % LOGS.len()];
    for &round in rounds {
        if round % DIRECTORY_ROUNDS == MIGRATION_ROUND {
            old_layout::convert(&guard.path().join("data"));
        }
        let test = "tests::killed::acknowledged_writes_survive_kills";
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", test, "--nocapture"])
            .env(DIRECTORY, guard.path())
            .envs((log_of(round) == CommitLog::Files).then_some((FILE_LOG, "1")))
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        await_kill(guard.path(), round);
        child.kill().unwrap();
        let ended = child.wait().unwrap();
        assert!(
            std::os::unix::process::ExitStatusExt::signal(&ended).is_some(),
            "the child exited by itself: {ended}"
        );

        let acked = acked(guard.path());
        let volumes_before = volume_directories(guard.path());
        let is_migrating = has_table_database(guard.path()) && !volumes_before.is_empty();
        migration_kills += u32::from(is_migrating);
        let began = Instant::now();
        let mut shard = Shard::open(&guard.path().join("data"), log_of(round + 1));
        longest = longest.max(began.elapsed());
        // The kill came while these were being written, sealed or deleted.
        let unlisted = volumes_before.iter().filter(|volume| !volume.exists()).count();
        check(&mut shard, acked);
        tables += shard.engine.tables().iter().filter(|table| !table.values.is_empty()).count();
        shard.compact_backlog();
        println!(
            "round {round}: all {acked} acknowledged writes found; {unlisted} unlisted volumes; migrating: \
             {is_migrating}"
        );
        shard.opened.disk.close();
    }
    assert!(tables > 0, "no value table was ever flushed");
    assert!(migration_kills > 0 || rounds.len() as u64 <= MIGRATION_ROUND, "no kill hit the migration");
    println!("the longest open and recovery took {longest:?}");
}
