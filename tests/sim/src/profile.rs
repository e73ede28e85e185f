//! Fault profiles: the cluster size, workload and faults with which a seed runs.

mod kind;
mod mixes;
mod presets;

use crate::Options;
use crate::kernel::SECOND;
pub(crate) use kind::Kind;
pub use presets::PROFILES;

/// The timeout of every request in a profile with slowdowns: the default of the SDK and the gateway.
pub(crate) const DEFAULT_TIMEOUT_US: u64 = 2 * SECOND;

/// A cluster size, a workload and a mix of faults.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The name that `--profile` accepts.
    pub name: &'static str,
    /// The number of data centres, and the inclusive range of nodes in each.
    pub(crate) dcs: usize,
    pub(crate) nodes_per_dc: (u64, u64),
    /// Maximum number of data centres that a run has in addition to `dcs`.
    pub(crate) extra_dcs: usize,
    /// Whether the links between data centres have a limited bandwidth, and queues.
    pub(crate) has_links: bool,
    /// Maximum number of spare nodes that may join.
    pub(crate) spares: u64,
    /// The number of partitions: few, so that keys share them, but enough for two partition groups.
    pub(crate) partitions: u16,
    /// Total number of clients.
    pub(crate) clients: usize,
    /// Keys per keyspace, unless it is grouped.
    pub(crate) keys: usize,
    /// Mean think time between a client's operations.
    pub(crate) think_ms: u64,
    /// Probability, per million, that an operation uses a local consistency level instead of the usual mix.
    pub(crate) local_levels: u64,
    /// Interval at which all clients switch to the next hot key; 0 disables this.
    pub(crate) hot_key_ms: u64,
    /// Duration of the fault phase.
    pub(crate) faults_ms: u64,
    /// Probabilities, per million, of losing a datagram and of delaying a message.
    pub(crate) loss: u64,
    pub(crate) late: u64,
    /// Whether tombstone GC runs. A short retry window lets it run early.
    pub(crate) has_gc: bool,
    /// Whether an additional client scans continuously.
    pub(crate) has_scanner: bool,
    /// Whether each node's gateway publishes and subscribes.
    pub(crate) has_channels: bool,
    /// Whether the cluster has linearizable keyspaces, on which all clients but the first work.
    pub(crate) has_registers: bool,
    /// Whether the clients of registers also run transactions.
    pub(crate) has_transactions: bool,
    /// Whether the cluster has keyspaces for typed commands, on which all clients but the first work.
    pub(crate) has_types: bool,
    /// Whether those clients mostly send lone `Set`s, through any node, to keys without cells.
    pub(crate) has_lone_sets: bool,
    /// Whether they work on HyperLogLog sketches instead.
    pub(crate) has_sketches: bool,
    /// Whether the cluster has grouped keyspaces, which additional clients query and watch. With
    /// `has_registers`, they are the linearizable ones.
    pub(crate) has_groups: bool,
    /// Whether the first key that a query finds in a group is then deleted, as by the consumer of a queue.
    pub(crate) has_group_consumer: bool,
    /// Whether the clients of linearizable keyspaces work on paged collections instead of strings.
    pub(crate) has_collections: bool,
    /// Whether those collections are streams, on which the calls work too, instead of on the ledgers.
    pub(crate) has_streams: bool,
    /// Whether the clients of linearizable keyspaces and the gateways work on job queues instead.
    pub(crate) has_queues: bool,
    /// Whether additional clients take and read snapshots of the linearizable keyspaces. The ledgers are then
    /// paged.
    pub(crate) has_snapshots: bool,
    /// Whether additional clients keep mirrors of keyspaces through their change feeds.
    pub(crate) has_feeds: bool,
    /// Whether the clients choose their site as the SDK does. Otherwise they use the nodes of all sites.
    pub(crate) has_site_choice: bool,
    /// Whether the clocks of all nodes and clients are exact. Otherwise each has a small error.
    pub(crate) has_exact_clocks: bool,
    /// Whether faults that destroy data overlap, and the operator does nothing but join new machines.
    pub(crate) is_unattended: bool,
    /// In a profile of slowdowns, the longest sync while all disks are slow. Such a profile has the limits of
    /// a real node, and its clients use the default timeout and consistency levels.
    pub(crate) slow_sync_ms: Option<u64>,
    /// Each kind of fault, with its mean interval in milliseconds.
    pub(crate) faults: &'static [(Kind, u64)],
}

impl Profile {
    /// Sets the duration of the fault phase.
    #[must_use]
    pub fn lasting_ms(self, faults_ms: u64) -> Profile {
        Profile { faults_ms, ..self }
    }

    /// Whether each node's gateway combines calls into batches, or serves the workers of job queues.
    pub(crate) fn has_calls(&self) -> bool {
        self.has_transactions || self.has_collections || self.has_queues
    }

    /// Whether the clients sample the nodes' clocks from the start.
    pub(crate) fn samples_clocks(&self) -> bool {
        self.faults.iter().any(|(kind, _)| *kind == Kind::ClientCongestion)
    }

    /// Whether power failures damage several nodes at once. No operator acts in such a profile.
    pub(crate) fn has_log_damage(&self) -> bool {
        self.faults.iter().any(|(kind, _)| *kind == Kind::LogDamage)
    }

    /// Whether requests must succeed during the faults.
    pub(crate) fn has_slowdowns(&self) -> bool {
        self.slow_sync_ms.is_some()
    }

    /// Applies the overrides in `options`.
    pub(crate) fn with(&self, options: &Options) -> Profile {
        Profile {
            clients: options.clients.unwrap_or(self.clients).max(1),
            keys: options.keys.unwrap_or(self.keys).max(1),
            faults_ms: options.faults_ms.unwrap_or(self.faults_ms),
            ..self.clone()
        }
    }
}

/// Looks up a profile by name.
pub fn profile(name: &str) -> Option<Profile> {
    PROFILES.into_iter().find(|profile| profile.name == name)
}
