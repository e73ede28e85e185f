//! The guards that hold back the replacement of long-dead members, and their descriptions for operators.
//!
//! Deliberately absent: the decision, which is `Record::plan_healing`.

use super::names::joined;
use crate::name::{DcName, NodeName};
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A rule that keeps a long-dead member from being replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Guard {
    /// At least half of the data centre is down, which suggests a failure of the network or the site.
    HalfDown,
    /// Too few nodes would remain in the data centre for a keyspace's replication factor.
    TooFewNodes,
    /// A tenth of the members, rounded up, are being replaced already.
    OtherReplacements,
    /// A surviving member lacks the disk space for the replicas that it would gain.
    DiskSpace,
}

impl Guard {
    /// All guards.
    pub const ALL: &[Guard] =
        &[Guard::HalfDown, Guard::TooFewNodes, Guard::OtherReplacements, Guard::DiskSpace];

    /// The name used in metric labels and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Guard::HalfDown => "half_down",
            Guard::TooFewNodes => "too_few_nodes",
            Guard::OtherReplacements => "other_replacements",
            Guard::DiskSpace => "disk_space",
        }
    }
}

/// The long-dead members of a data centre that a guard keeps from being replaced. Displays as one line that
/// includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeldHealing {
    /// The data centre.
    pub dc: DcName,
    /// The members that have been dead for `replace_after`.
    pub down: Vec<NodeName>,
    /// The guard that holds them back.
    pub guard: Guard,
    /// For [`Guard::DiskSpace`], the members that lack space.
    pub short_of_space: Vec<NodeName>,
}

impl fmt::Display for HeldHealing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dc = &self.dc;
        write!(f, "the replicas of {} are not re-replicated, because ", joined(&self.down, ", "))?;
        match self.guard {
            Guard::HalfDown => write!(
                f,
                "at least half of data centre {dc} is down; check the network and start its nodes, or remove \
                 those that will never return with `anser cluster remove NODE --dead`"
            ),
            Guard::TooFewNodes => write!(
                f,
                "data centre {dc} would have too few nodes for the replication factor; add one with `anser join`"
            ),
            Guard::OtherReplacements => f.write_str(
                "other members are being replaced; re-replication starts when one of them is done",
            ),
            Guard::DiskSpace => write!(
                f,
                "there is too little disk space for them on {}; free some, or add a node to data centre {dc} \
                 with `anser join`",
                joined(&self.short_of_space, ", ")
            ),
        }
    }
}
