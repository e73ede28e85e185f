//! The two catalogues of a simulated disk, which the production code writes, chooses between and repairs.
//!
//! A catalogue is read only at a start. Its damage therefore takes effect then, so that no commit overwrites
//! it first.

use super::report::Reporter;
use super::trees::{FreeSpace, Image, SimTrees};
use crate::recorder::Situation;
use crate::rng::SimRng;
use anser_storage::catalogue::{CATALOGUES, CatalogueContents, CataloguePair, CatalogueStore, tree};
use anser_storage::store::{Manifest, StoreError};
use anser_storage::volume::VolumeChange;
use bytes::Bytes;

/// The probability, per million, that a start finds the witness without the recent commits.
const WITNESS_LAGS: u64 = 500_000;

/// The trees of each of [`CATALOGUES`].
#[derive(Debug, Default)]
struct Databases([SimTrees; 2]);

fn index_of(name: &str) -> usize {
    CATALOGUES.iter().position(|other| *other == name).expect("the name of a catalogue")
}

impl CatalogueStore for Databases {
    fn load(&mut self, name: &'static str) -> Result<CatalogueContents, StoreError> {
        tree::read(&self.0[index_of(name)])
    }

    fn replace(&mut self, name: &'static str, contents: &CatalogueContents) -> Result<(), StoreError> {
        let trees = SimTrees::default();
        tree::write(&trees, None, contents)?;
        self.0[index_of(name)] = trees;
        Ok(())
    }

    fn update(
        &mut self,
        name: &'static str,
        current: &CatalogueContents,
        next: &CatalogueContents,
    ) -> Result<(), StoreError> {
        tree::write(&self.0[index_of(name)], Some(current), next)
    }
}

/// What the next start finds of a catalogue.
#[derive(Debug)]
enum CatalogueDamage {
    CorruptRecord,
    Missing,
    /// It was rolled back to this state.
    Stale(Image),
}

/// A snapshot of both catalogues.
#[derive(Debug)]
pub(super) struct CataloguesImage {
    databases: [Image; 2],
    committed: Bytes,
}

/// The catalogues of one disk.
#[derive(Debug)]
pub(super) struct SimCatalogues {
    pair: CataloguePair,
    databases: Databases,
    damage: [Option<CatalogueDamage>; 2],
    /// The encoded manifest of the last completed commit.
    committed: Bytes,
    reporter: Reporter,
}

impl SimCatalogues {
    /// The catalogues of an empty store.
    pub fn create(reporter: Reporter) -> SimCatalogues {
        let mut databases = Databases::default();
        let mut pair = CataloguePair::new(&Manifest::default()).expect("an empty manifest");
        pair.repair(&mut databases).expect("a new disk has space");
        let committed = pair.contents().manifest.clone();
        SimCatalogues { pair, databases, damage: [None, None], committed, reporter }
    }

    pub fn contents(&self) -> &CatalogueContents {
        self.pair.contents()
    }

    /// Chooses a catalogue and repairs the other, as at process start. Returns the manifest.
    pub fn open(&mut self, rng: &mut SimRng) -> Result<Manifest, StoreError> {
        let committed = Manifest::decode(&self.committed)?;
        let are_both_damaged = self.are_both_damaged();
        let is_damaged = self.damage.each_ref().map(Option::is_some);
        let has_stale = self.damage.iter().any(|damage| matches!(damage, Some(CatalogueDamage::Stale(_))));
        self.apply_damage(rng);
        // Without the witness, nothing could reveal a rollback of both.
        let changes_min = if !are_both_damaged && rng.chance(WITNESS_LAGS) { 0 } else { committed.changes };
        let opened = CataloguePair::open(&mut self.databases, changes_min);

        let reporter = &self.reporter;
        reporter.sometimes_if(Situation::CataloguesLost, opened.is_err());
        reporter.check(opened.is_ok() || are_both_damaged, || "the manifest".to_owned());
        let mut pair = opened?;
        for fault in pair.faults() {
            reporter.check(is_damaged[index_of(fault.name)], || format!("{} ({})", fault.name, fault.error));
        }
        // A commit that a crash has interrupted may have survived.
        let manifest = Manifest::decode(&pair.contents().manifest)?;
        let is_current = manifest == committed || manifest.changes == committed.changes + 1;
        reporter.check(is_current, || format!("change {} of the manifest", committed.changes));
        if !pair.are_equal() {
            reporter.sometimes_if(Situation::CatalogueRepaired, !pair.faults().is_empty());
            reporter.sometimes_if(Situation::CatalogueStale, has_stale);
            reporter.sometimes_if(Situation::CatalogueBehind, !is_damaged.contains(&true));
        }
        pair.repair(&mut self.databases)?;
        self.pair = pair;
        Ok(manifest)
    }

    fn apply_damage(&mut self, rng: &mut SimRng) {
        for (trees, damage) in self.databases.0.iter_mut().zip(&mut self.damage) {
            match damage.take() {
                None => {}
                Some(CatalogueDamage::CorruptRecord) => drop(trees.corrupt(rng, |_| true)),
                Some(CatalogueDamage::Missing) => *trees = SimTrees::default(),
                Some(CatalogueDamage::Stale(image)) => trees.restore(image),
            }
        }
    }

    /// Records a manifest and its volumes. Damage to both catalogues stops the store, so that a start soon
    /// meets it.
    pub fn commit(&mut self, manifest: &Manifest, change: &VolumeChange) -> Result<(), StoreError> {
        if self.are_both_damaged() {
            return Err(StoreError::Corrupt("both catalogues are damaged".to_owned()));
        }
        self.pair.commit(&mut self.databases, manifest, change)?;
        self.committed = self.pair.contents().manifest.clone();
        Ok(())
    }

    /// Damages a random catalogue, unless one is damaged already. Returns its name.
    pub fn damage_one(&mut self, rng: &mut SimRng) -> Option<&'static str> {
        if self.damage.iter().any(Option::is_some) {
            return None;
        }
        let index = rng.index(CATALOGUES.len());
        self.damage_at(index, rng);
        Some(CATALOGUES[index])
    }

    pub fn damage_both(&mut self, rng: &mut SimRng) {
        (0..CATALOGUES.len()).for_each(|index| self.damage_at(index, rng));
    }

    fn damage_at(&mut self, index: usize, rng: &mut SimRng) {
        // An earlier rollback is kept, since its state is older than one from now.
        let trees = &self.databases.0[index];
        self.damage[index].get_or_insert_with(|| match rng.below(3) {
            0 => CatalogueDamage::CorruptRecord,
            1 => CatalogueDamage::Missing,
            _ => CatalogueDamage::Stale(trees.image()),
        });
    }

    pub fn are_both_damaged(&self) -> bool {
        self.damage.iter().all(Option::is_some)
    }

    /// Simulates a crash. Given a catalogue's number of unsynced changes, `kept` returns how many survive.
    pub fn crash(&self, mut kept: impl FnMut(usize) -> usize) {
        self.databases.0.iter().for_each(|trees| trees.crash(kept(trees.unsynced())));
    }

    /// Has commits end at the sync of a random catalogue, until the free space is next set.
    pub fn fail_one_sync(&self, rng: &mut SimRng) {
        self.databases.0[rng.index(CATALOGUES.len())].set_free_space(FreeSpace::NoSync);
    }

    pub fn set_free_space(&self, space: FreeSpace) {
        self.databases.0.iter().for_each(|trees| trees.set_free_space(space));
    }

    pub fn image(&self) -> CataloguesImage {
        let databases = self.databases.0.each_ref().map(SimTrees::image);
        CataloguesImage { databases, committed: self.committed.clone() }
    }

    pub fn restore(&mut self, image: CataloguesImage) {
        self.databases.0.iter().zip(image.databases).for_each(|(trees, image)| trees.restore(image));
        self.committed = image.committed;
        self.damage = [None, None];
    }
}
