//! Whether the nodes that answer can meet a consistency level, counting fallback nodes as a coordinator does.

use crate::id::{NodeId, PartitionId};
use crate::level::{ReplicaSite, Requirement};
use crate::name::DcName;
use crate::ring::catalogue::{Keyspace, QuorumKind};
use crate::ring::record::Record;
use crate::ring::roster::RosterEntry;
use alloc::vec::Vec;

impl Record {
    /// Whether a coordinator in `dc` can meet the default read level for some partition of some keyspace, if
    /// only the nodes that `answers` selects reply.
    pub fn meets_any_read_level(&self, dc: &DcName, answers: impl Fn(&NodeId) -> bool) -> bool {
        let mut checked = Vec::new();
        for keyspace in &self.keyspaces {
            let settings = (&keyspace.replicas, keyspace.read, keyspace.quorum);
            if checked.contains(&settings) {
                continue;
            }
            checked.push(settings);
            for partition in (0..self.partitions).map(PartitionId) {
                let quorums = PartitionQuorums::new(self, keyspace, partition);
                let Ok(need) = keyspace.read.need_in_rows(&quorums.sets, dc) else { continue };
                if quorums.meet(&need, false, &answers) {
                    return true;
                }
            }
        }
        false
    }
}

/// The nodes from which a coordinator forms the quorums of one partition of a keyspace.
pub(super) struct PartitionQuorums<'a> {
    record: &'a Record,
    /// The current replica set, and the next one during a move.
    pub sets: Vec<Vec<ReplicaSite>>,
    /// The permitted fallback nodes, in preference order.
    fallbacks: Vec<&'a RosterEntry>,
}

impl<'a> PartitionQuorums<'a> {
    pub fn new(record: &'a Record, keyspace: &Keyspace, partition: PartitionId) -> PartitionQuorums<'a> {
        let sets: Vec<Vec<ReplicaSite>> = record.replica_sets(&keyspace.replicas, partition).collect();
        let mut fallbacks = Vec::new();
        let permits_fallbacks = keyspace.quorum == QuorumKind::Sloppy;
        if permits_fallbacks {
            for member in record.placement.fallbacks(&keyspace.replicas, partition) {
                let is_incoming = sets.iter().flatten().any(|site| site.node == member.node);
                if !is_incoming && !record.is_excluded(&member.node) {
                    fallbacks.extend(record.entry(&member.node));
                }
            }
        }
        PartitionQuorums { record, sets, fallbacks }
    }

    pub fn involve(&self, node: &NodeId) -> bool {
        self.sets.iter().flatten().any(|site| site.node == *node)
            || self.fallbacks.iter().any(|fallback| fallback.member.node == *node)
    }

    /// Whether the nodes that `answers` selects meet `need`.
    pub fn meet(&self, need: &Requirement, is_write: bool, answers: impl Fn(&NodeId) -> bool) -> bool {
        if need.met_if(&answers) {
            return true;
        }
        // An excluded replica does not count beside a fallback node (I-169).
        let is_barred = |node: &NodeId| is_write && self.record.is_excluded(node);
        let replicas = self.sets.iter().flatten().map(|site| site.node);
        let mut counted: Vec<NodeId> = replicas.filter(|node| answers(node) && !is_barred(node)).collect();
        // Each fallback node substitutes for one replica of its own data centre.
        for fallback in self.fallbacks.iter().filter(|fallback| answers(&fallback.member.node)) {
            let lacking = need.lacking(|node| counted.contains(node));
            let mut near = self.sets.iter().flatten().filter(|site| site.dc == fallback.dc);
            if let Some(replica) = near.find(|site| lacking.contains(&site.node)) {
                counted.push(replica.node);
            }
        }
        need.met_by(&counted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::KeyspaceName;
    use crate::level::Level;
    use crate::ring::samples::{entry, genesis};
    use crate::ring::{Change, ChangeId, Properties};

    /// Node N is in the data centre whose name is letter N of `dcs`.
    fn cluster(dcs: &str, read: Level, quorum: QuorumKind) -> Record {
        let roster = (0..).zip(dcs.chars()).map(|(id, dc)| entry(id, &String::from(dc)));
        let mut record = genesis(roster.collect(), 64);
        record.keyspaces[0].read = read;
        record.keyspaces[0].quorum = quorum;
        record
    }

    fn can_read(record: &Record, answering: &[u8]) -> bool {
        record.meets_any_read_level(&DcName::new("a").unwrap(), |node| answering.contains(&node.0[0]))
    }

    /// I-248: a ready member passes `/ready?levels` exactly while it can meet the default read level for some
    /// partition of some keyspace. Also checked by `one_readable_keyspace_is_enough`.
    #[test]
    fn isolated_site_meets_only_local_read_levels() {
        let table = [
            ("abc", Level::Quorum, QuorumKind::Sloppy, vec![0], false),
            ("abc", Level::Quorum, QuorumKind::Sloppy, vec![0, 2], true),
            ("abc", Level::LocalQuorum, QuorumKind::Strict, vec![0], true),
            ("aaaabbb", Level::Quorum, QuorumKind::Sloppy, vec![0, 1, 2, 3], false),
            ("aaabbb", Level::LocalQuorum, QuorumKind::Sloppy, vec![0, 3, 4, 5], false),
            ("aaaa", Level::Quorum, QuorumKind::Strict, vec![0, 1], true),
        ];
        for (dcs, read, quorum, answering, expected) in table {
            assert_eq!(can_read(&cluster(dcs, read, quorum), &answering), expected, "{dcs} {read}");
        }
    }

    #[test]
    fn one_readable_keyspace_is_enough() {
        let name = KeyspaceName::new("sessions").unwrap();
        let change = Change::CreateKeyspace { name, properties: Properties::default() };
        let record = cluster("abc", Level::Quorum, QuorumKind::Sloppy);
        let mut record = record.next(ChangeId(1), &change).unwrap().unwrap();
        for (read, expected) in [(Level::Quorum, false), (Level::LocalOne, true)] {
            record.keyspaces[1].read = read;
            assert_eq!(can_read(&record, &[0]), expected, "{read}");
        }
    }
}
