//! Commits a topology change and waits for the rebalancing that follows.
//!
//! The change takes effect atomically, and replicas then move while clients read and write. Interrupting the
//! command does not stop the rebalancing.

use super::change::{self, ChangeRequest};
use super::new_node::{self, NewNode};
use super::{blockers, failover_advice};
use crate::ClientArgs;
use crate::failure::{Failure, FailureKind};
use crate::output::json::Explained;
use crate::output::warnings::PauseArgs;
use crate::output::{self, progress};
use crate::ring_error::explain;
use anser_client::keyspaces::ChangeError;
use anser_client::ring::{MemberChange, NodeName, Ring, Warning};
use anser_client::{Client, ClusterReply, HostProfile, RingError};
use anser_model::backoff;
use serde::Serialize;
use std::time::{Duration, Instant};

/// Interval at which the ring is polled for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// While no replica moves, the cause is diagnosed at this interval.
const DIAGNOSE_INTERVAL: Duration = Duration::from_secs(5);
/// A stall without a known cause is reported after this long.
const STALL_REPORT_AFTER: Duration = Duration::from_secs(20);
/// How long to retry while no node is reachable.
const UNREACHABLE_MAX: Duration = Duration::from_secs(30);
/// How often a plain change is planned again because another change was decided first.
const REPLANS_MAX: u32 = 32;
/// The pause before that is random, up to a limit that doubles from the first value to the second.
const REPLAN_PAUSE_MS: u64 = 50;
const REPLAN_PAUSE_MS_MAX: u64 = 1000;

/// Options common to all topology changes.
#[derive(Debug, clap::Args)]
pub struct RebalanceArgs {
    /// Return once the change is committed, without waiting for rebalancing
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    pause: PauseArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// The result of a topology change, as printed with `--json`.
#[derive(Debug, Serialize)]
pub struct RebalanceJson {
    /// Partition replicas that have moved.
    pub moved: usize,
    /// Partition replicas that have yet to move.
    pub left: usize,
    /// Time since the change was submitted.
    pub seconds: f64,
    /// The warnings that preceded the change.
    pub warnings: Vec<Explained<Warning>>,
    /// A ring version that includes the change.
    #[serde(skip)]
    pub step: u64,
}

impl RebalanceArgs {
    /// Applies the changes and prints the result. `name` is the command's name, for error messages.
    pub async fn run(
        self,
        name: &str,
        requests: &[ChangeRequest],
        fewer_replicas: bool,
    ) -> Result<(), Failure> {
        let change = async |client: &Client, profile: &HostProfile| {
            change(client, profile, requests, fewer_replicas, self.no_wait, self.pause).await
        };
        let done = self.client.run_as_operator(change).await.map_err(|failure| failure.at(name))?;
        if self.client.json {
            return output::json(&done);
        }
        let RebalanceJson { moved, left, seconds, .. } = done;
        output::line(&outcome(moved, left, seconds))
    }
}

/// The last line of a command that moves replicas.
pub fn outcome(moved: usize, left: usize, seconds: f64) -> String {
    match (moved, left) {
        (0, 0) => "done; no replicas had to move".to_owned(),
        (_, 0) => format!("moved {moved} partition replicas in {seconds:.1} s"),
        (_, left) => {
            format!("{left} partition replicas are moving; follow the progress with `anser cluster ring`")
        }
    }
}

/// The ring changes that fulfil an operator's requests, as of one ring.
struct Plan {
    ring: Ring,
    cluster: ClusterReply,
    changes: Vec<(NodeName, MemberChange)>,
    fewer_replicas: bool,
    new_nodes: Vec<NewNode>,
    warnings: Vec<Warning>,
}

impl Plan {
    async fn new(
        client: &Client,
        profile: &HostProfile,
        requests: &[ChangeRequest],
        fewer_replicas: bool,
    ) -> Result<Plan, Failure> {
        let ring = explain(client, client.ring().await).await?;
        let cluster = client.cluster().await?;
        let (changes, new_nodes) = change::resolve(profile, &cluster, requests).await?;
        // If the change is invalid, let the cluster refuse it: it may report a more fundamental reason.
        let warnings = ring.warnings(&changes, fewer_replicas).unwrap_or_default();
        Ok(Plan { ring, cluster, changes, fewer_replicas, new_nodes, warnings })
    }

    /// Returns a ring version that includes the changes.
    async fn commit(&self, client: &Client) -> Result<u64, RingError> {
        if self.changes.is_empty() {
            return Ok(self.ring.step());
        }
        client.commit_member_changes(&self.ring, self.changes.clone(), self.fewer_replicas).await
    }
}

/// Whether the requests mean the same after another change of the ring: they only join and decommission
/// nodes, and accept no loss.
fn is_plain(requests: &[ChangeRequest], fewer_replicas: bool) -> bool {
    let is_plain = |request| matches!(request, &ChangeRequest::Join(_) | &ChangeRequest::Remove(_));
    !fewer_replicas && requests.iter().all(is_plain)
}

/// Applies the changes and, unless `no_wait`, waits until rebalancing has finished.
pub async fn change(
    client: &Client,
    profile: &HostProfile,
    requests: &[ChangeRequest],
    fewer_replicas: bool,
    no_wait: bool,
    pause: PauseArgs,
) -> Result<RebalanceJson, Failure> {
    let mut plan = Plan::new(client, profile, requests, fewer_replicas).await?;
    let warnings = plan.warnings.clone();
    pause.warn(&warnings).await;
    if pause.pauses() && !warnings.is_empty() {
        // A dead node may have returned during the pause.
        change::check_removals(&client.cluster().await?, &plan.changes)?;
    }
    let started = Instant::now();
    let mut result = plan.commit(client).await;
    for attempt in 0..REPLANS_MAX {
        if result != Err(RingError::Refused(ChangeError::Outdated)) || !is_plain(requests, fewer_replicas) {
            break;
        }
        let pause_ms = backoff(REPLAN_PAUSE_MS, REPLAN_PAUSE_MS_MAX, attempt);
        tokio::time::sleep(Duration::from_millis(fastrand::u64(..=pause_ms))).await;
        plan = Plan::new(client, profile, requests, fewer_replicas).await?;
        if !plan.warnings.iter().all(|warning| warnings.contains(warning)) {
            // The operator has not seen these consequences.
            break;
        }
        result = plan.commit(client).await;
    }
    let ring_version = explain(client, result).await?;
    let planned = plan.ring.moving_after(&plan.changes, fewer_replicas).unwrap_or_default();
    let Plan { mut cluster, changes, new_nodes, .. } = plan;
    // A replacement may have the address of the dead node, and must not be introduced to it.
    cluster.members.retain(|member| !changes.contains(&(member.name.clone(), MemberChange::RemoveDead)));
    for joining in &new_nodes {
        joining.introduce(&cluster).await?;
    }
    let wider_client = new_node::client_including(profile, &new_nodes).await;
    let client = wider_client.as_ref().unwrap_or(client);
    let moving = ring_from(client, ring_version).await?.moving();
    // Some replicas may have moved since the commit.
    let total = moving.max(planned);
    if !new_nodes.is_empty() {
        // Before the wait, since the new replicas count towards quorums as soon as they serve.
        failover_advice::print_for(client).await;
    }
    if !no_wait {
        wait(client, ring_version, total, |ring| (!ring.is_settled()).then(|| ring.moving())).await?;
    }
    let left = if no_wait { moving } else { 0 };
    if let Some(wider_client) = wider_client {
        wider_client.close().await;
    }
    let seconds = started.elapsed().as_secs_f64();
    Ok(RebalanceJson {
        moved: total - left,
        left,
        seconds,
        warnings: Explained::all(&warnings),
        step: ring_version,
    })
}

/// Fetches a ring of at least version `step` from any node, retrying while no such node is reachable.
pub async fn ring_from(client: &Client, step: u64) -> Result<Ring, Failure> {
    let started = Instant::now();
    loop {
        let ring = client.ring().await;
        match ring.and_then(|ring| if ring.step() < step { Err(RingError::Unreachable) } else { Ok(ring) }) {
            Ok(ring) => return Ok(ring),
            Err(RingError::Unreachable) if started.elapsed() < UNREACHABLE_MAX => {
                tokio::time::sleep(POLL_INTERVAL).await
            }
            Err(error) => {
                let line = format!(
                    "{error}; the change is committed, and rebalancing continues without this command"
                );
                return Err(Failure::new(FailureKind::Unreachable, line));
            }
        }
    }
}

/// Shows the progress of `total` moves, until `left` returns `None` for a ring of at least version `step`.
pub async fn wait(
    client: &Client,
    step: u64,
    total: usize,
    left: impl Fn(&Ring) -> Option<usize>,
) -> Result<(), Failure> {
    let bar = progress::bar("rebalancing", Some(u64::try_from(total).unwrap_or(u64::MAX)), false);
    let mut last = total;
    let mut moved_at = Instant::now();
    let mut checked_at = Instant::now();
    let mut reported = Vec::new();
    loop {
        let now = ring_from(client, step).await?;
        let Some(left) = left(&now) else {
            bar.finish_and_clear();
            return Ok(());
        };
        bar.set_position(u64::try_from(total.saturating_sub(left)).unwrap_or(u64::MAX));
        if left != last {
            last = left;
            moved_at = Instant::now();
            checked_at = Instant::now();
        } else if checked_at.elapsed() > DIAGNOSE_INTERVAL {
            let reasons = stall_reasons(client, &now, moved_at.elapsed()).await;
            if !reasons.is_empty() && reasons != reported {
                bar.suspend(|| output::note(&reasons.join("\n")));
                reported = reasons;
            }
            checked_at = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The lines to print when no replica has moved for `stalled`.
async fn stall_reasons(client: &Client, ring: &Ring, stalled: Duration) -> Vec<String> {
    let mut reasons = match client.cluster().await {
        Ok(cluster) => blockers::diagnose(client, &cluster, ring).await,
        Err(_) => Vec::new(),
    };
    if !reasons.is_empty() {
        reasons.push("still waiting; Ctrl-C ends this command, and the change stays in effect".to_owned());
    } else if stalled > STALL_REPORT_AFTER {
        reasons.push(format!(
            "no replica has moved for {} s; see `anser cluster status`",
            STALL_REPORT_AFTER.as_secs()
        ));
    }
    reasons
}
