//! The source rule: which replicas a job reads, in which order, and when it has read enough.
//!
//! Invariant: a complete job has read at least one replica of every write that a majority acknowledged, be
//! it a majority of all replicas or of those in the data centre. There is no guarantee for writes with fewer
//! acknowledgements.
//!
//! Each kind of job has preferred sources, which suffice on their own. After [`GRACE_MS`], it also accepts
//! any sources that intersect every majority.
//!
//! | job | preferred sources | does the local replica count? |
//! |---|---|---|
//! | rebuild, of a partition or a hole | all other replicas | no |
//! | move | the leaving replica, unless there is none or it is dead | yes, if it is in the replica set |
//!
//! A rebuild of a linearizable keyspace has no grace period. The lost replica may have voted for a proposal
//! that so far only its proposer holds, and the proposer may count that vote at any later time. So the
//! rebuild reads every replica that could still complete a quorum, however long that one is unreachable.
//! It skips only replicas that report themselves lost, since their proposals can no longer be confirmed; two
//! rebuilds would otherwise wait for each other. A source with a hole counts as lost once its other keys have
//! been read, since it can still propose those.
//!
//! A move needs no such rule. Its sources refuse votes of earlier epochs once they have been read, and every
//! later quorum includes a majority of the next replica set.

use super::session::Scope;
use crate::shard::assignment::{IncomingMove, ShardAssignment};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::level::ReplicaSite;
use anser_model::ring::{DcName, intersects_majorities};
use anser_model::{NodeId, PartitionId};
use anser_proto::replicate::KeySpan;

/// How long a job insists on its preferred sources. It exceeds the duration of any request: a write in flight
/// may have counted the lost replica, and not yet have reached the sources that were read.
pub(super) const GRACE_MS: u64 = 90_000;

/// A replica set that a job must cover.
#[derive(Debug)]
struct SourceSet {
    sites: Vec<ReplicaSite>,
    /// The data centre of the job. Majorities within it count too.
    dc: DcName,
    /// Whether the rule for rebuilds of linearizable keyspaces applies.
    is_linearizable: bool,
}

/// The sources of one job under the current ring.
#[derive(Debug)]
pub(super) struct Sources {
    me: NodeId,
    partition: PartitionId,
    sets: Vec<SourceSet>,
    /// Whether the local replica is being rebuilt.
    is_lost: bool,
    leaving: Option<NodeId>,
    /// Replicas that are written off, such as those of removed nodes. No majority waits for them.
    removed: Vec<NodeId>,
    /// The sessions that make up a complete read of one source.
    scopes: Vec<Scope>,
    /// Replaces `scopes` for the sources that a rebuild reads by Merkle diff.
    diff_scopes: BTreeMap<NodeId, Vec<Scope>>,
}

impl Sources {
    /// The sources of a rebuild of some keys. After an accepted loss, only the `intact` replicas count.
    pub fn of_rebuild(
        ring: &ShardAssignment,
        me: NodeId,
        keys: &KeySpan,
        intact: Option<&BTreeSet<NodeId>>,
    ) -> Sources {
        let partition = keys.partition;
        let sets = ring.replica_sets(keys).into_iter().filter_map(|(mut sites, is_linearizable)| {
            sites.retain(|site| site.node == me || intact.is_none_or(|intact| intact.contains(&site.node)));
            let dc = sites.iter().find(|site| site.node == me)?.dc.clone();
            // A sole replica has no source. Its loss is tracked in the replica status.
            (sites.len() > 1).then_some(SourceSet { sites, dc, is_linearizable })
        });
        let sets = sets.collect();
        let scopes = [Scope::Partition(partition)].into();
        let (removed, diff_scopes) = Default::default();
        Sources { me, partition, sets, is_lost: true, leaving: None, removed, scopes, diff_scopes }
    }

    /// Reads some sources by a Merkle diff of each tree:
    ///
    /// - Those in other data centres, so that no key crosses the WAN twice, or at all if a local source had
    ///   it.
    /// - Those for which `is_further` holds, because another source has been read in full.
    /// - Those for which `has_hole` holds, if the hole may lie in a keyspace that this node does not hold.
    ///   The hole may be waiting for this node to join that keyspace, which it cannot before its rebuild
    ///   ends.
    pub fn with_diffs(
        mut self,
        ring: &ShardAssignment,
        is_further: impl Fn(NodeId) -> bool,
        has_hole: impl Fn(NodeId) -> bool,
    ) -> Sources {
        let lacks_keyspaces = !ring.holds_every_keyspace(self.partition);
        let is_diffed =
            |node: &NodeId| ring.is_remote(node) || is_further(*node) || (lacks_keyspaces && has_hole(*node));
        for tree in ring.trees_of(self.partition) {
            for node in ring.current_replicas(tree).filter(is_diffed) {
                self.diff_scopes.entry(node).or_default().push(Scope::Tree(tree));
            }
        }
        self
    }

    /// The sources of a replica that joins a replica set, or stays while another leaves.
    pub fn of_move(incoming: &IncomingMove, me: NodeId) -> Sources {
        let IncomingMove { partition, replicas, dc, leaving, removed, trees, .. } = incoming.clone();
        let scopes = trees.into_iter().map(Scope::Tree).collect();
        let sets = [SourceSet { sites: replicas, dc, is_linearizable: false }].into();
        let diff_scopes = BTreeMap::new();
        Sources { me, partition, sets, is_lost: false, leaving, removed, scopes, diff_scopes }
    }

    /// The sessions that make up a complete read of `source`.
    pub fn scopes_of(&self, source: &NodeId) -> &[Scope] {
        self.diff_scopes.get(source).unwrap_or(&self.scopes)
    }

    pub fn partition_scope(&self) -> Scope {
        Scope::Partition(self.partition)
    }

    /// Whether a source is in the data centre of the rebuild or move.
    pub fn is_local(&self, source: &NodeId) -> bool {
        self.sets.iter().any(|set| set.sites.iter().any(|site| site.node == *source && site.dc == set.dc))
    }

    /// Whether the sources for which `is_read` holds are enough. They must have been read after the last of
    /// the `lost` sources reported its loss.
    pub fn are_covered(
        &self,
        is_read: impl Fn(&NodeId) -> bool,
        lost: &BTreeSet<NodeId>,
        is_grace_over: bool,
    ) -> bool {
        let is_me = |node: &NodeId| *node == self.me;
        self.sets.iter().all(|SourceSet { sites: set, dc, is_linearizable }| {
            if *is_linearizable {
                let peers = || set.iter().map(|site| site.node).filter(|node| !is_me(node));
                peers().all(|node| is_read(&node) || lost.contains(&node))
                    && peers().filter(&is_read).count() >= set.len().div_ceil(2)
            } else if self.is_lost {
                // With no other replica in the data centre, writes acknowledged only there are lost.
                let has_majorities = is_grace_over && intersects_majorities(set, dc, is_me, &is_read);
                set.len() > 1
                    && (has_majorities || set.iter().all(|site| is_me(&site.node) || is_read(&site.node)))
            } else {
                let is_removed = |node: &NodeId| self.removed.contains(node);
                self.leaving.as_ref().is_some_and(&is_read)
                    || intersects_majorities(set, dc, is_removed, |node| is_me(node) || is_read(node))
            }
        })
    }

    /// The leaving replica, if the local one intersects every majority on its own, as one of two does. It is
    /// read nevertheless, for the writes that only it has acknowledged.
    pub fn optional_source(&self) -> Option<NodeId> {
        let suffices_alone = || self.are_covered(|_| false, &BTreeSet::new(), false);
        self.leaving.filter(|leaving| !self.removed.contains(leaving) && suffices_alone())
    }

    /// The unread sources that the job may use now, best first.
    pub fn candidates(
        &self,
        is_read: impl Fn(&NodeId) -> bool,
        dead: &BTreeSet<NodeId>,
        is_grace_over: bool,
    ) -> Vec<NodeId> {
        // A rebuild prefers to read every replica, so it also tries those that seem dead.
        let is_alive = |node: &NodeId| self.is_lost || !(dead.contains(node) || self.removed.contains(node));
        if let Some(leaving) = self.leaving.filter(|leaving| !is_grace_over && is_alive(leaving)) {
            return [leaving].into();
        }
        let sites =
            self.sets.iter().flat_map(|set| set.sites.iter().map(|site| (site.node, site.dc != set.dc)));
        let mut peers: Vec<(NodeId, bool)> = sites.filter(|(node, _)| *node != self.me).collect();
        // Partitions start with different sources, and each with those in its own data centre.
        let first = usize::from(self.partition.0).checked_rem(peers.len()).unwrap_or(0);
        peers.rotate_left(first);
        peers.sort_by_key(|(_, is_remote)| *is_remote);
        let unread = peers.into_iter().map(|(node, _)| node).filter(|node| !is_read(node));
        let (alive, dead): (Vec<NodeId>, Vec<NodeId>) = unread.partition(is_alive);
        if alive.is_empty() { dead } else { alive }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: usize) -> NodeId {
        NodeId([u8::try_from(number).unwrap(); 16])
    }

    /// A rebuild of the first of some replicas, which are given by their data centres.
    fn rebuild(dcs: &[u8]) -> Sources {
        let site =
            |(number, dc)| ReplicaSite { node: node(number), dc: DcName::new(format!("dc{dc}")).unwrap() };
        let set: Vec<ReplicaSite> = dcs.iter().enumerate().map(site).collect();
        let sets = vec![SourceSet { dc: set[0].dc.clone(), sites: set, is_linearizable: false }];
        let partition = PartitionId(0);
        Sources {
            me: node(0),
            partition,
            sets,
            is_lost: true,
            leaving: None,
            removed: vec![],
            scopes: vec![],
            diff_scopes: BTreeMap::new(),
        }
    }

    /// Whether a rebuild is complete during the grace period, and after it.
    fn coverage(dcs: &[u8], read: &[usize]) -> [bool; 2] {
        let is_read = |id: &NodeId| read.iter().any(|number| node(*number) == *id);
        [false, true].map(|is_grace_over| rebuild(dcs).are_covered(is_read, &BTreeSet::new(), is_grace_over))
    }

    #[test]
    fn a_rebuild_reads_all_peers_or_after_the_grace_period_every_majority() {
        let never = [false, false];
        let after_grace = [false, true];
        let always = [true, true];
        let table: [(&[u8], &[usize], [bool; 2]); 14] = [
            (&[1], &[], never),
            (&[1, 1], &[], never),
            (&[1, 1], &[1], always),
            (&[1, 1, 1], &[1], never),
            (&[1, 1, 1], &[1, 2], always),
            (&[1, 1, 1, 1], &[3], never),
            (&[1, 1, 1, 1], &[3, 1], after_grace),
            (&[1; 5], &[1, 2], never),
            (&[1; 5], &[1, 2, 4], after_grace),
            (&[1; 5], &[1, 2, 3, 4], always),
            (&[1, 1, 1, 2, 2, 2], &[3, 4, 5], never),
            (&[1, 1, 1, 2, 2, 2], &[1, 4, 5], never),
            (&[1, 1, 1, 2, 2, 2], &[1, 2, 5], after_grace),
            (&[1, 2, 2], &[1, 2], always),
        ];
        for (dcs, read, expected) in table {
            assert_eq!(coverage(dcs, read), expected, "{dcs:?} {read:?}");
        }
    }

    #[test]
    fn a_rebuild_intersects_every_majority_that_included_the_lost_replica() {
        for replicas in 2..=9 {
            let peers = replicas - 1;
            let acked = replicas / 2;
            for count in 0..=peers {
                // In the worst case, the write is on the peers that were not read.
                let [_, is_covered] = coverage(&vec![1; replicas], &Vec::from_iter(1..=count));
                assert_eq!(is_covered, acked + count > peers, "{count} of {replicas}");
            }
        }
    }

    #[test]
    fn a_linearizable_rebuild_skips_only_lost_replicas_and_reads_half_of_the_set() {
        type Nodes = &'static [usize];
        let table: [(&[u8], Nodes, Nodes, bool); 11] = [
            (&[1; 2], &[1], &[], true),
            (&[1; 2], &[], &[1], false),
            (&[1; 3], &[1], &[2], false),
            (&[1; 4], &[1, 2], &[], false),
            (&[1; 4], &[1, 2], &[3], true),
            (&[1; 5], &[1, 2, 3], &[], false),
            (&[1; 5], &[1, 2, 3], &[4], true),
            (&[1; 5], &[1, 2], &[3, 4], false),
            (&[1; 7], &[1, 2, 3, 4], &[5], false),
            (&[1; 7], &[1, 2, 3, 4], &[5, 6], true),
            (&[1, 1, 1, 2, 2, 2], &[3, 4, 5], &[1, 2], true),
        ];
        for (dcs, read, lost, expected) in table {
            let mut sources = rebuild(dcs);
            sources.sets[0].is_linearizable = true;
            let is_read = |id: &NodeId| read.iter().any(|number| node(*number) == *id);
            let lost = lost.iter().copied().map(node).collect();
            for is_grace_over in [false, true] {
                assert_eq!(sources.are_covered(is_read, &lost, is_grace_over), expected, "{dcs:?} {read:?}");
            }
        }
    }

    /// Every change of the replication factor is a series of such moves. Sets of replicas are bit masks.
    #[test]
    fn a_move_leaves_the_state_of_every_majority_on_a_majority_of_the_next_replica_set() {
        let is_majority = |part: u32, set: u32| 2 * (part & set).count_ones() > set.count_ones();
        for replicas in 1..=6 {
            let current = (1_u32 << replicas) - 1;
            let joiner = replicas;
            // Add a replica, replace the first, or remove the first. Then a majority of the rest receives.
            let moves = [(None, joiner), (Some(0), joiner), (Some(0), 1)];
            for (leaving, me) in moves.into_iter().take(if replicas > 1 { 3 } else { 2 }) {
                let next = (current | 1 << me) & !u32::from(leaving.is_some());
                let me_bit = 1 << me;
                let base = rebuild(&vec![1; replicas]);
                let sources = Sources { me: node(me), is_lost: false, leaving: leaving.map(node), ..base };
                let is_enough =
                    |read: &u32| sources.are_covered(|id| read & 1 << id.0[0] != 0, &BTreeSet::new(), false);
                for read in (0..=current).filter(is_enough) {
                    for voters in (0..=current).filter(|voters| is_majority(*voters, current)) {
                        let receivers = if me == joiner { me_bit } else { next };
                        let received = if (read | me_bit) & voters == 0 { 0 } else { receivers };
                        assert!(is_majority(voters | received, next), "{next:b} {read:b} {voters:b}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_rebuild_tries_local_sources_first_even_if_they_seem_dead() {
        let candidates = rebuild(&[1, 2, 1, 2]).candidates(|_| false, &[node(2)].into(), false);
        assert_eq!(candidates, [2, 1, 3].map(node));
    }
}
