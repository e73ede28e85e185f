//! Reads of a collection in pieces.
//!
//! Invariant: cursors and bookmarks name tuples and not indices. An element that exists throughout a read is
//! therefore returned exactly once, whatever else changes.

use super::source::{Elements, EvaluatedKey};
use super::view::PagedView;
use super::{Environment, Outcome, evaluate, size, stream, unchanged};
use crate::group::successor;
use crate::types::operation::paged::{element_of, element_tuple, hash_prefix, keeps_names, name_hash};
use crate::types::operation::{
    Bookmark, Entry, Image, Kind, Paged, Piece, PieceCommand, READ_BYTES_MAX, Rejection, Reply, Summary,
    Value,
};
use crate::types::pages::twins::SCORES_START;
use crate::types::pages::{BaseLayers, Pages, ReadLimit};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// A piece ends with the element that takes it beyond about this size.
const PIECE_BYTES: usize = 512 << 10;

pub(super) fn apply(command: &PieceCommand, source: EvaluatedKey<'_>, environment: &Environment) -> Outcome {
    match (command, source.entry, source.view) {
        (PieceCommand::ReadUpTo(bytes_max), Some(entry), view)
            if (view.is_some() || entry.value.is_too_large_to_copy())
                && entry.value.payload_bytes() > size(*bytes_max) =>
        {
            unchanged(Reply::Summary(Summary::of(entry)))
        }
        (PieceCommand::Scan { kind, cursor, count }, _, Some(view)) if !keeps_names(*kind) => {
            source.elements(*kind)?;
            unchanged(scan(view, *cursor, size(*count)))
        }
        (PieceCommand::Image, entry, Some(view)) => {
            unchanged(Reply::Image(Box::new(Image::of(entry, view.tuples.base()))))
        }
        (PieceCommand::Image, entry, None) => {
            let image = Image::of(entry, &BaseLayers::new(None, None, &Pages::default()));
            unchanged(Reply::Image(Box::new(image)))
        }
        // A coordinator answers these itself, and only as the sole command of a request.
        (PieceCommand::Peek | PieceCommand::Load(_), ..) => unchanged(Reply::Skipped),
        // Its reply needs the whole register, whose holder fills it in.
        (PieceCommand::Inspect { .. }, ..) => unchanged(Reply::Skipped),
        (PieceCommand::Read(_), None, _) => unchanged(Reply::Nil),
        (PieceCommand::Read(bookmark), Some(entry), Some(view)) => read(entry, view, bookmark.as_ref()),
        (PieceCommand::Read(bookmark), Some(entry), None) => {
            let Value::Collection(collection) = &entry.value else { return Err(Rejection::WrongType) };
            let pages = Pages::default();
            let base = BaseLayers::new(None, None, &pages);
            read(entry, &PagedView::new(&Paged::of(collection), &base, READ_BYTES_MAX), bookmark.as_ref())
        }
        _ => evaluate(&command.unpaged(), source, environment),
    }
}

fn scan(view: &PagedView<'_>, cursor: u64, count: usize) -> Reply {
    if view.tuples.has_hidden_twins() {
        return scan_by_name(view, cursor, count);
    }
    let length = view.paged.length;
    let start = view.tuples.rank(&hash_prefix(cursor));
    let mut elements = view.leading(start..start.saturating_add(count.max(1)).min(length), PIECE_BYTES);
    let mut cursor = 0;
    if let Some(next) = elements.last().map(|(name, _)| name_hash(name) + 1) {
        // A cursor cannot separate the elements with one hash.
        let end = view.tuples.rank(&hash_prefix(next));
        elements.extend(view.range(start + elements.len()..end));
        cursor = if end < length { next } else { 0 };
    }
    Reply::Scanned { elements: view.collect(elements), cursor }
}

fn read(entry: &Entry, view: &PagedView<'_>, bookmark: Option<&Bookmark>) -> Outcome {
    if view.tuples.has_hidden_twins() {
        return read_by_name(entry, view, bookmark);
    }
    let Paged { kind, length, .. } = *view.paged;
    let rank_after = |name| view.tuples.rank(&successor(&element_tuple(kind, name)));
    let mut unread = match bookmark {
        None => 0..length,
        Some(bookmark) if bookmark.kind == kind => rank_after(&bookmark.after)..rank_after(&bookmark.through),
        Some(_) => return Err(Rejection::WrongType),
    };
    // Ranks that lack their pages are wrong. The leaves at them may be huge, and would be loaded in vain.
    if view.tuples.base().has_faults() {
        return unchanged(Reply::Nil);
    }
    // The header of a stream follows all future entries, so a read up to it might never end.
    if kind == Kind::Stream {
        unread.end = unread.end.min(length.saturating_sub(1));
    }
    let mut elements = view.leading(unread.clone(), PIECE_BYTES);
    defer_huge_element(&mut elements);
    let next = match elements.last() {
        Some((after, _)) if elements.len() < unread.len() => {
            view.at(unread.end - 1).map(|(through, _)| Bookmark { kind, after: after.clone(), through })
        }
        _ => None,
    };
    if kind == Kind::Stream && next.is_none() {
        elements.push(stream::closing_header(Elements::Paged(view), unread.end));
    }
    unchanged(Reply::Piece(Box::new(Piece {
        elements: view.collect(elements),
        summary: Summary::of(entry),
        next,
    })))
}

/// A huge element gets a piece of its own, so that one command can write any piece. Returns whether the last
/// element was removed for that reason.
fn defer_huge_element(elements: &mut Vec<(Bytes, Bytes)>) -> bool {
    elements.len() > 1
        && elements.pop_if(|(name, content)| name.len() + content.len() > PIECE_BYTES).is_some()
}

/// The first members of a sorted set whose tuples by hash have these names. If more may follow, also the name
/// of the last examined tuple.
fn members_by_name(
    view: &PagedView<'_>,
    names: Range<&[u8]>,
    limit: ReadLimit,
) -> (Vec<(Bytes, Bytes)>, Option<Bytes>) {
    let (tuples, last) = view.tuples.read_by_name(names, limit);
    (tuples.into_iter().map(|tuple| element_of(view.paged.kind, tuple)).collect(), last)
}

/// Like [`scan`], in a sorted set whose tuples by hash have no ranks. A step over hidden tuples may be empty.
fn scan_by_name(view: &PagedView<'_>, cursor: u64, count: usize) -> Reply {
    let unread = &hash_prefix(cursor)[..]..SCORES_START;
    let step = ReadLimit { count_max: count.max(1), bytes_max: PIECE_BYTES, may_be_empty: true };
    let (mut elements, last) = members_by_name(view, unread, step);
    let mut cursor = 0;
    // After a fault the last name is wrong, and the pages at it would be loaded in vain.
    if let Some(last) = last.filter(|_| !view.tuples.base().has_faults()) {
        let after = successor(&last);
        let (member, _) = element_of(view.paged.kind, (last, Bytes::new()));
        cursor = name_hash(&member) + 1;
        // A cursor cannot separate the elements with one hash.
        let all = ReadLimit { count_max: usize::MAX, bytes_max: usize::MAX, ..step };
        elements.extend(members_by_name(view, &after[..]..&hash_prefix(cursor)[..], all).0);
    }
    Reply::Scanned { elements: view.collect(elements), cursor }
}

/// Like [`read`], in a sorted set whose tuples by hash have no ranks.
fn read_by_name(entry: &Entry, view: &PagedView<'_>, bookmark: Option<&Bookmark>) -> Outcome {
    let kind = view.paged.kind;
    let after = |member: &Bytes| successor(&element_tuple(kind, member));
    let through = match bookmark {
        Some(bookmark) if bookmark.kind != kind => return Err(Rejection::WrongType),
        Some(bookmark) => bookmark.through.clone(),
        None => {
            element_of(kind, (view.tuples.last_stored_before(SCORES_START).unwrap_or_default(), Bytes::new()))
                .0
        }
    };
    if view.tuples.base().has_faults() {
        return unchanged(Reply::Nil);
    }
    let first = bookmark.map(|bookmark| after(&bookmark.after)).unwrap_or_default();
    let limit = ReadLimit { count_max: usize::MAX, bytes_max: PIECE_BYTES, may_be_empty: false };
    let (mut elements, last) = members_by_name(view, &first[..]..&after(&through)[..], limit);
    let has_more = defer_huge_element(&mut elements) || last.is_some();
    let next =
        elements.last().filter(|_| has_more).map(|(last, _)| Bookmark { kind, after: last.clone(), through });
    unchanged(Reply::Piece(Box::new(Piece {
        elements: view.collect(elements),
        summary: Summary::of(entry),
        next,
    })))
}
