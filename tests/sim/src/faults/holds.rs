//! Faults in the middle of a snapshot's cut.
//!
//! A cut lasts about one round trip, which random faults rarely hit. This fault waits for the next `Hold`,
//! delays some messages of its cut, and strikes a participant meanwhile.

use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::profile::Kind;
use crate::recorder::Injected;
use crate::rng::SimRng;
use anser_proto::Body;
use anser_proto::queries::pin::{PinAction, PinReply};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};

/// The mean delays of a late message: within the wait for further shards, beyond it, and near a hold's timer.
const LATE_US: [u64; 3] = [10 * MS, 150 * MS, 700 * MS];
/// The probabilities, per million, that a message to or from the victim is late, and that any other is.
const VICTIM_LATE: u64 = 700_000;
const OTHERS_LATE: u64 = 80_000;
/// The messages of the coordinator's cuts are delayed for this long.
const TARGETED_US: u64 = SECOND;

/// The cut that a fault has chosen.
#[derive(Clone, Copy, Debug)]
struct Target {
    coordinator: usize,
    victim: usize,
    late_us: u64,
    until: u64,
}

/// The fault that waits for a cut.
#[derive(Debug, Default)]
pub(crate) struct HoldFault {
    /// Set while the fault is pending or active.
    rng: Option<SimRng>,
    target: Option<Target>,
}

impl HoldFault {
    /// Targets the next cut, in a way that `rng` decides, unless a cut is being targeted.
    pub(super) fn arm(&mut self, rng: &SimRng) {
        self.rng.get_or_insert_with(|| rng.clone());
    }

    /// The extra latency of a message between nodes, which is 0 unless it belongs to the targeted cut.
    pub fn delay(&mut self, cluster: &mut Cluster, from: usize, to: usize, body: &Body) -> u64 {
        if cluster.is_healed {
            return 0;
        }
        let Some(rng) = self.rng.as_mut() else { return 0 };
        let (coordinator, shard) = match body {
            Body::Replicate(ReplicaRequest::Pin(request)) => match request.action {
                PinAction::Hold(_) => {
                    self.target.get_or_insert_with(|| strike(cluster, from, rng));
                    (from, to)
                }
                PinAction::Resume(_) => (from, to),
                _ => return 0,
            },
            Body::Replicated(ReplicaReply::Pin(PinReply::Held(_))) => (to, from),
            _ => return 0,
        };
        let Some(target) = self.target else { return 0 };
        if cluster.now() > target.until {
            *self = HoldFault::default();
            return 0;
        }
        let chance = if shard == target.victim { VICTIM_LATE } else { OTHERS_LATE };
        if coordinator == target.coordinator && rng.chance(chance) { rng.wait(target.late_us) } else { 0 }
    }
}

/// Schedules the fault of a cut that begins now.
fn strike(cluster: &mut Cluster, coordinator: usize, rng: &mut SimRng) -> Target {
    cluster.recorder.count_fault(Injected::HoldFailure);
    let members = cluster.oracle.members();
    let victim = members[rng.index(members.len())];
    let holder = members[rng.index(members.len())];
    let struck = match rng.below(16) {
        0 | 1 => Some((Kind::Pause, coordinator)),
        2 => Some((Kind::Crash, coordinator)),
        3 => Some((Kind::Crash, holder)),
        4 => Some((Kind::CorruptTable, holder)),
        5 => Some((Kind::LostDirectory, holder)),
        6 | 7 => Some((Kind::ChangeMembers, holder)),
        8 | 9 => Some((Kind::ChangeRegisterReplicas, holder)),
        _ => None,
    };
    if let Some((kind, node)) = struck {
        cluster.recorder.log(|| format!("a cut of node {coordinator} meets {kind:?} at node {node}"));
        cluster.schedule.after(rng.wait(10 * MS), Job::Strike { kind, node, seed: rng.u64() });
    }
    Target {
        coordinator,
        victim,
        late_us: LATE_US[rng.index(LATE_US.len())],
        until: cluster.now() + TARGETED_US,
    }
}
