//! Faults in the middle of an update of a typed key.
//!
//! A batch takes a millisecond or two from its execution to its replies, which random faults rarely hit. This
//! fault waits for the next batch that changes a key, and strikes its executor. In the profiles of lone
//! `Set`s, the mint of one counts as a batch.

use super::cuts;
use crate::cluster::{Cluster, SYNC_US};
use crate::job::{Job, Undo};
use crate::kernel::MS;
use crate::operator::{self, TIMEOUT_MS};
use crate::oracle::{Oracle, TYPED_KEYSPACE};
use crate::profile::Kind;
use crate::recorder::Injected;
use crate::rng::SimRng;
use anser_model::KeyspaceName;
use anser_model::ring::{Change, Properties, QuorumKind};
use anser_proto::Body;
use anser_proto::replicate::ReplicaReply;

/// The mean time for which an executor is isolated, or its disk slow.
const LASTS_US: u64 = 400 * MS;
/// The time for which all replicas of a key are unreachable.
const FALLBACK_US: u64 = 2500 * MS;
/// The mean delay of a minted state on its way to a remote coordinator.
const MINTED_DELAY_US: u64 = 150 * MS;

/// The fault that waits for a batch of updates.
#[derive(Debug, Default)]
pub(crate) struct UpdateFault {
    pending: Option<SimRng>,
    /// The node whose next minted state is delayed, and the delay.
    late_mint: Option<(usize, u64)>,
}

impl UpdateFault {
    /// Makes the next batch fail, in a way that `rng` decides.
    pub(super) fn arm(&mut self, rng: &SimRng) {
        self.pending = Some(rng.clone());
    }

    /// The extra latency of a message from node `from`.
    pub fn delay(&mut self, cluster: &Cluster, from: usize, body: &Body) -> u64 {
        if cluster.is_healed || !matches!(body, Body::Replicated(ReplicaReply::Minted { .. })) {
            return 0;
        }
        self.late_mint.take_if(|(node, _)| *node == from).map_or(0, |(_, us)| us)
    }

    /// Strikes node `n`, which has just appended a batch for a key, if a fault is pending.
    pub fn strike(&mut self, cluster: &mut Cluster, n: usize, slot: usize) {
        let Some(mut rng) = self.pending.take() else { return };
        if cluster.is_healed {
            return;
        }
        cluster.recorder.count_fault(Injected::UpdateFailure);
        let choice = rng.below(16);
        cluster.recorder.log(|| format!("a batch of node {n} meets fault {choice}"));
        let us = rng.below(3 * SYNC_US);
        let seed = rng.u64();
        // The state may then arrive after its minter's restart or rebuild, or in a new epoch.
        if cluster.profile.has_lone_sets && rng.below(2) == 0 {
            self.late_mint = Some((n, rng.wait(MINTED_DELAY_US)));
        }
        let kind = match choice {
            0..3 => {
                return cluster.schedule.after(us, Job::Stop { node: n, us: 10 * MS + rng.wait(100 * MS) });
            }
            3..7 => return cuts::isolate(cluster, &[n], rng.wait(LASTS_US)),
            13..16 if has_fallbacks(&cluster.oracle, slot) => {
                return remove_replicas(cluster, slot, choice == 13);
            }
            7 | 8 => return change_epoch(cluster, n, &mut rng),
            9 => Kind::Panic,
            10 => Kind::CorruptTable,
            11 => Kind::LostDirectory,
            12 => Kind::Pause,
            _ => Kind::SlowDisk,
        };
        cluster.schedule.after(us, Job::Strike { kind, node: n, seed });
    }
}

/// Whether enough nodes could substitute for a key's replicas to form a quorum.
fn has_fallbacks(oracle: &Oracle, slot: usize) -> bool {
    let known = &oracle.slots[slot];
    !known.strict && oracle.members().len() > known.nodes.len() + 1
}

/// Isolates or stops all replicas of a key, and keeps the clients on it, so that fallback nodes execute.
fn remove_replicas(cluster: &mut Cluster, slot: usize, stays_up: bool) {
    let replicas = cluster.oracle.slots[slot].nodes.clone();
    if stays_up {
        cuts::isolate(cluster, &replicas, FALLBACK_US);
    } else {
        replicas.into_iter().for_each(|node| cluster.schedule.after(1, Job::Stop { node, us: FALLBACK_US }));
    }
    let until = cluster.now() + FALLBACK_US;
    cluster
        .clients
        .iter_mut()
        .flat_map(|client| &mut client.typed)
        .for_each(|typed| typed.stay_on(slot, until));
}

/// Switches the quorum mode of the sloppy keyspace, which changes the epoch of its keys, while the disk
/// of node `n` is slow.
fn change_epoch(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    let name = KeyspaceName::new(TYPED_KEYSPACE).expect("a valid name");
    let is_strict = cluster.oracle.newest.keyspace(&name).is_some_and(|it| it.quorum == QuorumKind::Strict);
    let quorum = Some(if is_strict { QuorumKind::Sloppy } else { QuorumKind::Strict });
    let change = Change::AlterKeyspace { name, properties: Properties { quorum, ..Properties::default() } };
    let at = (0..cluster.nodes.len()).find(|other| *other != n && cluster.nodes[*other].up);
    operator::request_change(cluster, at.unwrap_or(n), TIMEOUT_MS.1, change);
    cluster.nodes[n].disk.health.sync_us = rng.between(3, 30) * MS;
    cluster.undo_after(rng.wait(LASTS_US), Undo::Disk(n));
}
