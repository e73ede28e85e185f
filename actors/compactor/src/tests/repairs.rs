//! Damaged SSTables are repaired first, and not compacted until then.

use super::*;
use anser_machine::ReplicaSummary;

fn request_repair(compactor: &mut Compactor, ms: u64, ticket: u64) {
    let partitions = PartitionId(0)..=PartitionId(0);
    let repair = Repair {
        ticket: FetchId(ticket),
        sstable: TableId(3),
        group: 0,
        partitions,
        damaged: Vec::new(),
        masks: Vec::new(),
    };
    let copies = Arc::new(ReplicaSummary { repairs: vec![Arc::new(repair)], ..ReplicaSummary::default() });
    compactor.handle(at(ms), Event::Fact(Fact::ReplicasChanged { shard: 0, copies }), &mut Outbox::new());
}

fn finish(compactor: &mut Compactor, ms: u64, bytes: Option<u64>) {
    compactor.handle(at(ms), Event::Own(Feedback::Compacted { shard: 0, bytes }), &mut Outbox::new());
}

#[test]
fn only_the_runs_above_a_damaged_sstable_are_compacted() {
    let mut compactor = Compactor::new(None);
    let marked = |table: &TableSummary| TableSummary { awaits_repair: table.age < 4, ..table.clone() };
    learn(&mut compactor, 0, 0, tables(0..12, 0).iter().map(marked).collect());
    assert_eq!(wait(&mut compactor).1, [(0, 8, DUTY)]);
}

#[test]
fn a_repair_goes_first_and_is_repeated_only_after_a_failure_or_a_new_request() {
    let mut compactor = Compactor::new(None);
    learn(&mut compactor, 0, 0, tables(0..12, 0));
    assert_eq!(wait(&mut compactor).1, [(0, 12, DUTY)]);
    finish(&mut compactor, 1, None);
    request_repair(&mut compactor, 2, 1);
    assert_eq!(
        wait(&mut compactor),
        (1 + PAUSE_MS, vec![(0, 1, DUTY)]),
        "the earlier failure delays nothing"
    );
    finish(&mut compactor, 30, None);
    assert_eq!(wait(&mut compactor).1, []);
    let (ms, retried) = wait(&mut compactor);
    assert_eq!(retried, [(0, 1, DUTY)]);
    request_repair(&mut compactor, ms, 2);
    finish(&mut compactor, ms, Some(1));
    let (ms, newer) = wait(&mut compactor);
    assert_eq!(newer, [(0, 1, DUTY)]);
    finish(&mut compactor, ms, Some(1));
    assert_eq!(wait(&mut compactor).1, [(0, 12, DUTY)]);
}

#[test]
fn a_coarse_run_above_a_damaged_sstable_is_not_merged() {
    let is_merged = |awaits_repair| {
        let mut sstables = tables(0..2, 0).to_vec();
        sstables[0].awaits_repair = awaits_repair;
        sstables[1].coarse = true;
        let mut compactor = Compactor::new(None);
        learn(&mut compactor, 0, 0, sstables.into());
        let mut checks = core::iter::repeat_with(|| wait(&mut compactor));
        let (_, requests) =
            checks.find(|(ms, requests)| *ms > 2 * IDLE_AFTER_MS || !requests.is_empty()).unwrap();
        !requests.is_empty()
    };
    assert!(is_merged(false));
    assert!(!is_merged(true));
}
