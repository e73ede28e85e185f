//! `anser kubernetes decommission`: takes pods out of the clients' Service before their nodes leave.
//!
//! A removed node serves nothing. Its readiness probe notices that only later, and a small node leaves within
//! one period of the probe, so the Service also selects a label.
//!
//! Invariant: a pod is withdrawn only once a rehearsal has shown that the cluster accepts its removal, so a
//! wrong list never empties the Service. A run that lists the node again restores its label.
//!
//! It also labels the volume claims that hold quarantined directories, so that the chart keeps them. That
//! precedes the removal, since a repeated run no longer finds a removed node.

use super::api::{AccountArgs, Api};
use crate::cluster::reconcile::ReconcileArgs;
use crate::failure::Failure;
use crate::interruption::interruptible;
use crate::output;
use anyhow::{Context, Result, bail};
use serde_json::json;
use std::convert::Infallible;
use std::time::Duration;

/// The pod label that the clients' Service selects, if it is `true`.
const LABEL: &str = "anser/serves-clients";
/// The label of the volume claims that the chart does not delete.
const QUARANTINE_LABEL: &str = "anser/quarantined";
/// The interval at which pods are withdrawn again. One that is replaced gets the label of its template.
const RELABEL_INTERVAL: Duration = Duration::from_secs(5);

/// Arguments of `anser kubernetes decommission`.
#[derive(Debug, clap::Args)]
pub struct DecommissionArgs {
    /// Time for proxies and load balancers to notice that a pod has left the Service; without it, no pod is
    /// labelled
    #[arg(long, value_name = "DURATION", value_parser = anser_node::duration::parse)]
    endpoint_delay: Option<Duration>,
    /// Set the label anser/quarantined on the claim data-NODE of each leaving node that has quarantined data
    /// or does not answer
    #[arg(long, env = "ANSER_KEEP_QUARANTINED")]
    keep_quarantined: bool,
    #[command(flatten)]
    account: AccountArgs,
    #[command(flatten)]
    reconcile: ReconcileArgs,
}

impl DecommissionArgs {
    pub(super) async fn run(self) -> Result<(), Failure> {
        if self.reconcile.is_dry_run() {
            return self.reconcile.run().await;
        }
        let api = Api::in_cluster(&self.account)?;
        let withdrawn = interruptible(self.prepare(&api)).await?;
        tokio::select! {
            result = self.reconcile.run() => result,
            never = keep_withdrawn(&api, &withdrawn) => match never {},
        }
    }

    /// Sets the labels, and waits until the withdrawn pods get no new connections. Returns their names.
    async fn prepare(&self, api: &Api) -> Result<Vec<String>, Failure> {
        if self.endpoint_delay.is_some() {
            for pod in self.reconcile.listed() {
                label(api, pod, true).await?;
            }
        }
        let members = self.reconcile.rehearse().await?;
        if self.keep_quarantined {
            for node in &members.names {
                let quarantined = members.quarantined.get(node).map(Vec::as_slice);
                label_claim(api, &format!("data-{node}"), quarantined).await?;
            }
        }
        let Some(endpoint_delay) = self.endpoint_delay else { return Ok(Vec::new()) };
        let leaving: Vec<String> = members.names.into_iter().map(String::from).collect();
        for pod in &leaving {
            label(api, pod, false).await?;
            output::note(&format!("took {pod} out of the Service"));
        }
        if !leaving.is_empty() {
            tokio::time::sleep(endpoint_delay).await;
        }
        Ok(leaving)
    }
}

/// A failure is only logged, since the decommission continues in any case.
async fn keep_withdrawn(api: &Api, pods: &[String]) -> Infallible {
    loop {
        tokio::time::sleep(RELABEL_INTERVAL).await;
        for pod in pods {
            if let Err(error) = label(api, pod, false).await {
                output::note(&format!("warning: {error:#}"));
            }
        }
    }
}

/// Sets the label of a pod, if the pod exists.
async fn label(api: &Api, pod: &str, serves_clients: bool) -> Result<()> {
    let patch = json!({ "metadata": { "labels": { LABEL: serves_clients.to_string() } } });
    let response = api.request("PATCH", &format!("{}/{pod}", api.pods()), Some(&patch)).await?;
    if !response.is_not_found() {
        response.success().with_context(|| format!("cannot label the pod {pod}"))?;
    }
    Ok(())
}

/// Why a claim must stay, given its quarantined directories, which are `None` if its node has not answered.
fn reason_to_keep(quarantined: Option<&[String]>) -> Option<String> {
    match quarantined {
        None => Some("whose node does not answer and may have quarantined data".to_owned()),
        Some([]) => None,
        Some(paths) => Some(format!("which has quarantined data in {}", paths.join(", "))),
    }
}

/// Records whether a volume claim may have quarantined directories, if the claim exists.
async fn label_claim(api: &Api, claim: &str, quarantined: Option<&[String]>) -> Result<()> {
    let reason = reason_to_keep(quarantined);
    // A null value removes the label that a cancelled decommission has left.
    let value = reason.is_some().then_some("true");
    let patch = json!({ "metadata": { "labels": { QUARANTINE_LABEL: value } } });
    let response = api.request("PATCH", &api.claim(claim), Some(&patch)).await?;
    if response.is_not_found() {
        return Ok(());
    }
    // A rollback reuses the Role of an earlier revision, which has no `patch` if it dropped no node.
    if response.is_forbidden() {
        let Some(reason) = reason else { return Ok(()) };
        bail!(
            "this Job may not label the volume claim {claim}, {reason}; no node was removed; lower the node \
             count with `helm upgrade --set decommission.patchClaims=true`, or set decommission.deleteVolumes=false"
        );
    }
    response.success().with_context(|| format!("cannot label the volume claim {claim}"))?;
    if let Some(reason) = reason {
        output::note(&format!(
            "warning: keeping the volume claim {claim}, {reason}; save it with `anser store salvage`, and \
             delete the claim before you raise the node count again"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_is_kept_unless_its_node_reports_no_quarantine() {
        assert!(reason_to_keep(None).is_some());
        assert!(reason_to_keep(Some(&["old".to_owned()])).is_some());
        assert!(reason_to_keep(Some(&[])).is_none());
    }
}
