//! Reads the key of a put that has failed on a timestamp from a wrong clock, before the failure is reported.
//!
//! Such a key's timestamps are ahead of every clock, so a new write is stamped just above the newest one that
//! its client is told. The minter or the client's context may lack later writes, which would hide the new
//! one. The read finds them, and its repair lets the next attempt succeed.
//!
//! Invariant (I-338): a refused first attempt is told a timestamp above every write that its level must
//! return.

use crate::quorum::failure::unexecuted;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::{QuorumRead, ReadResult, Scope};
use crate::quorum::write::WriteTarget;
use alloc::boxed::Box;
use anser_model::{Hlc, NodeId};
use anser_proto::Tick;
use anser_proto::client::Failure;

/// How the put has ended.
#[derive(Debug)]
pub(crate) enum ClockSetback {
    /// Nothing was minted. A reissue needs at least this time.
    Refused { node_ms: u64 },
    /// This replica has a timestamp that the minter has missed.
    Hidden { replica: NodeId, failure: Failure },
}

impl ClockSetback {
    /// The setback, if a definite failure asks for a time that only a wrong clock explains.
    pub fn of_refusal(failure: &Failure, cx: &Cx<'_>) -> Option<ClockSetback> {
        let Failure::BadClock { node_ms } = *failure else { return None };
        let drift_ms = cx.view.config.max_drift_ms;
        let is_wrong = Hlc::from_ms(node_ms).is_far_ahead(Hlc::default(), cx.now.wall_ms, drift_ms);
        is_wrong.then_some(ClockSetback::Refused { node_ms })
    }
}

/// Whether another node's hybrid clock contradicts this node's time. It may be ahead of its own wall clock by
/// the tolerated drift, and that wall clock may be ahead of this one by as much.
pub(super) fn is_wrong_clock(clock: Hlc, cx: &Cx<'_>) -> bool {
    clock.is_far_ahead(Hlc::default(), cx.now.wall_ms, 2 * cx.view.config.max_drift_ms)
}

/// The last step of such a put.
#[derive(Debug)]
pub(crate) struct WrongClockRead {
    read: QuorumRead,
    setback: ClockSetback,
}

impl WrongClockRead {
    /// Begins to read the key's state at the put's level.
    pub fn start(target: WriteTarget, setback: ClockSetback, cx: &mut Cx<'_>) -> (Box<Self>, Progress) {
        let WriteTarget { op, answer_by, keyspace_info, plan, key } = target;
        let read = QuorumRead::new(op, answer_by, keyspace_info, plan, key, Scope::State, cx.now.tick);
        // The local replica is the nearest, so a read of two or more replicas includes it in both cases.
        let first = match setback {
            ClockSetback::Refused { .. } => cx.view.config.me,
            ClockSetback::Hidden { replica, .. } => replica,
        };
        let read = read.starting_with(Some(first)).without_blocking_repair();
        let mut step = Box::new(WrongClockRead { read, setback });
        let progress = step.read.begin(cx);
        let progress = step.after_read(progress);
        (step, progress)
    }

    fn after_read(&self, progress: Progress<ReadResult>) -> Progress {
        Progress::Failed(match (progress, &self.setback) {
            (Progress::Wait, _) => return Progress::Wait,
            (_, ClockSetback::Hidden { failure, .. }) => failure.clone(),
            (Progress::Done(read), ClockSetback::Refused { node_ms }) => {
                let after_quorum_ms = read.state.newest().ms().saturating_add(1);
                Failure::BadClock { node_ms: after_quorum_ms.max(*node_ms) }
            }
            (Progress::Failed(failure), ClockSetback::Refused { .. }) => unexecuted(failure),
        })
    }
}

impl OpMachine for WrongClockRead {
    fn wakes_at(&self) -> Tick {
        self.read.wakes_at()
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let progress = self.read.on(input, cx);
        self.after_read(progress)
    }
}
