//! Copies a key from another data centre: a strict read of both data centres, whose blocking read repair
//! must reach a majority of the local replicas.
//!
//! Invariant (I-237): after a copy, a local majority has every write that a majority of the source had at
//! its start. Usually replication has been faster, and only digests cross the WAN.

use super::{QuorumRead, Scope};
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::View;
use anser_proto::Tick;
use anser_proto::client::{Failure, Outcome};
use anser_proto::quorum::catch_up::CopyRequest;

/// A copy in flight.
#[derive(Debug)]
pub(crate) struct CopyOperation(QuorumRead);

impl CopyOperation {
    /// Sends the first requests.
    pub fn start(
        op: OpNumber,
        answer_by: Tick,
        keyspace_info: KeyspaceInfo,
        request: CopyRequest,
        cx: &mut Cx<'_>,
    ) -> Result<(CopyOperation, Progress), Failure> {
        // Only consensus may write a register.
        if keyspace_info.is_linearizable {
            return Err(Failure::NotAllowed);
        }
        let CopyRequest { key, from, .. } = request;
        let ring = cx.view.ring.as_ref().ok_or(Failure::NotReady)?;
        let (strict, plan) = ring.copy_route(keyspace_info, &key, &from).ok_or(Failure::UnknownKeyspace)?;
        let mut read = QuorumRead::new(op, answer_by, strict, plan, key, Scope::State, cx.now.tick);
        read.copied_from = Some(from);
        let progress = read.begin(cx).and_then(|_| Progress::Done(Outcome::Copied));
        Ok((CopyOperation(read), progress))
    }
}

impl OpMachine for CopyOperation {
    fn wakes_at(&self) -> Tick {
        self.0.wakes_at()
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        self.0.on(input, cx).and_then(|_| Progress::Done(Outcome::Copied))
    }
}

impl QuorumRead {
    /// The route of a read or a copy under the current ring record.
    pub(super) fn route(&self, view: &mut View) -> Option<(KeyspaceInfo, Plan)> {
        let (keyspace_info, plan) = view.route(self.keyspace_info.id, &self.key, self.plan.level)?;
        match &self.copied_from {
            Some(from) => view.ring.as_ref()?.copy_route(keyspace_info, &self.key, from),
            None => Some((keyspace_info, plan)),
        }
    }
}
