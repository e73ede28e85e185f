//! The Dynamo core of the coordinator: a put and a get against a quorum of replicas.
//!
//! 1. [`validate`] checks the request, and [`route`] finds its preference list and its quorum.
//! 2. A [`put`] has one replica mint a version. A quorum [`write`](mod@write) then sends the key's state to
//!    the others, to [`fallbacks`] in place of unreachable ones, and through a [`relay`] to each other data
//!    centre.
//! 3. A [`get`] runs a quorum [`read`], which merges the replicas' states and repairs the stale replicas.
//!
//! Each request is an [`operation`]: a state machine that takes one step for each reply or timeout. All
//! operations share the coordinator's [`view`] of the cluster.
//!
//! Deliberately absent: data types, consensus, queries, feeds and pub/sub. They build on these parts.

pub(crate) mod damage;
pub(crate) mod failure;
pub(crate) mod fallbacks;
pub(crate) mod get;
pub(crate) mod latency;
pub(crate) mod node_map;
pub(crate) mod operation;
pub(crate) mod probes;
pub(crate) mod put;
pub(crate) mod read;
pub(crate) mod read_budget;
pub(crate) mod relay;
pub(crate) mod replication;
pub(crate) mod requester;
pub(crate) mod route;
pub(crate) mod shedding;
pub(crate) mod timers;
pub(crate) mod validate;
pub(crate) mod view;
pub(crate) mod write;
