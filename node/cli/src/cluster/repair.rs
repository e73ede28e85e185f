//! `anser repair`: runs anti-entropy on all nodes and waits for it to finish.

use crate::ClientArgs;
use crate::failure::{Failure, FailureKind};
use crate::output::{self, name_of, progress};
use anser_client::{Client, ClusterReply, KeyspaceName, Repair, RepairError};
use anser_model::NodeId;
use serde::Serialize;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A repair that makes no progress for this long ends, if a hole is stuck.
const STANDSTILL: Duration = Duration::from_secs(10);
/// How long a finished repair waits for the holes that are being filled.
const FILL_WAIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `anser repair`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Anti-entropy runs continuously in the background. This command starts a full pass now, and waits
until the replicas are in sync. It exits with status 3 if a full disk prevents that, or if a replica
still refuses damaged keys.

Examples:
  anser repair
  anser repair default --json | jq .repaired")]
pub struct RepairArgs {
    /// Repair only this keyspace
    #[arg(value_name = "KEYSPACE", value_parser = crate::parse::keyspace)]
    keyspace: Option<KeyspaceName>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Output of `repair --json`.
#[derive(Debug, Serialize)]
struct RepairJson<'a> {
    compared: u64,
    repaired: u64,
    bytes: u64,
    seconds: f64,
    away: &'a [String],
    full: &'a [String],
    /// The members that still have open holes.
    damaged: &'a [String],
}

impl RepairArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let started = Instant::now();
        let bar = progress::bar("repairing", None, false);
        let show = |repair: &Repair| {
            bar.set_position(repair.repaired);
            bar.set_message(format!("keys, {} pairs of nodes left", repair.left));
        };
        let repair = async |client: &Client| {
            let cluster = client.cluster().await?;
            let watch = HoleWatch { client, cluster: &cluster, keyspace: self.keyspace.as_ref() };
            let outcome = Box::pin(run_pass(watch, show)).await;
            Ok((cluster, outcome))
        };
        let done = self.client.run(repair).await.map_err(|failure| failure.at("repair"));
        bar.finish_and_clear();
        let (cluster, repair) = done?;
        let (repair, damaged) = repair.map_err(|error| {
            let hint = match error {
                RepairError::OldMembers => "; `anser cluster status` lists them",
                _ => "",
            };
            let kind =
                if error == RepairError::NotAllowed { FailureKind::NotAllowed } else { FailureKind::Usage };
            Failure::new(kind, format!("{error}{hint}")).at("repair")
        })?;
        let seconds = started.elapsed().as_secs_f64();
        let names = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| name_of(&cluster, node)).collect();
        let away: Vec<String> = names(&repair.away);
        let full: Vec<String> = names(&repair.full);
        let damaged: Vec<String> = names(&damaged);
        if self.client.json {
            let Repair { compared, repaired, bytes, .. } = repair;
            output::json(&RepairJson {
                compared,
                repaired,
                bytes,
                seconds,
                away: &away,
                full: &full,
                damaged: &damaged,
            })?;
        } else {
            output::line(&text(&cluster, &repair, seconds, !damaged.is_empty()))?;
        }
        if !away.is_empty() && !self.client.json {
            output::note(&format!(
                "skipped because they are down: {}; anti-entropy repairs them when they return",
                away.join(", ")
            ));
        }
        let line = if !full.is_empty() {
            format!(
                "the disk of {} is full; free some space, and anti-entropy completes the repair",
                full.join(", ")
            )
        } else if !damaged.is_empty() {
            format!(
                "damaged keys remain on {}; `anser cluster status` shows what they wait for",
                damaged.join(", ")
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(FailureKind::Unavailable, line).at("repair"))
    }
}

/// Runs the repair. Also returns the members whose holes keep it incomplete.
async fn run_pass(
    watch: HoleWatch<'_>,
    show: impl Fn(&Repair),
) -> Result<(Repair, BTreeSet<NodeId>), RepairError> {
    let latest = RefCell::new(Repair::default());
    let on_progress = |repair: &Repair| {
        show(repair);
        latest.replace(repair.clone());
    };
    let repair = tokio::select! {
        repair = watch.client.repair(watch.keyspace, on_progress) => repair?,
        damaged = watch.until_blocked(&latest) => return Ok((latest.take(), damaged)),
    };
    Ok((repair, watch.until_filled().await))
}

fn text(cluster: &ClusterReply, repair: &Repair, seconds: f64, has_holes: bool) -> String {
    if repair.compared == 0 && !repair.away.is_empty() {
        return "no replicas could be compared".to_owned();
    }
    let found = match repair.repaired {
        0 if has_holes => "some lack damaged keys".to_owned(),
        0 => "all were in sync".to_owned(),
        keys => format!("repaired {keys} keys ({} bytes)", repair.bytes),
    };
    format!(
        "compared the replicas of {} partitions in {seconds:.1} s ({} comparisons): {found}",
        cluster.partitions, repair.compared
    )
}

/// Watches the holes in the keyspaces that are repaired. Anti-entropy cannot: the Merkle tree of a hole still
/// includes the lost keys, so it either matches the other replicas, or is retried until the hole is filled.
struct HoleWatch<'a> {
    client: &'a Client,
    cluster: &'a ClusterReply,
    keyspace: Option<&'a KeyspaceName>,
}

impl HoleWatch<'_> {
    /// Returns the members with holes, once the repair stands still beside a stuck hole.
    async fn until_blocked(&self, latest: &RefCell<Repair>) -> BTreeSet<NodeId> {
        let progress = || (latest.borrow().left, latest.borrow().repaired);
        loop {
            let before = progress();
            tokio::time::sleep(STANDSTILL).await;
            let holes = self.client.open_holes(self.cluster, self.keyspace).await;
            if holes.is_stuck && progress() == before {
                return holes.members;
            }
        }
    }

    /// Waits while the holes are being filled. Returns the members that still have some.
    async fn until_filled(&self) -> BTreeSet<NodeId> {
        let started = Instant::now();
        loop {
            let holes = self.client.open_holes(self.cluster, self.keyspace).await;
            if holes.members.is_empty() || holes.is_stuck || started.elapsed() >= FILL_WAIT {
                return holes.members;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
