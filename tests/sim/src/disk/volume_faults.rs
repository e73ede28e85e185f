//! Damages the rows of volumes, either within the reach of their parity or beyond it, and truncates them.
//!
//! Invariant: a fault never repairs a chunk. It therefore avoids the columns that already have an error.

use super::volume_file::{ChunkId, Spot};
use super::volumes::SimVolumes;
use crate::rng::SimRng;

/// The probability, per million, that restorable damage is aimed at the parity row.
const IN_PARITY_ROW: u64 = 200_000;
/// Maximum number of adjacent bytes that restorable damage hits.
const BURST_BYTES_MAX: usize = 16;
/// The probability, per million, that the second damaged row may be a data row, which costs another chunk.
const ANY_SECOND_ROW: u64 = 200_000;
/// The probability, per million, that a shortened volume is missing entirely.
const WHOLE_FILE: u64 = 400_000;

/// The same bit, flipped in the same column of two rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct DoubleFlip {
    volume: u64,
    spots: [Spot; 2],
    mask: u8,
}

/// The lost end of a volume's file. An empty file stands for a missing one.
#[derive(Debug)]
pub(crate) struct VolumeCut {
    pub volume: u64,
    pub kept_bytes: usize,
    removed: Vec<u8>,
}

impl SimVolumes {
    /// A random chunk of a readable table.
    pub fn random_chunk(&self, rng: &mut SimRng) -> Option<ChunkId> {
        let tables = self.index.tables();
        let table = *tables.get(rng.index(tables.len()))?;
        Some((table, rng.index(self.written.of(table).len()) as u32))
    }

    /// The volume that holds a chunk, and a random byte of that chunk.
    fn random_spot(&self, chunk: ChunkId, rng: &mut SimRng) -> Option<(u64, Spot)> {
        let mut listed = self.files.iter().filter(|(id, _)| self.index.map(**id).is_some());
        listed.find_map(|(id, file)| {
            let (_, range) = file.chunks().into_iter().find(|(other, _)| *other == chunk)?;
            Some((*id, Spot::of(range.start + rng.index(range.len()))))
        })
    }

    /// Damages a chunk beyond parity.
    pub fn destroy(&mut self, chunk: ChunkId, rng: &mut SimRng) -> Option<DoubleFlip> {
        let (volume, first) = self.random_spot(chunk, rng)?;
        let file = &self.files[&volume];
        if file.has_error_in_column(first.column) {
            return None;
        }
        let mut second = Spot { row: rng.index(file.parity_row()), ..first };
        if second == first || !file.has(second) || !rng.chance(ANY_SECOND_ROW) {
            second.row = file.parity_row();
        }
        let flip = DoubleFlip { volume, spots: [first, second], mask: 1 << rng.below(8) };
        self.toggle(flip);
        Some(flip)
    }

    /// Flips both bits. A second call restores them.
    pub fn toggle(&mut self, flip: DoubleFlip) {
        self.flip(flip.volume, &flip.spots, flip.mask);
    }

    /// Damages some bytes of one row, unless that would cost a chunk. Returns their location.
    pub fn damage_row(&mut self, rng: &mut SimRng) -> Option<String> {
        let chunk = self.random_chunk(rng)?;
        let (volume, mut first) = self.random_spot(chunk, rng)?;
        let file = &self.files[&volume];
        if rng.chance(IN_PARITY_ROW) {
            first.row = file.parity_row();
        }
        let burst =
            (first.column..).take(1 + rng.index(BURST_BYTES_MAX)).map(|column| Spot { column, ..first });
        let spots =
            Vec::from_iter(burst.filter(|spot| file.has(*spot) && !file.has_error_in_column(spot.column)));
        let mask = rng.between(1, 255) as u8;
        let lost_before = self.lost.len();
        self.flip(volume, &spots, mask);
        if spots.is_empty() || self.lost.len() > lost_before {
            self.flip(volume, &spots, mask);
            return None;
        }
        Some(format!("{} bytes of volume {volume} from {first:?}", spots.len()))
    }

    /// Removes the end of a listed volume, or all of it.
    pub fn shorten(&mut self, rng: &mut SimRng) -> Option<VolumeCut> {
        let chunk = self.random_chunk(rng)?;
        let (volume, _) = self.random_spot(chunk, rng)?;
        let content = &mut self.files.get_mut(&volume)?.content;
        let kept_bytes = if rng.chance(WHOLE_FILE) { 0 } else { rng.index(content.len()) };
        let removed = content.split_off(kept_bytes);
        self.assess();
        Some(VolumeCut { volume, kept_bytes, removed })
    }

    pub fn undo_cut(&mut self, cut: VolumeCut) {
        self.files.get_mut(&cut.volume).expect("an existing volume").content.extend(cut.removed);
        self.assess();
    }

    fn flip(&mut self, volume: u64, spots: &[Spot], mask: u8) {
        let file = self.files.get_mut(&volume).expect("an existing volume");
        spots.iter().for_each(|spot| file.flip(*spot, mask));
        self.assess();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::TableId;
    use anser_storage::store::ChunkStore as _;
    use anser_storage::table::chunk;
    use anser_storage::volume::{Rewrite, VolumeChange};
    use bytes::Bytes;
    use std::collections::BTreeSet;

    const TABLES: u64 = 12;

    /// One volume, with tables of one chunk each.
    fn filled(rng: &mut SimRng) -> SimVolumes {
        let mut volumes = SimVolumes::default();
        let mut output = volumes.new_output();
        for table in (0..TABLES).map(TableId) {
            let content = vec![table.0 as u8; rng.index(400)];
            let bundle = Vec::from_iter(chunk::cut(table, 0, &content).map(Bytes::from));
            volumes.writing_to(&mut output).append(table, 0, &bundle).unwrap();
        }
        let added = volumes.seal(output).unwrap();
        volumes.apply(VolumeChange { added, replaced: Vec::new() }, |_| true);
        volumes
    }

    fn rewrite_damaged(volumes: &mut SimVolumes) {
        let mut rewrite = Rewrite::of_volumes(&volumes.index, volumes.due_for_rewrite(&BTreeSet::new()));
        let mut output = volumes.new_output();
        assert!(rewrite.step(&volumes.writing_to(&mut output), |_| true).unwrap());
        let added = volumes.seal(output).unwrap();
        volumes.apply(rewrite.finish(added), |_| true);
    }

    #[test]
    fn damaged_volume_is_rewritten_only_after_its_repair() {
        let volumes = filled(&mut SimRng::new(0, "wait"));
        volumes.reader().check_sizes(|_| Some(0));
        assert!(volumes.due_for_rewrite(&BTreeSet::from([TableId(0)])).is_empty());
        assert_eq!(volumes.due_for_rewrite(&BTreeSet::new()).len(), 1);
    }

    #[test]
    fn oracle_and_reader_agree_on_the_lost_chunks_of_a_short_volume() {
        for seed in 0..100 {
            let mut rng = SimRng::new(seed, "cut");
            let mut volumes = filled(&mut rng);
            volumes.damage_row(&mut rng);
            let cut = volumes.shorten(&mut rng).unwrap();
            for table in (0..TABLES).map(TableId) {
                let read = volumes.chunk(table, 0).ok().flatten();
                let is_wrong = read.as_ref() != volumes.written.of(table).first();
                assert_eq!(is_wrong, volumes.is_corrupt(table), "seed {seed}, {table:?}");
            }
            volumes.undo_cut(cut);
            assert!(volumes.lost.is_empty(), "seed {seed}");
        }
    }

    #[test]
    fn oracle_and_reader_agree_on_the_lost_chunks_through_faults_and_rewrites() {
        for seed in 0..50 {
            let mut rng = SimRng::new(seed, "damage");
            let mut volumes = filled(&mut rng);
            for _ in 0..20 {
                let lost_before = volumes.lost.clone();
                let target = volumes.random_chunk(&mut rng).unwrap();
                match rng.below(6) {
                    0 => {
                        assert!(volumes.destroy(target, &mut rng).is_none() || volumes.lost.contains(&target))
                    }
                    1 => rewrite_damaged(&mut volumes),
                    _ => drop(volumes.damage_row(&mut rng)),
                }
                assert!(volumes.lost.is_superset(&lost_before), "seed {seed}");
                for table in (0..TABLES).map(TableId) {
                    let is_wrong =
                        volumes.chunk(table, 0).unwrap().as_ref() != volumes.written.of(table).first();
                    assert_eq!(is_wrong, volumes.is_corrupt(table), "seed {seed}, {table:?}");
                }
            }
        }
    }
}
