//! The unflushed records of a log as they were written, and which of them a fault has destroyed.
//!
//! The verdict follows from the changed bits alone. It shares no code with the scan of a starting node.

use super::trees::SimTrees;
use anser_machine::Lsn;
use anser_storage::store::frame::Frame;
use anser_storage::store::{Manifest, TreeName, TreeStore as _, log};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The first byte of a piece that consists of frames.
pub(super) const FRAMED_VERSION: u8 = 2;

/// A record whose last part has reached the disk.
#[derive(Debug)]
pub(super) struct WrittenRecord {
    pub bytes: Bytes,
    pub is_destroyed: bool,
}

/// The contents of the segments that count.
#[derive(Debug, Default)]
pub(super) struct WrittenLog {
    /// By shard and LSN.
    pub records: BTreeMap<u32, BTreeMap<Lsn, WrittenRecord>>,
    /// For each shard, the last LSN that a surviving piece states to have been durable.
    pub stated_durable: BTreeMap<u32, Lsn>,
}

/// One piece, before and after any damage.
struct PieceVersions {
    written: Vec<u8>,
    stored: Bytes,
}

impl PieceVersions {
    /// Whether the frame between two offsets is missing, or has more than the one bit that is corrected.
    fn is_destroyed(&self, from: usize, to: usize) -> bool {
        let Some(stored) = self.stored.get(from..to) else { return true };
        let written = &self.written[from..to];
        stored != written && stored.iter().zip(written).map(|(a, b)| (a ^ b).count_ones()).sum::<u32>() > 1
    }
}

fn pieces_of(trees: &SimTrees, tree: TreeName) -> Vec<PieceVersions> {
    let mut pieces = Vec::new();
    let walked = trees.originals().walk(tree, &mut |key, written| {
        if !written.is_empty() {
            let stored = trees.get(tree, key).ok().flatten().unwrap_or_default();
            pieces.push(PieceVersions { written: written.to_vec(), stored });
        }
        ControlFlow::Continue(())
    });
    walked.expect("trees in memory are readable");
    pieces
}

impl WrittenLog {
    /// Returns `None` if a segment from before the log was protected is damaged, which may cost any record.
    pub fn read(trees: &SimTrees, manifest: &Manifest) -> Option<WrittenLog> {
        let mut found = WrittenLog::default();
        for tree in trees.names().expect("trees in memory are readable") {
            let TreeName::Log(segment) = tree else { continue };
            // A crash may bring back a segment that the manifest has dropped.
            if segment < manifest.next_segment && !manifest.segments.contains(&segment) {
                continue;
            }
            let pieces = pieces_of(trees, tree);
            if pieces.iter().all(|piece| piece.written[0] == FRAMED_VERSION) {
                found.add_frames(&pieces);
            } else {
                let replayed = log::replay(trees, segment, &mut |entry| {
                    found.add(entry.shard, entry.lsn, entry.bytes, false);
                });
                replayed.ok()?;
            }
        }
        for (shard, records) in &mut found.records {
            records.retain(|lsn, _| *lsn > manifest.flushed(*shard));
        }
        Some(found)
    }

    fn add_frames(&mut self, pieces: &[PieceVersions]) {
        // A large record continues in the next piece.
        let mut record: Vec<u8> = Vec::new();
        let mut is_record_destroyed = false;
        for piece in pieces {
            let mut from = 1;
            let mut rest = &piece.written[from..];
            while let Some(frame) = Frame::take(&mut rest) {
                let to = piece.written.len() - rest.len();
                let is_destroyed = piece.is_destroyed(from, to);
                from = to;
                match frame {
                    Frame::Record { shard, lsn, part, .. } => {
                        record.extend_from_slice(part.bytes);
                        is_record_destroyed |= is_destroyed;
                        if record.len() == part.total {
                            self.add(shard, lsn, &record, is_record_destroyed);
                            record.clear();
                            is_record_destroyed = false;
                        }
                    }
                    Frame::Trailer(trailer) if !is_destroyed => {
                        self.stated_durable
                            .extend(trailer.durable.into_iter().map(|(shard, end)| (shard, Lsn(end))));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Adds one copy of a record. A start may have appended it again, and one intact copy suffices.
    fn add(&mut self, shard: u32, lsn: Lsn, bytes: &[u8], is_destroyed: bool) {
        let of_shard = self.records.entry(shard).or_default();
        if !is_destroyed || !of_shard.contains_key(&lsn) {
            of_shard.insert(lsn, WrittenRecord { bytes: Bytes::copy_from_slice(bytes), is_destroyed });
        }
    }
}
