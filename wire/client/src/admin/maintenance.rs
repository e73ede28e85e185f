//! Reads and sets the maintenance window, for the command line.

use crate::client::Client;
use crate::error::RingError;
use crate::operations::changes;
use anser_model::ring::{Change, MaintenanceWindow};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, ClusterReply, Outcome};

impl Client {
    /// The maintenance window. `None` if there is none, or no member replies. It may change in any release.
    #[doc(hidden)]
    pub async fn maintenance(&self, cluster: &ClusterReply) -> Option<MaintenanceWindow> {
        match self.ask_member(cluster, Role::Membership, ClientRequest::DescribeMaintenance).await? {
            Outcome::Maintenance(window) => window,
            _ => None,
        }
    }

    /// Replaces the maintenance window, or ends it with 0. Needs an operator's certificate. It may change in
    /// any release.
    ///
    /// # Errors
    /// See [`RingError`] for the errors of every ring change.
    #[doc(hidden)]
    pub async fn set_maintenance(&self, duration_ms: u64) -> Result<(), RingError> {
        changes::change(&self.shared, Change::Maintenance { duration_ms }).await
    }
}
