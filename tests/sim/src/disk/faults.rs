//! Crashes and corrupts a disk, and reports what its reads have made of the damage.

use super::report::DamageReport;
use super::trees::FreeSpace;
use super::volume_faults::VolumeCut;
use super::{CrashKeeps, Disk, DiskEffects};
use crate::recorder::Situation;
use crate::rng::SimRng;
use anser_storage::store::{IndexCopy, TreeName};

/// The probability, per million, that a crash shortly before a commit falls within that commit.
const WITHIN_COMMIT: u64 = 500_000;

impl Disk {
    /// Simulates a crash in each database. Returns the number of the log's unsynced changes that survive.
    pub fn crash(&mut self, stays: CrashKeeps) -> usize {
        if stays == CrashKeeps::Random && self.is_about_to_commit() && self.rng.chance(WITHIN_COMMIT) {
            self.interrupt_commit();
        }
        let rng = &mut self.rng;
        let mut survivors = |unsynced: usize| match (stays, rng.below(4)) {
            (CrashKeeps::All, _) | (CrashKeeps::Random, 1) => unsynced,
            (CrashKeeps::Nothing, _) | (CrashKeeps::Random, 0) => 0,
            (CrashKeeps::Random, _) => rng.index(unsynced + 1),
        };
        let kept = survivors(self.trees.unsynced());
        self.trees.crash(kept);
        self.catalogues.crash(survivors);
        kept
    }

    /// Runs the next commit up to the sync of one catalogue. The crash then keeps a prefix of its writes.
    fn interrupt_commit(&mut self) {
        self.catalogues.fail_one_sync(&mut self.rng);
        let is_interrupted = self.next_step(&mut DiskEffects::default()).is_err();
        self.catalogues.set_free_space(FreeSpace::Plenty);
        self.reporter.sometimes_if(Situation::CrashAtCommit, is_interrupted);
    }

    /// Corrupts the log, a slot, a chunk or the manifest, and describes the location. A protected log
    /// survives that, unless both copies of a slot are hit.
    pub fn corrupt(&mut self) -> Option<String> {
        let rng = &mut self.rng;
        let describe = |(tree, key): (TreeName, Vec<u8>)| format!("{tree} at {key:?}");
        let location = match rng.below(5) {
            0 if self.log.protection.is_some() => {
                let mut rng = SimRng::new(rng.u64(), "log");
                self.flip_log_bit(&mut rng)?
            }
            0 => describe(self.trees.corrupt(rng, |tree| matches!(tree, TreeName::Log(_)))?),
            4 if self.log.protection.is_some() => self.destroy_slot()?,
            1 | 4 => describe(self.trees.corrupt(rng, |tree| tree == TreeName::Slots)?),
            2 => {
                let chunk = self.volumes.random_chunk(rng)?;
                self.volumes.destroy(chunk, rng)?;
                format!("chunk {chunk:?}")
            }
            _ => {
                self.catalogues.damage_both(rng);
                "both catalogues".to_owned()
            }
        };
        self.was_corrupted = true;
        Some(location)
    }

    /// Damages a row of a volume within the reach of its parity, and describes the location.
    pub(crate) fn damage_row(&mut self, rng: &mut SimRng) -> Option<String> {
        self.volumes.damage_row(rng)
    }

    /// Truncates or deletes a volume of a stopped node.
    pub(crate) fn shorten_volume(&mut self, rng: &mut SimRng) -> Option<VolumeCut> {
        let cut = self.volumes.shorten(rng)?;
        self.was_corrupted = true;
        Some(cut)
    }

    /// Takes that damage back.
    pub(crate) fn undo_volume_cut(&mut self, cut: VolumeCut) {
        self.volumes.undo_cut(cut);
    }

    /// Damages a catalogue while the other is intact, and returns its name.
    pub(crate) fn damage_catalogue(&mut self, rng: &mut SimRng) -> Option<&'static str> {
        self.catalogues.damage_one(rng)
    }

    /// Whether a read may have met corruption: it was injected, or a violation awaits its report.
    pub fn was_corrupted(&self) -> bool {
        self.was_corrupted || self.reporter.has_casualty()
    }

    /// Whether data is still stored that the disk cannot restore by itself.
    pub fn has_corruption(&self) -> bool {
        self.trees.as_written().is_some()
            || self.volumes.lost.iter().any(|(table, _)| !IndexCopy::is_copy(*table))
            || self.catalogues.are_both_damaged()
    }

    /// Returns and resets the observations of restorable damage.
    pub(crate) fn take_damage_report(&self) -> DamageReport {
        self.reporter.take()
    }

    /// Returns and resets the number of reads made in the presence of corruption, and any corrupt item that
    /// was accepted as valid.
    pub fn take_corrupt_reads(&mut self) -> (u64, Option<String>) {
        (std::mem::take(&mut self.corrupt_reads), self.misread.take())
    }

    /// Records a successful read in the presence of corruption. `fine` is whether it returned the original
    /// data.
    pub(super) fn note_corrupt_read(&mut self, fine: bool, item: impl FnOnce() -> String) {
        self.corrupt_reads += 1;
        if !fine {
            self.misread = Some(item());
        }
    }
}
