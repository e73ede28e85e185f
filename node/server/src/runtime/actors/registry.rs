//! Maps a role and slot to one of this node's actors.

use super::coordinators::Coordinators;
use anser_host::ActorHandle;
use anser_model::PartitionId;
use anser_proto::Role;

/// Handles to all actors of this node.
pub(crate) struct ActorRegistry {
    pub(crate) membership: ActorHandle,
    pub(crate) coordinators: Coordinators,
    pub(crate) compactor: ActorHandle,
    pub(crate) syncer: ActorHandle,
    pub(crate) hints: ActorHandle,
    pub(crate) replicas: Vec<ActorHandle>,
}

impl ActorRegistry {
    pub(crate) fn all(&self) -> impl Iterator<Item = &ActorHandle> {
        let background = [&self.compactor, &self.syncer, &self.hints];
        std::iter::once(&self.membership)
            .chain(self.coordinators.all())
            .chain(background)
            .chain(&self.replicas)
    }

    /// The actor that receives messages for `role` and `slot`. For replicas, the slot is a partition. The
    /// first coordinator stands for all of them.
    pub(crate) fn find(&self, role: Role, slot: u32) -> Option<&ActorHandle> {
        match role {
            Role::Membership => Some(&self.membership),
            Role::Coordinator => Some(self.coordinators.first()),
            Role::Replica => {
                let shards = u32::try_from(self.replicas.len()).ok()?;
                // A slot outside the partition range has no actor.
                let partition = PartitionId(u16::try_from(slot).ok()?);
                self.replicas.get(usize::try_from(u32::from(partition.0).checked_rem(shards)?).ok()?)
            }
            Role::Syncer => Some(&self.syncer),
            Role::Hints => Some(&self.hints),
            // The compactor receives no messages, and sessions belong to the network.
            Role::Compactor | Role::Session => None,
        }
    }
}
