//! Commands on lists.

use super::source::{Elements, EvaluatedKey};
use super::view::Trimmed;
use super::{Environment, Outcome, elements, integer, key, signed, size, unchanged};
use crate::types::operation::{Edits, End, Kind, ListCommand, Rejection, Reply, position};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use elements::Writes;

pub(super) fn apply(command: &ListCommand, source: EvaluatedKey<'_>, environment: &Environment) -> Outcome {
    let list = source.elements(Kind::List)?;
    let at = |index: i64| {
        list.at(usize::try_from(if index < 0 { index + signed(list.len()) } else { index }).ok()?)
    };
    match command {
        ListCommand::Push { needs_key: true, .. } | ListCommand::Insert { .. } if list.is_empty() => {
            unchanged(Reply::Integer(0))
        }
        ListCommand::Push { end: End::Front, items, .. } => insert(list, 0, End::Front, items, environment),
        ListCommand::Push { end: End::Back, items, .. } => {
            insert(list, list.len(), End::Back, items, environment)
        }
        ListCommand::Insert { pivot, side, item } => match find(list, pivot, End::Front, usize::MAX, 1).pop()
        {
            None => unchanged(Reply::Integer(-1)),
            Some((index, _)) => {
                let index = index + usize::from(*side == End::Back);
                insert(list, index, *side, core::slice::from_ref(item), environment)
            }
        },
        ListCommand::Set { .. } if list.is_empty() => Err(Rejection::NoSuchKey),
        ListCommand::Set { index, item } => {
            let (position, _) = at(*index).ok_or(Rejection::IndexOutOfRange)?;
            elements::put_all(list, [(position, item.clone())]).map(|(_, edits)| (Reply::Done, edits))
        }
        ListCommand::Remove { item, count } => {
            let from = if *count < 0 { End::Back } else { End::Front };
            let limit = if *count == 0 { usize::MAX } else { size(count.unsigned_abs()) };
            let matches = find(list, item, from, usize::MAX, limit);
            let edits = elements::removals(list, matches.iter().map(|(_, position)| position));
            Ok((integer(edits.len()), edits))
        }
        ListCommand::Trim(first, last) => {
            Ok((Reply::Done, trim(list, elements::indices(*first, *last, list.len()))))
        }
        ListCommand::Range(first, last) => {
            let items = list.range(elements::indices(*first, *last, list.len()));
            unchanged(Reply::Items(items.into_iter().map(|(_, item)| item).collect()))
        }
        ListCommand::Length => unchanged(integer(list.len())),
        ListCommand::Get(index) => unchanged(at(*index).map_or(Reply::Nil, |(_, item)| Reply::Bytes(item))),
        ListCommand::Find { item, from, skip, limit, compared_max } => {
            let limit = limit.map_or(usize::MAX, size).saturating_add(size(*skip));
            let matches = find(list, item, *from, compared_max.map_or(usize::MAX, size), limit);
            unchanged(Reply::Integers(
                matches.iter().skip(size(*skip)).map(|(index, _)| signed(*index)).collect(),
            ))
        }
        ListCommand::Pop { .. } if list.is_empty() => unchanged(Reply::Nil),
        ListCommand::Pop { from, count } => {
            let popped = from_end(list, *from, 0..size(*count).min(list.len()));
            let (positions, items): (Vec<_>, _) = popped.into_iter().unzip();
            Ok((Reply::Items(items), elements::removals(list, &positions)))
        }
    }
}

/// The edits that keep only the items with these indices.
fn trim(list: Elements<'_>, kept: Range<usize>) -> Edits {
    if let Elements::Paged(view) = list {
        if kept.is_empty() {
            return key::delete();
        }
        let ends = || {
            vec![
                Trimmed::Front { least: Bytes::new(), indices: 0..kept.start },
                Trimmed::Back { after: position::AFTER_ALL.into(), indices: kept.end..list.len() },
            ]
        };
        if let Some(edits) = view.trim(ends, true) {
            return edits.into();
        }
    }
    let removed = [list.range(0..kept.start), list.range(kept.end..list.len())];
    elements::removals(list, removed.iter().flatten().map(|(position, _)| position))
}

/// The elements at these distances from one end, nearest first.
fn from_end(list: Elements<'_>, from: End, distances: Range<usize>) -> Vec<(Bytes, Bytes)> {
    if from == End::Front {
        return list.range(distances);
    }
    let mut elements = list.range(list.len() - distances.end..list.len() - distances.start);
    elements.reverse();
    elements
}

/// The indices and positions of up to `limit` occurrences of an item, among the `compared_max` nearest to an
/// end.
fn find(
    list: Elements<'_>,
    item: &Bytes,
    from: End,
    compared_max: usize,
    limit: usize,
) -> Vec<(usize, Bytes)> {
    let end = compared_max.min(list.len());
    let index_at = |distance| if from == End::Front { distance } else { list.len() - 1 - distance };
    let matching = |distance, (position, other): &(Bytes, Bytes)| {
        (other == item).then(|| (index_at(distance), position.clone()))
    };
    let view = match list {
        Elements::Paged(view) => view,
        Elements::Unpaged { collection, .. } => {
            let matches =
                (0..end).filter_map(|distance| matching(distance, collection.at(index_at(distance))?));
            return matches.take(limit).collect();
        }
    };
    let mut found = Vec::new();
    let mut compared = 0;
    while compared < end && found.len() < limit {
        // The parts double, so that a near match loads few pages, and a distant one needs few passes.
        let distances = compared..end.min(compared + compared.min(view.affordable()).max(1));
        compared = distances.end;
        let indices = match from {
            End::Front => distances,
            End::Back => list.len() - distances.end..list.len() - distances.start,
        };
        let Some(mut matches) = view.find(indices, item) else { break };
        if from == End::Back {
            matches.reverse();
        }
        found.append(&mut matches);
    }
    found.truncate(limit);
    found
}

/// Inserts items before the one at `index`, each on the given side of the previous one.
fn insert(
    list: Elements<'_>,
    index: usize,
    side: End,
    items: &[Bytes],
    environment: &Environment,
) -> Outcome {
    let position_at = |index| list.at(index).map(|(position, _)| position);
    let mut left = index.checked_sub(1).and_then(position_at);
    let mut right = position_at(index);
    let mut writes = Writes::new(list);
    let tag = environment.tag();
    for item in items {
        let position =
            position::between(left.as_deref(), right.as_deref(), tag).ok_or(Rejection::CollectionTooLarge)?;
        writes.put(position.clone(), item.clone())?;
        match side {
            End::Front => right = Some(position),
            End::Back => left = Some(position),
        }
    }
    Ok((integer(list.len() + items.len()), writes.into_edits()?))
}
