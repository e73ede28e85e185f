//! A running node: its actors and threads, the switchboard that connects them, and startup and shutdown.
//!
//! Start with `lifecycle/node.rs`, which assembles the parts, and `switchboard.rs`, which routes messages.
//! `actors/threads.rs` describes the actor threads. The disk has its own threads, and the main thread serves
//! HTTP and signals.

mod actors;
mod dead_members;
mod events;
mod facts;
mod lifecycle;
mod log;
mod messages;
mod monitors;
mod network;
mod rebuild_progress;
mod status;
mod switchboard;
mod usage;

pub use dead_members::describe_healing;
pub use lifecycle::boot::run;
pub use lifecycle::check::check;
pub use lifecycle::embedded::EmbeddedNode;
pub use log::start_log;
pub use messages::{MAJORITY_CLOCK, REMOVED_REASON, age, describe_clock_skew};
pub use status::cuts::PartialCuts;
pub use status::damage::DiskDamage;
pub use status::risks::{MemberRisks, Risk, RiskContext, Severity};
