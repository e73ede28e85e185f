//! Targeted data loss: a replica loses its data during a write that counts on it, while the other replicas
//! receive the write late or not at all.
//!
//! This tests that acknowledgements from before a loss are discarded, and that a rebuild reads every replica
//! that may hold such a write. It takes three events within milliseconds, which random faults almost never
//! produce. The fault therefore waits for a write, delays its coordinator's messages, and corrupts the data
//! as soon as the write is in an SSTable; data in a memtable would survive.

use super::World;
use super::host::Mail;
use super::network::Passage;
use super::node::SHARDS;
use crate::coverage::Injected;
use crate::disk::FIRST_SHARD;
use crate::faults::Undo;
use crate::rng::Dice;
use crate::schedule::{MS, SECOND};
use anser_machine::{Feedback, Lsn};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Body, Envelope, Role};
use anser_storage::group_of;

/// A delay longer than any operation.
const TOO_LATE_US: u64 = 10 * SECOND;

/// A pending targeted loss, aimed at a write of one coordinator.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Aim {
    coordinator: usize,
    /// Whether the coordinator's own replica loses the write. Otherwise a replica in another data centre
    /// does, which receives the write promptly and may be rebuilt without reading the coordinator's replica.
    own: bool,
    /// The delay of the messages to the other replicas that the quorum needs.
    late_us: u64,
    shot: Option<Shot>,
}

/// The write in flight that was selected.
#[derive(Clone, Copy, Debug)]
struct Shot {
    at: u64,
    slot: usize,
    /// The number of delayed messages so far.
    sent: usize,
    /// The node that will lose the write, and the log position of its previous durable state.
    loser: Option<(usize, Option<Lsn>)>,
}

impl World {
    /// Targets the next write of a node's coordinator.
    pub(crate) fn take_aim(&mut self, coordinator: usize, dice: &mut Dice) {
        let now = self.now();
        let waits = |aim: &Aim| aim.shot.is_some_and(|shot| now <= shot.at + aim.late_us);
        if self.faults.aim.as_ref().is_some_and(waits) {
            return;
        }
        let (own, late_us) = (dice.chance(500_000), dice.between(100, 1500) * MS);
        self.faults.aim = Some(Aim { coordinator, own, late_us, shot: None });
    }

    /// Delays a message if it belongs to the targeted write; otherwise returns `passage` unchanged.
    pub(super) fn aimed(&mut self, from: usize, to: usize, envelope: &Envelope, passage: Passage) -> Passage {
        let Some(mut aim) = self.faults.aim.filter(|aim| aim.coordinator == from) else { return passage };
        let Body::Replicate(ReplicaRequest::StoreState { place, key, .. }) = &envelope.body else {
            return passage;
        };
        let mut slots = self.truth.slots.iter();
        let slot = slots.position(|slot| slot.keyspace == place.keyspace && slot.key == *key);
        let Some(slot) = slot.filter(|_| envelope.from.role == Role::Coordinator) else { return passage };
        let (at, known) = (self.now(), &self.truth.slots[slot]);
        let shot = aim.shot.get_or_insert(Shot { at, slot, sent: 0, loser: None });
        // The coordinator sends all messages of one write at the same instant.
        if (shot.at, shot.slot) != (at, slot) || known.interval {
            return passage;
        }
        let is_loser = shot.loser.is_none() && !aim.own && !self.network.are_near(from, to);
        if is_loser || (aim.own && shot.sent == 0) {
            let loser = if aim.own { from } else { to };
            shot.loser = Some((loser, self.truth.copies[loser].position(slot)));
        }
        // A majority needs half of the replicas in addition to the coordinator's own.
        let us =
            if shot.sent + usize::from(!aim.own) < known.nodes.len() / 2 { aim.late_us } else { TOO_LATE_US };
        shot.sent += usize::from(!is_loser);
        self.faults.aim = Some(aim);
        if is_loser { passage } else { Passage::Arrives { us, again_us: None, late: true } }
    }

    /// Called after a flush. If the new SSTable holds the targeted write, reports its partition group as
    /// corrupt.
    pub(super) fn strike(&mut self, n: usize, shard: u32, through: Lsn) {
        let Some(Aim { late_us, shot: Some(shot), .. }) = self.faults.aim else { return };
        let slot = &self.truth.slots[shot.slot];
        let hits = shot.loser.is_some_and(|(loser, before)| {
            let durable = self.truth.copies[loser].position(shot.slot);
            let is_in_table = durable > before && durable <= Some(through);
            loser == n && slot.shard(SHARDS) == shard as usize && is_in_table
        });
        let is_late = self.now() > shot.at + late_us;
        if hits || is_late {
            self.faults.aim = None;
        }
        let group = group_of(slot.partition());
        self.settle_directories();
        // A delayed node might lose its data only after another replica has lost the same data.
        let hears_late = self.nodes[n].paused || self.nodes[n].grey_us > 0;
        if !hits || is_late || hears_late || self.faults.over || !self.truth.may_lose_any() {
            return;
        }
        self.coverage.inject(Injected::LossAtWrite);
        self.log(|| format!("node {n} will lose key {} during a write", shot.slot));
        let actor = FIRST_SHARD + shard as usize;
        let generation = self.nodes[n].cells[actor].generation;
        self.post(n, actor, Mail::Feedback(generation, Box::new(Feedback::GroupDamaged { group })));
        self.undo_after(SECOND, Undo::Restart(n));
    }
}
