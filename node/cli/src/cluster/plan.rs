//! `anser cluster plan`: shows how much data a topology change would move, without applying it.

use super::change::{self, ChangeRequest};
use crate::ClientArgs;
use crate::failure::Failure;
use crate::output::json::Explained;
use crate::output::{self, warnings};
use crate::ring_error::explain;
use anser_client::ring::{NodeName, Warning};
use anser_client::{Client, HostProfile, PlannedMember, RingError};
use anser_node::config::ByteSize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Not a warning, since it holds for every removal: the ring does not know the levels of single requests.
const LOW_LEVELS_NOTE: &str = "note: in available keyspaces, recent writes at levels below a quorum, such as \
    one or local_one, may be only on a dead member, and are then lost with it";

/// Arguments of `anser cluster plan`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Takes the same changes as `anser cluster apply`, but does not apply them. Warns if a keyspace would
lose its last replicas, if recent writes may be lost with dead members, or if a new data centre would
be created.

Example:
  anser cluster plan remove=n2 weight=n3:200")]
pub struct PlanArgs {
    /// Changes to preview
    #[arg(value_name = "CHANGE", required = true)]
    changes: Vec<ChangeRequest>,
    /// Allow the change even if too few nodes remain for the replication factor
    #[arg(long)]
    fewer_replicas: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The planned transfers of each node.
type Planned = BTreeMap<NodeName, PlannedMember>;

/// The meaning of a plan's byte counts.
#[derive(Clone, Copy, Debug)]
pub enum Sizes {
    Estimates,
    /// Estimates that may include the data of unaffected keyspaces.
    UpperBounds,
}

impl PlanArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let (planned, warnings) = self.plan().await.map_err(|failure| failure.at("cluster plan"))?;
        let note = self.has_unwarned_removal(&warnings).then_some(LOW_LEVELS_NOTE);
        if self.client.json {
            note.into_iter().for_each(output::note);
            return output::json(&document(&planned, &warnings));
        }
        output::line(&text(&planned, Sizes::Estimates))?;
        warnings::lines(&warnings).try_for_each(|line| output::line(&line))?;
        note.into_iter().try_for_each(output::line)
    }

    /// Whether a dead member is removed without a warning about its recent writes.
    fn has_unwarned_removal(&self, warnings: &[Warning]) -> bool {
        self.changes.iter().any(|change| matches!(change, ChangeRequest::RemoveDead(_)))
            && !warnings.iter().any(|warning| matches!(warning, Warning::RecentWritesAtRisk { .. }))
    }

    async fn plan(&self) -> Result<(Planned, Vec<Warning>), Failure> {
        let plan = async |client: &Client, profile: &HostProfile| {
            preview(client, profile, &self.changes, self.fewer_replicas).await
        };
        self.client.run_as_operator(plan).await
    }
}

/// The transfers that the requests would cause, and their warnings.
pub(super) async fn preview(
    client: &Client,
    profile: &HostProfile,
    requests: &[ChangeRequest],
    fewer_replicas: bool,
) -> Result<(Planned, Vec<Warning>), Failure> {
    let (changes, _) = change::resolve(profile, &client.cluster().await?, requests).await?;
    let planned = async {
        let ring = client.ring().await?;
        let stored = client.stored().await?;
        let warnings = ring.warnings(&changes, fewer_replicas).map_err(RingError::Refused)?;
        let planned = ring.plan(changes, fewer_replicas, &stored).map_err(RingError::Refused)?;
        Ok((planned, warnings))
    };
    explain(client, planned.await).await
}

pub fn document(planned: &Planned, warnings: &[Warning]) -> Value {
    let member = |(name, member): (&NodeName, &PlannedMember)| {
        (name.to_string(), json!({ "takes": member.takes, "gives": member.gives, "bytes": member.bytes }))
    };
    let copies: usize = planned.values().map(|member| member.takes).sum();
    let bytes: u64 = planned.values().map(|member| member.bytes).sum();
    json!({
        "copies": copies,
        "bytes": bytes,
        "warnings": Explained::all(warnings),
        "members": planned.iter().map(member).collect::<serde_json::Map<String, Value>>(),
    })
}

pub fn text(planned: &Planned, sizes: Sizes) -> String {
    if planned.is_empty() {
        return "no replicas would move".to_owned();
    }
    let about = match sizes {
        Sizes::Estimates => "about",
        Sizes::UpperBounds => "up to about",
    };
    let width = planned.keys().map(|name| name.as_str().len()).max().unwrap_or(0);
    let line = |(name, member): (&NodeName, &PlannedMember)| {
        let name = name.as_str();
        let PlannedMember { takes, gives, bytes, .. } = member;
        match (takes, gives) {
            (0, gives) => format!("{name:width$}  gives up {gives} partition replicas"),
            (takes, 0) => {
                format!("{name:width$}  receives {takes} partition replicas ({about} {})", ByteSize(*bytes))
            }
            (takes, gives) => {
                format!(
                    "{name:width$}  receives {takes} partition replicas ({about} {}) and gives up {gives}",
                    ByteSize(*bytes)
                )
            }
        }
    };
    planned.iter().map(line).collect::<Vec<_>>().join("\n")
}
