//! The cluster ID and cluster protocol version, which the node updates at run time and handshakes check.

use anser_model::ClusterId;
use anser_proto::Version;
use std::sync::{PoisonError, RwLock};

/// A shared cell with the cluster's ID and protocol version. The ID is set at startup, or when the cluster is
/// initialized or joined.
#[derive(Debug)]
pub struct ClusterCell {
    id: RwLock<Option<ClusterId>>,
    protocol_version: RwLock<Version>,
}

impl Default for ClusterCell {
    fn default() -> ClusterCell {
        ClusterCell::new(None)
    }
}

impl ClusterCell {
    /// Creates a cell with the lowest protocol version.
    pub fn new(cluster: Option<ClusterId>) -> ClusterCell {
        ClusterCell { id: RwLock::new(cluster), protocol_version: RwLock::new(Version::OLDEST) }
    }

    /// The cluster ID, if known.
    pub fn get(&self) -> Option<ClusterId> {
        *self.id.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the cluster ID.
    pub fn set(&self, cluster: ClusterId) {
        *self.id.write().unwrap_or_else(PoisonError::into_inner) = Some(cluster);
    }

    /// The cluster protocol version, which every member supports.
    pub fn protocol_version(&self) -> Version {
        *self.protocol_version.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the cluster protocol version. Handshakes with older nodes fail from now on, since those could not
    /// decode the messages.
    pub fn set_protocol_version(&self, version: Version) {
        *self.protocol_version.write().unwrap_or_else(PoisonError::into_inner) = version;
    }
}
