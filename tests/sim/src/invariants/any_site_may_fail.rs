//! I-224: a bounded time after an outage, the ring can change without any one of three sites, if two of them
//! have several members.
//!
//! Deliberately absent: the product's election and its measure of the spread. The check only counts machines.

use crate::node::Node;
use anser_model::ring::{DcName, MemberState, Record};
use std::collections::BTreeMap;

/// Five votes survive the loss of any site if no site has more than two.
const VOTES: usize = 5;
const VOTES_PER_SITE_MAX: usize = 2;

/// Whether the running, serving members could hold the votes so that any site may fail.
pub(crate) fn is_possible(record: &Record, nodes: &[Node]) -> bool {
    let can_vote = |node: &Node| {
        let entry = record.entry(&node.id());
        node.up
            && entry
                .is_some_and(|entry| entry.member == node.entry.member && entry.state == MemberState::Serving)
    };
    let places: usize =
        count_by_site(nodes, can_vote).into_values().map(|count| count.min(VOTES_PER_SITE_MAX)).sum();
    places >= VOTES
}

/// A site without which no majority of the voters remains.
pub(crate) fn needed_site(record: &Record, nodes: &[Node]) -> Option<DcName> {
    let total = record.voters.len();
    let votes = count_by_site(nodes, |node| record.voters.iter().any(|voter| voter.node == node.id()));
    votes.into_iter().find(|(_, lost)| total - lost <= total / 2).map(|(site, _)| site)
}

/// Checks the voters of the newest record.
pub(crate) fn check(record: &Record, nodes: &[Node]) -> Result<(), String> {
    match needed_site(record, nodes) {
        Some(site) if is_possible(record, nodes) => {
            Err(format!("ring version {} has no voting majority without {site}", record.ring_version.0))
        }
        _ => Ok(()),
    }
}

fn count_by_site(nodes: &[Node], is_counted: impl Fn(&Node) -> bool) -> BTreeMap<DcName, usize> {
    let mut counts = BTreeMap::new();
    for node in nodes.iter().filter(|node| is_counted(node)) {
        *counts.entry(node.entry.dc.clone()).or_default() += 1;
    }
    counts
}
