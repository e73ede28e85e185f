//! Changing a keyspace's replication setting while it serves requests.
//!
//! 1. The keyspace gets a [transitional](crate::ring::transitional) placement table, a copy of its current
//!    one, and a target for the new setting. Its moves in flight are cancelled, which is always safe.
//! 2. Ordinary moves take each replica set to the target, one replica at a time.
//! 3. When the ring reaches its target, the table is merged into the shared table of the new setting.
//!
//! Invariant: steps 1 and 3 change no replica set, and raise the epoch of every one that they rename. In the
//! target placement, all tables of one setting are equal, which makes step 3 possible.

use super::members::serving;
use super::{ChangeError, Properties};
use crate::id::{KeyspaceId, PartitionId, RingVersion};
use crate::key::KeyspaceName;
use crate::ring::catalogue::Replicas;
use crate::ring::placement::{Placement, PlacementError};
use crate::ring::record::Record;
use alloc::format;
use serde::{Deserialize, Serialize};

/// A change of a keyspace's properties that may include its replication setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationChange {
    /// The keyspace to alter.
    pub name: KeyspaceName,
    /// The properties to change. Unset properties keep their values.
    pub properties: Properties,
    /// The [`Record::since`] that the change was planned against. It is refused if that has changed. `None`
    /// applies it unconditionally.
    pub since: Option<RingVersion>,
    /// Allows the change to reduce the number of replicas in a data centre.
    pub fewer_replicas: bool,
}

impl Record {
    /// Applies the change, and sets the keyspace's target. Later records move the replicas.
    pub(super) fn change_replication(
        &mut self,
        asked: &ReplicationChange,
        since: RingVersion,
    ) -> Result<(), ChangeError> {
        if asked.since.is_some_and(|planned| planned != since) {
            return Err(ChangeError::Outdated);
        }
        let known =
            self.keyspace(&asked.name).ok_or_else(|| ChangeError::UnknownKeyspace(asked.name.clone()))?;
        let id = known.id;
        let before = known.replicas.setting();
        if let Some(setting) = asked.properties.replicas.as_ref().filter(|setting| **setting != before) {
            self.check_replicas(setting)?;
            if !asked.fewer_replicas {
                self.refuse_fewer_replicas(&before, setting)?;
            }
            let profile = self.begin_transition(id, setting);
            self.set_target_of(&profile)?;
        }
        self.alter_keyspace(&asked.name, &Properties { replicas: None, ..asked.properties.clone() })
    }

    fn refuse_fewer_replicas(&self, before: &Replicas, after: &Replicas) -> Result<(), ChangeError> {
        for (dc, nodes) in serving(&self.roster) {
            let now = usize::from(before.in_dc(&dc)).min(nodes);
            let then = usize::from(after.in_dc(&dc));
            if then < now {
                // Not `FewerReplicas`, whose fields and text count nodes.
                return Err(ChangeError::Other(format!(
                    "data centre {dc} would have {then} replicas of each key instead of {now}; \
                     `--fewer-replicas` accepts that"
                )));
            }
        }
        Ok(())
    }

    /// Gives a keyspace a transitional table with its current replica sets, and returns the table's profile.
    pub(super) fn begin_transition(&mut self, id: KeyspaceId, setting: &Replicas) -> Replicas {
        let profile = setting.transitional(id, &self.roster);
        if let Some(keyspace) = self.keyspaces.iter_mut().find(|keyspace| keyspace.id == id) {
            let previous = core::mem::replace(&mut keyspace.replicas, profile.clone());
            self.placement.copy_table(&self.placement.clone(), &previous, &profile, self.ring_version);
        }
        profile
    }

    /// Sets the target of one transitional table. The targets of all other tables stay as they are.
    fn set_target_of(&mut self, profile: &Replicas) -> Result<(), PlacementError> {
        let mut target = self.target.take().unwrap_or_else(|| self.placement.clone());
        let peer = target.profiles().find(|other| *other != profile && other.setting() == profile.setting());
        let (source, table) = match peer {
            Some(peer) => (target.clone(), peer.clone()),
            None => {
                let profiles = core::slice::from_ref(profile);
                let before = Some(&self.placement);
                (
                    Placement::compute(self.ring_version, self.partitions, profiles, &self.roster, before)?,
                    profile.clone(),
                )
            }
        };
        target.copy_table(&source, &table, profile, self.ring_version);
        self.target = Some(target);
        Ok(())
    }

    /// Creates the missing tables of `profiles` from the targets of keyspaces that are moving to the same
    /// setting. A table computed afresh would make those keyspaces move again.
    pub(super) fn share_transitional_targets(&mut self, profiles: &[Replicas]) {
        let Some(target) = &mut self.target else { return };
        let source = target.clone();
        for moving in source.profiles() {
            let setting = moving.setting();
            if profiles.contains(&setting) && !self.placement.has(&setting) {
                self.placement.copy_table(&source, moving, &setting, self.ring_version);
                target.copy_table(&source, moving, &setting, self.ring_version);
            }
        }
    }

    /// The size of the smallest current replica set of a profile.
    pub(super) fn smallest_replica_set(&self, profile: &Replicas) -> usize {
        let sizes = (0..self.partitions).map(|at| self.placement.replicas(profile, PartitionId(at)).count());
        sizes.min().unwrap_or(0)
    }

    /// Ends all transitions. The placement must have reached its target.
    pub(in crate::ring) fn end_transitions(&mut self) {
        let reached = self.placement.clone();
        for keyspace in self.keyspaces.iter_mut().filter(|keyspace| keyspace.replicas.is_transitional()) {
            let setting = keyspace.replicas.setting();
            self.placement.copy_table(&reached, &keyspace.replicas, &setting, self.ring_version);
            keyspace.replicas = setting;
        }
        self.placement.retain_tables(|profile| !profile.is_transitional());
    }
}

impl Placement {
    /// Gives all tables of one setting the same replica sets: those of the shared table if there is one.
    pub(in crate::ring) fn align_transitional_tables(&mut self, ring_version: RingVersion) {
        let source = self.clone();
        for (profile, model) in source.transitional_tables() {
            self.copy_table(&source, model, profile, ring_version);
        }
    }

    /// Whether all tables of one setting have the same replica sets.
    pub(in crate::ring) fn has_aligned_tables(&self, partitions: u16) -> bool {
        self.transitional_tables().all(|(profile, model)| {
            (0..partitions).map(PartitionId).all(|at| self.replicas(profile, at).eq(self.replicas(model, at)))
        })
    }

    /// Each transitional profile, with the profile whose replica sets it follows in a target placement.
    fn transitional_tables(&self) -> impl Iterator<Item = (&Replicas, &Replicas)> {
        self.profiles().filter(|profile| profile.is_transitional()).map(|profile| {
            let setting = profile.setting();
            let peers = self.profiles().filter(|other| other.setting() == setting);
            (profile, peers.min_by_key(|other| other.is_transitional()).unwrap_or(profile))
        })
    }
}
