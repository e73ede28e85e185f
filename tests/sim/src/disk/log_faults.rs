//! Damages a protected commit log, its tail or one copy of a slot. Each method describes its damage, or
//! returns `None` if there is nothing to damage.
//!
//! Damage to the newest group looks like a torn write until the tail knows that group. Call
//! [`Disk::write_tail`] first, unless such a loss may go unnoticed.

use super::Disk;
use crate::rng::SimRng;
use anser_storage::store::log_files::LogFile;
use anser_storage::store::{TreeName, TreeStore as _};
use std::ops::ControlFlow;

/// The first byte of a piece that consists of frames.
const FRAMED_VERSION: u8 = 2;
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

    /// Zeroes a range within one piece of the log, which destroys the records there.
    pub fn damage_log_records(&mut self, rng: &mut SimRng) -> Option<String> {
        let mut piece = pick(self.framed_pieces(), rng)?;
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
