//! Arguments of the commands that change the topology: `join`, and `cluster weight`, `drain`, `keep`,
//! `remove`, `replace` and `apply`.

use super::change::{ChangeRequest, weight};
use super::member_ref::MemberRef;
use super::rebalance::RebalanceArgs;
use crate::failure::Failure;
use anser_client::HostPort;
use anser_client::ring::Weight;

/// Arguments of `anser join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Save any earlier data of the node with `anser store salvage` first.
The node must be running, with an empty data directory and a certificate from the cluster's CA.
It streams its share of the data from the existing members.

Example:
  anser join 10.0.0.4:7400")]
pub struct JoinArgs {
    /// QUIC address of the new node, as HOST:PORT ([listen] quic in its configuration)
    #[arg(value_name = "ADDRESS")]
    address: HostPort,
    #[command(flatten)]
    options: RebalanceArgs,
}

/// The subcommands of `anser cluster` that change the topology.
#[derive(Debug, clap::Subcommand)]
pub enum TopologyCommand {
    /// Change a node's share of the data
    #[command(after_help = "\
Within a data centre, each node stores a share of the replicas proportional to its weight.

Example:
  anser cluster weight n3 200    n3 stores twice as much as a node of weight 100")]
    Weight {
        /// Name, ID or address of the node
        #[arg(value_name = "NODE")]
        node: MemberRef,
        /// New weight, from 1 to 1000
        #[arg(value_name = "WEIGHT", value_parser = weight)]
        weight: Weight,
        #[command(flatten)]
        options: RebalanceArgs,
    },
    /// Move all data off a node, keeping it as a member
    #[command(after_help = "\
The node transfers all its replicas to other nodes but remains a member. It can then be stopped, but
tombstone GC pauses until it returns or is removed. Draining is not needed before a restart.

Example:
  anser cluster drain n3    undo with: anser cluster keep n3")]
    Drain {
        /// Name, ID or address of the node to drain
        #[arg(value_name = "NODE")]
        node: MemberRef,
        /// Allow the change even if too few nodes remain for the replication factor
        #[arg(long)]
        fewer_replicas: bool,
        #[command(flatten)]
        options: RebalanceArgs,
    },
    /// Revert a drain or an unfinished removal
    #[command(after_help = "\
A drain can be reverted at any time, a removal only until it has finished.

Example:
  anser cluster keep n3")]
    Keep {
        /// Name, ID or address of the node to keep
        #[arg(value_name = "NODE")]
        node: MemberRef,
        #[command(flatten)]
        options: RebalanceArgs,
    },
    /// Decommission a node, or remove a dead one
    #[command(after_help = "\
The node transfers its replicas and then leaves the cluster. It cannot rejoin with the same key.
--dead loses any writes that only dead members have. Check first with `anser cluster plan`.

Examples:
  anser cluster remove n3           decommission n3; stop it when the command has finished
  anser cluster remove n3 --dead    n3 is permanently lost; re-replicate from the other nodes")]
    Remove {
        /// Name, ID or address of the node to remove
        #[arg(value_name = "NODE")]
        node: MemberRef,
        /// The node is permanently lost; remove it without waiting for its data
        #[arg(long)]
        dead: bool,
        /// Allow the change even if too few nodes remain for the replication factor
        #[arg(long)]
        fewer_replicas: bool,
        #[command(flatten)]
        options: RebalanceArgs,
    },
    /// Replace a node with a new one
    #[command(after_help = "\
Adds the new node, as `anser join` does, and removes the old node in the same change.
With --dead, the new node may reuse the old node's name and address.
--dead loses any writes that only dead members have. Check first with `anser cluster plan`.

Examples:
  anser cluster replace n3 10.0.0.4:7400
  anser cluster replace n3 10.0.0.4:7400 --dead    n3 is permanently lost")]
    Replace {
        /// Name, ID or address of the node to replace
        #[arg(value_name = "OLD")]
        old: MemberRef,
        /// QUIC address of the replacement node, as HOST:PORT
        #[arg(value_name = "ADDRESS")]
        new: HostPort,
        /// The old node is permanently lost; remove it without waiting for its data
        #[arg(long)]
        dead: bool,
        #[command(flatten)]
        options: RebalanceArgs,
    },
    /// Apply several topology changes atomically
    #[command(after_help = "\
Changes: join=HOST:PORT, weight=NODE:WEIGHT, drain=NODE, keep=NODE, remove=NODE, remove-dead=NODE.
NODE is a name, ID or address.
They are applied atomically, so data moves only once. If one is invalid, none is applied.
remove-dead loses any writes that only dead members have. Check first with `anser cluster plan`.

Example:
  anser cluster apply remove=n2 weight=n3:200")]
    Apply {
        /// Changes to apply
        #[arg(value_name = "CHANGE", required = true)]
        changes: Vec<ChangeRequest>,
        /// Allow the change even if too few nodes remain for the replication factor
        #[arg(long)]
        fewer_replicas: bool,
        #[command(flatten)]
        options: RebalanceArgs,
    },
}

impl JoinArgs {
    pub async fn run(self) -> Result<(), Failure> {
        self.options.run("join", &[ChangeRequest::Join(self.address)], false).await
    }
}

impl TopologyCommand {
    pub async fn run(self) -> Result<(), Failure> {
        let removal =
            |node, dead| if dead { ChangeRequest::RemoveDead(node) } else { ChangeRequest::Remove(node) };
        match self {
            Self::Weight { node, weight, options } => {
                options.run("cluster weight", &[ChangeRequest::Weight(node, weight)], false).await
            }
            Self::Drain { node, fewer_replicas, options } => {
                options.run("cluster drain", &[ChangeRequest::Drain(node)], fewer_replicas).await
            }
            Self::Keep { node, options } => {
                options.run("cluster keep", &[ChangeRequest::Keep(node)], false).await
            }
            Self::Remove { node, dead, fewer_replicas, options } => {
                options.run("cluster remove", &[removal(node, dead)], fewer_replicas).await
            }
            Self::Replace { old, new, dead, options } => {
                options.run("cluster replace", &[ChangeRequest::Join(new), removal(old, dead)], false).await
            }
            Self::Apply { changes, fewer_replicas, options } => {
                options.run("cluster apply", &changes, fewer_replicas).await
            }
        }
    }
}
