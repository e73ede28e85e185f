//! Commands on lists.

use super::{Environment, Outcome, elements, integer, signed, size, unchanged};
use crate::operation::{Collection, End, Entry, Kind, ListCommand, Rejection, Reply, position};
use alloc::vec::Vec;
use bytes::Bytes;
use elements::Writes;

pub(super) fn apply(command: &ListCommand, current: Option<&Entry>, environment: &Environment) -> Outcome {
    let list = elements::of(current, Kind::List)?;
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
        ListCommand::Insert { pivot, side, item } => match list.contents().position(|other| other == pivot) {
            None => unchanged(Reply::Integer(-1)),
            Some(index) => {
                let index = index + usize::from(*side == End::Back);
                insert(list, index, *side, core::slice::from_ref(item), environment)
            }
        },
        ListCommand::Set { .. } if list.is_empty() => Err(Rejection::NoSuchKey),
        ListCommand::Set { index, item } => {
            let (position, _) = at(*index).ok_or(Rejection::IndexOutOfRange)?;
            elements::put_all(list, [(position.clone(), item.clone())]).map(|(_, edits)| (Reply::Done, edits))
        }
        ListCommand::Remove { item, count } => {
            let from = if *count < 0 { End::Back } else { End::Front };
            let limit = if *count == 0 { usize::MAX } else { size(count.unsigned_abs()) };
            let matches = walk(list, from).filter(|(_, (_, other))| other == item).take(limit);
            let edits = elements::removals(list, matches.map(|(_, (position, _))| position));
            Ok((integer(edits.len()), edits))
        }
        ListCommand::Trim(first, last) => {
            let kept = elements::indices(*first, *last, list.len());
            Ok((
                Reply::Done,
                elements::removals(list, list.names().take(kept.start).chain(list.names().skip(kept.end))),
            ))
        }
        ListCommand::Range(first, last) => {
            let items = elements::indices(*first, *last, list.len()).filter_map(|index| list.at(index));
            unchanged(Reply::Items(items.map(|(_, item)| item.clone()).collect()))
        }
        ListCommand::Length => unchanged(integer(list.len())),
        ListCommand::Get(index) => {
            unchanged(at(*index).map_or(Reply::Nil, |(_, item)| Reply::Bytes(item.clone())))
        }
        ListCommand::Find { item, from, skip, limit, compared_max } => {
            let compared = walk(list, *from).take(compared_max.map_or(usize::MAX, size));
            let matches = compared.filter(|(_, (_, other))| other == item).map(|(index, _)| signed(index));
            unchanged(Reply::Integers(
                matches.skip(size(*skip)).take(limit.map_or(usize::MAX, size)).collect(),
            ))
        }
        ListCommand::Pop { .. } if list.is_empty() => unchanged(Reply::Nil),
        ListCommand::Pop { from, count } => {
            let popped =
                walk(list, *from).take(size(*count)).map(|(_, (position, item))| (position, item.clone()));
            let (positions, items): (Vec<_>, _) = popped.unzip();
            Ok((Reply::Items(items), elements::removals(list, positions)))
        }
    }
}

/// The elements with their indices, beginning at one end.
fn walk(list: &Collection, from: End) -> impl Iterator<Item = (usize, &(Bytes, Bytes))> {
    let mut elements = list.iter().enumerate();
    core::iter::from_fn(move || if from == End::Front { elements.next() } else { elements.next_back() })
}

/// Inserts items before the one at `index`, each on the given side of the previous one.
fn insert(list: &Collection, index: usize, side: End, items: &[Bytes], environment: &Environment) -> Outcome {
    let position_at = |index| list.at(index).map(|(position, _)| position.clone());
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
