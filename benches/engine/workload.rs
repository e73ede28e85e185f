//! The deterministic workload that all stores run: keys, states and key distributions.

use anser_model::ring::position_of;
use anser_model::state::{Supersedes, Write};
use anser_model::{Body, DotAuthor, Hlc, InstanceId, Key, KeyState, KeyspaceId, NodeId, RequestId};
use anser_storage::StoreKey;
use bytes::Bytes;

/// Number of partitions in the ring.
pub const PARTITIONS: u16 = 256;
/// The ring's hash seed.
const SEED: u64 = 1;
/// The Zipfian exponent, as in YCSB.
const SKEW: f64 = 0.99;

/// The SplitMix64 hash function.
pub fn spread(number: u64) -> u64 {
    let word = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

/// The store key for `number`, with the partition that the ring would assign.
pub fn key(number: u64) -> StoreKey {
    let key = Key::new(format!("user:{number:011}").into_bytes()).unwrap();
    let (partition, within) = position_of(SEED, PARTITIONS, KeyspaceId(1), &key);
    StoreKey::new(partition, KeyspaceId(1), within, &key)
}

/// An encoded key state with a value of `length` bytes, which compresses to about half.
pub fn state(number: u64, version: u64, length: usize) -> Bytes {
    let write = Write {
        rid: RequestId { writer: 1, seq: number },
        issued: Hlc(1),
        expires: None,
        body: Body::Value(value(number, version, length)),
        seen: Supersedes::Present,
        retry: false,
    };
    let mut state = KeyState::default();
    state.mint(DotAuthor { node: NodeId([7; 16]), life: InstanceId(1) }, version + 1, &write).unwrap();
    state.encode()
}

fn value(number: u64, version: u64, length: usize) -> Bytes {
    let mut bytes = Vec::with_capacity(length + 8);
    let mut word = spread(number ^ (version << 40));
    while bytes.len() < length / 2 {
        word = spread(word);
        bytes.extend_from_slice(&word.to_le_bytes());
    }
    while bytes.len() < length {
        bytes.extend_from_slice(b"a leaderless store ");
    }
    bytes.truncate(length);
    bytes.into()
}

/// A distribution of accesses over keys.
pub enum Distribution {
    /// All keys are equally likely.
    Uniform,
    /// A few keys are hot. See Gray et al., "Quickly generating billion-record synthetic databases", 1994.
    Zipfian { zeta: f64, eta: f64 },
}

impl Distribution {
    /// A Zipfian distribution over `keys` keys.
    pub fn zipfian(keys: u64) -> Distribution {
        let zeta_of = |count: u64| (1..=count).map(|rank| (rank as f64).powf(-SKEW)).sum::<f64>();
        let zeta = zeta_of(keys);
        let eta = (1.0 - (2.0 / keys as f64).powf(1.0 - SKEW)) / (1.0 - zeta_of(2) / zeta);
        Distribution::Zipfian { zeta, eta }
    }

    /// The key number of the `draw`-th sample.
    pub fn draw(&self, draw: u64, keys: u64) -> u64 {
        let random = spread(draw ^ 0x5eed);
        match self {
            Distribution::Uniform => random % keys,
            Distribution::Zipfian { zeta, eta } => {
                let unit = (random >> 11) as f64 / (1_u64 << 53) as f64;
                let rank = if unit * zeta < 1.0 {
                    0
                } else if unit * zeta < 1.0 + 0.5_f64.powf(SKEW) {
                    1
                } else {
                    (keys as f64 * (eta * unit - eta + 1.0).powf(1.0 / (1.0 - SKEW))) as u64
                };
                // Scatter the hot keys over the key range.
                spread(rank) % keys
            }
        }
    }
}
