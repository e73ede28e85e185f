//! The decisions by which a cluster changes its ring without an operator, and their explanations.
//!
//! It admits new nodes, re-replicates the data of dead members, and removes them. Guards hold back every step
//! that could lose the last copy of a write. All are pure functions of a ring record and the members' health.

mod auto_join;
mod blocker;
mod confirmations;
mod dead_members;
mod guard;
mod live_replicas;
mod maintenance;
mod quorums;
mod removal;
mod site_outage;
mod stopping;

pub use blocker::Blocker;
pub use dead_members::{DiskUsage, HealingPlan, Liveness};
pub use guard::{Guard, HeldHealing, HeldRemoval};
pub use live_replicas::LiveReplicas;
pub use site_outage::SiteOutage;
pub use stopping::{MemberHealth, StopObstacle};
