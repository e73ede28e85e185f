//! Faults in the middle of an update of a typed key.
//!
//! A batch takes a millisecond or two from its execution to its replies, which random faults rarely hit. This
//! fault waits for the next batch that changes a key, and strikes its executor.

use super::{Kind, Undo};
use crate::kernel::MS;
use crate::oracle::TYPED_KEYSPACE;
use crate::recorder::coverage::Injected;
use crate::rng::SimRng;
use crate::world::operators::TIMEOUT_MS;
use crate::world::{Job, SYNC_US, World};
use anser_model::KeyspaceName;
use anser_model::ring::{Change, Properties, QuorumKind};

/// The mean time for which an executor is isolated, or its disk slow.
const LASTS_US: u64 = 400 * MS;
/// The time for which all replicas of a key are unreachable.
const FALLBACK_US: u64 = 2500 * MS;

impl World {
    /// Strikes node `n`, which has just appended a batch for a key, if a fault is pending.
    pub(crate) fn fail_targeted_update(&mut self, n: usize, slot: usize) {
        let Some(mut rng) = self.faults.update_failure.take().filter(|_| !self.faults.over) else { return };
        self.coverage.inject(Injected::UpdateFailure);
        let choice = rng.below(16);
        self.log(|| format!("a batch of node {n} meets fault {choice}"));
        let us = rng.below(3 * SYNC_US);
        let seed = rng.u64();
        let kind = match choice {
            0..3 => return self.schedule.after(us, Job::Stop { node: n, us: 10 * MS + rng.wait(100 * MS) }),
            3..7 => return self.isolate(&[n], rng.wait(LASTS_US)),
            13..16 if self.has_fallbacks(slot) => return self.remove_replicas(slot, choice == 13),
            7 | 8 => return self.change_epoch(n, &mut rng),
            9 => Kind::Panic,
            10 => Kind::CorruptTable,
            11 => Kind::LostDirectory,
            12 => Kind::Pause,
            _ => Kind::SlowDisk,
        };
        self.schedule.after(us, Job::Strike { kind, node: n, seed });
    }

    /// Cuts some nodes off from the others, which choose another executor while clients reach both sides.
    fn isolate(&mut self, nodes: &[usize], us: u64) {
        let others = (0..self.nodes.len()).filter(|other| !nodes.contains(other));
        let pairs = others.flat_map(|other| nodes.iter().map(move |n| (*n, other)));
        let cuts: Vec<(usize, usize)> = pairs.flat_map(|(n, other)| [(n, other), (other, n)]).collect();
        cuts.iter().for_each(|(from, to)| self.network.cut(*from, *to, true));
        self.undo_after(us, Undo::Cuts(cuts));
    }

    /// Whether enough nodes could substitute for a key's replicas to form a quorum.
    fn has_fallbacks(&self, slot: usize) -> bool {
        let known = &self.oracle.slots[slot];
        !known.strict && self.members().len() > known.nodes.len() + 1
    }

    /// Isolates or stops all replicas of a key, and keeps the clients on it, so that fallback nodes execute.
    fn remove_replicas(&mut self, slot: usize, stays_up: bool) {
        let replicas = self.oracle.slots[slot].nodes.clone();
        if stays_up {
            self.isolate(&replicas, FALLBACK_US);
        } else {
            replicas.into_iter().for_each(|node| self.schedule.after(1, Job::Stop { node, us: FALLBACK_US }));
        }
        let until = self.now() + FALLBACK_US;
        self.clients
            .iter_mut()
            .flat_map(|client| &mut client.typed)
            .for_each(|typed| typed.stay_on(slot, until));
    }

    /// Switches the quorum mode of the sloppy keyspace, which changes the epoch of its keys, while the disk
    /// of node `n` is slow.
    fn change_epoch(&mut self, n: usize, rng: &mut SimRng) {
        let name = KeyspaceName::new(TYPED_KEYSPACE).expect("a valid name");
        let is_strict = self.oracle.newest.keyspace(&name).is_some_and(|it| it.quorum == QuorumKind::Strict);
        let quorum = Some(if is_strict { QuorumKind::Sloppy } else { QuorumKind::Strict });
        let change =
            Change::AlterKeyspace { name, properties: Properties { quorum, ..Properties::default() } };
        let at = (0..self.nodes.len()).find(|other| *other != n && self.nodes[*other].up);
        self.request_change(at.unwrap_or(n), TIMEOUT_MS.1, change);
        self.nodes[n].disk.health.sync_us = rng.between(3, 30) * MS;
        self.undo_after(rng.wait(LASTS_US), Undo::Disk(n));
    }
}
