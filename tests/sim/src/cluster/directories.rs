//! Destroys the nodes' data, and decides when that is safe.

use super::Cluster;
use crate::actor::Mail;
use crate::disk::{Disk, FIRST_SHARD};
use crate::observers::types::writers;
use crate::oracle::DirectoryState;
use crate::rng::SimRng;
use anser_machine::{Damage, DamagedPart, Feedback, PartitionGroup};
use anser_model::{DirectoryId, RingVersion};

impl Cluster {
    /// Replaces a node's data directory with an empty one. At its next start the node rejoins, and is
    /// rebuilt.
    pub fn lose_directory(&mut self, n: usize) {
        self.oracle.lose_directory(n);
        writers::lose_writers(&mut self.view(), n);
        self.oracle.directories[n] = DirectoryState::Intact;
        let seed = self.nodes[n].rng.u64();
        let node = &mut self.nodes[n];
        node.entry.member.folder = DirectoryId(node.rng.u128().to_le_bytes());
        node.disk = Disk::create(SimRng::new(seed, "disk"), node.disk.health);
        node.is_stale = false;
        node.ring_version = RingVersion(0);
        self.recorder.log(|| format!("node {n} has an empty data directory"));
    }

    /// Tells a shard that the index of a partition group's newest SSTable is corrupt.
    pub fn report_corrupt_group(&mut self, n: usize, shard: u32, group: PartitionGroup) {
        let newest = self.nodes[n].disk.newest_table(shard, group);
        let damage = newest.map(|sstable| Damage { sstable, part: DamagedPart::Index }).into_iter().collect();
        self.report_damage(n, shard, group, damage);
    }

    /// Tells a shard that parts of a partition group's SSTables are corrupt.
    pub fn report_damage(&mut self, n: usize, shard: u32, group: PartitionGroup, damage: Vec<Damage>) {
        let actor = FIRST_SHARD + shard as usize;
        let generation = self.nodes[n].hosts[actor].generation;
        self.post(n, actor, Mail::Feedback(generation, Box::new(Feedback::GroupCorrupt { group, damage })));
    }

    /// Marks a corrupt directory as intact again once its corrupt data has been dropped and its disk is
    /// healthy.
    pub fn refresh_directories(&mut self) {
        let now = self.now();
        for n in 0..self.nodes.len() {
            let node = &self.nodes[n];
            let sound =
                now >= node.unsound_until && !node.disk.has_corruption() && node.disk.health.bad_blocks == 0;
            if self.oracle.directories[n] == DirectoryState::Corrupt
                && sound
                && node.up
                && node.disk.takes_writes()
            {
                self.oracle.directories[n] = DirectoryState::Intact;
            }
        }
    }

    /// Whether a fault may destroy data now.
    pub fn may_lose_data(&mut self) -> bool {
        self.refresh_directories();
        self.oracle.may_lose_data()
    }

    /// Whether every voter still has the directory that the ring record lists. Losing a majority of votes
    /// would stop rebalancing.
    pub fn has_all_votes(&self) -> bool {
        self.lost_votes().next().is_none()
    }

    /// Whether too many votes are lost to commit a ring change.
    pub fn has_lost_most_votes(&self) -> bool {
        2 * self.lost_votes().count() >= self.oracle.newest.voters.len()
    }

    /// The voters that run with a directory other than the one in the ring record.
    pub fn lost_votes(&self) -> impl Iterator<Item = usize> + '_ {
        let voters = self.oracle.newest.voters.iter();
        voters.filter_map(|voter| {
            self.nodes.iter().position(|node| node.id() == voter.node && node.entry.member != *voter)
        })
    }
}
