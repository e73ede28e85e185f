//! Join policies, which let nodes join a data centre without an operator, and the reasons for a refusal.
//!
//! Deliberately absent: the decision, which is `Record::check_applicant`.

use super::name_pattern::NamePattern;
use crate::name::DcName;
use core::num::NonZeroU16;
use serde::{Deserialize, Serialize};

/// The nodes that may join one data centre by themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JoinPolicy {
    /// The names that their certificates may have.
    pub names: NamePattern,
    /// No node is admitted while the data centre has this many members, apart from dead ones.
    pub max_nodes: NonZeroU16,
}

impl JoinPolicy {
    /// A policy that admits nodes with these names, up to `max_nodes` members.
    pub fn new(names: NamePattern, max_nodes: NonZeroU16) -> JoinPolicy {
        JoinPolicy { names, max_nodes }
    }
}

/// An operator's change of the join policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JoinPolicyChange {
    /// Sets or replaces the policy of a data centre.
    Set(DcName, JoinPolicy),
    /// Ends automatic joining in a data centre.
    Clear(DcName),
    /// Ends automatic joining everywhere.
    ClearAll,
}

/// Why a node may not join by itself. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JoinRefusal {
    /// The node's key belongs to a removed member.
    #[error(
        "its key was removed permanently; `anser store salvage` saves its data; it needs a new key and an empty data directory"
    )]
    RemovedKey,
    /// The node's name is revoked.
    #[error("its name is revoked; it needs a certificate with another name")]
    RevokedName,
    /// The node's data centre has no members, or no policy.
    #[error(
        "its data centre is unknown or has no auto-join policy; correct [node] dc, or add it with `anser join`"
    )]
    UnknownDc,
    /// The node's name does not match the policy.
    #[error(
        "its name does not match the auto-join policy; give it a matching name, or add it with `anser join`"
    )]
    NameMismatch,
    /// A member has the node's name, and another key.
    #[error("a member with another key has its name; give it another name, or remove that member")]
    NameTaken,
    /// The data centre has the policy's maximum number of members.
    #[error(
        "its data centre has the maximum of {0} nodes; raise that with `anser cluster auto-join --max-nodes`"
    )]
    Full(NonZeroU16),
}
