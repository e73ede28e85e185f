//! Collects the gaps in the replica sets from the machines and their disks.

use super::Cluster;
use crate::actor::SHARDS;
use crate::disk::{Damage, FIRST_SHARD, LogLoss, span_of, span_of_range};
use crate::node::Presence;
use crate::oracle::{Cause, Gap};
use anser_model::PartitionId;
use anser_proto::replicate::KeySet;

impl Cluster {
    /// The gaps that exist now, whether or not a node has found them.
    pub fn gaps(&self) -> Vec<Gap> {
        let mut gaps = Vec::new();
        for n in self.oracle.members() {
            if self.nodes[n].presence == Presence::Gone {
                gaps.extend(self.gaps_of_node(n, Cause::Death));
                continue;
            }
            let lost = self.oracle.lost[n].iter();
            gaps.extend(lost.map(|partition| Gap::of_partition(n, *partition, Cause::Wipe)));
            for damage in self.nodes[n].disk.damage().iter().filter(|damage| !self.is_known(n, damage)) {
                let cause = if damage.is_obsolete { Cause::ObsoleteDamage } else { Cause::Damage };
                let parts = self.oracle.gaps_in(n, &damage.span, &damage.keys, cause).into_iter();
                gaps.extend(parts.filter(|gap| u32::from(gap.partition.0) % SHARDS == damage.shard));
            }
            for (shard, loss) in
                self.nodes[n].disk.log_losses().iter().chain(&self.oracle.holes[n].log_losses)
            {
                gaps.extend(self.gaps_of_log(n, *shard, loss));
            }
            // These were checked to have a cause, which a compaction may have replaced since.
            for (span, keys) in self.oracle.holes[n].shards.values().flatten() {
                let positions = span_of_range(&(span.from.clone()..span.to.clone()));
                let parts = self.oracle.gaps_in(n, &positions, keys, Cause::Hole).into_iter();
                gaps.extend(parts.filter(|gap| gap.partition == span.partition));
            }
        }
        gaps
    }

    fn gaps_of_log(&self, n: usize, shard: u32, loss: &LogLoss) -> Vec<Gap> {
        if loss.has_unknown_keys {
            let of_node = self.gaps_of_node(n, Cause::Damage);
            return of_node.filter(|gap| u32::from(gap.partition.0) % SHARDS == shard).collect();
        }
        let mut gaps = Vec::new();
        for key in &loss.keys {
            let keys = KeySet::from_iter([key.hash]);
            gaps.extend(self.oracle.gaps_in(n, &span_of(&key.prefix), &keys, Cause::Damage));
        }
        gaps
    }

    /// Whether a running shard has opened holes for a bad block. The block stays on the disk until all
    /// holes of its SSTable are filled, but a filled hole is no gap.
    fn is_known(&self, n: usize, damage: &Damage) -> bool {
        let node = &self.nodes[n];
        let shard = node.replica(FIRST_SHARD + damage.shard as usize);
        node.serving.get(&damage.shard) == Some(&true)
            && shard.is_some_and(|shard| node.disk.blocks_of(shard.damaged_tables()).contains(&damage.block))
    }

    /// The gaps of a node that has lost all its replicas.
    pub fn gaps_of_node(&self, n: usize, cause: Cause) -> impl Iterator<Item = Gap> + '_ {
        let partitions = (0..self.oracle.newest.partitions).map(PartitionId);
        let held = partitions.filter(move |partition| self.oracle.holds(n, *partition));
        held.map(move |partition| Gap::of_partition(n, partition, cause))
    }

    /// Records the partitions whose gaps lack sources now. Called after each fault and each ring change.
    pub fn note_blocked_partitions(&mut self) {
        for gap in self.oracle.unhealable(&self.gaps()) {
            if self.oracle.attrition.blocked.insert(gap.partition) {
                self.recorder.log(|| format!("too few sources are left for {gap:?}"));
            }
        }
    }
}
