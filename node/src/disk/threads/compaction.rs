//! Runs a compaction in small steps, with pauses that keep it to the duty cycle chosen by the compactor.

use crate::disk::jobs::Origin;
use crate::disk::store::{Store, listed};
use anser_machine::{Feedback, Group, Inputs, PlainKeyspaces, TableId};
use anser_storage::compaction::Merge;
use anser_storage::store::{Part, StoreError, TableEntry, TreeName, TreeStore as _};
use std::time::{Duration, Instant};

/// Bytes of entries compacted per step.
const PART_BYTES: usize = 256 << 10;
/// Bytes compacted between two checks of free disk space.
const LOOK_BYTES: usize = 4 << 20;
/// The longest pause between steps.
const REST_MAX: Duration = Duration::from_millis(200);

/// Reports corruption or an I/O error in a compaction's input to the shard. Returns any other error.
fn tell_of(error: StoreError, store: &Store, shard: u32, group: Option<Group>) -> Result<(), StoreError> {
    let (what, news): (_, fn(Group) -> Feedback) = match error {
        StoreError::Damaged(what) => (what, |group| Feedback::GroupDamaged { group }),
        StoreError::Unreadable(what) => (what, |group| Feedback::GroupUnreadable { group }),
        StoreError::Failed(_) => return Err(error),
    };
    tracing::error!("{what}");
    group.into_iter().for_each(|group| store.port.tell_shard(shard, news(group)));
    Ok(())
}

/// A compaction in progress.
pub(super) struct Merging {
    origin: Origin,
    shard: u32,
    merge: Merge,
    duty: u8,
    /// Bytes compacted since the last check of free space.
    unlooked: usize,
    /// The time of the next step.
    due: Instant,
}

impl Merging {
    /// Starts a compaction, unless one is running or its inputs are gone.
    pub fn begin(
        under_way: &mut Option<Merging>,
        store: &Store,
        origin: Origin,
        shard: u32,
        inputs: &Inputs,
        plain: &PlainKeyspaces,
        duty: u8,
    ) -> Result<(), StoreError> {
        let manifest = store.manifest().clone();
        let merge = match under_way {
            None => Merge::begin(&store.background(), &manifest, shard, inputs, plain),
            Some(_) => Ok(None),
        };
        let merge = match merge {
            Err(error) => {
                let inputs = |entry: &&TableEntry| inputs.tables().contains(&TableId(entry.id));
                let group = manifest.tables_of(shard).find(inputs).map(|entry| entry.group);
                tell_of(error, store, shard, group)?;
                None
            }
            Ok(begun) => begun,
        };
        match merge {
            Some(merge) => {
                let due = Instant::now();
                *under_way = Some(Merging { origin, shard, merge, duty, unlooked: 0, due });
            }
            None => store.port.feed(origin, vec![Feedback::Merged { shard, bytes: None }]),
        }
        Ok(())
    }

    /// The time until the next step.
    pub fn rests_for(&self) -> Duration {
        self.due.saturating_duration_since(Instant::now())
    }

    /// Runs the next step if it is due.
    pub fn go_on_if_due(under_way: &mut Option<Merging>, store: &Store) -> Result<(), StoreError> {
        let rests = under_way.as_ref().is_some_and(|merging| !merging.rests_for().is_zero());
        if rests { Ok(()) } else { Merging::go_on(under_way, store) }
    }

    /// Runs one step. The last step installs the output.
    pub fn go_on(under_way: &mut Option<Merging>, store: &Store) -> Result<(), StoreError> {
        let Some(mut merging) = under_way.take() else { return Ok(()) };
        let began = Instant::now();
        match merging.merge.step(&store.background(), PART_BYTES, &mut || store.next_table()) {
            Ok(true) => return merging.install(store),
            Ok(false) => {}
            Err(error) => {
                tell_of(error, store, merging.shard, Some(merging.merge.group()))?;
                return merging.give_up(store);
            }
        }
        merging.unlooked += PART_BYTES;
        if merging.unlooked >= LOOK_BYTES {
            merging.unlooked = 0;
            if !store.has_room_to_merge() {
                tracing::warn!("compaction aborted: the disk is nearly full");
                return merging.give_up(store);
            }
        }
        let took = began.elapsed();
        let duty = u32::from(merging.duty.clamp(1, 100));
        merging.due = Instant::now() + (took * (100 - duty) / duty).min(REST_MAX);
        *under_way = Some(merging);
        Ok(())
    }

    /// Gives the compaction its share of time after another job that took `took`. Otherwise a stream of jobs
    /// would starve it, and SSTables would pile up.
    pub fn take_share(
        under_way: &mut Option<Merging>,
        store: &Store,
        took: Duration,
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        while let Some(merging) = under_way
            && began.elapsed() < took * u32::from(merging.duty) / 100
        {
            Merging::go_on(under_way, store)?;
        }
        Ok(())
    }

    /// Whether it compacts this partition group.
    pub fn is_of(&self, shard: u32, group: Group) -> bool {
        self.merge.is_of(shard, group)
    }

    /// Aborts the compaction and drops its output.
    pub fn give_up(self, store: &Store) -> Result<(), StoreError> {
        for table in self.merge.written() {
            store.trees.drop_tree(TreeName::Table(table))?;
        }
        store.measure();
        store.port.feed(self.origin, vec![Feedback::Merged { shard: self.shard, bytes: None }]);
        Ok(())
    }

    fn install(self, store: &Store) -> Result<(), StoreError> {
        store.trees.sync_part(Part::Tables)?;
        let merged = self.merge.finish();
        let (bytes, clear_through, removed) = (merged.bytes(), merged.clear_through, merged.removed);
        let (entries, mut added) = listed(merged.added);
        store.change_manifest(|manifest| manifest.replace(&removed, entries, clear_through))?;
        store.manifest().tell_dropped(&mut added);
        store.tables_added(&added);
        // Notify the shard before dropping the inputs, so that it can retry a read that finds one gone.
        store.port.tell_shard(self.shard, Feedback::TablesReplaced { removed: removed.clone(), added });
        store.drop_tables(&removed)?;
        store.measure();
        store.port.feed(self.origin, vec![Feedback::Merged { shard: self.shard, bytes: Some(bytes) }]);
        Ok(())
    }
}
