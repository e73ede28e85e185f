//! `anser kubernetes decommission`: takes pods out of the clients' Service before their nodes leave.
//!
//! A removed node serves nothing. Its readiness probe notices that only later, and a small node leaves within
//! one period of the probe, so the Service also selects a label.
//!
//! Invariant: a pod is withdrawn only once a rehearsal has shown that the cluster accepts its removal, so a
//! wrong list never empties the Service. A run that lists the node again restores its label.

use super::api::{AccountArgs, Api};
use crate::cluster::reconcile::ReconcileArgs;
use crate::failure::Failure;
use crate::interruption::interruptible;
use crate::output;
use anyhow::{Context, Result};
use serde_json::json;
use std::convert::Infallible;
use std::time::Duration;

/// The pod label that the clients' Service selects, if it is `true`.
const LABEL: &str = "anser/serves-clients";
/// The interval at which pods are withdrawn again. One that is replaced gets the label of its template.
const RELABEL_INTERVAL: Duration = Duration::from_secs(5);

/// Arguments of `anser kubernetes decommission`.
#[derive(Debug, clap::Args)]
pub struct DecommissionArgs {
    /// Time for proxies and load balancers to notice that a pod has left the Service
    #[arg(long, value_name = "DURATION", value_parser = anser_node::duration::parse)]
    endpoint_delay: Duration,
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
        let withdrawn = interruptible(self.withdraw(&api)).await?;
        tokio::select! {
            result = self.reconcile.run() => result,
            never = keep_withdrawn(&api, &withdrawn) => match never {},
        }
    }

    /// Labels the pods, and waits until the withdrawn ones get no new connections. Returns their names.
    async fn withdraw(&self, api: &Api) -> Result<Vec<String>, Failure> {
        for pod in self.reconcile.listed() {
            label(api, pod, true).await?;
        }
        let leaving: Vec<String> = self.reconcile.rehearse().await?.into_iter().map(String::from).collect();
        for pod in &leaving {
            label(api, pod, false).await?;
            output::note(&format!("took {pod} out of the Service"));
        }
        if !leaving.is_empty() {
            tokio::time::sleep(self.endpoint_delay).await;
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
