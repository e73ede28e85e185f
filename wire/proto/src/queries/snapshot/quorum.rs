//! The pins of a cut, and the quorums among them from which each partition must be read.
//!
//! Invariant: a quorum has the replica sets of the ring at the cut, so later ring changes do not affect it.
//! Not one table per keyspace, since keyspaces with one replication setting nearly always have equal quorums.

use crate::queries::pin::PinToken;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::{KeyspaceId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

/// Most pins in a request to renew or release them. Even the largest cluster has fewer shards.
pub const PINS_MAX: usize = 32 * 1024;
/// Most replicas in one replica set of a quorum.
const REPLICAS_MAX: usize = u8::MAX as usize;
/// A partition has a current replica set and, during a move, a next one.
const REPLICA_SETS_MAX: usize = 2;

/// One shard's pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pin {
    /// The shard's node.
    pub node: NodeId,
    /// Any partition of the shard.
    pub partition: PartitionId,
    /// Names the pin.
    pub token: PinToken,
}

/// The confirmed pins of one cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The coordinator's Unix time at the cut, by which expiry is judged.
    pub time_ms: u64,
    /// All pins, for their renewal and release. The quorums refer to them by index, so their order is fixed.
    pub pins: Vec<Pin>,
    /// The index of each keyspace's table.
    keyspaces: BTreeMap<KeyspaceId, u32>,
    /// Each table has the quorum of every partition.
    tables: Vec<Vec<PinQuorum<u32>>>,
}

/// The pins of one partition of one keyspace. A read needs a majority of each replica set.
///
/// Within a [`Cut`], `P` is an index into its pins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinQuorum<P = Pin> {
    /// The current replica set at the cut, followed by the next one if a move was in flight.
    pub sets: Vec<PinnedSet<P>>,
}

/// The pins of one replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedSet<P = Pin> {
    /// The number of replicas, including those without a pin.
    pub replicas: u16,
    /// The confirmed pins of the intact replicas, in preference order.
    pub pins: Vec<P>,
}

impl Cut {
    /// A cut that includes no keyspace yet.
    pub fn new(time_ms: u64, pins: Vec<Pin>) -> Cut {
        Cut { time_ms, pins, keyspaces: BTreeMap::new(), tables: Vec::new() }
    }

    /// Includes keyspaces that have the same quorums, which are given in the order of their partitions.
    pub fn include(&mut self, keyspaces: &[KeyspaceId], quorums: Vec<PinQuorum<u32>>) {
        let table = self.tables.len() as u32;
        self.keyspaces.extend(keyspaces.iter().map(|keyspace| (*keyspace, table)));
        self.tables.push(quorums);
    }

    /// The pins from which a partition must be read; `None` if the cut does not include it.
    pub fn quorum(&self, keyspace: KeyspaceId, partition: PartitionId) -> Option<PinQuorum> {
        let table = self.tables.get(*self.keyspaces.get(&keyspace)? as usize)?;
        let expand = |set: &PinnedSet<u32>| {
            let pins = set.pins.iter().map(|index| self.pins.get(*index as usize).copied());
            Some(PinnedSet { replicas: set.replicas, pins: pins.collect::<Option<_>>()? })
        };
        let sets = table.get(usize::from(partition.0))?.sets.iter().map(expand);
        Some(PinQuorum { sets: sets.collect::<Option<_>>()? })
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let table_bytes: usize = self.tables.iter().flatten().map(PinQuorum::payload_bytes).sum();
        size_of_val(self.pins.as_slice()) + table_bytes
    }
}

impl<P> PinQuorum<P> {
    /// Whether the pins that `counts` selects are a majority of each replica set.
    pub fn is_met_if(&self, counts: impl Fn(&P) -> bool) -> bool {
        self.sets.iter().all(|set| set.pins.iter().filter(|pin| counts(pin)).count() >= set.majority())
    }

    /// A lower bound on the number of pins that a read needs.
    pub fn needed(&self) -> usize {
        self.sets.iter().map(PinnedSet::majority).max().unwrap_or(0)
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.sets.iter().map(|set| size_of::<u16>() + size_of_val(set.pins.as_slice())).sum()
    }
}

impl PinQuorum {
    /// The pin of each node, in preference order.
    pub fn pins(&self) -> Vec<Pin> {
        let mut pins: Vec<Pin> = Vec::new();
        for pin in self.sets.iter().flat_map(|set| &set.pins) {
            if pins.iter().all(|known| known.node != pin.node) {
                pins.push(*pin);
            }
        }
        pins
    }

    /// Whether a cut could have this quorum. Coordinators check it, since the quorum comes from a client.
    pub fn is_well_formed(&self) -> bool {
        let is_bounded = (1..=REPLICA_SETS_MAX).contains(&self.sets.len());
        if !is_bounded || !self.sets.iter().all(PinnedSet::is_well_formed) {
            return false;
        }
        // A node has one pin, even if it is in both sets.
        let pins = self.pins();
        self.sets.iter().flat_map(|set| &set.pins).all(|pin| pins.contains(pin))
    }
}

impl<P> PinnedSet<P> {
    /// The number of pins that a read needs from this set.
    pub fn majority(&self) -> usize {
        usize::from(self.replicas) / 2 + 1
    }
}

impl PinnedSet {
    fn is_well_formed(&self) -> bool {
        let replicas = usize::from(self.replicas);
        let is_unique = |pin: &Pin| self.pins.iter().filter(|other| other.node == pin.node).count() == 1;
        replicas <= REPLICAS_MAX
            && (self.majority()..=replicas).contains(&self.pins.len())
            && self.pins.iter().all(is_unique)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pin(node: u8) -> Pin {
        Pin { node: NodeId([node; 16]), partition: PartitionId(0), token: PinToken([node; 16]) }
    }

    fn quorum(sets: &[(u16, &[u8])]) -> PinQuorum {
        let set = |(replicas, nodes): &(u16, &[u8])| PinnedSet {
            replicas: *replicas,
            pins: nodes.iter().copied().map(pin).collect(),
        };
        PinQuorum { sets: sets.iter().map(set).collect() }
    }

    fn indices(pins: &[u32]) -> PinQuorum<u32> {
        PinQuorum { sets: vec![PinnedSet { replicas: 3, pins: pins.to_vec() }] }
    }

    #[test]
    fn a_move_needs_a_majority_of_both_replica_sets() {
        let moving = quorum(&[(3, &[1, 2, 3]), (3, &[1, 2, 4])]);
        assert_eq!(moving.pins(), [1, 2, 3, 4].map(pin));
        for (nodes, is_met) in [(&[1, 2][..], true), (&[1, 3], false), (&[1, 4], false), (&[1, 3, 4], true)] {
            assert_eq!(moving.is_met_if(|pin| nodes.contains(&pin.node.0[0])), is_met, "{nodes:?}");
        }
    }

    #[test]
    fn quorums_that_no_cut_has_are_malformed() {
        assert!(quorum(&[(3, &[1, 2])]).is_well_formed());
        assert!(quorum(&[(3, &[1, 2, 3]), (4, &[1, 2, 4])]).is_well_formed());
        let all: Vec<u8> = (0..=u8::MAX).collect();
        let mut two_tokens = quorum(&[(1, &[1]), (1, &[1])]);
        two_tokens.sets[1].pins[0].token = PinToken([9; 16]);
        let malformed = [
            quorum(&[]),
            quorum(&[(0, &[])]),
            quorum(&[(3, &[1])]),
            quorum(&[(3, &[1, 1])]),
            quorum(&[(1, &[1, 2])]),
            quorum(&[(256, &all)]),
            quorum(&[(1, &[1]), (1, &[1]), (1, &[1])]),
            two_tokens,
        ];
        for quorum in malformed {
            assert!(!quorum.is_well_formed(), "{quorum:?}");
        }
    }

    #[test]
    fn a_cut_has_no_quorum_outside_its_tables_and_pins() {
        let mut cut = Cut::new(7, vec![pin(1), pin(2), pin(3)]);
        cut.include(&[KeyspaceId(4), KeyspaceId(6)], vec![indices(&[2, 0]), indices(&[1, 3])]);
        assert_eq!(cut.quorum(KeyspaceId(6), PartitionId(0)), Some(quorum(&[(3, &[3, 1])])));
        assert_eq!(cut.quorum(KeyspaceId(6), PartitionId(1)), None);
        assert_eq!(cut.quorum(KeyspaceId(6), PartitionId(2)), None);
        assert_eq!(cut.quorum(KeyspaceId(5), PartitionId(0)), None);
    }

    #[test]
    fn the_cut_of_the_largest_ring_is_under_a_mebibyte() {
        let mut cut = Cut::new(7, vec![pin(1); 16_000]);
        let keyspaces: Vec<KeyspaceId> = (0..1000).map(KeyspaceId).collect();
        cut.include(&keyspaces, vec![indices(&[15_000, 15_001, 15_002]); 32_768]);
        assert!(postcard::to_allocvec(&cut).unwrap().len() < 1 << 20);
    }
}
