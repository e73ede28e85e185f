//! I-220: a node that is safe to stop takes no quorum with it: each default level that can be met with the
//! node can be met without it, and so can the majority of the voters.
//!
//! The check counts the answers that each data centre can give, and shares no quorum arithmetic with the
//! product. Deliberately absent: partitions with a move in flight, since a count decides no joint quorum.

use anser_model::ring::{DcName, Keyspace, QuorumKind, Record};
use anser_model::{Level, NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas of a partition in one data centre, and how many of them answer or have a substitute.
#[derive(Clone, Copy, Default)]
struct Answers {
    replicas: usize,
    given: usize,
}

/// Checks the stop of one of the members that are `up`.
pub(crate) fn check(record: &Record, up: &BTreeSet<NodeId>, stopped: NodeId) -> Result<(), String> {
    let mut left = up.clone();
    left.remove(&stopped);
    let has_votes = |up: &BTreeSet<NodeId>| {
        2 * record.voters.iter().filter(|voter| up.contains(&voter.node)).count() > record.voters.len()
    };
    if has_votes(up) && !has_votes(&left) {
        return Err(format!("node {} is safe to stop, but takes the voting majority", stopped.short()));
    }
    for keyspace in &record.keyspaces {
        for partition in (0..record.partitions).map(PartitionId) {
            if record.move_in_flight(&keyspace.replicas, partition).is_some() {
                continue;
            }
            let before = served(record, keyspace, partition, up);
            let after = served(record, keyspace, partition, &left);
            if let Some((requests, dc)) = before.difference(&after).next() {
                return Err(format!(
                    "node {} is safe to stop, but {requests} of partition {} of keyspace {} fail in {dc}",
                    stopped.short(),
                    partition.0,
                    keyspace.name
                ));
            }
        }
    }
    Ok(())
}

/// The kinds of request that meet their default level, each with the data centre of its coordinator.
fn served(
    record: &Record,
    keyspace: &Keyspace,
    partition: PartitionId,
    up: &BTreeSet<NodeId>,
) -> BTreeSet<(&'static str, DcName)> {
    let mut not_excluded = up.clone();
    not_excluded.retain(|node| !record.is_excluded(node));
    let count = |replicas: &BTreeSet<NodeId>, has_fallbacks: bool| {
        let mut by_dc: BTreeMap<DcName, Answers> = BTreeMap::new();
        for site in record.placement.sites(&keyspace.replicas, partition) {
            let answers = by_dc.entry(site.dc).or_default();
            answers.replicas += 1;
            answers.given += usize::from(replicas.contains(&site.node));
        }
        for member in record.placement.fallbacks(&keyspace.replicas, partition) {
            if has_fallbacks
                && not_excluded.contains(&member.node)
                && let Some(entry) = record.entry(&member.node)
                && let Some(answers) = by_dc.get_mut(&entry.dc)
            {
                answers.given = answers.replicas.min(answers.given + 1);
            }
        }
        by_dc
    };
    let is_sloppy = keyspace.quorum == QuorumKind::Sloppy;
    let ways = [
        ("reads", keyspace.read, count(up, is_sloppy)),
        ("writes", keyspace.write, count(up, false)),
        ("writes", keyspace.write, count(&not_excluded, is_sloppy)),
    ];
    let mut served = BTreeSet::new();
    for (requests, level, by_dc) in ways {
        for (dc, local) in &by_dc {
            if is_met(level, *local, &by_dc) {
                served.insert((requests, dc.clone()));
            }
        }
    }
    served
}

fn is_met(level: Level, local: Answers, by_dc: &BTreeMap<DcName, Answers>) -> bool {
    let replicas: usize = by_dc.values().map(|answers| answers.replicas).sum();
    let given: usize = by_dc.values().map(|answers| answers.given).sum();
    match level {
        Level::Count(count) => given >= usize::from(count),
        Level::Quorum => 2 * given > replicas,
        Level::All => given == replicas,
        Level::LocalOne => local.given > 0,
        Level::LocalQuorum => 2 * local.given > local.replicas,
        Level::EachQuorum => by_dc.values().all(|answers| 2 * answers.given > answers.replicas),
    }
}
