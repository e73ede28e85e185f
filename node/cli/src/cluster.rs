//! Commands that create, inspect and change a cluster: `init`, `join`, `repair` and `cluster ...`.

mod accept_loss;
mod auto_join;
mod blockers;
mod certificates;
pub mod change;
mod data_centres;
mod dead_members;
mod events;
pub mod failover_advice;
pub mod init;
mod maintenance;
mod member_ref;
pub mod members;
mod new_node;
pub mod plan;
pub mod rebalance;
pub mod reconcile;
mod removals;
pub mod repair;
mod ring;
mod risks;
mod status;
mod status_json;
mod top;
mod wan_advice;

use crate::failure::Failure;

/// Subcommands of `anser cluster`.
#[derive(Debug, clap::Subcommand)]
pub enum ClusterCommand {
    /// Show the members and their liveness
    Status(status::StatusArgs),
    /// Show replica ownership and rebalancing progress
    Ring(ring::RingArgs),
    /// Show the latest changes of the cluster, each with its operator or cause
    Events(events::EventsArgs),
    /// Sample the requests, and show the busiest keys, groups and clients
    Top(top::TopArgs),
    /// Pause the automatic replacement and removal of dead members
    Maintenance(maintenance::MaintenanceArgs),
    #[command(flatten)]
    Topology(members::TopologyCommand),
    /// Let nodes with matching names join by themselves
    AutoJoin(auto_join::AutoJoinArgs),
    /// Make the members equal a list: initialize, join and decommission as needed
    Reconcile(reconcile::ReconcileArgs),
    /// Show which CA signed each member's certificate, and which CAs the member trusts
    #[command(after_help = "Example:\n  anser cluster certificates --profile certs/operator.toml")]
    Certificates(certificates::CertificatesArgs),
    /// Make the members renew their certificates at the issuer now
    #[command(after_help = "\
Waits until the members use their new certificates, and trust the issuer's ca.pem. Exits with status 3
unless every live member has renewed. A member that is down counts only if --node names it.

Example:
  anser cluster renew-certificates --profile certs/operator.toml")]
    RenewCertificates(certificates::CertificatesArgs),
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
            ClusterCommand::Events(args) => args.run().await,
            ClusterCommand::Top(args) => args.run().await,
            ClusterCommand::Maintenance(args) => args.run().await,
            ClusterCommand::Topology(command) => command.run().await,
            ClusterCommand::AutoJoin(args) => args.run().await,
            ClusterCommand::Reconcile(args) => args.run().await,
            ClusterCommand::Certificates(args) => args.show().await,
            ClusterCommand::RenewCertificates(args) => args.renew().await,
            ClusterCommand::Plan(args) => args.run().await,
            ClusterCommand::AcceptLoss(args) => args.run().await,
        }
    }
}
