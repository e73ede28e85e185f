//! The newest fact of each kind. A fact is a whole, so this is all a rebuilt machine needs to be told; and since newer
//! facts replace older ones, facts that wait for an actor take bounded room.

use crate::{
    AcceptedLoss, Clocks, CopiesSummary, DirectoryTrust, Fact, HintedTrees, Peers, Room, TableSummary,
    TreeRoots,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::Version;
use core::net::SocketAddr;

/// Addresses remembered at most for which [`Fact::PeerSeen`] waits, and nodes whose versions are; the surplus is dropped, as it is
/// told again at the next dial.
const SEEN_MAX: usize = 4096;

/// The newest fact of each kind; of shards, the newest for each.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    ring: Option<Arc<Record>>,
    peers: Option<Arc<Peers>>,
    shards: BTreeMap<u32, bool>,
    copies: BTreeMap<u32, Arc<CopiesSummary>>,
    tables: BTreeMap<u32, Arc<[TableSummary]>>,
    roots: BTreeMap<u32, (Arc<TreeRoots>, u64)>,
    hinted: BTreeMap<u32, (Arc<HintedTrees>, RingVersion)>,
    forgetting_waits: Option<Arc<BTreeSet<NodeId>>>,
    room: Option<Room>,
    grown: BTreeMap<u32, Option<u64>>,
    directory: Option<DirectoryTrust>,
    cluster_speaks: Option<Version>,
    clocks: Option<Arc<Clocks>>,
    peers_speak: BTreeMap<NodeId, Version>,
    seen: BTreeMap<SocketAddr, NodeId>,
    loss_accepted: Option<Arc<AcceptedLoss>>,
}

impl Facts {
    /// Takes a fact in, in place of the one before it.
    pub fn learn(&mut self, fact: Fact) {
        match fact {
            Fact::RingAdopted(record) => self.ring = Some(record),
            Fact::PeersChanged(peers) => self.peers = Some(peers),
            Fact::ShardChanged { shard, serving } => {
                self.shards.insert(shard, serving);
            }
            Fact::CopiesChanged { shard, copies } => {
                self.copies.insert(shard, copies);
            }
            Fact::TablesChanged { shard, tables } => {
                self.tables.insert(shard, tables);
            }
            Fact::RootsChanged { shard, roots, graves } => {
                self.roots.insert(shard, (roots, graves));
            }
            Fact::HintsChanged { shard, trees, step } => {
                self.hinted.insert(shard, (trees, step));
            }
            Fact::ForgettingWaits(nodes) => self.forgetting_waits = Some(nodes),
            Fact::RoomChanged(room) => self.room = Some(room),
            Fact::LossAccepted(accepted) => self.loss_accepted = Some(accepted),
            Fact::LogGrown { shard, records } => {
                self.grown.insert(shard, records);
            }
            Fact::DirectoryJudged(trust) => self.directory = Some(trust),
            Fact::ClusterSpeaks(version) => self.cluster_speaks = Some(version),
            Fact::ClocksCompared(clocks) => self.clocks = Some(clocks),
            Fact::PeerSpeaks { node, version } => {
                if self.peers_speak.len() < SEEN_MAX || self.peers_speak.contains_key(&node) {
                    self.peers_speak.insert(node, version);
                }
            }
            Fact::PeerSeen { node, address } => {
                if self.seen.len() < SEEN_MAX || self.seen.contains_key(&address) {
                    self.seen.insert(address, node);
                }
            }
        }
    }

    /// Forgets what is told only once.
    pub fn forget_events(&mut self) {
        self.seen.clear();
        self.loss_accepted = None;
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        let wholes = self.ring.is_none() && self.peers.is_none() && self.shards.is_empty();
        let shards = self.copies.is_empty()
            && self.tables.is_empty()
            && self.roots.is_empty()
            && self.hinted.is_empty()
            && self.grown.is_empty();
        let versions =
            self.cluster_speaks.is_none() && self.peers_speak.is_empty() && self.forgetting_waits.is_none();
        let rest = self.clocks.is_none()
            && self.room.is_none()
            && self.directory.is_none()
            && self.seen.is_empty()
            && self.loss_accepted.is_none();
        wholes && shards && versions && rest
    }

    /// All of them, in a fixed order.
    pub fn all(&self) -> Vec<Fact> {
        // Before the record, with which actors begin to work.
        let cluster = self.cluster_speaks.iter().copied().map(Fact::ClusterSpeaks);
        let peers_speak = self.peers_speak.iter().map(|(&node, &version)| Fact::PeerSpeaks { node, version });
        let clocks = self.clocks.iter().cloned().map(Fact::ClocksCompared);
        let ring = self.ring.iter().cloned().map(Fact::RingAdopted);
        let peers = self.peers.iter().cloned().map(Fact::PeersChanged);
        let shards = self.shards.iter().map(|(&shard, &serving)| Fact::ShardChanged { shard, serving });
        let copies =
            self.copies.iter().map(|(&shard, copies)| Fact::CopiesChanged { shard, copies: copies.clone() });
        let tables =
            self.tables.iter().map(|(&shard, tables)| Fact::TablesChanged { shard, tables: tables.clone() });
        let roots = self.roots.iter();
        let roots = roots.map(|(&shard, (roots, graves))| Fact::RootsChanged {
            shard,
            roots: roots.clone(),
            graves: *graves,
        });
        let hinted = self.hinted.iter();
        let hinted = hinted.map(|(&shard, (trees, step))| Fact::HintsChanged {
            shard,
            trees: trees.clone(),
            step: *step,
        });
        let waits = self.forgetting_waits.iter().cloned().map(Fact::ForgettingWaits);
        let room = self.room.iter().copied().map(Fact::RoomChanged);
        let grown = self.grown.iter().map(|(&shard, &records)| Fact::LogGrown { shard, records });
        let directory = self.directory.iter().copied().map(Fact::DirectoryJudged);
        let seen = self.seen.iter().map(|(&address, &node)| Fact::PeerSeen { node, address });
        let wholes =
            cluster.chain(clocks).chain(peers_speak).chain(ring).chain(peers).chain(room).chain(directory);
        // After the copies: it is about those that are lost by now.
        let accepted = self.loss_accepted.iter().cloned().map(Fact::LossAccepted);
        let of_shards = shards.chain(copies).chain(tables).chain(roots).chain(hinted).chain(grown);
        wholes.chain(of_shards).chain(waits).chain(accepted).chain(seen).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_fact_of_each_kind_and_shard_is_kept() {
        let mut facts = Facts::default();
        assert!(facts.is_empty());
        for (shard, serving) in [(1, true), (0, false), (1, false), (0, true), (0, false)] {
            facts.learn(Fact::ShardChanged { shard, serving });
        }
        facts.learn(Fact::PeersChanged(Arc::new(Peers::new())));
        facts.learn(Fact::PeersChanged(Arc::new(Peers::new())));
        let all = facts.all();
        assert!(matches!(
            all.as_slice(),
            [
                Fact::PeersChanged(_),
                Fact::ShardChanged { shard: 0, serving: false },
                Fact::ShardChanged { shard: 1, serving: false },
            ]
        ));
    }
}
