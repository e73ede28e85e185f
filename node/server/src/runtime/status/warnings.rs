//! The reasons why writes may be refused although the node is ready, and the problems of its certificate,
//! each with a remedy.
//!
//! They do not affect readiness: the node still serves reads and deletes, and neither a restart nor its
//! removal from a load balancer would help.

use crate::runtime::facts::Facts;
use anser_machine::{DirectoryTrust, SpaceLevel};
use anser_model::NodeId;
use anser_model::ring::{MemberState, RosterEntry};
use anser_proto::quorum::gossip::PeerState;

/// A warning names at most this many members.
const NAMES_MAX: usize = 5;

/// All warnings of the node `me`. `is_read_only` is whether its store has stopped writing.
pub(super) fn list(me: NodeId, facts: &Facts, is_read_only: bool) -> Vec<String> {
    // A removed node serves nothing, and no longer hears from the members.
    if facts.directory == Some(DirectoryTrust::Removed) {
        return Vec::new();
    }
    let refusals = [own_disk(facts, is_read_only), other_disks(me, facts), dead_members(me, facts)];
    refusals.into_iter().flatten().chain(facts.certificate_warnings.iter().cloned()).collect()
}

fn own_disk(facts: &Facts, is_read_only: bool) -> Option<String> {
    let warning = match facts.space.level {
        SpaceLevel::Enough => return None,
        SpaceLevel::Full if is_read_only => {
            "this node refuses all writes, because its disk is not writable; free disk space, or repair the file system"
        }
        SpaceLevel::Full => {
            "this node refuses all writes, because its disk is full or read-only; free disk space, or repair the file system"
        }
        SpaceLevel::Low => {
            "this node refuses writes other than deletes, because its disk is nearly full; free disk space, drop a \
             keyspace or delete keys"
        }
    };
    Some(warning.to_owned())
}

fn other_disks(me: NodeId, facts: &Facts) -> Option<String> {
    let full = facts.conditions.iter().filter(|(node, condition)| **node != me && condition.is_disk_full);
    let full: Vec<NodeId> = full.map(|(node, _)| *node).collect();
    (!full.is_empty()).then(|| {
        format!(
            "writes that need {} are refused for lack of disk space; free some there",
            names(facts, &full)
        )
    })
}

/// Fewer dead members are a normal condition, which replication tolerates. Members that have given up all
/// their replicas do not count.
fn dead_members(me: NodeId, facts: &Facts) -> Option<String> {
    let record = facts.record.as_ref()?;
    let replicas = record.placement.replica_counts();
    let counts = |entry: &&RosterEntry| {
        entry.state == MemberState::Serving || replicas.contains_key(&entry.member.node)
    };
    let roster: Vec<&RosterEntry> = record.roster.iter().filter(counts).collect();
    let is_dead = |node: &NodeId| facts.peers.get(node).is_none_or(|peer| peer.state == PeerState::Dead);
    let others = roster.iter().map(|entry| entry.member.node).filter(|node| *node != me);
    let dead: Vec<NodeId> = others.filter(is_dead).collect();
    (2 * dead.len() >= roster.len()).then(|| {
        format!(
            "requests that need a quorum may be refused, because this node cannot reach {} of {} members ({}); start \
             them, or check the network",
            dead.len(),
            roster.len(),
            names(facts, &dead)
        )
    })
}

fn names(facts: &Facts, nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().take(NAMES_MAX).map(|node| facts.name_of(node)).collect();
    match nodes.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::DiskSpace;
    use anser_proto::quorum::sync::MemberCondition;
    use std::sync::Arc;

    const ME: NodeId = NodeId([1; 16]);

    #[test]
    fn own_disk_warning_names_the_cause() {
        assert_eq!(list(ME, &Facts::default(), false), [""; 0]);
        let table = [
            (SpaceLevel::Low, false, "other than deletes, because its disk is nearly full"),
            (SpaceLevel::Full, false, "all writes, because its disk is full"),
            (SpaceLevel::Full, true, "not writable"),
        ];
        for (level, is_read_only, expected) in table {
            let facts =
                Facts { space: DiskSpace { level, free_bytes: 0, writable_bytes: 0 }, ..Facts::default() };
            let warnings = list(ME, &facts, is_read_only);
            assert!(matches!(&warnings[..], [warning] if warning.contains(expected)), "{warnings:?}");
        }
    }

    #[test]
    fn removed_node_has_no_warnings() {
        let space = DiskSpace { level: SpaceLevel::Full, free_bytes: 0, writable_bytes: 0 };
        let facts = Facts { space, directory: Some(DirectoryTrust::Removed), ..Facts::default() };
        assert_eq!(list(ME, &facts, false), [""; 0]);
    }

    #[test]
    fn full_disks_of_other_members_are_listed_up_to_a_limit() {
        let full = Arc::new(MemberCondition { is_disk_full: true, ..MemberCondition::default() });
        let warnings = |last: u8| {
            let conditions = (1..=last).map(|node| (NodeId([node; 16]), full.clone())).collect();
            list(ME, &Facts { conditions: Arc::new(conditions), ..Facts::default() }, false)
        };
        assert_eq!(warnings(1), [""; 0]);
        assert!(warnings(2)[0].starts_with("writes that need 02020202 are refused"));
        assert!(warnings(9)[0].contains("06060606 and 3 more"));
    }
}
