//! `anser repair`: runs anti-entropy on all nodes and waits for it to finish.

use crate::ClientArgs;
use crate::failure::{Failure, FailureKind};
use crate::output::{self, name_of, progress};
use anser_client::{Client, ClusterReply, KeyspaceName, Repair, RepairError};
use anser_model::NodeId;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Instant;

/// Arguments of `anser repair`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Anti-entropy runs continuously in the background. This command starts a full pass now, and waits
until the replicas are in sync.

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
            Ok((client.cluster().await?, client.repair(self.keyspace.as_ref(), show).await))
        };
        let done = self.client.run(repair).await.map_err(|failure| failure.at("repair"));
        bar.finish_and_clear();
        let (cluster, repair) = done?;
        let repair = repair.map_err(|error| {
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
        if self.client.json {
            let Repair { compared, repaired, bytes, .. } = repair;
            output::json(&RepairJson { compared, repaired, bytes, seconds, away: &away, full: &full })?;
        } else {
            output::line(&text(&cluster, &repair, seconds))?;
        }
        if !away.is_empty() && !self.client.json {
            output::note(&format!(
                "skipped because they are down: {}; anti-entropy repairs them when they return",
                away.join(", ")
            ));
        }
        if full.is_empty() {
            return Ok(());
        }
        let line = format!(
            "the disk of {} is full; free some space, and anti-entropy completes the repair",
            full.join(", ")
        );
        Err(Failure::new(FailureKind::Unavailable, line).at("repair"))
    }
}

fn text(cluster: &ClusterReply, repair: &Repair, seconds: f64) -> String {
    if repair.compared == 0 && !repair.away.is_empty() {
        return "no replicas could be compared".to_owned();
    }
    let found = match repair.repaired {
        0 => "all were in sync".to_owned(),
        keys => format!("repaired {keys} keys ({} bytes)", repair.bytes),
    };
    format!(
        "compared the replicas of {} partitions in {seconds:.1} s ({} comparisons): {found}",
        cluster.partitions, repair.compared
    )
}
