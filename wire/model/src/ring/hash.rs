//! Key hashing: maps a key to its partition and to its position within that partition.
//!
//! The results are part of the disk format and must never change.

use crate::id::{KeyspaceId, PartitionId};
use crate::key::Key;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Keys up to this length are hashed without an allocation.
const SHORT_KEY_BYTES: usize = 252;

/// A key's position within its partition: the 32 hash bits after those that select the partition.
///
/// Keys are stored in this order, so every range of positions is contiguous on disk, and ranges of equal
/// width hold about equally many keys. Merkle trees use at most 24 of the bits. The position is stored with
/// the key, because readers of SSTables do not know the ring's seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyPosition(pub u32);

/// The partition and position of a key.
///
/// Both come from xxh3-64, with the cluster's seed, over the keyspace ID (little endian) and the key. The
/// highest bits select the partition, and the next 32 are the position. `partitions` must be a power of two
/// from 1 to 32,768.
pub fn position_of(
    seed: u64,
    partitions: u16,
    keyspace: KeyspaceId,
    key: &Key,
) -> (PartitionId, KeyPosition) {
    position_of_bytes(seed, partitions, keyspace, key.as_bytes())
}

/// Like [`position_of`], for a key or its group.
#[inline]
pub(super) fn position_of_bytes(
    seed: u64,
    partitions: u16,
    keyspace: KeyspaceId,
    key: &[u8],
) -> (PartitionId, KeyPosition) {
    let bits = partitions.checked_ilog2().unwrap_or(0);
    let hash = key_hash(seed, keyspace, key);
    let partition = hash.checked_shr(64 - bits).unwrap_or(0);
    let within = (hash << bits) >> 32;
    (PartitionId(u16::try_from(partition).unwrap_or(0)), KeyPosition(u32::try_from(within).unwrap_or(0)))
}

#[inline]
fn key_hash(seed: u64, keyspace: KeyspaceId, key: &[u8]) -> u64 {
    let prefix = keyspace.0.to_le_bytes();
    let mut buffer = [0; 4 + SHORT_KEY_BYTES];
    let Some(input) = buffer.get_mut(..prefix.len() + key.len()) else {
        return xxh3_64_with_seed(&[&prefix, key].concat(), seed);
    };
    let (start, rest) = input.split_at_mut(prefix.len());
    start.copy_from_slice(&prefix);
    rest.copy_from_slice(key);
    xxh3_64_with_seed(input, seed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(seed: u64, partitions: u16, keyspace: u32, key: &[u8]) -> u16 {
        position_of(seed, partitions, KeyspaceId(keyspace), &Key::new(key.to_vec()).unwrap()).0.0
    }

    #[test]
    fn partitions_are_golden() {
        assert_eq!(
            [
                of(0, 32_768, 1, b"a"),
                of(1, 32_768, 1, b"a"),
                of(0, 32_768, 2, b"a"),
                of(0, 32_768, 1, &[7; SHORT_KEY_BYTES]),
                of(0, 32_768, 1, &[7; SHORT_KEY_BYTES + 1]),
                of(9, 256, 1, b"user:1"),
            ],
            GOLDEN
        );
    }

    const GOLDEN: [u16; 6] = [30565, 22682, 4919, 19759, 4870, 249];

    #[test]
    fn partition_is_the_highest_bits_of_the_hash() {
        for key in 0..100_u32 {
            let key = key.to_be_bytes();
            let finest = of(5, 32_768, 1, &key);
            for bits in 0..15 {
                assert_eq!(of(5, 1 << bits, 1, &key), finest >> (15 - bits));
            }
        }
    }

    #[test]
    fn position_is_the_32_bits_after_the_partition() {
        let key = Key::new(&b"user:1"[..]).unwrap();
        let whole = key_hash(9, KeyspaceId(1), key.as_bytes());
        for bits in 0..=15 {
            let (partition, within) = position_of(9, 1 << bits, KeyspaceId(1), &key);
            let joined = (u64::from(partition.0) << 32 | u64::from(within.0)) << (32 - bits);
            assert_eq!(joined, whole >> (32 - bits) << (32 - bits), "{bits}");
        }
        assert_eq!(position_of(9, 256, KeyspaceId(1), &key).1, WITHIN_GOLDEN);
    }

    const WITHIN_GOLDEN: KeyPosition = KeyPosition(3_967_307_314);

    #[test]
    fn keys_spread_evenly() {
        let mut counts = [0_u32; 64];
        for key in 0..64_000_u32 {
            counts[usize::from(of(3, 64, 1, &key.to_be_bytes()))] += 1;
        }
        assert!(counts.iter().all(|count| (850..1150).contains(count)), "{counts:?}");
    }
}
