//! Rearranges consecutive pieces of a sorted set, so that each request changes few pages. Performs no I/O.
//!
//! A sorted set is stored in two orders, by the hash of its members and by score, and a flush rewrites every
//! page that it changes. Pieces arrive in hash order, so each one would change nearly all pages of the other
//! order. A window of many pieces is therefore sorted by score and cut again, as in Sort-Tile-Recursive
//! packing. It then rewrites the pages by score once in all, and of the others only its own.
//!
//! Invariant: the result depends only on the pieces, so an import that resumes at the first of them repeats
//! the same requests.

use super::row::Content;
use crate::bulk::saved::Piece;
use anser_client::Revision;
use anser_client::types::StoredCollection;
use anser_model::types::operation::{Collection, ELEMENT_OVERHEAD_BYTES, Kind, Score};
use bytes::Bytes;
use std::ops::Range;

/// A window is full at this size. A request may load all its pages in hash order, and the limit for that is
/// 64 MiB.
const WINDOW_BYTES: usize = 14 * 1024 * 1024;
/// Most pieces that a window takes.
const WINDOW_PIECES_MAX: usize = 1024;
/// The size of a rearranged piece, unless one member is larger. Its tuples take twice as much, and a key
/// holds at most 8 MiB of edits, including 1 MiB of earlier ones.
const PIECE_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The members of consecutive pieces. They share one buffer, which takes a quarter of the pieces' memory.
pub(crate) struct MemberWindow {
    /// The offset of the first piece, and whether the last one ends the sorted set.
    pub place: Piece,
    expires_at_ms: Option<u64>,
    revision: Option<Revision>,
    names: Vec<u8>,
    members: Vec<Member>,
    /// The number of members in each piece.
    lengths: Vec<usize>,
    bytes: usize,
}

#[derive(Clone)]
struct Member {
    score: Score,
    /// The place of its name in the buffer.
    name: Range<u32>,
}

/// The order in which a window's members are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    ByScore,
    /// In the pieces that the window took.
    Original,
}

impl MemberWindow {
    /// Starts a window, if the content is a piece of a sorted set.
    pub(super) fn open(content: &Content) -> Option<MemberWindow> {
        let Content::Collection { collection, revision, piece: Some(piece), .. } = content else {
            return None;
        };
        let mut window = MemberWindow {
            place: Piece { offset: piece.offset, is_last: false },
            expires_at_ms: collection.expires_at_ms,
            revision: *revision,
            names: Vec::new(),
            members: Vec::new(),
            lengths: Vec::new(),
            bytes: 0,
        };
        window.take(content).then_some(window)
    }

    /// Adds the content if it is the next piece, and returns whether it is.
    pub(super) fn take(&mut self, content: &Content) -> bool {
        let Content::Collection { collection, hidden: 0, piece: Some(piece), .. } = content else {
            return false;
        };
        let elements = collection.elements();
        let next_offset = self.place.offset.checked_add(self.members.len() as u64);
        if elements.kind() != Kind::SortedSet || Some(piece.offset) != next_offset {
            return false;
        }
        for (name, score) in elements.scored() {
            let start = self.names.len() as u32;
            self.names.extend_from_slice(&name);
            self.members.push(Member { score, name: start..self.names.len() as u32 });
        }
        self.lengths.push(elements.len());
        self.bytes += elements.payload_bytes();
        self.place.is_last = piece.is_last;
        true
    }

    /// Whether the window takes no further piece.
    pub(super) fn is_full(&self) -> bool {
        self.place.is_last || self.bytes >= WINDOW_BYTES || self.lengths.len() >= WINDOW_PIECES_MAX
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The pieces to write. Each is built when it is needed.
    pub(super) fn pieces(&self, order: Order) -> impl Iterator<Item = Content> + Send {
        let mut members = self.members.clone();
        let lengths = match order {
            Order::Original => self.lengths.clone(),
            Order::ByScore => {
                members.sort_unstable_by(|one, other| {
                    one.score.cmp(&other.score).then_with(|| self.name(one).cmp(self.name(other)))
                });
                cut(&members)
            }
        };
        let mut start = 0;
        lengths.into_iter().map(move |length| {
            let piece = Piece {
                offset: self.place.offset.saturating_add(start as u64),
                is_last: self.place.is_last && start + length == members.len(),
            };
            let taken = members.iter().skip(start).take(length);
            let scored = taken.map(|member| (Bytes::copy_from_slice(self.name(member)), member.score));
            let collection = StoredCollection::new(Collection::sorted_set(scored), self.expires_at_ms);
            start += length;
            Content::Collection { collection, hidden: 0, revision: self.revision, piece: Some(piece) }
        })
    }

    fn name(&self, member: &Member) -> &[u8] {
        self.names.get(member.name.start as usize..member.name.end as usize).unwrap_or_default()
    }
}

/// The lengths of the pieces into which the members are cut.
fn cut(members: &[Member]) -> Vec<usize> {
    let mut lengths = Vec::new();
    let mut piece_bytes = 0;
    for member in members {
        let bytes = member.name.len() + size_of::<Score>() + ELEMENT_OVERHEAD_BYTES;
        match lengths.last_mut() {
            Some(length) if piece_bytes + bytes <= PIECE_BYTES_MAX => {
                *length += 1;
                piece_bytes += bytes;
            }
            _ => {
                lengths.push(1);
                piece_bytes = bytes;
            }
        }
    }
    lengths
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: u64 = 30;
    /// Ten members fill a rearranged piece.
    const NAME_BYTES: usize = PIECE_BYTES_MAX / 10 - 100;

    /// A piece of a sorted set whose scores are scattered.
    fn piece(numbers: Range<u64>) -> Content {
        let place = Piece { offset: numbers.start, is_last: numbers.end == MEMBERS };
        let member = |number| {
            (Bytes::from(vec![number as u8; NAME_BYTES]), Score::new((number * 7 % MEMBERS) as f64).unwrap())
        };
        let collection = StoredCollection::new(Collection::sorted_set(numbers.map(member)), Some(9));
        Content::Collection { collection, hidden: 0, revision: Some(Revision::new(4)), piece: Some(place) }
    }

    #[test]
    fn pieces_are_cut_again_by_score_and_keep_their_members() {
        let originals = [piece(0..4), piece(4..19), piece(19..MEMBERS)];
        let mut window = MemberWindow::open(&originals[0]).unwrap();
        assert!(window.take(&originals[1]) && !window.is_full());
        assert!(window.take(&originals[2]) && window.is_full());
        assert!(window.pieces(Order::Original).eq(originals));
        assert_eq!(window.pieces(Order::ByScore).count(), 3);
        for (content, offset) in window.pieces(Order::ByScore).zip([0, 10, 20]) {
            assert_eq!(content.piece(), Some(Piece { offset, is_last: offset == 20 }));
            let Content::Collection { collection, revision, .. } = content else { panic!("no collection") };
            assert_eq!((collection.len(), collection.expires_at_ms), (10, Some(9)));
            assert_eq!(revision, Some(Revision::new(4)));
            for (name, score) in collection.elements().scored() {
                assert_eq!(score.get() as u64, u64::from(name[0]) * 7 % MEMBERS);
                assert!((offset..offset + 10).contains(&(score.get() as u64)));
            }
        }
    }

    #[test]
    fn window_takes_only_the_next_piece_of_a_sorted_set() {
        let mut window = MemberWindow::open(&piece(2..4)).unwrap();
        assert!(!window.take(&piece(5..6)) && !window.take(&piece(0..2)));
        let collection = StoredCollection::new(Collection::set([Bytes::new()]), None);
        let place = Some(Piece { offset: 4, is_last: false });
        let set = Content::Collection { collection, hidden: 0, revision: None, piece: place };
        assert!(!window.take(&set) && MemberWindow::open(&set).is_none());
        assert!(window.pieces(Order::ByScore).eq([piece(2..4)]));
    }
}
