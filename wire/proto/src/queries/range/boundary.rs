//! The places at which a page can end.
//!
//! A boundary lies between keys, so the same one ends a page and starts the next, in either direction.

use anser_model::Key;
use anser_model::group::successor;
use bytes::Bytes;
use core::cmp::Ordering;
use serde::{Deserialize, Serialize};

/// The place just below a key, in the order of a partition: by position, then by key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Boundary {
    /// The position.
    pub position: u32,
    /// The smallest key above the boundary, which need not exist. Empty at the start of the position.
    pub key: Bytes,
}

impl Boundary {
    /// The place below all keys at a position.
    pub fn start_of(position: u32) -> Boundary {
        Boundary { position, key: Bytes::new() }
    }

    fn below(position: u32, key: &Key) -> Boundary {
        Boundary { position, key: key.as_bytes().clone() }
    }

    /// The place just above a key.
    pub fn above(position: u32, key: &Key) -> Boundary {
        Boundary { position, key: successor(key.as_bytes()) }
    }
}

/// The direction of a page, and the places at which it may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageOrder {
    /// Ascending, and ending only between positions.
    Positions,
    /// Ascending, and ending between any two keys.
    Ascending,
    /// Descending, and ending between any two keys.
    Descending,
}

impl PageOrder {
    /// Compares two keys or boundaries. `Less` means that the page reaches `a` first.
    pub fn compare<T: Ord>(self, a: T, b: T) -> Ordering {
        if self == PageOrder::Descending { b.cmp(&a) } else { a.cmp(&b) }
    }

    /// The furthest end of a page that excludes a key.
    pub fn end_before(self, position: u32, key: &Key) -> Boundary {
        match self {
            PageOrder::Positions => Boundary::start_of(position),
            PageOrder::Ascending => Boundary::below(position, key),
            PageOrder::Descending => Boundary::above(position, key),
        }
    }

    /// The nearest end of a page that includes a key; `None` for the end of the partition.
    pub fn end_after(self, position: u32, key: &Key) -> Option<Boundary> {
        match self {
            PageOrder::Positions => position.checked_add(1).map(Boundary::start_of),
            PageOrder::Ascending => Some(Boundary::above(position, key)),
            PageOrder::Descending => Some(Boundary::below(position, key)),
        }
    }

    /// Whether a page reaches a key before its `end`.
    pub fn includes(self, end: Option<&Boundary>, position: u32, key: &[u8]) -> bool {
        end.is_none_or(|end| {
            let is_below = (position, key) < (end.position, end.key.as_ref());
            is_below != (self == PageOrder::Descending)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_separate_a_key_from_its_closest_neighbours() {
        let key = Key::new("b").unwrap();
        let included = |order: PageOrder, end: Boundary| {
            ["a", "b", "b\0"].map(|other| order.includes(Some(&end), 7, other.as_bytes()))
        };
        let cases = [
            (PageOrder::Positions, [false, false, false], [true, true, true]),
            (PageOrder::Ascending, [true, false, false], [true, true, false]),
            (PageOrder::Descending, [false, false, true], [false, true, true]),
        ];
        for (order, before, after) in cases {
            assert_eq!(included(order, order.end_before(7, &key)), before, "{order:?}");
            assert_eq!(included(order, order.end_after(7, &key).unwrap()), after, "{order:?}");
        }
    }
}
