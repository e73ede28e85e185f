//! Commands that create, inspect and change a cluster: `init`, `join`, `repair` and `cluster ...`.

mod accept_loss;
mod blockers;
pub mod change;
pub mod data_centres;
pub mod failover_advice;
pub mod init;
pub mod members;
mod new_node;
pub mod plan;
pub mod rebalance;
mod reconcile;
pub mod repair;
mod ring;
mod status;

use crate::failure::{Failure, FailureKind};
use anser_client::keyspaces::ChangeError;
use anser_client::{Client, ClusterReply, RingError};
use anser_model::NodeId;

/// Subcommands of `anser cluster`.
#[derive(Debug, clap::Subcommand)]
pub enum ClusterCommand {
    /// Show the members and their liveness
    Status(status::StatusArgs),
    /// Show replica ownership and rebalancing progress
    Ring(ring::RingArgs),
    #[command(flatten)]
    Topology(members::TopologyCommand),
    /// Make the members equal a list: initialize, join and decommission as needed
    Reconcile(reconcile::ReconcileArgs),
    /// Preview how much data topology changes would move
    Plan(plan::PlanArgs),
    /// Resume service after losing too many replicas or voters
    AcceptLoss(accept_loss::AcceptLossArgs),
}

impl ClusterCommand {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            ClusterCommand::Status(args) => args.run().await,
            ClusterCommand::Ring(args) => args.run().await,
            ClusterCommand::Topology(command) => command.run().await,
            ClusterCommand::Reconcile(args) => args.run().await,
            ClusterCommand::Plan(args) => args.run().await,
            ClusterCommand::AcceptLoss(args) => args.run().await,
        }
    }
}

/// A member's name, or the short ID of a node that is no longer a member.
pub fn name_of(cluster: &ClusterReply, node: &NodeId) -> String {
    let member = cluster.members.iter().find(|member| member.node == *node);
    member.map_or_else(|| node.short(), |member| member.name.to_string())
}

/// Converts the error of a ring operation. If older members block the operation, looks up their names.
pub async fn explain<T>(client: &Client, result: Result<T, RingError>) -> Result<T, Failure> {
    let error = match result {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    let kind = match &error {
        RingError::Refused(ChangeError::KeyspaceExists(_) | ChangeError::Outdated) => FailureKind::Conflict,
        RingError::Refused(_) => FailureKind::Usage,
        RingError::Unavailable { .. } => FailureKind::Unavailable,
        RingError::NotAllowed => FailureKind::NotAllowed,
        RingError::Unreachable => FailureKind::Unreachable,
        // A node has seen every member run its release, but has not saved that yet.
        RingError::OldMembers(old) if old.is_empty() => {
            let line = "the cluster is still raising its protocol version; nothing changed; try again";
            return Err(Failure::new(FailureKind::Unavailable, line));
        }
        RingError::OldMembers(old) => {
            let Ok(cluster) = client.cluster().await else {
                return Err(Failure::new(FailureKind::Unavailable, error));
            };
            let names: Vec<String> = old.iter().map(|node| name_of(&cluster, node)).collect();
            let line = format!(
                "some members run an older release that does not support this, or have been down since the \
                 upgrade: {}; upgrade or start them, and try again",
                names.join(", ")
            );
            return Err(Failure::new(FailureKind::Unavailable, line));
        }
        _ => FailureKind::Unknown,
    };
    Err(Failure::new(kind, error))
}
