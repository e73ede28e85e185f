//! A model-based test of a shard on a disk. Random writes, flushes, compactions, relocations, drops, reads,
//! restarts and kills are checked against a map.

use super::disk::upgrade_format;
use super::shard::{PARTITIONS, TestShard, fingerprint, key, state, tree, within};
use super::under_test::DiskUnderTest;
use crate::{EngineLimits, StoreKey};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Separation, Version};
use anser_model::PartitionId;
use anser_model::merkle::{HashSum, MerkleTree};
use bytes::Bytes;

const KEYS: u32 = 40;
/// Small, so that a few writes fill a memtable.
const LIMITS: EngineLimits = EngineLimits { memtable_bytes: 12_000, frozen_max: 2, cache_bytes: 20_000 };
/// Low, so that most flushes write both inline states and a value table.
const SEPARATION: Separation = Separation { inline_bytes_max: 500, table_bytes_min: 3_000 };
/// Maximum length of a value.
const VALUE_BYTES_MAX: u32 = 90_000;

/// The input to [`check`] that selects a kill.
pub const KILL: [u32; 3] = [45, 0, 0];

/// One operation of a run.
#[derive(Clone, Copy, Debug)]
enum Step {
    Put {
        key: u32,
        length: usize,
    },
    Sync,
    AwaitFlushes,
    Compaction,
    /// Merge `count` runs after the `skipped` newest by partition, and stop after some steps.
    PartitionMerge {
        skipped: usize,
        count: usize,
        steps_max: usize,
    },
    Get(u32),
    Reopen,
    /// Upgrade the data directory to the newest format.
    UpgradeFormat,
    /// Kill the process, with requests in flight.
    Kill,
    /// Drop the data of these partitions.
    Drop(Partitions, Moment),
}

/// A bitmap of partitions.
type Partitions = u32;

/// The activity that overlaps with a drop.
#[derive(Clone, Copy, Debug)]
enum Moment {
    /// Only flushes already in flight.
    Any,
    /// Compactions.
    Merging,
    /// A process kill.
    Killed,
}

/// Maps three random numbers to a step. The first selects the kind; low values select the common kinds.
fn step([kind, key, length]: [u32; 3]) -> Step {
    let length = match length % 10 {
        0..8 => length % 900,
        8 => 5_000 + length % 4_000,
        _ => 70_000 + length % (VALUE_BYTES_MAX - 70_000),
    };
    match kind % 50 {
        0..24 => Step::Put { key: key % KEYS, length: usize::try_from(length).unwrap() },
        24..26 => {
            let key = usize::try_from(key).unwrap();
            Step::PartitionMerge { skipped: key % 2, count: 1 + key / 2 % 4, steps_max: 1 + key / 8 % 12 }
        }
        26..36 => Step::Get(key % (KEYS + 5)),
        36..40 => Step::Sync,
        40..42 => Step::AwaitFlushes,
        42..44 => Step::Compaction,
        44 if key % 3 == 0 => Step::UpgradeFormat,
        44 => Step::Reopen,
        45 => Step::Kill,
        kind => {
            let moment = match kind {
                46..48 => Moment::Any,
                48 => Moment::Merging,
                _ => Moment::Killed,
            };
            Step::Drop(1 + key % ((1 << PARTITIONS) - 1), moment)
        }
    }
}

/// Executes one step per triple of random numbers, and returns the disk with the resulting data.
pub fn check<P: DiskUnderTest>(disk: P, steps: impl IntoIterator<Item = [u32; 3]>) -> P {
    let mut model = Model {
        shard: Some(TestShard::over(disk, LIMITS).unwrap()),
        written: Vec::new(),
        durable: 0,
        dropped: Vec::new(),
    };
    model.shard().separate_values(SEPARATION);
    steps.into_iter().for_each(|numbers| model.take(step(numbers)));
    model.compare();
    model.shard.take().unwrap().disk
}

struct Model<P> {
    /// `None` only during a restart.
    shard: Option<TestShard<P>>,
    /// All writes, in log order.
    written: Vec<(StoreKey, Bytes)>,
    /// The number of durable writes.
    durable: usize,
    /// Each drop, as the number of writes before it and its partitions.
    dropped: Vec<(usize, Partitions)>,
}

impl<P: DiskUnderTest> Model<P> {
    fn shard(&mut self) -> &mut TestShard<P> {
        self.shard.as_mut().unwrap()
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Put { key: number, length } => {
                let key = key(number);
                let state = state(self.written.len() as u64, length);
                self.shard().put(&key, &state);
                self.written.push((key, state));
            }
            Step::Sync => {
                self.shard().sync();
                self.durable = self.written.len();
            }
            Step::AwaitFlushes => self.shard().settle(),
            Step::Compaction => {
                self.shard().merge();
                self.check_leaves();
            }
            Step::PartitionMerge { skipped, count, steps_max } => {
                self.shard().merge_by_partition(skipped, count, steps_max);
                self.compare();
            }
            Step::Get(number) => self.get(number),
            Step::Reopen => {
                self.durable = self.written.len();
                self.restart(P::reopened);
            }
            Step::UpgradeFormat => {
                upgrade_format(&mut self.shard().disk, Version::NEWEST);
            }
            Step::Kill => {
                self.shard().begin_relocation();
                self.restart(P::killed);
            }
            Step::Drop(partitions, moment) => self.drop_trees(partitions, moment),
        }
    }

    fn drop_trees(&mut self, partitions: Partitions, moment: Moment) {
        let trees = || (0..PARTITIONS).filter(|partition| partitions >> partition & 1 != 0).map(tree);
        match moment {
            Moment::Merging => {
                self.shard().merge_while(|shard| shard.begin_drop(trees()));
                // There may have been nothing to merge.
                self.shard().begin_drop(trees());
            }
            Moment::Any | Moment::Killed => self.shard().begin_drop(trees()),
        }
        let before = self.dropped.clone();
        self.dropped.push((self.written.len(), partitions));
        if let Moment::Killed = moment {
            self.reopen(P::killed);
            if let Some((before, _)) = self.dropped.last_mut() {
                *before = self.written.len().min(*before);
            }
            // The drop must be atomic.
            let found: Vec<Option<Bytes>> =
                (0..KEYS).map(|number| self.shard().get(&key(number)).unwrap()).collect();
            if found != self.expected() {
                self.dropped = before;
            }
            self.compare();
        } else {
            self.shard().end_drops();
            self.durable = self.written.len();
            self.compare();
        }
    }

    /// Restarts the disk. All durable writes must survive, followed by a prefix of the rest.
    fn restart(&mut self, restart: impl FnOnce(P) -> P) {
        self.reopen(restart);
        self.compare();
    }

    fn reopen(&mut self, restart: impl FnOnce(P) -> P) {
        let disk = restart(self.shard.take().unwrap().disk);
        let mut shard = TestShard::over(disk, LIMITS).unwrap();
        let last = usize::try_from(shard.last()).unwrap();
        assert!((self.durable..=self.written.len()).contains(&last), "{last} of {}..", self.durable);
        self.written.truncate(last);
        self.durable = last;
        // Otherwise large states stay inline, since they total too little.
        if !last.is_multiple_of(4) {
            shard.separate_values(SEPARATION);
        }
        self.shard = Some(shard);
    }

    /// The expected contents: each key's last write, unless it was dropped.
    fn map(&self) -> BTreeMap<StoreKey, Bytes> {
        let is_there = |(place, (key, _)): &(usize, &(StoreKey, Bytes))| {
            let partition = key.parts().unwrap().0.0;
            !self.dropped.iter().any(|(before, dropped)| place < before && dropped >> partition & 1 != 0)
        };
        let written = self.written.iter().enumerate().filter(is_there);
        written.map(|(_, (key, state))| (key.clone(), state.clone())).collect()
    }

    fn expected(&self) -> Vec<Option<Bytes>> {
        let map = self.map();
        (0..KEYS).map(|number| map.get(&key(number)).cloned()).collect()
    }

    fn compare(&mut self) {
        self.check_leaves();
        (0..KEYS).for_each(|number| self.get(number));
        let map = self.map();
        for partition in 0..PARTITIONS {
            let shown = self.shard().scan(PartitionId(partition)).unwrap();
            let of_partition = |(key, _): &(&StoreKey, &Bytes)| key.parts().unwrap().0.0 == partition;
            assert!(shown.iter().map(|(key, state)| (key, state)).eq(map.iter().filter(of_partition)));
        }
    }

    /// Checks that the Merkle trees match the expected contents.
    fn check_leaves(&mut self) {
        let map = self.map();
        for partition in 0..PARTITIONS {
            let kept = self.shard().leaves(partition).cloned().unwrap_or_else(|| MerkleTree::new(0));
            let mut tree = MerkleTree::new(kept.depth());
            for number in (0..KEYS).filter(|number| number % u32::from(PARTITIONS) == u32::from(partition)) {
                if let Some(state) = map.get(&key(number)) {
                    tree.change(within(number), HashSum::of(fingerprint(&key(number), state)));
                }
            }
            assert_eq!(kept, tree, "partition {partition}");
        }
    }

    fn get(&mut self, number: u32) {
        let expected = self.map().remove(&key(number));
        assert_eq!(self.shard().get(&key(number)).unwrap(), expected, "key {number}");
    }
}
