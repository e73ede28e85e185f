//! Operations on spans: ranges of stored keys within one partition, such as a hole or a page.

use anser_model::merkle::TreeId;
use anser_model::ring::KeyPosition;
use anser_model::{KeyspaceId, PartitionId};
use anser_proto::replicate::KeySpan;
use anser_storage::{StoreKey, bounds_of};
use bytes::Bytes;
use core::ops::{Range, RangeInclusive};

/// All keys of a partition.
pub(crate) fn of_partition(partition: PartitionId) -> KeySpan {
    let Range { start: from, end: to } = bounds_of(partition);
    KeySpan { partition, from, to }
}

/// The keys of a partition that lie in `from..to`. The span may be [empty](is_empty).
pub(crate) fn within(partition: PartitionId, from: &Bytes, to: Option<&Bytes>) -> KeySpan {
    let whole = of_partition(partition);
    let to = to.filter(|to| **to < whole.to).cloned().unwrap_or(whole.to);
    KeySpan { partition, from: whole.from.max(from.clone()), to }
}

/// The keys of a tree at some hash positions.
pub(crate) fn of_positions(tree: TreeId, positions: RangeInclusive<KeyPosition>) -> KeySpan {
    let TreeId { partition, keyspace } = tree;
    let at = |keyspace, position| StoreKey::before(partition, keyspace, KeyPosition(position));
    let next_position = positions.end().0.checked_add(1).map(|next| at(keyspace, next));
    // Without a position, so that a separator that ends with the next keyspace does not overlap this one.
    let start_of = |keyspace| at(keyspace, 0).slice(..size_of::<PartitionId>() + size_of::<KeyspaceId>());
    let next_keyspace = || keyspace.0.checked_add(1).map(|next| start_of(KeyspaceId(next)));
    within(partition, &at(keyspace, positions.start().0), next_position.or_else(next_keyspace).as_ref())
}

/// All keys of a tree.
pub(crate) fn of_tree(tree: TreeId) -> KeySpan {
    of_positions(tree, KeyPosition(0)..=KeyPosition(u32::MAX))
}

/// The tree and the hash position with which an encoded key starts; `None` if it is too short.
pub(crate) fn position_of(key: &[u8]) -> Option<(TreeId, KeyPosition)> {
    let (partition, rest) = key.split_first_chunk()?;
    let (keyspace, rest) = rest.split_first_chunk()?;
    let partition = PartitionId(u16::from_be_bytes(*partition));
    let keyspace = KeyspaceId(u32::from_be_bytes(*keyspace));
    Some((TreeId { partition, keyspace }, KeyPosition(u32::from_be_bytes(*rest.first_chunk()?))))
}

/// The keys that two spans share. The span may be [empty](is_empty).
pub(crate) fn intersection(one: KeySpan, other: &KeySpan) -> KeySpan {
    KeySpan {
        partition: one.partition,
        from: one.from.max(other.from.clone()),
        to: one.to.min(other.to.clone()),
    }
}

pub(crate) fn is_empty(span: &KeySpan) -> bool {
    span.from >= span.to
}

pub(crate) fn overlap(one: &KeySpan, other: &KeySpan) -> bool {
    (&one.from).max(&other.from) < (&one.to).min(&other.to)
}

pub(crate) fn contains(span: &KeySpan, key: &StoreKey) -> bool {
    span.from <= key.as_bytes() && *key.as_bytes() < span.to
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_at_the_partitions_that_it_crosses() {
        let from = Bytes::from_static(b"\x00\x01\x00\x00\x00\x02");
        let to = Bytes::from_static(b"\x00\x03");
        let part = |partition| within(PartitionId(partition), &from, Some(&to));
        assert_eq!([0, 1, 2, 3].map(|partition| is_empty(&part(partition))), [true, false, false, true]);
        assert_eq!(part(2), of_partition(PartitionId(2)));
        let tree = |keyspace| of_tree(TreeId { partition: PartitionId(1), keyspace: KeyspaceId(keyspace) });
        assert_eq!([1, 2, u32::MAX].map(|keyspace| overlap(&part(1), &tree(keyspace))), [false, true, true]);
    }
}
