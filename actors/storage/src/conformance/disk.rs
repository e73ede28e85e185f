//! Conformance checks for a disk's replies to [`DiskRequest`]s.

use super::shard::{TestShard, noise, state, tree};
pub use super::under_test::DiskUnderTest;
use crate::{EngineLimits, StoreKey};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{
    DiskClient, DiskRequest, Feedback, FetchId, LogRecord, Lsn, Separation, SlotName, StoredTable, TableId,
    UncompressedKeyspaces, Version,
};
use anser_model::ring::KeyPosition;
use anser_model::{Key, KeyspaceId, PartitionId};
use bytes::Bytes;

const SHARD: DiskClient = DiskClient::Shard(0);
/// Small, so that a few writes fill a memtable.
const LIMITS: EngineLimits = EngineLimits { memtable_bytes: 12_000, frozen_max: 2, cache_bytes: 0 };

/// Runs all checks. `fresh` must return an empty disk with two shards.
pub fn check<P: DiskUnderTest>(mut fresh: impl FnMut() -> P) {
    format_upgrade_is_permanent(fresh());
    value_table_lasts_until_its_last_reference(fresh());
    pinned_tables_outlast_their_listing(fresh());
    slots_survive_restarts(fresh());
    each_shard_recovers_its_log(fresh());
    recovery_follows_earlier_appends(fresh());
    wipe_removes_only_its_group(fresh());
    missing_sstables_are_reported(fresh());
    drop_is_durable_and_reclaims_space(fresh());
}

/// Upgrades the data directory for a protocol version, and returns the version that it then has.
pub fn upgrade_format(disk: &mut impl DiskUnderTest, version: Version) -> Version {
    disk.ask(DiskClient::Control, DiskRequest::UpgradeFormat(version));
    match disk.answer(DiskClient::Control) {
        Feedback::FormatUpgraded(version) => version,
        other => panic!("{other:?}"),
    }
}

/// Recovers a shard: its SSTables, its unflushed records and its next LSN.
pub(super) fn recover(
    disk: &mut impl DiskUnderTest,
    client: DiskClient,
) -> (Vec<StoredTable>, Vec<LogRecord>, Lsn) {
    disk.ask(client, DiskRequest::Recover);
    let mut found = Vec::new();
    let mut log = Vec::new();
    loop {
        match disk.answer(client) {
            Feedback::RecoveredTables { tables, corrupt } => {
                assert!(corrupt.is_empty(), "{corrupt:?}");
                found.extend(tables);
            }
            Feedback::RecoveredLog { records, next } => {
                log.extend(records);
                if let Some(next) = next {
                    return (found, log, next);
                }
            }
            // Replies to earlier appends.
            Feedback::Durable { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

fn record(number: u64) -> LogRecord {
    LogRecord { lsn: Lsn(number), bytes: noise(number, 100 * usize::try_from(number % 7).unwrap()) }
}

fn append(disk: &mut impl DiskUnderTest, client: DiskClient, numbers: core::ops::RangeInclusive<u64>) {
    numbers.for_each(|number| disk.ask(client, DiskRequest::Append(record(number))));
}

fn await_durable(disk: &mut impl DiskUnderTest, client: DiskClient, last: u64) {
    loop {
        match disk.answer(client) {
            Feedback::Durable { through } if through == Lsn(last) => return,
            Feedback::Durable { through } => assert!(through < Lsn(last), "{through:?}"),
            other => panic!("{other:?}"),
        }
    }
}

fn slots_survive_restarts<P: DiskUnderTest>(mut disk: P) {
    let slots = [
        (DiskClient::Control, SlotName::Ring),
        (DiskClient::Control, SlotName::Peers),
        (SHARD, SlotName::ReplicaStatus),
        (DiskClient::Shard(1), SlotName::ReplicaStatus),
    ];
    let load = |disk: &mut P, client: DiskClient, slot: SlotName| -> Option<Bytes> {
        disk.ask(client, DiskRequest::Load { slot });
        match disk.answer(client) {
            Feedback::Loaded { slot: of, bytes } if of == slot => bytes,
            other => panic!("{other:?}"),
        }
    };
    for (client, slot) in slots {
        assert_eq!(load(&mut disk, client, slot), None);
    }
    for round in 0..4_u64 {
        let content = |number: usize| noise(round, 5_000 * number * usize::try_from(round).unwrap());
        for (number, (client, slot)) in slots.into_iter().enumerate() {
            disk.ask(client, DiskRequest::Save { slot, bytes: content(number) });
            assert!(matches!(disk.answer(client), Feedback::Saved { slot: of } if of == slot));
        }
        disk = if round % 2 == 0 { disk.killed() } else { disk.reopened() };
        for (number, (client, slot)) in slots.into_iter().enumerate() {
            assert_eq!(load(&mut disk, client, slot), Some(content(number)), "{slot:?} of {client:?}");
        }
    }
}

fn format_upgrade_is_permanent<P: DiskUnderTest>(mut disk: P) {
    assert_eq!(upgrade_format(&mut disk, Version::OLDEST), Version::OLDEST);
    assert_eq!(upgrade_format(&mut disk, Version::NEWEST), Version::NEWEST);
    for restart in [P::killed, P::reopened] {
        disk = restart(disk);
        assert_eq!(upgrade_format(&mut disk, Version::OLDEST), Version::NEWEST, "an upgrade is irreversible");
    }
}

fn each_shard_recovers_its_log<P: DiskUnderTest>(mut disk: P) {
    let shards = [SHARD, DiskClient::Shard(1)];
    for round in 1..4 {
        for (client, records) in shards.into_iter().zip([10, 30]) {
            append(&mut disk, client, (round - 1) * records + 1..=round * records);
        }
        for (client, records) in shards.into_iter().zip([10, 30]) {
            await_durable(&mut disk, client, round * records);
        }
        disk = if round % 2 == 0 { disk.killed() } else { disk.reopened() };
        for (client, records) in shards.into_iter().zip([10, 30]) {
            let (tables, log, next) = recover(&mut disk, client);
            assert!(tables.is_empty());
            assert_eq!(next, Lsn(round * records + 1));
            assert_eq!(log, (1..next.0).map(record).collect::<Vec<_>>(), "{client:?}, round {round}");
        }
    }
}

fn recovery_follows_earlier_appends(mut disk: impl DiskUnderTest) {
    append(&mut disk, SHARD, 1..=300);
    let (_, log, next) = recover(&mut disk, SHARD);
    assert_eq!((log.len(), next), (300, Lsn(301)));
}

/// A shard with SSTables in several groups.
fn with_tables<P: DiskUnderTest>(disk: P) -> TestShard<P> {
    filled(TestShard::over(disk, LIMITS).unwrap())
}

fn filled<P: DiskUnderTest>(mut shard: TestShard<P>) -> TestShard<P> {
    for number in 0..60_u16 {
        let partition = PartitionId(number % 3 * 16);
        let name = Key::new(number.to_be_bytes().to_vec()).unwrap();
        let key = StoreKey::new(partition, KeyspaceId(1), KeyPosition(number.into()), &name);
        shard.put(&key, &state(number.into(), 1_000));
    }
    shard.sync();
    shard.settle();
    shard
}

fn wipe_removes_only_its_group(disk: impl DiskUnderTest) {
    let shard = with_tables(disk);
    let mut disk = shard.disk;
    let (before, ..) = recover(&mut disk, SHARD);
    let group = before[0].group;
    assert!(before.iter().any(|table| table.group != group), "there are several groups");
    disk.ask(SHARD, DiskRequest::Wipe { group });
    assert!(matches!(disk.answer(SHARD), Feedback::Wiped { group: of } if of == group));
    let left: Vec<StoredTable> = before.into_iter().filter(|table| table.group != group).collect();
    assert_eq!(recover(&mut disk, SHARD).0, left);
    assert_eq!(recover(&mut disk.killed(), SHARD).0, left);
}

fn missing_sstables_are_reported(disk: impl DiskUnderTest) {
    let mut disk = with_tables(disk).disk;
    let (before, ..) = recover(&mut disk, SHARD);
    let fetch =
        |table: TableId| DiskRequest::Fetch { ticket: FetchId(7), table, block: 0, count: 1, chunks: 1 };
    disk.ask(SHARD, fetch(before[0].id));
    assert!(
        matches!(disk.answer(SHARD), Feedback::Fetched { ticket: FetchId(7), blocks } if blocks.len() == 1)
    );
    disk.ask(SHARD, DiskRequest::Wipe { group: before[0].group });
    assert!(matches!(disk.answer(SHARD), Feedback::Wiped { .. }));
    disk.ask(SHARD, fetch(before[0].id));
    assert!(matches!(disk.answer(SHARD), Feedback::TableGone { ticket: FetchId(7) }));
    let inputs = anser_machine::CompactionInputs::Single(before[0].id);
    disk.ask(
        DiskClient::Compactor,
        DiskRequest::Compaction {
            shard: 0,
            inputs,
            plain: UncompressedKeyspaces::default(),
            horizons: Default::default(),
            duty: 100,
        },
    );
    assert!(matches!(disk.answer(DiskClient::Compactor), Feedback::Compacted { shard: 0, bytes: None }));
}

fn drop_is_durable_and_reclaims_space<P: DiskUnderTest>(disk: P) {
    let mut shard = with_tables(disk);
    let keys = |shard: &mut TestShard<P>| [0, 16, 32].map(|at| shard.scan(PartitionId(at)).unwrap().len());
    assert_eq!(keys(&mut shard), [20; 3]);
    let (again, _) = shard.scan(PartitionId(0)).unwrap().remove(7);
    // Every possible partition of the keyspace except one.
    shard.begin_drop((0..32_768).filter(|partition| *partition != 16).map(tree));
    assert_eq!(keys(&mut shard), [0, 20, 0], "a drop takes effect when it is requested");
    shard.end_drops();
    let before = shard.table_bytes();
    for (round, restart) in [P::killed, P::reopened, P::killed].into_iter().enumerate() {
        shard = TestShard::over(restart(shard.disk), LIMITS).unwrap();
        assert_eq!(keys(&mut shard), [round.min(1), 20, 0]);
        shard.put(&again, &state(round as u64, 500));
        shard.sync();
        while shard.merge() > 0 {}
        assert_eq!(keys(&mut shard), [1, 20, 0]);
        assert!(shard.table_bytes() < before / 2, "{} of {before} bytes are left", shard.table_bytes());
    }
}

fn value_table_lasts_until_its_last_reference<P: DiskUnderTest>(disk: P) {
    let mut shard = TestShard::over(disk, LIMITS).unwrap();
    shard.separate_values(Separation { inline_bytes_max: 500, table_bytes_min: 0 });
    let mut shard = filled(shard);
    let table = shard.value_tables().pop_first().unwrap();
    let states = shard.scan(PartitionId(32)).unwrap();
    for group in 0..3 {
        shard = TestShard::over(shard.disk.killed(), LIMITS).unwrap();
        assert_eq!(shard.scan(PartitionId(32)).unwrap(), states, "the last group keeps its values");
        shard.disk.ask(SHARD, DiskRequest::Wipe { group });
        assert!(matches!(shard.disk.answer(SHARD), Feedback::Wiped { .. }));
        shard
            .disk
            .ask(SHARD, DiskRequest::Fetch { ticket: FetchId(7), table, block: 0, count: 1, chunks: 1 });
        match shard.disk.answer(SHARD) {
            Feedback::Fetched { .. } if group < 2 => {}
            Feedback::TableGone { .. } if group == 2 => {}
            other => panic!("after the wipe of group {group}: {other:?}"),
        }
    }
}

fn pinned_tables_outlast_their_listing<P: DiskUnderTest>(disk: P) {
    let mut disk = with_tables(disk).disk;
    let (stored, ..) = recover(&mut disk, SHARD);
    let first_of = |group| stored.iter().find(|table| table.group == group).unwrap().id;
    let pin = |ticket, table| DiskRequest::PinTables { ticket, tables: Arc::new([(table, 1)].into()) };
    let unpin = |ticket| DiskRequest::UnpinTables { ticket, memtables: Vec::new() };
    let wipe = |disk: &mut P, group| {
        disk.ask(SHARD, DiskRequest::Wipe { group });
        assert!(matches!(disk.answer(SHARD), Feedback::Wiped { .. }));
    };
    let is_readable = |disk: &mut P, table| {
        // The reply follows every drop that was due earlier.
        wipe(disk, 9);
        disk.ask(SHARD, DiskRequest::Fetch { ticket: FetchId(7), table, block: 0, count: 1, chunks: 1 });
        match disk.answer(SHARD) {
            Feedback::Fetched { .. } => true,
            Feedback::TableGone { ticket: FetchId(7) } => false,
            other => panic!("{other:?}"),
        }
    };
    for group in 0..3 {
        let table = first_of(group);
        disk.ask(SHARD, pin(FetchId(1), table));
        disk.ask(SHARD, pin(FetchId(2), table));
        wipe(&mut disk, group);
        disk.ask(SHARD, unpin(FetchId(1)));
        assert!(is_readable(&mut disk, table), "the second pin keeps it");
        match group {
            0 => disk.ask(SHARD, unpin(FetchId(2))),
            1 => drop(recover(&mut disk, SHARD)),
            _ => disk = disk.killed(),
        }
        assert!(!is_readable(&mut disk, table), "group {group}");
        disk.ask(SHARD, pin(FetchId(3), table));
        assert!(matches!(disk.answer(SHARD), Feedback::TableGone { ticket: FetchId(3) }));
    }
}
