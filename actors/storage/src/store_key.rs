//! Store keys, which sort by partition, keyspace, key hash and key. Each partition and each Merkle leaf is
//! therefore a contiguous range of an SSTable.

use alloc::vec::Vec;
use anser_machine::{MemtableKey, PartitionGroup};
use anser_model::ring::{KeyPosition, Record};
use anser_model::{Key, KeyspaceId, PartitionId};
use bytes::Bytes;
use core::ops::Range;

/// Bytes before the user's key: partition, keyspace and hash position.
pub(crate) const PREFIX_BYTES: usize = 2 + 4 + 4;
/// Adjacent partitions per group. Part of the disk format, since the manifest lists SSTables by group.
const GROUP_PARTITIONS: u16 = 16;

/// The partition group of a partition.
pub fn group_of(partition: PartitionId) -> PartitionGroup {
    partition.0 / GROUP_PARTITIONS
}

/// The partitions of a group, whether or not the ring has that many.
pub fn partitions_of(group: PartitionGroup) -> impl Iterator<Item = PartitionId> {
    let first = group.saturating_mul(GROUP_PARTITIONS);
    (first..=first.saturating_add(GROUP_PARTITIONS - 1)).map(PartitionId)
}

/// The range of a partition's encoded keys. No ring has enough partitions for the end to overflow.
pub fn bounds_of(partition: PartitionId) -> Range<Bytes> {
    let prefix = |partition: u16| Bytes::copy_from_slice(&partition.to_be_bytes());
    prefix(partition.0)..prefix(partition.0.saturating_add(1))
}

/// A partition's bit in the bitmap of its group.
pub(crate) fn bit_of(partition: PartitionId) -> u16 {
    1 << (partition.0 % GROUP_PARTITIONS)
}

/// The partition group of an encoded key; `None` if the key is too short.
pub(crate) fn group_of_key(key: &[u8]) -> Option<PartitionGroup> {
    let (partition, _) = key.split_first_chunk()?;
    Some(group_of(PartitionId(u16::from_be_bytes(*partition))))
}

/// The start of an encoded key that all keys at its hash position share.
pub(crate) fn position_prefix(key: &[u8]) -> &[u8] {
    key.get(..PREFIX_BYTES).unwrap_or(key)
}

/// The hash that identifies an encoded key after its entry is lost. Part of the disk and wire formats.
pub fn hash_of_key(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// A key as stored: partition (u16), keyspace (u32) and hash position within the partition (u32), all big
/// endian, followed by the user's key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreKey(MemtableKey);

impl StoreKey {
    /// Builds a store key in a new allocation.
    pub fn new(partition: PartitionId, keyspace: KeyspaceId, within: KeyPosition, key: &Key) -> StoreKey {
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + key.as_bytes().len());
        bytes.extend_from_slice(&partition.0.to_be_bytes());
        bytes.extend_from_slice(&keyspace.0.to_be_bytes());
        bytes.extend_from_slice(&within.0.to_be_bytes());
        bytes.extend_from_slice(key.as_bytes());
        StoreKey(MemtableKey::from(Bytes::from(bytes)))
    }

    /// A key of a partition that no user can write, since no keyspace has the ID 0. Its purge marker lets an
    /// SSTable exist without data.
    pub(crate) fn unused(partition: PartitionId) -> StoreKey {
        StoreKey(MemtableKey::from(StoreKey::bound(partition, KeyspaceId(0), KeyPosition(0), &[0])))
    }

    /// The store key of a user's key under a ring record.
    pub fn of(ring: &Record, keyspace: KeyspaceId, key: &Key) -> StoreKey {
        let (partition, within) = ring.position_of(keyspace, key);
        StoreKey::new(partition, keyspace, within, key)
    }

    /// The first eight bytes, big endian, of all keys at a hash position.
    pub fn first_word(partition: PartitionId, keyspace: KeyspaceId, within: KeyPosition) -> u64 {
        u64::from(partition.0) << 48 | u64::from(keyspace.0) << 16 | u64::from(within.0 >> 16)
    }

    /// The lower bound of all keys at a hash position, which sorts after all keys at earlier positions.
    pub fn before(partition: PartitionId, keyspace: KeyspaceId, within: KeyPosition) -> Bytes {
        StoreKey::bound(partition, keyspace, within, &[])
    }

    /// The stored form of a bound on the users' keys at a hash position.
    pub fn bound(partition: PartitionId, keyspace: KeyspaceId, within: KeyPosition, key: &[u8]) -> Bytes {
        let parts = [&partition.0.to_be_bytes()[..], &keyspace.0.to_be_bytes(), &within.0.to_be_bytes(), key];
        Bytes::from(parts.concat())
    }

    /// The smallest byte string that sorts after this key.
    pub fn behind(&self) -> Bytes {
        [self.as_bytes().as_ref(), &[0]].concat().into()
    }

    /// Validates the length of an encoded store key.
    pub fn parse(bytes: Bytes) -> Option<StoreKey> {
        let key_bytes = bytes.len().checked_sub(PREFIX_BYTES)?;
        Key::is_length(key_bytes).then(|| StoreKey(bytes.into()))
    }

    /// The partition, keyspace and user's key. Never `None` for a key from [`StoreKey::new`] or
    /// [`StoreKey::parse`].
    pub fn parts(&self) -> Option<(PartitionId, KeyspaceId, Key)> {
        let (partition, rest) = self.as_bytes().split_first_chunk()?;
        let (keyspace, _) = rest.split_first_chunk()?;
        let key = Key::new(self.as_bytes().slice_ref(self.as_bytes().get(PREFIX_BYTES..)?)).ok()?;
        Some((PartitionId(u16::from_be_bytes(*partition)), KeyspaceId(u32::from_be_bytes(*keyspace)), key))
    }

    /// The key's hash position within its partition.
    pub fn position(&self) -> KeyPosition {
        let position = position_prefix(self.as_bytes()).last_chunk().copied();
        KeyPosition(position.map_or(0, u32::from_be_bytes))
    }

    /// The encoded key.
    pub fn as_bytes(&self) -> &Bytes {
        self.0.as_bytes()
    }

    /// The key in the form that memtables use.
    pub fn memtable_key(&self) -> &MemtableKey {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_key_round_trips_and_sorts_by_its_parts() {
        let key = |text: &'static str| Key::new(text.as_bytes()).unwrap();
        let of = |partition, keyspace, within, text| {
            StoreKey::new(PartitionId(partition), KeyspaceId(keyspace), KeyPosition(within), &key(text))
        };
        let a = of(1, 2, 0x0304_0506, "k");
        assert_eq!(a.as_bytes().as_ref(), b"\x00\x01\x00\x00\x00\x02\x03\x04\x05\x06k");
        assert_eq!(a.parts(), Some((PartitionId(1), KeyspaceId(2), key("k"))));
        let word = StoreKey::first_word(PartitionId(1), KeyspaceId(2), KeyPosition(0x0304_0506));
        assert!(a.as_bytes().starts_with(&word.to_be_bytes()));
        assert!(a < of(256, 0, 0, "a"));
        assert!(a < of(1, 256, 0, "a"));
        assert!(a < of(1, 2, 0x0401_0101, "a"));
        assert!(a < of(1, 2, 0x0304_0506, "ka"));
        assert_eq!(StoreKey::parse(a.as_bytes().slice(..10)), None, "the user's key is empty");
        assert_eq!(StoreKey::parse(a.as_bytes().slice(..9)), None);
        assert_eq!(StoreKey::parse(Bytes::from_static(b"\x00")), None);
    }
}
