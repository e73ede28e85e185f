//! Faults in the middle of a consensus round.
//!
//! A round lasts a millisecond or two, which random faults rarely hit. This fault waits for the next
//! `Prepare` or `Accept`, delays some of its messages, and strikes a participant meanwhile.

use crate::cluster::{Cluster, SYNC_US};
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::profile::Kind;
use crate::recorder::{Injected, Situation};
use crate::rng::SimRng;
use anser_proto::Body;
use anser_proto::consensus::register::RegisterAction;
use anser_proto::replicate::ReplicaRequest;

/// The mean delay of a late message.
const LATE_US: u64 = 500 * MS;
/// The longest delay, which outlasts a run of tombstone GC.
const LATEST_US: u64 = 4 * SECOND;

/// A pending fault, or one that has chosen its round.
#[derive(Debug)]
struct TargetedRound {
    rng: SimRng,
    /// Whether it waits for a `Prepare` instead of an `Accept`.
    is_for_prepare: bool,
    /// The proposer of the chosen round, and the instant at which it sends all messages.
    round: Option<(usize, u64)>,
}

/// The fault that waits for a consensus round.
#[derive(Debug, Default)]
pub(crate) struct RoundFault {
    pending: Option<TargetedRound>,
}

impl RoundFault {
    /// Targets a round in the near future, in a way that `rng` decides.
    pub(super) fn arm(&mut self, rng: &mut SimRng) {
        let is_for_prepare = rng.chance(300_000);
        self.pending = Some(TargetedRound { rng: rng.clone(), is_for_prepare, round: None });
    }

    /// The extra latency of a message between nodes, which is 0 unless it belongs to the targeted round.
    pub fn delay(&mut self, cluster: &mut Cluster, from: usize, to: usize, body: &Body) -> u64 {
        let Body::Replicate(ReplicaRequest::Register(request)) = body else { return 0 };
        let is_prepare = match request.action {
            RegisterAction::Prepare { .. } => true,
            RegisterAction::Accept { .. } | RegisterAction::AcceptFromReserve { .. } => false,
            RegisterAction::Propose { .. }
            | RegisterAction::Read
            | RegisterAction::Confirm { .. }
            | RegisterAction::FindWaiters => {
                return 0;
            }
        };
        let Some(mut failure) = self.pending.take() else { return 0 };
        if cluster.is_healed {
            return 0;
        }
        let round = (from, cluster.now());
        let is_late = match failure.round {
            None if is_prepare == failure.is_for_prepare => {
                failure.round = Some(round);
                strike(cluster, from, to, &mut failure.rng)
            }
            None => false,
            Some(chosen) if chosen == round => true,
            Some(_) => return 0,
        };
        let us = if is_late { failure.rng.wait(LATE_US).min(LATEST_US) } else { 0 };
        self.pending = Some(failure);
        us
    }
}

/// Schedules the fault of a round whose first message goes to `voter`. Returns whether that message is
/// late, as all others are.
fn strike(cluster: &mut Cluster, proposer: usize, voter: usize, rng: &mut SimRng) -> bool {
    cluster.recorder.count_fault(Injected::RoundFailure);
    let after_vote_us = 3 * SYNC_US + rng.wait(5 * MS);
    let is_late = rng.chance(500_000);
    let (us, kind, node, is_late) = match rng.below(12) {
        0..3 => {
            cluster.recorder.sometimes(Situation::ProposerCrashed);
            let job = Job::Stop { node: proposer, us: 10 * MS + rng.wait(200 * MS) };
            cluster.schedule.after(rng.below(2 * SYNC_US), job);
            return is_late;
        }
        3 => (after_vote_us, Kind::LostDirectory, voter, false),
        4 => (after_vote_us, Kind::LostDirectory, proposer, is_late),
        5 | 6 => (after_vote_us, Kind::CorruptTable, proposer, true),
        7 => (after_vote_us, Kind::CorruptTable, voter, false),
        8 => (0, Kind::ChangeMembers, voter, true),
        _ => return true,
    };
    cluster.recorder.log(|| format!("a round of node {proposer} meets {kind:?} at node {node}"));
    cluster.schedule.after(us, Job::Strike { kind, node, seed: rng.u64() });
    is_late
}
