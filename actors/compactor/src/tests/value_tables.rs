//! When the compactor merges heads, and vacates value tables.

use super::*;
use anser_machine::ValueReference;

const MIB: u64 = 1 << 20;

/// An SSTable that references `bytes` of each of four value tables of 20 MiB, numbered from 0.
fn with_heads(group: PartitionGroup, bytes: u64) -> TableSummary {
    let id = 100 + u64::from(group);
    let values =
        (0..4).map(|id| ValueReference { table: TableId(id), table_bytes: 20 * MIB, bytes }).collect();
    TableSummary { group, values, data_bytes: 4 * bytes, ..tables(id..id + 1, 0)[0].clone() }
}

/// Advances to the next request, if there is one within a minute of the start.
fn next_request(compactor: &mut Compactor) -> Option<(u64, CompactionInputs)> {
    loop {
        let ms = compactor.next_timeout().map(|(tick, _)| tick.0 / 1000).filter(|ms| *ms < 60_000)?;
        let mut out = Outbox::new();
        compactor.handle_timeout(at(ms), &mut out);
        if let Some(Effect::Disk(DiskRequest::Compaction { inputs, .. })) = out.drain().next() {
            return Some((ms, inputs));
        }
    }
}

fn first_request(sstables: &[TableSummary]) -> Option<CompactionInputs> {
    let mut compactor = Compactor::new(None);
    learn(&mut compactor, 0, 0, sstables.into());
    next_request(&mut compactor).map(|(_, inputs)| inputs)
}

#[test]
fn heads_are_merged_once_a_twentieth_of_the_values_is_obsolete() {
    let is_merged = |obsoletes, bytes| {
        let older = TableSummary { bytes, ..with_heads(0, 20 * MIB) };
        first_request(&[older, tables(200..201, obsoletes)[0].clone()]).is_some()
    };
    assert!(!is_merged(4 * MIB, SMALL));
    assert!(is_merged(4 * MIB + 1, SMALL));
    assert!(!is_merged(4 * MIB + 1, 4 * MIB), "the merge would write more than it reveals");
}

#[test]
fn relocation_precedes_merges_and_alternates_with_urgent_ones() {
    for (runs, relocations) in [(24, [true; 4]), (25, [true, false, true, false])] {
        let sstables = [&[with_heads(1, MIB)][..], &tables(10..10 + runs, 0)].concat();
        let mut compactor = Compactor::new(None);
        learn(&mut compactor, 0, 0, sstables.into());
        for is_relocation in relocations {
            let (ms, inputs) = next_request(&mut compactor).unwrap();
            assert_eq!(matches!(inputs, CompactionInputs::Relocation { .. }), is_relocation, "{runs} runs");
            let finished = Feedback::Compacted { shard: 0, bytes: Some(1) };
            compactor.handle(at(ms), Event::Own(finished), &mut Outbox::new());
        }
    }
}

#[test]
fn unreadable_value_table_does_not_block_the_others() {
    for unreadable in (0..4).map(TableId) {
        let mut sstables = [with_heads(0, MIB), with_heads(1, MIB)];
        let mut compactor = Compactor::new(None);
        learn(&mut compactor, 0, 0, sstables.clone().into());
        let mut failures = 0;
        while let Some((ms, CompactionInputs::Relocation { table, value_tables })) =
            next_request(&mut compactor)
        {
            let succeeds = !value_tables.contains(&unreadable);
            if succeeds {
                let sstable = sstables.iter_mut().find(|sstable| sstable.id == table).unwrap();
                let kept = sstable.values.iter().filter(|used| !value_tables.contains(&used.table));
                sstable.values = kept.copied().collect();
                learn(&mut compactor, ms, 0, sstables.clone().into());
            } else {
                failures += 1;
            }
            let finished = Feedback::Compacted { shard: 0, bytes: succeeds.then_some(1) };
            compactor.handle(at(ms), Event::Own(finished), &mut Outbox::new());
        }
        assert_eq!(failures, 3, "with four tables, two, and one");
        assert_eq!(sstables.map(|sstable| sstable.values.len()), [1, 1]);
    }
}

#[test]
fn value_tables_of_an_sstable_that_awaits_a_repair_are_not_vacated() {
    let is_vacated = |awaits_repair| {
        let sstables = [with_heads(0, MIB), TableSummary { awaits_repair, ..with_heads(1, MIB) }];
        matches!(first_request(&sstables), Some(CompactionInputs::Relocation { .. }))
    };
    assert!(is_vacated(false));
    assert!(!is_vacated(true));
}
