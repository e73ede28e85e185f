//! Random histories of writes, purges, compactions, corruption and crashes. The shard must never return
//! anything but the data of its peers, and must end with exact Merkle trees.

use super::*;
use proptest::prelude::*;
use proptest::sample::Index;

#[derive(Clone, Debug)]
enum Step {
    Put {
        key: u64,
        is_large: bool,
    },
    Purge {
        key: u64,
    },
    Get {
        key: u64,
    },
    Flush,
    /// Merges the runs between those of two SSTables, or scrubs one.
    Compact {
        first: Index,
        last: Index,
    },
    Corrupt {
        table: Index,
        chunk: Index,
        is_value: bool,
    },
    /// A block fails once, while a compaction has already replaced its SSTable.
    CorruptDuringScrub {
        key: u64,
    },
    AnswerOnce,
    Fetch,
    Repair,
    Crash,
    /// The SSTables gain or lose the hashes of their keys.
    ToggleKeyHashes,
    /// A crash loses one log record, or the log from there on.
    LoseLog {
        record: Index,
        is_key_known: bool,
    },
}

fn any_step() -> impl Strategy<Value = Step> {
    let key = || 0..KEYS / 4;
    prop_oneof![
        12 => (key(), any::<bool>()).prop_map(|(key, is_large)| Step::Put { key, is_large }),
        5 => key().prop_map(|key| Step::Purge { key }),
        4 => key().prop_map(|key| Step::Get { key }),
        4 => Just(Step::Flush),
        3 => any::<(Index, Index)>().prop_map(|(first, last)| Step::Compact { first, last }),
        3 => any::<(Index, Index, bool)>().prop_map(|(table, chunk, is_value)| Step::Corrupt { table, chunk, is_value }),
        1 => key().prop_map(|key| Step::CorruptDuringScrub { key }),
        2 => Just(Step::AnswerOnce),
        2 => Just(Step::Fetch),
        3 => Just(Step::Repair),
        1 => Just(Step::Crash),
        1 => Just(Step::ToggleKeyHashes),
        2 => any::<(Index, bool)>().prop_map(|(record, is_key_known)| Step::LoseLog { record, is_key_known }),
    ]
}

/// The compaction of the runs between two SSTables that do not await a repair.
fn compaction(node: &Node, first: Index, last: Index) -> Option<CompactionInputs> {
    let all = node.bench.replica.shard.engine.tables();
    let tables: Vec<_> = all.iter().filter(|table| !table.awaits_repair).collect();
    let [first, last] = [first, last].map(|index| (!tables.is_empty()).then(|| *index.get(&tables)));
    let (first, last) = first.zip(last)?;
    if first.id == last.id {
        let value_tables = first.values.iter().map(|reference| reference.table).collect();
        return Some(CompactionInputs::Relocation { table: first.id, value_tables });
    }
    let ages = first.age.min(last.age)..=first.age.max(last.age);
    Some(CompactionInputs::Adjacent(
        tables.iter().filter(|table| ages.contains(&table.age)).map(|table| table.id).collect(),
    ))
}

fn corrupt(node: &Node, table: Index, chunk: Index, is_value: bool) {
    let store = node.store();
    if !store.manifest.tables.is_empty() {
        let entry = table.get(&store.manifest.tables);
        let values = if is_value { entry.value_tables.first() } else { None };
        let table = values.map_or(TableId(entry.id), |(table, _)| *table);
        store.flip_bit(table, chunk.index(entry.chunks as usize) as u32);
    }
}

fn take(node: &mut Node, step: Step, counter: u64) {
    match step {
        Step::Put { key, is_large } => {
            let value = VersionBody::Value(noise(counter, if is_large { LARGE_BYTES } else { SMALL_BYTES }));
            let before = node.peers.get(&name(key)).cloned().unwrap_or_default();
            node.put(&name(key), successor(&before, counter, value));
        }
        Step::Purge { key } => node.purge(&name(key), counter),
        Step::Get { key } => {
            let expected = node.peers.get(&name(key)).cloned().unwrap_or_default();
            assert_eq!(node.get(&name(key)).unwrap_or(expected.clone()), expected);
        }
        Step::Flush => node.flush(),
        Step::Compact { first, last } => {
            if let Some(inputs) = compaction(node, first, last) {
                let feedback = node.compact(&inputs);
                node.bench.own(feedback);
            }
        }
        Step::Corrupt { table, chunk, is_value } => corrupt(node, table, chunk, is_value),
        Step::CorruptDuringScrub { key } => {
            let damage = node.bench.replica.shard.engine.damage_at(&node.stored_key(&name(key)));
            if let Some(damage) = damage
                && node.bench.summary.holes == 0
            {
                let feedback = node.compact(&CompactionInputs::Single(damage.sstable));
                node.bench.own(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
                node.bench.own(feedback);
            }
        }
        Step::AnswerOnce => node.bench.asked().iter().for_each(|asked| node.answer(asked)),
        Step::Fetch => node.fetch(),
        Step::Repair => _ = node.repair(),
        Step::Crash => node.crash(),
        Step::ToggleKeyHashes => node.bench.disk.has_key_hashes ^= true,
        Step::LoseLog { record, is_key_known } => {
            let disk = &node.bench.disk;
            if !disk.synced.is_empty() {
                let index = record.index(disk.synced.len());
                let is_flushed = disk.synced[index].lsn <= node.store().manifest.flushed(0);
                if is_key_known || is_flushed {
                    node.lose_record(index)
                } else {
                    node.lose_log_from(index)
                }
                node.crash();
            }
        }
    }
    node.bench.run_until_idle();
}

/// Reads everything, as a scrub does, and heals what that finds.
fn scrub(node: &mut Node) {
    for _ in 0..ROUNDS_MAX {
        node.heal();
        let before = node.bench.summary.holes_found;
        for sstable in node.sstables() {
            let tables = node.bench.replica.shard.engine.tables();
            if let Some(table) = tables.iter().find(|table| table.id == sstable && !table.awaits_repair) {
                let value_tables = table.values.iter().map(|reference| reference.table).collect();
                let feedback = node.compact(&CompactionInputs::Relocation { table: sstable, value_tables });
                node.bench.own(feedback);
                node.bench.run_until_idle();
            }
        }
        if node.bench.summary.holes_found == before {
            return;
        }
    }
    panic!("the scrub does not end");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(cases()) })]

    #[test]
    fn holes_lose_nothing_and_leave_exact_merkle_trees(steps in prop::collection::vec(any_step(), 0..150)) {
        let mut node = Node::empty(ring());
        (1..).zip(steps).for_each(|(counter, step)| take(&mut node, step, counter));
        scrub(&mut node);
        node.assert_healed();
        node.crash();
        node.assert_healed();
    }
}

/// `PROPTEST_CASES` asks for a longer run.
fn cases() -> u32 {
    std::env::var("PROPTEST_CASES").map_or(48, |cases| cases.parse().unwrap())
}
