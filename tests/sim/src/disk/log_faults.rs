//! Damages a protected commit log, its tail or its slots. A fault at a random place describes that place, or
//! returns `None` if there is nothing to damage.
//!
//! Damage to the newest group looks like a torn write until the tail knows that group.
//! `Disk::assess_log_damage` tells whether that has happened.

use super::Disk;
use super::log_loss::losses_in;
use super::trees::SimTrees;
use super::written_log::{FRAMED_VERSION, WrittenLog};
use crate::rng::SimRng;
use anser_machine::SlotName;
use anser_storage::store::cell::DurableCell;
use anser_storage::store::log_files::LogFile;
use anser_storage::store::{TreeName, TreeStore as _};
use std::ops::ControlFlow;

/// Zeros hit one of this many newest pieces, since most older records are flushed or superseded.
const RECENT_PIECES_MAX: usize = 24;
/// Maximum length of a zeroed range, in bytes.
const ZEROS_MAX: usize = 512;
/// Maximum number of pieces that the log loses at its end.
const CUT_PIECES_MAX: usize = 16;

/// A piece of the log, as it is stored.
struct StoredPiece {
    tree: TreeName,
    key: Vec<u8>,
    bytes: Vec<u8>,
}

fn pick<T>(mut items: Vec<T>, rng: &mut SimRng) -> Option<T> {
    if items.is_empty() {
        return None;
    }
    let index = rng.index(items.len());
    Some(items.swap_remove(index))
}

fn zero_range(bytes: &mut [u8], rng: &mut SimRng) {
    let from = rng.index(bytes.len());
    let to = bytes.len().min(from + 1 + rng.index(ZEROS_MAX));
    bytes[from..to].fill(0);
}

impl Disk {
    /// The pieces that consist of frames, oldest first.
    fn framed_pieces(&self) -> Vec<StoredPiece> {
        let mut pieces = Vec::new();
        for tree in self.manifest.segments.iter().copied().map(TreeName::Log) {
            let walked = self.trees.walk(tree, &mut |key, value| {
                if value.first() == Some(&FRAMED_VERSION) {
                    pieces.push(StoredPiece { tree, key: key.to_vec(), bytes: value.to_vec() });
                }
                ControlFlow::Continue(())
            });
            walked.expect("trees in memory are readable");
        }
        pieces
    }

    fn store_damaged(&mut self, piece: StoredPiece) -> String {
        self.was_corrupted = true;
        self.trees.damage(piece.tree, &piece.key, piece.bytes.into());
        format!("{} at {:?}", piece.tree, piece.key)
    }

    /// Flips one bit of the log. The next start corrects it.
    pub fn flip_log_bit(&mut self, rng: &mut SimRng) -> Option<String> {
        let mut piece = pick(self.framed_pieces(), rng)?;
        let at = rng.index(piece.bytes.len());
        piece.bytes[at] ^= 1 << rng.below(8);
        Some(self.store_damaged(piece))
    }

    /// Zeroes a range within a recent piece of the log, which destroys the records there.
    pub fn damage_log_records(&mut self, rng: &mut SimRng) -> Option<String> {
        let recent: Vec<StoredPiece> =
            self.framed_pieces().into_iter().rev().take(RECENT_PIECES_MAX).collect();
        let mut piece = pick(recent, rng)?;
        zero_range(&mut piece.bytes, rng);
        Some(self.store_damaged(piece))
    }

    /// Removes the newest pieces of a stopped node's log, as a truncation or an older copy would.
    pub fn cut_log_end(&mut self, rng: &mut SimRng) -> Option<String> {
        let count = 1 + rng.index(CUT_PIECES_MAX);
        let mut oldest = None;
        for piece in self.framed_pieces().into_iter().rev().take(count) {
            oldest = Some(self.store_damaged(StoredPiece { bytes: Vec::new(), ..piece }));
        }
        oldest.map(|oldest| format!("the log from {oldest}"))
    }

    /// Derives [`Disk::log_losses`] from the damaged pieces. Returns whether a start can notice every loss.
    pub(crate) fn assess_log_damage(&mut self) -> bool {
        let written = WrittenLog::read(&self.trees, &self.manifest).expect("only frames are damaged");
        self.log.losses = losses_in(&self.log.history.worst_case(&written), &self.manifest);
        !self.log.history.has_silent_loss(&written)
    }

    /// Takes back all damage to the pieces.
    pub(crate) fn undo_log_damage(&mut self) {
        self.trees.undo_damage();
        self.log.losses.clear();
    }

    /// Whether the slots have second copies, as they do once the log is protected.
    pub(crate) fn has_slot_copies(&self) -> bool {
        self.log.files.keys().any(|file| matches!(file, LogFile::Slot(_)))
    }

    /// Deletes the log database and the tail of a stopped node with this many shards.
    pub(crate) fn erase_log_and_tail(&mut self, shards: u32) {
        self.was_corrupted = true;
        self.trees = SimTrees::default();
        self.log.files.retain(|file, _| matches!(file, LogFile::Slot(_)));
        for shard in 0..shards {
            self.log.history.erased_shards.insert(shard);
            self.log.losses.entry(shard).or_default().has_unknown_keys = true;
        }
    }

    /// Destroys both copies of a slot, which costs the directory. It takes the slot that every start writes,
    /// so the tail knows that it existed.
    pub(super) fn destroy_slot(&mut self) -> Option<String> {
        let DurableCell { tree, name } = DurableCell::of(SlotName::Incarnation, 0);
        let second = self.log.files.remove(&LogFile::Slot(name))?;
        self.trees.damage(tree, &[name], vec![0_u8; second.len()].into());
        self.write_tail();
        self.log.history.is_slot_destroyed = true;
        Some(format!("both copies of slot {name}"))
    }

    /// Damages one tail file. By itself, that costs nothing.
    pub fn damage_tail(&mut self, rng: &mut SimRng) -> Option<String> {
        self.damage_file(rng, |file| matches!(file, LogFile::StartTail | LogFile::Tail(_)))
    }

    /// Damages the first or the second copy of a slot. By itself, that costs nothing.
    pub fn damage_slot_copy(&mut self, rng: &mut SimRng) -> Option<String> {
        self.log.protection.as_ref()?;
        self.was_corrupted = true;
        if rng.below(2) == 0 {
            return self.damage_file(rng, |file| matches!(file, LogFile::Slot(_)));
        }
        let (tree, key) = self.trees.corrupt(rng, |tree| tree == TreeName::Slots)?;
        Some(format!("{tree} at {key:?}"))
    }

    /// Zeroes a range of a selected file, truncates it or deletes it.
    fn damage_file(&mut self, rng: &mut SimRng, is_selected: impl Fn(LogFile) -> bool) -> Option<String> {
        let files = &mut self.log.files;
        let file = pick(files.keys().copied().filter(|file| is_selected(*file)).collect(), rng)?;
        let mut content = files.remove(&file)?;
        match rng.below(3) {
            0 => zero_range(&mut content, rng),
            1 => content.truncate(rng.index(content.len())),
            _ => content.clear(),
        }
        if !content.is_empty() {
            files.insert(file, content);
        }
        Some(file.to_string())
    }
}
