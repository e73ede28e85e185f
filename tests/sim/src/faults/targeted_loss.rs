//! Targeted data loss: a replica loses its data during a write that counts on it, while the other replicas
//! receive the write late or not at all.
//!
//! This tests that acknowledgements from before a loss are discarded, and that a rebuild reads every replica
//! that may hold such a write. It takes three events within milliseconds, which random faults almost never
//! produce. The fault therefore waits for a write, delays its coordinator's messages, and corrupts the data
//! as soon as the write is in an SSTable; data in a memtable would survive.

use crate::actor::SHARDS;
use crate::cluster::Cluster;
use crate::job::Undo;
use crate::kernel::{MS, SECOND};
use crate::network::{MessageFate, replicated_write};
use crate::recorder::Injected;
use crate::rng::SimRng;
use anser_machine::Lsn;
use anser_proto::Envelope;
use anser_storage::group_of;
use xxhash_rust::xxh3::xxh3_64;

/// A delay longer than any operation.
const TOO_LATE_US: u64 = 10 * SECOND;

/// A pending targeted loss, aimed at a write of one coordinator.
#[derive(Clone, Copy, Debug)]
struct TargetedLoss {
    coordinator: usize,
    /// Whether the coordinator's own replica loses the write. Otherwise a replica in another data centre
    /// does, which receives the write promptly and may be rebuilt without reading the coordinator's replica.
    own: bool,
    /// The delay of the messages to the other replicas that the quorum needs.
    late_us: u64,
    write: Option<TargetedWrite>,
}

/// The write in flight that was selected.
#[derive(Clone, Copy, Debug)]
struct TargetedWrite {
    at: u64,
    slot: usize,
    /// The hash of its key state.
    state: u64,
    /// The number of delayed messages so far.
    sent: usize,
    /// The node that will lose the write, and the log position of its previous durable state.
    loser: Option<(usize, Option<Lsn>)>,
}

fn delayed_by(us: u64) -> MessageFate {
    MessageFate::Arrives { us, again_us: None, late: true }
}

/// The fault that waits for a write.
#[derive(Debug, Default)]
pub(crate) struct WriteFault {
    pending: Option<TargetedLoss>,
}

impl WriteFault {
    /// Targets the next write of a node's coordinator.
    pub(super) fn arm(&mut self, cluster: &Cluster, coordinator: usize, rng: &mut SimRng) {
        let now = cluster.now();
        let waits =
            |target: &TargetedLoss| target.write.is_some_and(|write| now <= write.at + target.late_us);
        if self.pending.as_ref().is_some_and(waits) {
            return;
        }
        let own = rng.chance(500_000);
        let late_us = rng.between(100, 1500) * MS;
        self.pending = Some(TargetedLoss { coordinator, own, late_us, write: None });
    }

    /// Delays a message if it belongs to the targeted write; otherwise returns `delivery` unchanged.
    pub fn delay(
        &mut self,
        cluster: &Cluster,
        from: usize,
        to: usize,
        envelope: &Envelope,
        delivery: MessageFate,
    ) -> MessageFate {
        let Some(mut target) = self.pending else { return delivery };
        let Some((keyspace, key, state)) = replicated_write(envelope) else { return delivery };
        let state = xxh3_64(state);
        if from != target.coordinator {
            // A relay must not pass the write on to the replicas that are to miss it.
            let is_forwarded = target.write.is_some_and(|write| write.state == state);
            return if is_forwarded { delayed_by(TOO_LATE_US) } else { delivery };
        }
        let Some(slot) = cluster.oracle.find_slot(keyspace, key) else { return delivery };
        let at = cluster.now();
        let known = &cluster.oracle.slots[slot];
        let write = target.write.get_or_insert(TargetedWrite { at, slot, state, sent: 0, loser: None });
        // The coordinator sends all messages of one write at the same instant.
        if (write.at, write.slot) != (at, slot) || known.interval {
            return delivery;
        }
        let is_loser = write.loser.is_none() && !target.own && !cluster.network.in_same_dc(from, to);
        if is_loser || (target.own && write.sent == 0) {
            let loser = if target.own { from } else { to };
            write.loser = Some((loser, cluster.oracle.stores[loser].position(slot)));
        }
        // A majority needs half of the replicas in addition to the coordinator's own.
        let us = if write.sent + usize::from(!target.own) < known.nodes.len() / 2 {
            target.late_us
        } else {
            TOO_LATE_US
        };
        write.sent += usize::from(!is_loser);
        self.pending = Some(target);
        if is_loser { delivery } else { delayed_by(us) }
    }

    /// Called after a flush. If the new SSTable holds the targeted write, reports its partition group as
    /// corrupt.
    pub fn strike(&mut self, cluster: &mut Cluster, n: usize, shard: u32, through: Lsn) {
        let Some(TargetedLoss { late_us, write: Some(write), .. }) = self.pending else { return };
        let slot = &cluster.oracle.slots[write.slot];
        let hits = write.loser.is_some_and(|(loser, before)| {
            let durable = cluster.oracle.stores[loser].position(write.slot);
            let is_in_table = durable > before && durable <= Some(through);
            loser == n && slot.shard(SHARDS) == shard as usize && is_in_table
        });
        let is_late = cluster.now() > write.at + late_us;
        if hits || is_late {
            self.pending = None;
        }
        let group = group_of(slot.partition());
        cluster.refresh_directories();
        if !hits
            || is_late
            || cluster.nodes[n].is_delayed()
            || cluster.is_healed
            || !cluster.oracle.may_lose_data()
        {
            return;
        }
        cluster.recorder.count_fault(Injected::LossAtWrite);
        cluster.recorder.log(|| format!("node {n} will lose key {} during a write", write.slot));
        cluster.report_corrupt_group(n, shard, group);
        cluster.undo_after(SECOND, Undo::Restart(n));
    }
}
