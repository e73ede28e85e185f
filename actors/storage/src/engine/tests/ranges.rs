//! Reverse and foreground scans within one position: their results compared with a map, and their cost.

use super::*;
use crate::store::value_tables_of;
use anser_machine::Random;
use std::collections::BTreeSet;
use std::ops::Range;

/// Three keyspaces with two adjacent positions each, which share a bucket of the memtable.
const KEY_GROUPS: u16 = 6;

fn tree(key_group: u16) -> TreeId {
    TreeId { partition: PartitionId(0), keyspace: KeyspaceId(u32::from(1 + key_group / 2)) }
}

fn key(key_group: u16, number: u16) -> StoreKey {
    let TreeId { partition, keyspace } = tree(key_group);
    let name = Key::new(format!("{{g}}{number:05}").into_bytes()).unwrap();
    StoreKey::new(partition, keyspace, KeyPosition(u32::from(key_group % 2)), &name)
}

#[derive(Debug)]
struct Query {
    keys: Range<StoreKey>,
    entries_max: usize,
    is_reverse: bool,
    is_foreground: bool,
}

impl Query {
    fn scan(&self) -> Scan {
        let Range { start, end } = &self.keys;
        let scan = Scan::between(
            start.as_bytes().clone(),
            Some(end.as_bytes().clone()),
            self.entries_max,
            128 << 10,
        );
        let scan = if self.is_reverse { scan.reversed() } else { scan };
        if self.is_foreground { scan.in_foreground() } else { scan }
    }
}

struct Groups {
    engine: Engine,
    store: Store,
    map: BTreeMap<StoreKey, Bytes>,
    frozen: Vec<(Arc<FrozenMemtable>, Lsn)>,
    lsn: Lsn,
    fetched_blocks: usize,
}

impl Groups {
    fn new(cache_bytes: usize) -> Groups {
        let mut engine = Engine::new(EngineLimits { memtable_bytes: 1 << 30, frozen_max: 2, cache_bytes });
        engine.separate_values(Separation { inline_bytes_max: 500, table_bytes_min: 0 });
        Groups {
            engine,
            store: Store::default(),
            map: BTreeMap::new(),
            frozen: Vec::new(),
            lsn: Lsn(0),
            fetched_blocks: 0,
        }
    }

    fn write(&mut self, key: StoreKey, state: Bytes) {
        self.lsn.0 += 1;
        let replaces = superseded(&key, self.map.get(&key));
        self.engine.insert(&key, state.clone(), fingerprint(&key, Some(&state)), self.lsn, replaces);
        self.map.insert(key, state);
    }

    fn freeze(&mut self) {
        self.frozen.extend(self.engine.freeze_early());
    }

    fn flush(&mut self) {
        for (frozen, through) in self.frozen.drain(..) {
            self.engine.flushed(self.store.flush(&frozen, through), through).unwrap();
        }
    }

    /// Drops a tree, and compares scans while the frozen memtables still hold its keys.
    fn drop_tree(&mut self, tree: TreeId, random: &mut Random) {
        let _request = self.engine.drop_trees(Arc::new(BTreeSet::from([tree])), self.lsn);
        self.map.retain(|key, _| key.parts().unwrap().1 != tree.keyspace);
        self.compare_scans(random);
        self.flush();
        self.engine.trees_dropped();
    }

    fn page(&mut self, scan: &mut Scan) -> EntryPage {
        for _ in 0..20 {
            match self.engine.scan(scan) {
                ScanStep::Page(page) => return page,
                ScanStep::Fetch(ranges) => {
                    for range in ranges {
                        let blocks = self.store.fetch_range(&range);
                        self.fetched_blocks += blocks.len();
                        scan.hold(&range, blocks);
                    }
                }
                ScanStep::Corrupt(_) => panic!("corrupt block"),
            }
        }
        panic!("the page takes too many rounds of fetches")
    }

    /// Compares a random scan of each group with the map. Some ranges are empty or inverted.
    fn compare_scans(&mut self, random: &mut Random) {
        for key_group in 0..KEY_GROUPS {
            let from = (random.below(200) as u16).saturating_sub(50);
            let query = Query {
                keys: key(key_group, from)..key(key_group, random.below(400) as u16),
                entries_max: 1 + random.below(70) as usize,
                is_reverse: random.below(3) > 0,
                is_foreground: random.below(2) == 0,
            };
            let selected = self.map.iter().filter(|(key, _)| query.keys.contains(key));
            let mut expected: Vec<_> = selected.map(|(key, state)| (key.clone(), state.clone())).collect();
            if query.is_reverse {
                expected.reverse();
            }
            let mut scan = query.scan();
            for _ in 0..expected.len().div_ceil(query.entries_max).max(1) {
                let page = self.page(&mut scan);
                let entries: Vec<_> = expected.drain(..query.entries_max.min(expected.len())).collect();
                assert!(page.entries == entries, "{query:?}");
                assert_eq!(page.more, !expected.is_empty(), "{query:?}");
            }
        }
    }
}

#[test]
fn scans_match_a_map_across_memtables_runs_value_tables_and_dropped_trees() {
    for seed in 0..8 {
        let mut random = Random::new(seed);
        let mut groups = Groups::new(if seed % 2 == 0 { 0 } else { 64 << 10 });
        for _ in 0..40 {
            for _ in 0..random.below(300) {
                let key_group = random.below(KEY_GROUPS.into()) as u16;
                let number = random.below(300) as u16;
                let length = if random.below(10) == 0 { 600 } else { random.below(200) as usize };
                groups.write(key(key_group, number), state(number, length));
            }
            match random.below(8) {
                0..4 => groups.freeze(),
                4..7 => groups.flush(),
                _ => groups.drop_tree(tree(random.below(KEY_GROUPS.into()) as u16), &mut random),
            }
            groups.compare_scans(&mut random);
        }
        let tables = &groups.store.manifest.tables;
        assert!(tables.len() > 3 && !value_tables_of(tables).is_empty());
    }
}

#[test]
fn foreground_page_fetches_few_blocks_per_run_and_then_uses_the_cache() {
    const RUNS: u16 = 4;
    let mut groups = Groups::new(1 << 20);
    for run in 0..RUNS {
        for number in (run..8000).step_by(RUNS.into()) {
            groups.write(key(0, number), state(number, 50));
        }
        groups.freeze();
        groups.flush();
    }
    for is_reverse in [false, true] {
        let query =
            Query { keys: key(0, 1000)..key(0, 7000), entries_max: 10, is_reverse, is_foreground: true };
        // The cache admits a block at its second miss.
        let [cold, _, warm] = [(); 3].map(|()| {
            assert_eq!(groups.page(&mut query.scan()).entries.len(), 10);
            std::mem::take(&mut groups.fetched_blocks) as u16
        });
        assert!((RUNS..=3 * RUNS).contains(&cold), "{cold} blocks");
        assert_eq!(warm, 0);
    }
}
