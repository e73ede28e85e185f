//! Linearizable keyspaces on real processes. Clients record their operations through the SDK, and the
//! simulator's linearizability checker judges the history.

mod faults;
mod minority;
pub mod nodes;
mod recorder;
mod replication_factor;
mod stale_reads;
mod tombstone_gc;
mod transactions;
mod workload;

/// The linearizable keyspace of every test cluster here.
pub const KEYSPACE: &str = "registers";
