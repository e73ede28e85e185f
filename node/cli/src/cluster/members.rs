//! The commands that change who the members are, and who shall hold how much: `join`, `cluster weight`, `drain`, `keep`, `remove`, `replace`
//! and `apply`.

use super::change::{Wish, node, weight};
use super::rebalance::MovingArgs;
use crate::failure::Failure;
use anser_client::HostPort;
use anser_client::ring::{NodeName, Weight};

/// `anser join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The node runs with an empty data folder and a certificate of the cluster's authority. It takes its share of the copies from the others.

Example:
  anser join 10.0.0.4:7400")]
pub struct JoinArgs {
    /// Where the node listens, as [listen] quic says
    #[arg(value_name = "ADDRESS")]
    address: HostPort,
    #[command(flatten)]
    moving: MovingArgs,
}

/// `anser cluster weight`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A node holds a share by its weight, beside the others of its data centre.

Example:
  anser cluster weight n3 200    it holds twice as much as one of weight 100")]
pub struct WeightArgs {
    /// Which node
    #[arg(value_name = "NODE", value_parser = node)]
    node: NodeName,
    /// 1 to 1000
    #[arg(value_name = "WEIGHT", value_parser = weight)]
    weight: Weight,
    #[command(flatten)]
    moving: MovingArgs,
}

/// `anser cluster drain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The node gives its copies to the others, and stays a member: stop it then for as long as you like.

Example:
  anser cluster drain n3    and back: anser cluster keep n3")]
pub struct DrainArgs {
    /// Which node
    #[arg(value_name = "NODE", value_parser = node)]
    node: NodeName,
    /// Accept that keys have fewer replicas, where too few nodes are left
    #[arg(long)]
    fewer_replicas: bool,
    #[command(flatten)]
    moving: MovingArgs,
}

/// `anser cluster keep`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Takes `cluster drain` back, also before it is done, and `cluster remove` until it is.

Example:
  anser cluster keep n3")]
pub struct KeepArgs {
    /// Which node
    #[arg(value_name = "NODE", value_parser = node)]
    node: NodeName,
    #[command(flatten)]
    moving: MovingArgs,
}

/// `anser cluster remove`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The node gives its copies to the others first, and is no member any more then. It can't come back as who it was.

Examples:
  anser cluster remove n3           stop it once this is done
  anser cluster remove n3 --dead    it is gone for good: the others make new copies at once")]
pub struct RemoveArgs {
    /// Which node
    #[arg(value_name = "NODE", value_parser = node)]
    node: NodeName,
    /// It is dead, and never comes back
    #[arg(long)]
    dead: bool,
    /// Accept that keys have fewer replicas, where too few nodes are left
    #[arg(long)]
    fewer_replicas: bool,
    #[command(flatten)]
    moving: MovingArgs,
}

/// `anser cluster replace`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
One node joins, as by `anser join`, and takes the place of another, which is removed.
With --dead the new node may have the old node's name and address.

Examples:
  anser cluster replace n3 10.0.0.4:7400
  anser cluster replace n3 10.0.0.4:7400 --dead    n3 is gone for good")]
pub struct ReplaceArgs {
    /// Which node goes
    #[arg(value_name = "OLD", value_parser = node)]
    old: NodeName,
    /// Where the one listens that comes
    #[arg(value_name = "ADDRESS")]
    new: HostPort,
    /// The old one is dead, and never comes back
    #[arg(long)]
    dead: bool,
    #[command(flatten)]
    moving: MovingArgs,
}

/// `anser cluster apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Changes: join=HOST:PORT, weight=NODE:WEIGHT, drain=NODE, keep=NODE, remove=NODE, remove-dead=NODE.
All are made at once, so that copies move once; or none, if one can't be.

Example:
  anser cluster apply remove=n2 weight=n3:200")]
pub struct ApplyArgs {
    /// What shall be
    #[arg(value_name = "CHANGE", required = true)]
    changes: Vec<Wish>,
    /// Accept that keys have fewer replicas, where too few nodes are left
    #[arg(long)]
    fewer_replicas: bool,
    #[command(flatten)]
    moving: MovingArgs,
}

impl JoinArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        self.moving.run("join", vec![Wish::Join(self.address)], false).await
    }
}

impl WeightArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        self.moving.run("cluster weight", vec![Wish::Weight(self.node, self.weight)], false).await
    }
}

impl DrainArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        self.moving.run("cluster drain", vec![Wish::Drain(self.node)], self.fewer_replicas).await
    }
}

impl KeepArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        self.moving.run("cluster keep", vec![Wish::Keep(self.node)], false).await
    }
}

fn removed(node: NodeName, dead: bool) -> Wish {
    if dead { Wish::RemoveDead(node) } else { Wish::Remove(node) }
}

impl RemoveArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        let wish = removed(self.node, self.dead);
        self.moving.run("cluster remove", vec![wish], self.fewer_replicas).await
    }
}

impl ReplaceArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        let wishes = vec![Wish::Join(self.new), removed(self.old, self.dead)];
        self.moving.run("cluster replace", wishes, false).await
    }
}

impl ApplyArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        self.moving.run("cluster apply", self.changes, self.fewer_replicas).await
    }
}
