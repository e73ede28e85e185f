//! Describes open holes and quarantined directories, in the same words and JSON for `cluster status`,
//! `/ready` and the console.
//!
//! Invariant: the number and length of the lines do not grow with the cluster.

#[cfg(test)]
mod tests;

use super::risks::{Risk, Severity, names};
use crate::runtime::facts::Facts;
use anser_machine::{SpaceLevel, damage_report};
use anser_model::{KeyspaceId, NodeId};
use anser_proto::damage::{DamageCause, DamageReport, HoleState};
use serde::{Serialize, Serializer};
use std::cmp::Reverse;

/// The most entries of holes that get a line each.
const LINES_MAX: usize = 10;

/// The damage that some members report. Scripts rely on it, so fields may be added but never renamed.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DiskDamage {
    /// The most urgent first.
    holes: Vec<HoleEntry>,
    /// Whether a member has more entries than it reports.
    is_truncated: bool,
    quarantined: Vec<QuarantinedDirectory>,
}

#[derive(Clone, Debug, Serialize)]
struct HoleEntry {
    member: String,
    keyspace: String,
    #[serde(serialize_with = "cause_name")]
    cause: DamageCause,
    keys: u64,
    ranges: u32,
    #[serde(serialize_with = "state_name")]
    state: HoleState,
    down: Vec<String>,
    damaged: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
struct QuarantinedDirectory {
    member: String,
    path: String,
}

fn cause_name<S: Serializer>(cause: &DamageCause, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(cause.name())
}

fn state_name<S: Serializer>(state: &HoleState, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(state.name())
}

impl DiskDamage {
    /// Combines the members' reports. `keyspace_name` has no name for a keyspace that was dropped.
    pub fn new<'a>(
        reports: impl IntoIterator<Item = (&'a NodeId, &'a DamageReport)>,
        member_name: impl Fn(&NodeId) -> String,
        keyspace_name: impl Fn(KeyspaceId) -> Option<String>,
    ) -> DiskDamage {
        let mut damage = DiskDamage::default();
        for (node, report) in reports {
            damage.is_truncated |= report.is_truncated;
            for entry in &report.holes {
                let Some(keyspace) = keyspace_name(entry.keyspace) else { continue };
                damage.holes.push(HoleEntry {
                    member: member_name(node),
                    keyspace,
                    cause: entry.cause,
                    keys: entry.keys,
                    ranges: entry.ranges,
                    state: entry.wait.state,
                    down: entry.wait.down.iter().map(&member_name).collect(),
                    damaged: entry.wait.damaged.iter().map(&member_name).collect(),
                });
            }
            for path in &report.quarantined {
                damage
                    .quarantined
                    .push(QuarantinedDirectory { member: member_name(node), path: path.clone() });
            }
        }
        damage.holes.sort_by_cached_key(|entry| (Reverse(entry.state), entry.member.clone()));
        damage
    }

    /// The damage of the node `me`. It comes from the shards, since the node's own report lags behind them.
    pub(super) fn of_node(me: NodeId, facts: &Facts, quarantined: &[String]) -> DiskDamage {
        let report = damage_report(&facts.copies, facts.space.level != SpaceLevel::Enough, quarantined);
        let keyspace_name =
            |id: KeyspaceId| Some(facts.record.as_ref()?.keyspace_by_id(id)?.name.to_string());
        DiskDamage::new([(&me, &report)], |node| facts.name_of(node), keyspace_name)
    }

    /// The lines for the most urgent holes, and one for the quarantined directories.
    pub fn risks(&self) -> Vec<Risk> {
        let mut risks: Vec<Risk> = self.holes.iter().take(LINES_MAX).map(HoleEntry::risk).collect();
        if self.is_truncated || self.holes.len() > LINES_MAX {
            let message = "damage: further holes are not shown; `anser cluster status --json` lists more";
            risks.push(Risk { kind: "damage", severity: Severity::Warning, message: message.to_owned() });
        }
        let directories: Vec<String> =
            self.quarantined.iter().map(|one| format!("{} on {}", one.path, one.member)).collect();
        if let Some(directories) = names(directories.iter()) {
            let message = format!(
                "quarantined: {directories}; delete each directory once its node is rebuilt, or first save its \
                 data with `anser store salvage`"
            );
            risks.push(Risk { kind: "quarantine", severity: Severity::Warning, message });
        }
        risks
    }

    /// Records one node's holes, inside a [`crate::metrics::snapshot`]. The labels let an alert name them.
    pub(super) fn record_gauges(&self) {
        if self.holes.is_empty() {
            metrics::gauge!("anser_hole_keys").set(0.0);
            metrics::gauge!("anser_hole_ranges").set(0.0);
        }
        for entry in &self.holes {
            let labels = [
                ("keyspace", entry.keyspace.clone()),
                ("cause", entry.cause.name().to_owned()),
                ("state", entry.state.name().to_owned()),
                ("sources", entry.sources().unwrap_or_default()),
            ];
            metrics::gauge!("anser_hole_keys", &labels).set(entry.keys as f64);
            metrics::gauge!("anser_hole_ranges", &labels).set(f64::from(entry.ranges));
        }
    }
}

impl HoleEntry {
    fn risk(&self) -> Risk {
        let extent = match (self.keys, self.ranges) {
            (keys, 0) => format!("up to {keys} keys"),
            (0, ranges) => format!("{ranges} key ranges"),
            (keys, ranges) => format!("up to {keys} keys and {ranges} key ranges"),
        };
        let cause = match self.cause {
            DamageCause::Table => "corrupt or missing table data",
            DamageCause::LogRecord => "lost commit log records",
            DamageCause::UnknownLogKeys => "lost commit log records with unknown keys",
            DamageCause::ReadError => "read errors of the disk",
        };
        let sources = self.sources().unwrap_or_else(|| "no other replica".to_owned());
        let wait = match self.state {
            HoleState::Filling => "are being filled".to_owned(),
            HoleState::WaitsForSpace => "wait for free disk space there".to_owned(),
            HoleState::WaitsForNodes => format!("wait for other nodes ({sources})"),
            HoleState::WaitsForAcceptLoss => format!("wait for `anser cluster accept-loss` ({sources})"),
        };
        let message = format!(
            "damage: {} refuses {extent} of keyspace {}, because of {cause}; they {wait}",
            self.member, self.keyspace
        );
        let severity = if self.state == HoleState::Filling { Severity::Warning } else { Severity::Critical };
        Risk { kind: "damage", severity, message }
    }

    /// The sources that fail, by their reason. `None` if there are none.
    fn sources(&self) -> Option<String> {
        let down = names(self.down.iter()).map(|nodes| format!("down: {nodes}"));
        let damaged = names(self.damaged.iter()).map(|nodes| format!("damaged too: {nodes}"));
        down.into_iter().chain(damaged).reduce(|first, second| format!("{first}; {second}"))
    }
}
