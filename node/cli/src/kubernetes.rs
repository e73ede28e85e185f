//! `anser kubernetes`: the steps of the Helm chart that `kubectl` cannot express.
//!
//! Kubernetes updates every StatefulSet independently, which would stop a node in each data centre at once.
//! The chart therefore uses the strategy `OnDelete`, and `roll` replaces the pods. Not a rolling update's
//! `partition`, since changing that conflicts with Helm's field ownership and with Argo CD's self-healing.
//!
//! Invariant: `roll` keeps no state, so it can be interrupted and repeated at any time.

mod api;
mod choice;
mod decommission;
mod objects;

use crate::failure::Failure;
use crate::interruption::interruptible;
use crate::output;
use anyhow::Result;
use api::{AccountArgs, Api};
use choice::{RolloutChoice, choose};
use decommission::DecommissionArgs;
use objects::{Pod, PodList, StatefulSet};
use serde_json::json;
use std::time::Duration;

/// The interval between two steps of a rollout.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between two checks while there is nothing to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Subcommands of `anser kubernetes`.
#[derive(Debug, clap::Subcommand)]
pub enum KubernetesCommand {
    /// Replace the outdated pods of StatefulSets, one pod and one StatefulSet at a time
    #[command(after_help = "\
Waits until every pod is up to date and ready. Runs in a pod, with its service account.

Example:
  anser kubernetes roll --statefulset shop-east --statefulset shop-west --revision 3f9a01c2")]
    Roll(RollArgs),
    /// Remove the default setting that keeps existing StatefulSets from changing to the strategy OnDelete
    #[command(after_help = "\
Restarts no pod, and skips StatefulSets that do not exist. Runs in a pod, with its service account.

Example:
  anser kubernetes prepare --statefulset shop-east --statefulset shop-west")]
    Prepare(SetArgs),
    /// Take the pods of unlisted members out of the clients' Service, then run `anser cluster reconcile`
    #[command(after_help = "\
Sets the label anser/serves-clients, which the Service selects: to true on the listed nodes' pods, and
to false on the pods of the members to decommission. Runs in a pod, with its service account.

Example:
  anser kubernetes decommission --endpoint-delay 10s --only remove --allow-remove \\
    --member shop-0=shop-0.shop:7400 --member shop-1=shop-1.shop:7400 --member shop-2=shop-2.shop:7400")]
    Decommission(Box<DecommissionArgs>),
}

/// The arguments that select StatefulSets.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// Name of a StatefulSet in the pod's namespace; repeat for each data centre
    #[arg(long = "statefulset", value_name = "NAME", required = true, value_parser = name)]
    names: Vec<String>,
    #[command(flatten)]
    account: AccountArgs,
}

/// Arguments of `anser kubernetes roll`.
#[derive(Debug, clap::Args)]
pub struct RollArgs {
    #[command(flatten)]
    sets: SetArgs,
    /// Act only while every StatefulSet has this value in its annotation anser/revision
    #[arg(long)]
    revision: String,
    /// Keep running, and also apply later changes, such as `kubectl rollout restart`
    #[arg(long)]
    watch: bool,
}

fn name(text: &str) -> Result<String, String> {
    crate::cluster::change::node(text).map(String::from)
}

impl KubernetesCommand {
    pub async fn run(self) -> Result<(), Failure> {
        // The first process of a container ignores SIGTERM unless it handles it.
        let result = match self {
            KubernetesCommand::Roll(args) => interruptible(async { Ok(args.roll().await?) }).await,
            KubernetesCommand::Prepare(args) => interruptible(async { Ok(args.prepare().await?) }).await,
            KubernetesCommand::Decommission(args) => args.run().await,
        };
        result.map_err(|failure| failure.at("kubernetes"))
    }
}

impl SetArgs {
    /// The API server adds `rollingUpdate` by default and rejects it beside `OnDelete`. Server-side apply
    /// cannot remove it, since no one owns it.
    async fn prepare(&self) -> Result<()> {
        let api = Api::in_cluster(&self.account)?;
        let patch = json!({ "spec": { "updateStrategy": { "rollingUpdate": null } } });
        for name in &self.names {
            let response = api.request("PATCH", &api.stateful_set(name), Some(&patch)).await?;
            if !response.is_not_found() {
                response.success()?;
                output::line(&format!("prepared {name}"))?;
            }
        }
        Ok(())
    }
}

impl RollArgs {
    async fn roll(&self) -> Result<()> {
        let api = Api::in_cluster(&self.sets.account)?;
        let mut last_line = String::new();
        loop {
            let progress = self.step(&api).await.unwrap_or_else(|why| Some(format!("waiting: {why:#}")));
            let is_complete = progress.is_none();
            let line = progress.unwrap_or_else(|| "every pod is up to date and ready".to_owned());
            if line != last_line {
                output::note(&line);
                last_line = line;
            }
            if is_complete && !self.watch {
                return Ok(());
            }
            tokio::time::sleep(if is_complete { IDLE_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Stops at most one pod. Returns a line for the log, or `None` if the rollout is complete.
    async fn step(&self, api: &Api) -> Result<Option<String>> {
        let mut sets: Vec<StatefulSet> = Vec::new();
        for name in &self.sets.names {
            sets.push(api.get(&api.stateful_set(name)).await?);
        }
        if sets.iter().all(|set| set.is_at(&self.revision) && set.is_complete()) {
            return Ok(None);
        }
        let mut pods: Vec<Pod> = Vec::new();
        for set in &sets {
            let list: PodList = api.get(&format!("{}?labelSelector={}", api.pods(), set.selector())).await?;
            pods.extend(list.items);
        }
        let line = match choose(&self.revision, &sets, &pods) {
            RolloutChoice::Wait(reason) => format!("waiting: {reason}"),
            RolloutChoice::Evict(pod) => {
                evict(api, pod).await?;
                format!("replacing {}", pod.metadata.name)
            }
            RolloutChoice::Delete(pod) => {
                delete(api, pod).await?;
                format!("replacing {}, which is not ready", pod.metadata.name)
            }
        };
        Ok(Some(line))
    }
}

/// Stops a pod, unless the disruption budget is spent, for example by a concurrent drain.
async fn evict(api: &Api, pod: &Pod) -> Result<()> {
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": { "name": pod.metadata.name },
        "deleteOptions": { "preconditions": { "uid": pod.metadata.uid } },
    });
    let path = format!("{}/{}/eviction", api.pods(), pod.metadata.name);
    api.request("POST", &path, Some(&eviction)).await?.success().map(drop)
}

/// Stops a pod regardless of the disruption budget, unless it has changed, for example by becoming ready.
async fn delete(api: &Api, pod: &Pod) -> Result<()> {
    let options = json!({
        "apiVersion": "v1",
        "kind": "DeleteOptions",
        "preconditions": { "uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version },
    });
    let path = format!("{}/{}", api.pods(), pod.metadata.name);
    api.request("DELETE", &path, Some(&options)).await?.success().map(drop)
}
