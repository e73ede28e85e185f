//! Recognizes the keys that are copied faithfully, but whose commands Anser lacks or limits. Performs no I/O.
//!
//! Redis has no type for geospatial indexes, so they are recognized by their content.

use crate::bulk::saved::is_stream;
use crate::bulk::writer::{Content, ImportRow};
use anser_client::Key;
use anser_model::types::operation::{Collection, Kind, MERGED_BYTES_MAX, Score};
use std::collections::BTreeMap;
use std::ops::Range;

/// Most keys that a warning names.
const EXAMPLES_MAX: usize = 3;
/// Geohashes have 52 bits. The few below 2^44 are left out, since Unix times in milliseconds are there.
const GEOHASHES: Range<f64> = (1_u64 << 44) as f64..(1_u64 << 52) as f64;

/// Why an application may be unable to use a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    Geospatial,
    Large,
}

/// The keys that were found so far.
#[derive(Default)]
pub(super) struct Unusable {
    found: BTreeMap<Reason, Found>,
    /// The size of the current collection's pieces so far.
    collection_bytes: usize,
}

#[derive(Default)]
struct Found {
    keys: u64,
    examples: Vec<Key>,
}

impl Unusable {
    /// Inspects a key, or the next piece of one.
    pub fn inspect(&mut self, row: &ImportRow) {
        match &row.content {
            // Applications read streams in ranges.
            Content::Collection { collection, .. } if is_stream(collection) => {}
            Content::Collection { collection, piece, .. } => {
                if !row.is_continuation() {
                    self.collection_bytes = 0;
                    if has_geohashes(collection.elements()) {
                        self.add(Reason::Geospatial, &row.key);
                    }
                }
                self.collection_bytes += row.content.bytes();
                if piece.is_none_or(|piece| piece.is_last) && self.collection_bytes > MERGED_BYTES_MAX {
                    self.add(Reason::Large, &row.key);
                }
            }
            Content::Versions(..) | Content::Value(_) => {}
        }
    }

    /// One warning for each reason. `quote` formats a key.
    pub fn warnings(&self, quote: impl Fn(&[u8]) -> String) -> impl Iterator<Item = String> {
        self.found.iter().map(move |(reason, Found { keys, examples })| {
            let examples: Vec<String> = examples.iter().map(|key| quote(key.as_bytes())).collect();
            format!("warning: {keys} keys, such as {}, {}", examples.join(", "), reason.explanation())
        })
    }

    fn add(&mut self, reason: Reason, key: &Key) {
        let found = self.found.entry(reason).or_default();
        found.keys += 1;
        if found.examples.len() < EXAMPLES_MAX {
            found.examples.push(key.clone());
        }
    }
}

impl Reason {
    fn explanation(self) -> String {
        match self {
            Reason::Geospatial => {
                "may be geospatial indexes; they arrive as sorted sets, and Anser has no GEO commands"
                    .to_owned()
            }
            Reason::Large => format!(
                "are collections of over {} MiB; Anser refuses the commands that read all of one, such as \
                 HGETALL and SMEMBERS, so use HSCAN, SSCAN or ranges",
                MERGED_BYTES_MAX >> 20
            ),
        }
    }
}

fn has_geohashes(elements: &Collection) -> bool {
    let is_geohash = |score: Score| GEOHASHES.contains(&score.get()) && score.get().fract() == 0.0;
    elements.kind() == Kind::SortedSet
        && elements.contents().all(|content| Score::from_bytes(content).is_some_and(is_geohash))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bulk::saved::Piece;
    use anser_client::StoredValue;
    use anser_client::types::StoredCollection;
    use bytes::Bytes;

    fn string(value: &'static [u8]) -> Content {
        Content::Versions(vec![StoredValue::new(value, None)], None)
    }

    fn collection(elements: Collection, piece: Option<Piece>) -> Content {
        let collection = StoredCollection::new(elements, None);
        Content::Collection { collection, hidden: 0, revision: None, piece }
    }

    fn scores(scores: &[f64]) -> Content {
        let member = |score: &f64| (Bytes::from(score.to_string()), Score::new(*score).unwrap());
        collection(Collection::sorted_set(scores.iter().map(member)), None)
    }

    fn list(megabytes: usize, offset: u64, is_last: bool) -> Content {
        let items = Collection::list([Bytes::from(vec![0; megabytes << 20])]);
        collection(items, Some(Piece { offset, is_last }))
    }

    #[test]
    fn single_huge_element_is_a_large_collection() {
        let mut unusable = Unusable::default();
        let content = collection(Collection::list([Bytes::from(vec![0; 5 << 20])]), None);
        unusable.inspect(&ImportRow { key: Key::new("large").unwrap(), content });
        assert_eq!(unusable.warnings(|key| key.escape_ascii().to_string()).count(), 1);
    }

    #[test]
    fn keys_are_recognized_by_their_content() {
        let mut unusable = Unusable::default();
        for (key, content) in [
            ("visitors", string(b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff")),
            ("places", scores(&[3_479_099_956_230_698.0, 1_367_859_919_124_626.0])),
            ("times", scores(&[1_800_000_000_000.0])),
            ("mixed", scores(&[3_479_099_956_230_698.0, 1.0])),
            ("large", list(3, 0, false)),
            ("large", list(2, 1, true)),
            ("medium", list(1, 0, false)),
            ("medium", list(1, 1, true)),
        ] {
            unusable.inspect(&ImportRow { key: Key::new(key).unwrap(), content });
        }
        let warnings: Vec<_> = unusable.warnings(|key| key.escape_ascii().to_string()).collect();
        let expected = ["places, may be geospatial", "large, are collections"];
        assert_eq!(warnings.len(), expected.len());
        for (warning, expected) in warnings.iter().zip(expected) {
            assert!(warning.contains(&format!("1 keys, such as {expected}")), "{warning}");
        }
    }
}
