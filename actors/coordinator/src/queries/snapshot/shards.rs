//! The shards that an attempt at a cut has asked to hold, and their pins.

use super::SHARDS_MAX;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::{NodeId, PartitionId};
use anser_proto::Address;
use anser_proto::queries::pin::PinContents;
use anser_proto::queries::snapshot::Pin;
use core::ops::Range;

#[derive(Debug)]
pub(super) struct PinnedShard {
    pub node: NodeId,
    /// The first partition of the shard, by which it is addressed.
    pub partition: PartitionId,
    /// The shard's answer, if it came before the cut.
    pub held: Option<Box<PinContents>>,
    /// Whether the shard has confirmed that its hold lasted until after the cut.
    pub is_confirmed: bool,
}

impl PinnedShard {
    pub fn pin(&self) -> Option<Pin> {
        Some(Pin { node: self.node, partition: self.partition, token: self.held.as_ref()?.token })
    }
}

#[derive(Debug, Default)]
pub(super) struct Shards {
    all: Vec<PinnedShard>,
    /// The indices of each node's shards.
    of_node: BTreeMap<NodeId, Range<usize>>,
    /// The indices of the shards that have yet to answer the current request.
    awaited: BTreeSet<usize>,
}

impl Shards {
    /// Adds the shards of a node, and awaits them.
    pub fn add(&mut self, node: NodeId, count: u16) {
        let first = self.all.len();
        let partitions = (0..count).take(SHARDS_MAX).map(PartitionId);
        self.all.extend(partitions.map(|partition| PinnedShard {
            node,
            partition,
            held: None,
            is_confirmed: false,
        }));
        self.of_node.insert(node, first..self.all.len());
        self.awaited.extend(first..self.all.len());
    }

    pub fn has_node(&self, node: &NodeId) -> bool {
        self.of_node.contains_key(node)
    }

    pub fn iter(&self) -> impl Iterator<Item = &PinnedShard> {
        self.all.iter()
    }

    /// The index of a node's shard for a partition, and that shard.
    pub fn of(&self, node: &NodeId, partition: PartitionId) -> Option<(usize, &PinnedShard)> {
        let indices = self.of_node.get(node)?;
        let index = indices.start + usize::from(partition.0).checked_rem(indices.len())?;
        Some((index, self.all.get(index)?))
    }

    /// The shard that has sent a reply.
    pub fn sender(&self, from: Address) -> Option<(usize, &PinnedShard)> {
        self.of(&from.node, PartitionId(u16::try_from(from.slot).ok()?))
    }

    /// Stops waiting for the sender of a reply. `None` if it was not awaited.
    pub fn take_awaited(&mut self, from: Address) -> Option<&mut PinnedShard> {
        let (index, _) = self.sender(from)?;
        self.awaited.take(&index).and_then(|index| self.all.get_mut(index))
    }

    pub fn awaits_any(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Awaits exactly the shards that hold.
    pub fn await_holders(&mut self) {
        let holders = self.all.iter().enumerate().filter(|(_, shard)| shard.held.is_some());
        self.awaited = holders.map(|(index, _)| index).collect();
    }

    /// Stops waiting for the shards of some nodes.
    pub fn give_up_on(&mut self, is_lost: impl Fn(&NodeId) -> bool) {
        self.awaited.retain(|index| self.all.get(*index).is_some_and(|shard| !is_lost(&shard.node)));
    }
}
