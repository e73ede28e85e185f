//! The guards that hold back the replacement or the removal of long-dead members, and their descriptions for
//! operators.
//!
//! Deliberately absent: the decisions, which are `Record::plan_healing` and `Record::held_removal`.

use crate::name::{DcName, NodeName};
use crate::ring::names::joined;
use alloc::format;
use alloc::string::{String, ToString};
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
                "at least half of data centre {dc} is down; check the network and start its nodes; their \
                 removal can lose acknowledged writes, so if some will never return, check for data loss with \
                 `anser cluster plan remove-dead=NODE` before you run `anser cluster remove NODE --dead`"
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

/// A silent member that is not removed automatically, because it may have the last copy of a write that a
/// quorum acknowledged. Displays as one line that includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeldRemoval {
    /// The member.
    pub member: NodeName,
    /// Whether it meets a quorum by itself, because a keyspace has had one replica in its data centre, or
    /// the default write level `one` or `local_one`.
    pub is_quorum_alone: bool,
    /// The other members with which it may have acknowledged writes.
    pub partners: Vec<NodeName>,
    /// The number of further partners, which were removed as dead or have lost their data directories.
    pub lost_directories: usize,
}

impl fmt::Display for HeldRemoval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = &self.member;
        write!(
            f,
            "{member} is not removed automatically, because it may have the last copy of writes that "
        )?;
        if self.is_quorum_alone {
            f.write_str(
                "it acknowledged alone, in a keyspace with one replica in its data centre or with the write \
                 level `one` or `local_one`",
            )?;
        } else {
            let mut partners: Vec<String> = self.partners.iter().map(ToString::to_string).collect();
            match self.lost_directories {
                0 => {}
                1 => partners.push("a node whose data is gone".to_string()),
                lost => partners.push(format!("{lost} nodes whose data is gone")),
            }
            write!(f, "it acknowledged together with {}", partners.join(", "))?;
        }
        write!(f, "; bring it back, or give those writes up with `anser cluster remove {member} --dead`")
    }
}
