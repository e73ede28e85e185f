//! The dead members in `cluster status`: since when each is down, and what becomes of its replicas.

use crate::output;
use anser_node::runtime::{age, describe_healing};
use anser_proto::risk::{DeadMember, HealingOutlook};
use serde::Serialize;

/// The most members that get a line of their own.
const LINES_MAX: usize = 5;

/// A dead member in `cluster status --json`.
#[derive(Debug, Serialize)]
pub(super) struct DeadMemberJson {
    member: String,
    since: String,
    down_for_ms: u64,
    /// `None` unless re-replication is scheduled.
    heals_in_ms: Option<u64>,
    message: String,
}

impl From<&DeadMember> for DeadMemberJson {
    fn from(dead: &DeadMember) -> DeadMemberJson {
        let heals_in_ms = match dead.healing {
            HealingOutlook::Scheduled { in_ms } => Some(in_ms),
            _ => None,
        };
        DeadMemberJson {
            member: dead.member.to_string(),
            since: output::utc(dead.since_ms / 1000),
            down_for_ms: dead.down_for_ms,
            heals_in_ms,
            message: line(dead),
        }
    }
}

/// A line for each of the first members, and one for the rest.
pub(super) fn lines(members: &[DeadMember]) -> Vec<String> {
    let mut lines: Vec<String> = members.iter().take(LINES_MAX).map(line).collect();
    if members.len() > LINES_MAX {
        lines.push(format!("--json describes all {} members that are down", members.len()));
    }
    lines
}

fn line(dead: &DeadMember) -> String {
    format!(
        "{} has been down since at least {} ({}); {}",
        dead.member,
        output::utc(dead.since_ms / 1000),
        age(dead.down_for_ms / 1000),
        describe_healing(dead)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_client::ring::NodeName;

    #[test]
    fn lines_give_both_times_and_the_command_and_are_bounded() {
        let healing = HealingOutlook::Scheduled { in_ms: 3_299_000 };
        let dead = DeadMember::new(NodeName::new("n4").unwrap(), 1_800_000_301_000, 301_000, healing);
        let lines = lines(&vec![dead; 100]);
        assert_eq!(
            lines[0],
            "n4 has been down since at least 2027-01-15T08:00:00Z (5 min); re-replication starts in 55 min; start \
             it or, if it is permanently lost, re-replicate now with `anser cluster remove n4 --dead`, which \
             loses any writes that only dead members have"
        );
        assert_eq!(lines[LINES_MAX..], ["--json describes all 100 members that are down"]);
    }
}
