//! A deterministic simulator that runs entire clusters of the production state machines in virtual time.
//!
//! The machines are those of a real node. Everything around them is simulated: time, network, disks, clocks,
//! processes and clients. A run is a pure function of its seed, profile and options. Deliberately absent: the
//! node, its host and QUIC, which have their own tests, and any use of the real clock outside the runner's
//! timing.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // A panic is how the simulator reports a bug.

mod actor;
pub mod args;
mod callers;
mod calls;
mod clients;
mod cluster;
mod disk;
mod faults;
mod gateways;
mod host;
pub mod idle_sync;
mod invariants;
mod job;
mod kernel;
pub mod linearizability;
mod network;
mod node;
mod observers;
mod operator;
mod oracle;
pub mod overload;
mod phases;
mod profile;
mod recorder;
mod rng;
pub mod runner;
pub mod scale;
pub mod scenario;
mod setup;
mod shrink;
mod subscribers;
mod transport;
pub mod twin;
mod workloads;
mod world;

pub use disk::{CrashKeeps, Disk, DiskEffects, DiskRequester, DiskTask, FIRST_SHARD, Health};
pub use phases::{run, situations};
pub use profile::{PROFILES, Profile, profile};
pub use recorder::Violation;
pub use rng::SimRng;
pub use setup::{genesis, roster};
use std::collections::BTreeSet;

/// The settings of one run, in addition to its seed and profile.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    /// Output the event log.
    #[arg(long)]
    pub log: bool,
    /// Skip the fault occurrences with these numbers in the event log.
    #[arg(long, value_name = "N,…", value_parser = args::parse_numbers)]
    #[arg(default_value = "", hide_default_value = true)]
    pub skip: BTreeSet<u64>,
    /// Make disks report syncs without performing them, which must violate an invariant.
    #[arg(long)]
    pub lying_disks: bool,
    /// Check on a twin of each machine that early and repeated timeout calls have no effect.
    #[arg(long)]
    pub eager_timers: bool,
    /// Send the messages between nodes in batches of random sizes, which arrive or are lost as a whole.
    #[arg(long)]
    pub batches: bool,
    /// Run N coordinators in each node, instead of one.
    #[arg(long, value_name = "N", value_parser = args::parse_coordinators)]
    pub coordinators: Option<anser_coordinator::CoordinatorPool>,
    /// Override the profile's number of clients.
    #[arg(long, value_name = "N")]
    pub clients: Option<usize>,
    /// Override the profile's number of keys per keyspace.
    #[arg(long, value_name = "N")]
    pub keys: Option<usize>,
    /// Override the duration of the profile's fault phase, in milliseconds.
    #[arg(long, value_name = "N")]
    pub faults_ms: Option<u64>,
}

impl std::fmt::Display for Options {
    /// Formats the options as command-line flags for a replay, omitting `--log`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(coordinators) = self.coordinators {
            write!(f, " --coordinators {}", coordinators.size())?;
        }
        if let Some(clients) = self.clients {
            write!(f, " --clients {clients}")?;
        }
        if let Some(keys) = self.keys {
            write!(f, " --keys {keys}")?;
        }
        if let Some(faults_ms) = self.faults_ms {
            write!(f, " --faults-ms {faults_ms}")?;
        }
        if !self.skip.is_empty() {
            let skip: Vec<String> = self.skip.iter().map(u64::to_string).collect();
            write!(f, " --skip {}", skip.join(","))?;
        }
        if self.batches {
            f.write_str(" --batches")?;
        }
        if self.lying_disks {
            f.write_str(" --lying-disks")?;
        }
        if self.eager_timers { f.write_str(" --eager-timers") } else { Ok(()) }
    }
}

/// The result of one run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The seed of the run.
    pub seed: u64,
    /// The name of the fault profile.
    pub profile: &'static str,
    /// Hash of all events, in order.
    pub hash: u64,
    /// The number of events.
    pub events: u64,
    /// Elapsed virtual time, in microseconds.
    pub virtual_us: u64,
    /// The number of injections of each fault.
    pub faults: Vec<(&'static str, u64)>,
    /// The number of evaluations of each invariant.
    pub checks: Vec<(&'static str, u64)>,
    /// The number of occurrences of each coverage situation.
    pub situations: Vec<(&'static str, u64)>,
    /// The bytes that nodes sent to other data centres, by kind of message.
    pub wan_bytes: Vec<(&'static str, u64)>,
    /// The number of fault occurrences, including skipped ones. [`Options::skip`] takes numbers below this.
    pub occurred: u64,
    /// The first violated invariant, if any.
    pub violation: Option<Violation>,
    /// The event log, if [`Options::log`] is set.
    pub lines: Vec<String>,
}
