//! The names of sled trees. The table database spreads a table over several trees, called pieces.

use anser_storage::store::TreeName;
use std::fmt;

/// Chunks in a small piece, about 10 MB. This and the next two constants locate chunks on disk and must
/// never change.
const CHUNKS: u32 = 4096;
/// The number of small pieces at the start of an SSTable.
const SMALL_PIECES: u32 = 32;
/// Later pieces are this many times larger.
const LARGE_FACTOR: u32 = 8;

/// One sled tree. Trees other than SSTables consist of a single piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TreePiece {
    /// The logical tree to which the piece belongs.
    pub tree: TreeName,
    number: u32,
}

impl TreePiece {
    /// The piece of `tree` that holds `key`.
    pub fn of(tree: TreeName, key: &[u8]) -> TreePiece {
        let number = match (tree, key.first_chunk()) {
            (TreeName::Table(_), Some(chunk)) => {
                let place = u32::from_be_bytes(*chunk) / CHUNKS;
                if place < SMALL_PIECES {
                    place
                } else {
                    SMALL_PIECES + (place - SMALL_PIECES) / LARGE_FACTOR
                }
            }
            _ => 0,
        };
        TreePiece { tree, number }
    }

    /// Parses the name of a sled tree.
    pub fn parse(name: &[u8]) -> Option<TreePiece> {
        let name = std::str::from_utf8(name).ok()?;
        let (tree, number) = name.split_once('.').unwrap_or((name, "0"));
        Some(TreePiece { tree: TreeName::parse(tree)?, number: number.parse().ok()? })
    }
}

impl fmt::Display for TreePiece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            0 => write!(f, "{}", self.tree),
            number => write!(f, "{}.{number}", self.tree),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::TableId;

    #[test]
    fn key_order_matches_piece_order() {
        let table = TreeName::Table(TableId(7));
        let of = |chunk: u32| TreePiece::of(table, &chunk.to_be_bytes());
        let mut pieces: Vec<TreePiece> =
            (0..56).flat_map(|place| [of(place * CHUNKS), of((place + 1) * CHUNKS - 1)]).collect();
        assert!(pieces.is_sorted());
        pieces.dedup();
        assert_eq!(pieces.len(), 32 + 24 / 8);
        assert_eq!(TreePiece::of(table, &[0, 0, 0x10, 0, 1]), of(CHUNKS), "a filler stays with its bundle");
        assert_eq!([pieces[0].to_string(), pieces[34].to_string()], ["sst/7", "sst/7.34"]);
        for piece in pieces.into_iter().chain([of(u32::MAX), TreePiece::of(TreeName::Log(3), &[9; 8])]) {
            assert_eq!(TreePiece::parse(piece.to_string().as_bytes()), Some(piece));
        }
    }
}
