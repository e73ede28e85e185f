//! A record gives a new vote only to a node of this cluster that has adopted a ring record.

use crate::node::Node;
use anser_model::RingVersion;
use anser_model::ring::Record;

/// Checks the voters of `record` that `before` did not have.
pub(crate) fn check(before: &Record, record: &Record, nodes: &[Node]) -> Result<(), String> {
    for voter in record.voters.iter().filter(|voter| !before.voters.contains(voter)) {
        let flaw = match nodes.iter().find(|node| node.id() == voter.node) {
            None => "never joined",
            // The proposer cannot know about a directory that was lost during the election.
            Some(node) if node.entry.member == *voter && node.ring_version == RingVersion(0) => {
                "has no ring record"
            }
            Some(_) => continue,
        };
        return Err(format!(
            "ring version {} gives a vote to node {}, which {flaw}",
            record.ring_version.0,
            voter.node.short()
        ));
    }
    Ok(())
}
