//! The report of a member's open holes and quarantined directories.
//!
//! Invariant: a truncated report fits the control lane, whatever the damage. It names no key.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use anser_model::{KeyspaceId, NodeId};
use serde::{Deserialize, Serialize};

/// The most members whose reports a reply has.
pub const DAMAGED_MEMBERS_MAX: usize = 64;
const ENTRIES_MAX: usize = 16;
const SOURCES_MAX: usize = 8;
const DIRECTORIES_MAX: usize = 9;
const PATH_BYTES_MAX: usize = 512;

/// One member's report. The default has nothing to report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageReport {
    /// Its open holes, the most urgent first.
    pub holes: Vec<KeyspaceDamage>,
    /// Whether `holes` omits some entries.
    pub is_truncated: bool,
    /// The paths of its quarantined directories.
    pub quarantined: Vec<String>,
}

/// The holes of one keyspace that have the same cause and state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceDamage {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// What is damaged.
    pub cause: DamageCause,
    /// An upper bound of the keys in the holes that know their keys.
    pub keys: u64,
    /// The number of holes that do not know their keys.
    pub ranges: u32,
    /// What the holes wait for.
    pub wait: HoleWait,
}

/// Why a replica refuses some keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DamageCause {
    /// A part of a table is corrupt or missing.
    Table,
    /// Records of the commit log are lost, and their keys are known.
    LogRecord,
    /// Records of the commit log are lost, and may have had any key of their shard.
    UnknownLogKeys,
    /// The disk fails to read a block of a sole replica.
    ReadError,
}

/// What some holes wait for. The default waits for nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoleWait {
    /// What ends the wait.
    pub state: HoleState,
    /// The sources that are down, unreachable or not serving.
    pub down: BTreeSet<NodeId>,
    /// The sources that have lost some of the keys too, or were removed.
    pub damaged: BTreeSet<NodeId>,
}

/// The state of an open hole, from the least to the most urgent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HoleState {
    /// No source has been failing for long.
    #[default]
    Filling,
    /// The local disk has no space for the keys.
    WaitsForSpace,
    /// Some sources fail, but the hole can still be filled without a loss.
    WaitsForNodes,
    /// Too few sources have the keys.
    WaitsForAcceptLoss,
}

impl DamageReport {
    /// Applies the size limits. A long path keeps its end, which tells the directories apart.
    pub fn truncate(&mut self) {
        self.is_truncated |= self.holes.len() > ENTRIES_MAX;
        self.holes.truncate(ENTRIES_MAX);
        self.holes.shrink_to_fit();
        for entry in &mut self.holes {
            for sources in [&mut entry.wait.down, &mut entry.wait.damaged] {
                *sources = sources.iter().copied().take(SOURCES_MAX).collect();
            }
        }
        self.quarantined.truncate(DIRECTORIES_MAX);
        self.quarantined.shrink_to_fit();
        for path in &mut self.quarantined {
            let excess = path.len().saturating_sub(PATH_BYTES_MAX);
            *path = path.char_indices().filter(|(at, _)| *at >= excess).map(|(_, letter)| letter).collect();
        }
    }

    /// The approximate payload size.
    pub(crate) fn payload_bytes(&self) -> usize {
        size_of_val(self.holes.as_slice()) + self.quarantined.iter().map(String::len).sum::<usize>()
    }
}

impl HoleWait {
    /// Adds the wait of further holes.
    pub fn merge(&mut self, other: &HoleWait) {
        self.state = self.state.max(other.state);
        self.down.extend(&other.down);
        self.damaged.extend(&other.damaged);
    }
}

impl DamageCause {
    /// The name in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            DamageCause::Table => "table",
            DamageCause::LogRecord => "log_record",
            DamageCause::UnknownLogKeys => "unknown_log_keys",
            DamageCause::ReadError => "read_error",
        }
    }
}

impl HoleState {
    /// The name in JSON and in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            HoleState::Filling => "filling",
            HoleState::WaitsForSpace => "waits_for_space",
            HoleState::WaitsForNodes => "waits_for_nodes",
            HoleState::WaitsForAcceptLoss => "waits_for_accept_loss",
        }
    }
}
