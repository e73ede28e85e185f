//! Loose blocks: those of SSTables without an index, and of volumes without a row map.
//!
//! Only the first key and the place of each block stay in memory. A block is verified again when it is read.

use crate::dropped_trees::DroppedTrees;
use crate::store::recovery::{read_block, read_block_of};
use crate::store::{ChunkReader, ChunkSource, Manifest, TableEntry};
use crate::store_key::StoreKey;
use crate::table::block::{self, BlockCursor};
use crate::table::chunk::finder::{BlockFinder, VolumeSpan};
use crate::table::{Head, Stored, split_lsn};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::TableId;
use bytes::Bytes;

/// The tables of a store, as far as they are known, and the data of its volumes.
pub trait SalvageSource: ChunkSource {
    /// Reads again a part of the data that [`add_volume`](super::StoreSalvage::add_volume) was given.
    fn volume_data(&self, span: &VolumeSpan) -> Option<Vec<u8>>;
}

#[derive(Debug)]
enum Place {
    Table { id: TableId, block: u32, age: u64, dropped: Arc<DroppedTrees> },
    Volumes { spans: Box<[VolumeSpan]>, checksum: u32 },
}

/// A block that was intact when it was found.
#[derive(Debug)]
pub(super) struct LooseBlock {
    /// Its first key.
    pub first: Bytes,
    place: Place,
    /// Whether its latest read has failed.
    has_failed: bool,
}

impl LooseBlock {
    /// `None` unless `content` is a block of entries.
    fn new(content: Bytes, place: Place) -> Option<LooseBlock> {
        let first = Bytes::copy_from_slice(BlockCursor::of(content).ok()?.entry()?.0);
        StoreKey::parse(first.clone())?;
        Some(LooseBlock { first, place, has_failed: false })
    }

    /// The age of its SSTable, if that is known.
    pub fn age(&self) -> Option<u64> {
        match self.place {
            Place::Table { age, .. } => Some(age),
            Place::Volumes { .. } => None,
        }
    }

    /// Reads its entries; none if that fails.
    pub fn entries(&mut self, source: &impl SalvageSource) -> Vec<(Bytes, Stored)> {
        let entries = self.content(source).and_then(|content| block::entries(&content).ok());
        self.has_failed = entries.is_none();
        let decode = |(key, entry): (Bytes, Bytes)| match (&self.place, Head::decode(&entry)) {
            (Place::Table { dropped, .. }, _) if dropped.hides(&key) => None,
            (Place::Table { .. }, Some(head)) => Some((key, Stored::Head(head))),
            // The complete state is a loose block of its own.
            (Place::Volumes { .. }, Some(_)) => None,
            (_, None) => Some((key, Stored::State(entry))),
        };
        let without_lsn = |(key, entry)| split_lsn(entry).ok().map(|(content, _)| (key, content));
        entries.into_iter().flatten().filter_map(without_lsn).filter_map(decode).collect()
    }

    fn content(&self, source: &impl SalvageSource) -> Option<Bytes> {
        match &self.place {
            Place::Table { id, block, .. } => read_block(source, *id, *block).ok(),
            Place::Volumes { spans, checksum } => {
                let mut packed = Vec::new();
                for span in spans {
                    packed.extend(source.volume_data(span)?);
                }
                if crc32c::crc32c(&packed) != *checksum {
                    return None;
                }
                block::unpack(&Bytes::from(packed)).ok()
            }
        }
    }
}

/// The loose blocks of a store.
#[derive(Debug, Default)]
pub(super) struct LooseBlocks {
    blocks: Vec<LooseBlock>,
    finder: BlockFinder,
}

impl LooseBlocks {
    /// Adds the readable blocks of an SSTable, by trying each chunk as the start of one.
    pub fn add_table(&mut self, source: &impl ChunkSource, manifest: &Manifest, entry: &TableEntry) {
        let id = TableId(entry.id);
        let dropped = Arc::new(DroppedTrees::of(manifest.dropped_in(entry)));
        let mut reader = ChunkReader::of(id);
        let mut block = 0;
        while block < entry.meta_at {
            let Ok((content, next)) = read_block_of(source, &mut reader, block) else {
                block += 1;
                continue;
            };
            let place = Place::Table { id, block, age: entry.age, dropped: dropped.clone() };
            self.blocks.extend(LooseBlock::new(content, place));
            block = next;
        }
    }

    /// Adds the blocks in a volume's data, and returns the size of its gaps.
    pub fn add_volume(&mut self, volume: u64, data: &[u8]) -> usize {
        self.finder.search(volume, data, &mut |spans, packed| {
            // The metadata of tables does not unpack.
            if let Ok(content) = block::unpack(&packed) {
                let place = Place::Volumes { spans: spans.into(), checksum: crc32c::crc32c(&packed) };
                self.blocks.extend(LooseBlock::new(content, place));
            }
        })
    }

    /// The blocks, by their first keys.
    pub fn sorted(&mut self) -> &mut [LooseBlock] {
        self.blocks.sort_unstable_by(|one, other| one.first.cmp(&other.first));
        &mut self.blocks
    }

    /// The number of blocks that could not be read again.
    pub fn failed(&self) -> usize {
        self.blocks.iter().filter(|block| block.has_failed).count()
    }
}
