//! A key of a linearizable keyspace with its replicas, and the quorum that decides for it.
//!
//! Invariant (I-35): a quorum is a majority of the replica set in all data centres together, of both sets
//! during a move, and includes the local replica. Requested consistency levels are ignored.

use crate::quorum::failure::{count_u32, unmeetable};
use crate::quorum::route::{KeyspaceInfo, Plan, Ring};
use crate::quorum::view::View;
use crate::types::dispatcher::KeyId;
use alloc::boxed::Box;
use anser_model::{GcGeneration, Key, KeyspaceId, KeyspaceName, Level, NodeId, RingVersion};
use anser_proto::client::Failure;
use anser_proto::consensus::register::{RegisterAction, RegisterRequest};
use anser_proto::replicate::{KeyLocation, ReplicaRequest};

/// The time that a request gets for each KiB that it carries, in addition to its usual time.
const TRANSFER_US_PER_KIB: u64 = 100;

#[derive(Clone, Debug)]
pub(super) struct Target {
    pub keyspace: KeyspaceId,
    pub key: Key,
    pub plan: Plan,
    pub epoch: RingVersion,
}

impl Target {
    pub fn new(ring: &mut Ring, keyspace_info: &KeyspaceInfo, key: Key) -> Result<Target, Failure> {
        if !keyspace_info.is_linearizable {
            return Err(Failure::NotLinearizable);
        }
        let plan = ring.plan(keyspace_info, &key, Level::Quorum);
        match &plan.need {
            Ok(_) => Ok(Target { keyspace: keyspace_info.id, key, epoch: keyspace_info.epoch(&plan), plan }),
            Err(why) => Err(unmeetable(*why)),
        }
    }

    fn by_id(view: &mut View, keyspace: KeyspaceId, key: Key) -> Result<Target, Failure> {
        let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
        let keyspace_info =
            ring.record().keyspace_by_id(keyspace).and_then(|found| ring.keyspace(&found.name));
        Target::new(ring, &keyspace_info.ok_or(Failure::UnknownKeyspace)?, key)
    }

    /// Follows the adopted ring record. Returns whether the key's epoch has changed.
    pub fn refresh(&mut self, view: &mut View) -> Result<bool, Failure> {
        if self.plan.ring_version == view.ring_version() {
            return Ok(false);
        }
        let epoch = self.epoch;
        *self = Target::by_id(view, self.keyspace, self.key.clone())?;
        Ok(self.epoch != epoch)
    }

    /// Identifies the register.
    pub fn id(&self) -> KeyId {
        KeyId { keyspace: self.keyspace, key: self.key.clone() }
    }

    pub fn keyspace_name(&self, view: &View) -> Option<KeyspaceName> {
        Some(view.ring.as_ref()?.record().keyspace_by_id(self.keyspace)?.name.clone())
    }

    /// Whether the local replica forms a quorum with the selected other replicas.
    pub fn is_quorum(&self, view: &View, is_selected: impl Fn(&NodeId) -> bool) -> bool {
        let me = view.config.me;
        self.is_majority(|node| *node == me || is_selected(node))
    }

    /// Whether the selected replicas are a majority of every replica set.
    pub fn is_majority(&self, is_selected: impl Fn(&NodeId) -> bool) -> bool {
        self.plan.need.as_ref().is_ok_and(|need| need.met_if(is_selected))
    }

    /// Fails if gossip considers too many replicas dead for a quorum.
    pub fn check_available(&self, view: &View) -> Result<(), Failure> {
        if self.is_quorum(view, |node| !view.is_dead(node)) {
            Ok(())
        } else {
            Err(view.unavailable(&self.plan))
        }
    }

    /// Addresses the key in the GC generation of a phase.
    pub fn place(&self, gc_generation: GcGeneration) -> KeyLocation {
        KeyLocation { keyspace: self.keyspace, partition: self.plan.partition, gc_generation }
    }

    pub fn request(&self, gc_generation: GcGeneration, action: RegisterAction) -> ReplicaRequest {
        ReplicaRequest::Register(Box::new(RegisterRequest {
            place: self.place(gc_generation),
            key: self.key.clone(),
            action,
        }))
    }
}

/// The time that a message of this size may take to be sent and stored.
pub(super) fn transfer_us(bytes: usize) -> u64 {
    u64::from(count_u32(bytes / 1024)) * TRANSFER_US_PER_KIB
}
