//! The requests of pub/sub to the node's coordinator.

use super::{Keyspace, Store, StoreError};
use crate::auth::Caller;
use crate::cause::Cause;
use anser_model::KeyspaceId;
use anser_model::ring::{Permission, Record};
use anser_proto::pubsub::{self, ChannelReply, ChannelRequest};
use anser_proto::{Body, Refusal, Role};
use std::sync::Arc;
use std::time::Duration;

/// The time limit of a request, including its attempts while the coordinator is busy.
const TIMEOUT_MS: u64 = 2000;
const BUSY_PAUSE: Duration = Duration::from_millis(10);

impl Store {
    /// Checks that the caller may use the channels of a keyspace, and that the cluster is not too large.
    pub(crate) fn check_channels(
        &self,
        caller: &Caller,
        keyspace: &Keyspace,
        needed: Permission,
    ) -> Result<(), StoreError> {
        self.authorize(caller, &keyspace.name, needed)?;
        pubsub::check_cluster(self.catalogue().record()?)
            .map_err(|why| StoreError::Refused(Cause::Unsupported, why.to_string()))
    }

    /// The newest ring record, for checking the grants of other connections.
    pub(crate) fn shared_record(&self) -> Option<Arc<Record>> {
        self.catalogue().shared_record()
    }

    /// Any keyspace for which the caller has a read grant. Reports no denial.
    pub(crate) fn any_readable_keyspace(&self, caller: &Caller) -> Option<Keyspace> {
        let catalogue = self.catalogue();
        let record = catalogue.record().ok()?;
        let mut names = record.keyspaces.iter().map(|keyspace| &keyspace.name);
        let name = names.find(|name| record.access.permission(caller.name(), name) >= Permission::Read)?;
        Keyspace::of(record, name)
    }

    /// Whether a keyspace still exists, and the caller may read it. Counts and logs a denial, since the
    /// subscriber then loses its connection.
    pub(crate) fn may_read(&self, caller: &Caller, keyspace: KeyspaceId) -> bool {
        let name = self
            .catalogue()
            .record()
            .ok()
            .and_then(|record| Some(record.keyspace_by_id(keyspace)?.name.clone()));
        name.is_some_and(|name| self.authorize(caller, &name, Permission::Read).is_ok())
    }

    /// Sends a request, and repeats it only after a refusal without effect.
    pub(crate) async fn call_channels(&self, request: ChannelRequest) -> Result<ChannelReply, StoreError> {
        let exchange = &self.0.exchange;
        let deadline = exchange.node.tick().plus_ms(TIMEOUT_MS);
        while exchange.node.tick() < deadline {
            let envelope = exchange.envelope(Role::Coordinator, deadline, Body::Channel(request.clone()));
            match exchange.call(envelope).await {
                Some(Body::ChannelReply(reply)) => return Ok(reply),
                Some(Body::Refused(Refusal::Busy)) => tokio::time::sleep(BUSY_PAUSE).await,
                Some(Body::Refused(Refusal::NotServing)) => return Err(StoreError::NotReady),
                _ => return Err(StoreError::Unknown("the coordinator did not answer".to_owned())),
            }
        }
        Err(StoreError::Overloaded)
    }
}
