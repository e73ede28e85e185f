//! The reports of partial cuts: a member cannot connect to another one, which gossip reports as alive.

use alloc::vec::Vec;
use anser_model::NodeId;
use serde::{Deserialize, Serialize};

/// The most members that a [`CutReport`] lists.
pub const UNREACHABLE_MEMBERS_MAX: usize = 64;

/// One member's report. The default has nothing to report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutReport {
    /// The first [`UNREACHABLE_MEMBERS_MAX`] of the live members to which it cannot connect.
    pub unreachable: Vec<NodeId>,
}
