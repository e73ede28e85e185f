//! `anser keyspace alter --replicas`: plans a change of the replication factor, commits it and waits for the
//! replicas to move.
//!
//! Interrupting the command does not stop the moves, and repeating it shows their progress again.

use crate::ClientArgs;
use crate::cluster::plan::{self, Sizes};
use crate::cluster::rebalance;
use crate::definition::KeyspaceSpec;
use crate::failure::Failure;
use crate::output::warnings::{self, PauseArgs};
use crate::output::{self, json::Explained};
use crate::ring_error::explain;
use anser_client::keyspaces::{Properties, ReplicationPlan};
use anser_client::ring::Ring;
use anser_client::{Client, KeyspaceName, RingError};
use serde_json::{Value, json};
use std::time::Instant;

/// The options of `keyspace alter` that apply to `--replicas`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct ReplicationArgs {
    /// Show what --replicas would move, and change nothing
    #[arg(long, requires = "replicas")]
    plan: bool,
    /// Allow --replicas to lower the replication factor in a data centre
    #[arg(long, requires = "replicas")]
    fewer_replicas: bool,
    /// Return once the change is committed, without waiting for the replicas to move
    #[arg(long, requires = "replicas")]
    no_wait: bool,
    #[command(flatten)]
    pause: PauseArgs,
}

/// The command's result, in both output formats.
struct Report {
    document: Value,
    text: String,
}

impl ReplicationArgs {
    pub async fn run(
        self,
        args: &ClientArgs,
        name: &KeyspaceName,
        properties: Properties,
    ) -> Result<(), Failure> {
        let run = async |client: &Client, _: &_| {
            let ring = explain(client, client.ring().await).await?;
            let stored = explain(client, client.stored().await).await?;
            let plan = ring.plan_replication(name, &properties, self.fewer_replicas, &stored);
            let plan = explain(client, plan.map_err(RingError::Refused)).await?;
            match self.plan {
                true => Ok(preview(&plan)),
                false => self.apply(client, &ring, name, properties, &plan).await,
            }
        };
        let report = args.run_as_operator(run).await.map_err(|failure| failure.at("keyspace alter"))?;
        if args.json { output::json(&report.document) } else { output::line(&report.text) }
    }

    async fn apply(
        self,
        client: &Client,
        planned: &Ring,
        name: &KeyspaceName,
        properties: Properties,
        plan: &ReplicationPlan,
    ) -> Result<Report, Failure> {
        if !plan.members.is_empty() {
            output::note(&plan::text(&plan.members, Sizes::UpperBounds));
        }
        self.pause.warn(&plan.warnings).await;
        let started = Instant::now();
        let step = client.alter_replication(planned, name, properties, self.fewer_replicas).await;
        let step = explain(client, step).await?;
        let total = rebalance::ring_from(client, step).await?.moving_in(name);
        if !self.no_wait {
            let left = |ring: &Ring| Some(ring.moving_in(name)).filter(|left| *left > 0);
            rebalance::wait(client, step, total, left).await?;
        }
        let (moved, left) = if self.no_wait { (0, total) } else { (total, 0) };
        let seconds = started.elapsed().as_secs_f64();
        let keyspace = KeyspaceSpec::find(client, name).await?;
        let mut document = keyspace.document();
        let warnings = json!(Explained::all(&plan.warnings));
        let added = [("moved", json!(moved)), ("left", json!(left)), ("seconds", json!(seconds))];
        if let Value::Object(fields) = &mut document {
            let added = added.into_iter().chain([("warnings", warnings)]);
            fields.extend(added.map(|(field, value)| (field.to_owned(), value)));
        }
        if total > 0 {
            output::note(&rebalance::outcome(moved, left, seconds));
        }
        Ok(Report { document, text: keyspace.summary() })
    }
}

fn preview(plan: &ReplicationPlan) -> Report {
    let moves = plan::text(&plan.members, Sizes::UpperBounds);
    let lines: Vec<String> = [moves].into_iter().chain(warnings::lines(&plan.warnings)).collect();
    Report { document: plan::document(&plan.members, &plan.warnings), text: lines.join("\n") }
}
