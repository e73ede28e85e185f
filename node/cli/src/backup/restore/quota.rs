//! Sets the quotas of restored keyspaces, after their keys.
//!
//! Invariant (I-635): a saved quota refuses no key of its own restore, and an interruption does not lose it.
//! The data may not fit it, for example in a cluster with fewer nodes.

use super::creation::CreationIntent;
use crate::failure::Failure;
use crate::output;
use crate::patience::{Patience, is_outage};
use crate::ring_error::explain;
use anser_client::keyspaces::{KeyspaceLimit, KeyspaceOption};
use anser_client::{Client, KeyspaceName, RingError};
use std::time::Duration;

/// The time that the nodes get to flush their memtables, and to compare the sizes with the new quotas. A
/// shard that has just flushed for another quota first waits 5 s.
const MEASURING_TIME: Duration = Duration::from_secs(8);

/// A quota that a keyspace gets once its keys are written.
#[derive(Clone, Debug)]
pub(super) struct DeferredQuota {
    pub keyspace: KeyspaceName,
    pub option: KeyspaceOption,
    pub intent: CreationIntent,
}

impl DeferredQuota {
    /// Tells the operator that the keyspace lacks its quota.
    pub fn warn_unset(&self, reason: &str) {
        let DeferredQuota { keyspace, option, .. } = self;
        output::note(&format!(
            "warning: keyspace {keyspace} has no quota yet, since {reason}; set it with `anser keyspace alter \
             {keyspace} --quota {}`",
            option.value()
        ));
    }

    async fn set(&self, client: &Client) -> Result<(), Failure> {
        match client.set_keyspace_options(&self.keyspace, &[self.option]).await {
            Err(RingError::NotAllowed) => self.warn_unset("that needs an operator's certificate"),
            Err(RingError::OldMembers(_)) => self.warn_unset("a member runs a release before 0.7.0"),
            result => explain(client, result).await?,
        }
        self.intent.remove();
        Ok(())
    }
}

/// Sets the quotas, and warns of those that the data already exceeds.
pub(super) async fn set_all(
    client: &Client,
    patience: &Patience,
    quotas: &[&DeferredQuota],
) -> Result<(), Failure> {
    if quotas.is_empty() {
        return Ok(());
    }
    for quota in quotas {
        patience.retry(is_outage, || quota.set(client)).await.map_err(|failure| {
            let failure = failure.at(format_args!("cannot set the quota of keyspace {}", quota.keyspace));
            failure.and("its keys are restored; repeat the restore with --overwrite")
        })?;
    }
    tokio::time::sleep(MEASURING_TIME).await;
    // A failure costs only the warning.
    let Ok(cluster) = client.cluster().await else { return Ok(()) };
    let full = client.keyspace_sizes(&cluster).await.full;
    for DeferredQuota { keyspace, option, .. } in quotas.iter().copied() {
        if full.get(keyspace) == Some(&KeyspaceLimit::Quota) {
            output::note(&format!(
                "warning: the data of keyspace {keyspace} exceeds its quota of {} on a node, so it refuses writes; {}",
                option.value(),
                KeyspaceLimit::Quota.remedy(keyspace)
            ));
        }
    }
    Ok(())
}
