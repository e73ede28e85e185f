//! Step-by-step tests of which compaction the compactor starts, and when.

mod full_keyspaces;
mod repairs;
mod scrubs;
mod value_tables;

use super::*;
use anser_machine::{Effect, Lsn, TableId};
use anser_model::ring::{
    ClusterSpec, Compression, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName,
};
use anser_model::{ClusterId, DirectoryId, KeyspaceId, Member, NodeId, PartitionId};

const SMALL: u64 = 1000;

fn at(ms: u64) -> Now {
    Now { tick: Tick(ms * 1000), wall_ms: 0 }
}

fn tables(ids: core::ops::Range<u64>, obsoletes: u64) -> Arc<[TableSummary]> {
    ids.map(|id| TableSummary {
        awaits_repair: false,
        partitions: PartitionId(0)..=PartitionId(0),
        id: TableId(id),
        group: 0,
        age: id,
        bytes: SMALL,
        data_bytes: 10,
        obsoletes,
        pruned: id,
        dropped: 0,
        values: [].into(),
        dropped_values: 0,
        released_markers: 0,
        keyspaces: [].into(),
        coarse: false,
    })
    .collect()
}

/// The requested compactions, as shard, number of SSTables and duty cycle.
fn requested(out: &mut Outbox) -> Vec<(u32, usize, u8)> {
    out.drain()
        .filter(|effect| !matches!(effect, Effect::Publish(Fact::ScrubChanged(_))))
        .map(|effect| match effect {
            Effect::Disk(DiskRequest::Compaction { shard, inputs, duty, .. }) => {
                (shard, inputs.tables().len(), duty)
            }
            other => panic!("{other:?}"),
        })
        .collect()
}

fn learn(compactor: &mut Compactor, ms: u64, shard: u32, tables: Arc<[TableSummary]>) {
    let mut out = Outbox::new();
    let horizons = FeedHorizons::default();
    compactor.handle(at(ms), Event::Fact(Fact::TablesChanged { shard, tables, horizons }), &mut out);
    assert!(out.is_empty(), "facts arrive in batches, so the choice waits for the timer");
}

/// Advances to the next timeout, which is also fired early and twice. Returns its time and the requests.
fn wait(compactor: &mut Compactor) -> (u64, Vec<(u32, usize, u8)>) {
    let (tick, _) = compactor.next_timeout().unwrap();
    let mut out = Outbox::new();
    if let Some(early) = tick.0.checked_sub(1) {
        compactor.handle_timeout(Now { tick: Tick(early), wall_ms: 0 }, &mut out);
        assert!(out.is_empty());
    }
    let now = Now { tick, wall_ms: 0 };
    compactor.handle_timeout(now, &mut out);
    compactor.handle_timeout(now, &mut out);
    (tick.0 / 1000, requested(&mut out))
}

#[test]
fn compaction_has_the_horizons_of_its_own_shard() {
    let horizons_of = |shard: u32| FeedHorizons::new([(KeyspaceId(1), Lsn(shard.into()))].into());
    let mut compactor = Compactor::new(None);
    let mut out = Outbox::new();
    for (shard, ids) in [(1, 0..8), (2, 8..9)] {
        let fact = Fact::TablesChanged { shard, tables: tables(ids, 0), horizons: horizons_of(shard) };
        compactor.handle(at(1), Event::Fact(fact), &mut out);
    }
    compactor.handle_timeout(at(1), &mut out);
    let Some(Effect::Disk(DiskRequest::Compaction { horizons, .. })) = out.drain().next() else { panic!() };
    assert_eq!(horizons, horizons_of(1));
}

#[test]
fn one_compaction_runs_at_a_time_most_useful_first() {
    let mut compactor = Compactor::new(None);
    assert_eq!(compactor.next_timeout(), None);
    learn(&mut compactor, 1, 0, tables(0..8, 0));
    learn(&mut compactor, 1, 1, tables(0..9, 0));
    assert_eq!(wait(&mut compactor), (1, vec![(1, 9, DUTY)]));
    assert_eq!(compactor.next_timeout(), None, "the disk is busy");
    learn(&mut compactor, 2, 0, tables(0..30, 0));
    assert_eq!(wait(&mut compactor), (2, vec![]));
    let mut out = Outbox::new();
    compactor.handle(at(3), Event::Own(Feedback::Compacted { shard: 1, bytes: Some(5) }), &mut out);
    let effects: Vec<Effect> = out.drain().collect();
    assert!(matches!(effects[..], [Effect::Count(Count::Compacted { bytes: 5 })]), "{effects:?}");
    learn(&mut compactor, 3, 1, tables(8..9, 0));
    assert_eq!(wait(&mut compactor), (3 + PAUSE_MS, vec![(0, 30, DUTY_URGENT)]));
}

#[test]
fn failed_compaction_backs_off_without_blocking_other_groups() {
    let mut compactor = Compactor::new(None);
    learn(&mut compactor, 1, 0, tables(0..24, 0));
    assert_eq!(wait(&mut compactor), (1, vec![(0, 24, DUTY)]));
    let fail = |compactor: &mut Compactor, ms: u64| {
        let mut out = Outbox::new();
        compactor.handle(at(ms), Event::Own(Feedback::Compacted { shard: 0, bytes: None }), &mut out);
        assert!(out.is_empty(), "a failed compaction is not counted");
    };
    let next = |compactor: &mut Compactor| loop {
        let (ms, requested) = wait(compactor);
        if let [(shard, inputs, _)] = requested[..] {
            return (ms, shard, inputs);
        }
    };
    fail(&mut compactor, 2);
    learn(&mut compactor, 3, 1, tables(0..8, 0));
    assert_eq!(next(&mut compactor), (2 + PAUSE_MS, 1, 8), "another shard does not wait");
    compactor.handle(
        at(30),
        Event::Own(Feedback::Compacted { shard: 1, bytes: Some(5) }),
        &mut Outbox::new(),
    );
    learn(&mut compactor, 30, 1, tables(8..9, 0));
    let (mut now, _, inputs) = next(&mut compactor);
    assert_eq!(inputs, 23, "the oldest run is excluded, since it may be unreadable");
    let mut pauses_ms = Vec::new();
    for left_out in 2..14 {
        fail(&mut compactor, now);
        let (later, shard, inputs) = next(&mut compactor);
        assert_eq!((shard, inputs), (0, 24 - left_out));
        pauses_ms.push(later - now);
        now = later;
    }
    assert!(pauses_ms.is_sorted() && pauses_ms[0] >= 2 * BACKOFF_MS, "{pauses_ms:?}");
    let longest = pauses_ms.last().unwrap();
    assert!((BACKOFF_MS_MAX..=BACKOFF_MS_MAX + CHECK_INTERVAL_MS).contains(longest), "{pauses_ms:?}");
}

#[test]
fn group_with_few_runs_is_retried_in_full() {
    let mut compactor = Compactor::new(None);
    learn(&mut compactor, 1, 0, tables(0..2, 9));
    assert_eq!(wait(&mut compactor), (1, vec![(0, 2, DUTY)]));
    compactor.handle(at(2), Event::Own(Feedback::Compacted { shard: 0, bytes: None }), &mut Outbox::new());
    assert_eq!(wait(&mut compactor), (2 + PAUSE_MS, vec![]));
    assert_eq!(
        wait(&mut compactor).1,
        [(0, 2, DUTY)],
        "otherwise its obsolete data would never be reclaimed"
    );
}

#[test]
fn low_space_lowers_the_threshold_and_falls_back_to_pruning() {
    let report_space = |compactor: &mut Compactor, level, free_bytes| {
        compactor.handle(
            at(6000),
            Event::Fact(Fact::DiskSpaceChanged(DiskSpace { level, free_bytes, writable_bytes: 0 })),
            &mut Outbox::new(),
        );
    };
    let mut compactor = Compactor::new(None);
    report_space(&mut compactor, SpaceLevel::Low, 10 * SMALL);
    assert_eq!(compactor.next_timeout(), None, "there are no SSTables");
    report_space(&mut compactor, SpaceLevel::Enough, 10 * SMALL);
    // One byte in 20 is obsolete.
    let mut some = tables(0..2, 0).to_vec();
    some[1].obsoletes = 1;
    learn(&mut compactor, 1, 0, some.into());
    assert_eq!(wait(&mut compactor), (1, vec![]));
    report_space(&mut compactor, SpaceLevel::Low, 10 * SMALL);
    assert_eq!(wait(&mut compactor), (6000, vec![(0, 2, DUTY_URGENT)]), "starts immediately");
    compactor.handle(at(6001), Event::Own(Feedback::Compacted { shard: 0, bytes: None }), &mut Outbox::new());
    report_space(&mut compactor, SpaceLevel::Low, 7 * SMALL / 2);
    compactor.handle(at(8000), Event::Own(Feedback::Compacted { shard: 0, bytes: None }), &mut Outbox::new());
    let pruned = std::iter::repeat_with(|| wait(&mut compactor).1).find(|requested| !requested.is_empty());
    assert_eq!(pruned.unwrap(), [(0, 1, DUTY_URGENT)]);
}

/// The time of the compaction of a shard that flushed three SSTables at 1 ms, and reports `learned` at
/// `learned_ms`.
fn quiet_compaction_ms(learned_ms: u64, learned: Arc<[TableSummary]>) -> u64 {
    let mut compactor = Compactor::new(None);
    learn(&mut compactor, 1, 0, tables(0..3, 0));
    assert_eq!(wait(&mut compactor), (1, vec![]));
    learn(&mut compactor, learned_ms, 0, learned);
    loop {
        let (ms, requested) = wait(&mut compactor);
        assert!(ms <= learned_ms + QUIET_AFTER_MS + CHECK_INTERVAL_MS);
        if !requested.is_empty() {
            assert_eq!(requested, [(0, 3, DUTY)]);
            return ms;
        }
    }
}

#[test]
fn quiet_shard_is_compacted() {
    let late = QUIET_AFTER_MS - 1000;
    // Compaction output has the age of its inputs, so it does not count as a write.
    assert_eq!(quiet_compaction_ms(late, tables(0..3, 0)), late + CHECK_INTERVAL_MS);
    assert_eq!(quiet_compaction_ms(late, tables(1..4, 0)), late + QUIET_AFTER_MS);
}

#[test]
fn shard_that_writes_without_flushing_is_not_idle() {
    let mut compactor = Compactor::new(None);
    // A quarter is obsolete.
    learn(&mut compactor, 0, 0, tables(0..2, 5));
    let written_ms = IDLE_AFTER_MS - CHECK_INTERVAL_MS;
    for ms in (0..written_ms + IDLE_AFTER_MS).step_by(CHECK_INTERVAL_MS as usize) {
        assert_eq!(wait(&mut compactor), (ms, vec![]));
        if ms == written_ms {
            let grown = Fact::LogGrown { shard: 0, records: Some(1) };
            compactor.handle(at(ms), Event::Fact(grown), &mut Outbox::new());
        }
    }
    assert_eq!(wait(&mut compactor).1, [(0, 2, DUTY)]);
}

#[test]
fn one_compaction_runs_per_two_shards_and_at_most_one_per_shard() {
    let mut compactor = Compactor::new(None);
    let other_group =
        tables(20..31, 0).iter().map(|table| TableSummary { group: 1, ..table.clone() }).collect();
    learn(&mut compactor, 1, 0, [tables(0..12, 0), other_group].concat().into());
    (1..4).for_each(|shard| learn(&mut compactor, 1, shard, tables(0..7 + u64::from(shard), 0)));
    assert_eq!(wait(&mut compactor).1, [(0, 12, DUTY), (3, 10, DUTY)]);
    assert_eq!(compactor.next_timeout(), None);
    compactor.handle(at(2), Event::Own(Feedback::Compacted { shard: 3, bytes: Some(5) }), &mut Outbox::new());
    learn(&mut compactor, 2, 3, tables(10..11, 0));
    assert_eq!(wait(&mut compactor).1, [(2, 9, DUTY)]);
}

#[test]
fn newer_runs_are_merged_between_the_steps_of_a_large_merge() {
    let in_partition = |partition: u16| {
        let id = |table: &TableSummary| TableId(table.id.0 + 100 * u64::from(partition));
        let partitions = PartitionId(partition)..=PartitionId(partition);
        let moved = |table: &TableSummary| TableSummary {
            id: id(table),
            partitions: partitions.clone(),
            ..table.clone()
        };
        Vec::from_iter(tables(0..9, 0).iter().map(moved))
    };
    let finish = |compactor: &mut Compactor, ms, sstables: &[&[TableSummary]]| {
        compactor.handle(
            at(ms),
            Event::Own(Feedback::Compacted { shard: 0, bytes: Some(5) }),
            &mut Outbox::new(),
        );
        learn(compactor, ms, 0, sstables.concat().into());
    };
    let mut compactor = Compactor::new(None).with_merge_bytes_max(10 * SMALL);
    let [first, second] = [0, 1].map(in_partition);
    learn(&mut compactor, 1, 0, [&first[..], &second].concat().into());
    assert_eq!(wait(&mut compactor).1, [(0, 9, DUTY)]);
    finish(&mut compactor, 2, &[&first[8..], &second, &tables(10..18, 0)]);
    assert_eq!(wait(&mut compactor).1, [(0, 8, DUTY)]);
    finish(&mut compactor, 30, &[&first[8..], &second, &tables(17..18, 0)]);
    assert_eq!(wait(&mut compactor).1, [(0, 9, DUTY)]);
    finish(&mut compactor, 60, &[&first[8..], &second[8..], &tables(17..18, 0)]);
    assert_eq!((wait(&mut compactor).1, compactor.large_merges.len()), (vec![], 0));
}

#[test]
fn compaction_request_lists_uncompressed_keyspaces() {
    let member = RosterEntry {
        member: Member { node: NodeId([1; 16]), folder: DirectoryId([1; 16]) },
        name: NodeName::new("n1").unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let mut record = Record::genesis(ClusterSpec {
        cluster: ClusterId([7; 16]),
        cluster_name: "test".into(),
        roster: vec![member],
        partitions: 8,
        seed: 1,
        mac_key: [0; 32],
    })
    .unwrap();
    record.keyspaces[0].compression = Compression::Off;
    let mut compactor = Compactor::new(None);
    let mut out = Outbox::new();
    compactor.handle(at(1), Event::Fact(Fact::RingAdopted(record.into())), &mut out);
    learn(&mut compactor, 1, 0, tables(0..8, 0));
    compactor.handle_timeout(at(1), &mut out);
    let effects: Vec<Effect> = out.drain().collect();
    let [Effect::Disk(DiskRequest::Compaction { plain, .. })] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(**plain, [KeyspaceId(1)].into());
}
