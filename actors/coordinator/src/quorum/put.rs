//! The state machine of one put or delete.
//!
//! One replica mints the version ([`mint`]), or a fallback node if no replica answers. The minter's
//! coordinator then replicates the key state by a [`QuorumWrite`]. [`outcome`] builds the reply.
//! A `Set` may instead have a [`remote`] replica mint, and is then replicated from here.

mod mint;
mod outcome;
mod remote;

use crate::config::MARGIN_US_MAX;
use crate::quorum::failure::{Setback, classify_forward_failure, classify_mint_refusal};
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::Attempt;
use crate::quorum::write::{QuorumWrite, WriteOrigin};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::WriteTimes;
use anser_model::state::{Supersedes, Write};
use anser_model::{KeyspaceId, NodeId};
use anser_proto::client::{ClientReply, Failure, Outcome, PutRequest};
use anser_proto::replace::EXPIRES_NEVER;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Refusal, Tick};
use mint::{MintStep, Minting};
use remote::RemoteMint;
pub(crate) use remote::RemoteMinter;

/// The nodes that may mint a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Minters {
    /// Any replica, for a client's request.
    Any,
    /// Any replica, and this node first, for a put that stands for a command. No client retries such a put,
    /// or needs a context for it.
    OwnFirst,
    /// The same, but the key's executor first, and then the other replicas in the order of executors.
    ExecutorFirst(NodeId),
    /// The same, but the first attempt is a [`remote`] mint.
    Remote(RemoteMinter),
    /// Only this node, for a put that another coordinator forwarded.
    Own,
}

/// A put in flight.
#[derive(Debug)]
pub(crate) struct PutOperation {
    answer_by: Tick,
    keyspace: KeyspaceId,
    request: PutRequest,
    seen: Supersedes,
    minters: Minters,
    minting: Minting,
    remote: Option<Box<RemoteMint>>,
    /// The most acknowledgements that a remote coordinator reported.
    remote_acks: u32,
    /// Begins once the local replica has minted.
    write: QuorumWrite,
    times: Option<WriteTimes>,
}

/// A validated put request with its route.
pub(crate) struct ValidatedPut {
    pub op: OpNumber,
    pub answer_by: Tick,
    pub keyspace_info: KeyspaceInfo,
    pub request: PutRequest,
    pub seen: Supersedes,
    pub plan: Plan,
    pub minters: Minters,
}

impl PutOperation {
    /// Starts minting, unless the live nodes cannot meet the consistency level.
    pub fn start(validated: ValidatedPut, cx: &mut Cx<'_>) -> (PutOperation, Progress) {
        let ValidatedPut { op, answer_by, keyspace_info, request, seen, plan, minters } = validated;
        let source = WriteOrigin::Put { rid: request.rid, issued: request.issued, is_retry: request.retry };
        let mut put = PutOperation {
            answer_by,
            keyspace: keyspace_info.id,
            write: QuorumWrite::new(op, answer_by, source, keyspace_info, plan, request.key.clone(), cx.view),
            request,
            seen,
            minters,
            minting: Minting::new(Vec::new(), answer_by.since_us(cx.now.tick)),
            remote: None,
            remote_acks: 0,
            times: None,
        };
        if !put.write.can_begin(cx.view) {
            let unavailable = cx.view.unavailable(put.write.plan());
            return (put, Progress::Failed(unavailable));
        }
        put.minting.reroute(put.minters(cx.view), cx.now.tick);
        let progress = put.advance(cx);
        (put, progress)
    }
}

impl OpMachine for PutOperation {
    fn wakes_at(&self) -> Tick {
        match self.is_minted() {
            true => self.write.wakes_at(),
            false => self.minting.wakes_at().map_or(self.answer_by, |at| at.min(self.answer_by)),
        }
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let is_minting = !self.is_minted();
        self.note_time(&input, cx);
        let progress = match input {
            Input::Answer(from, attempt, body)
                if self.remote.as_ref().is_some_and(|remote| remote.is_answered_by(from.node, attempt)) =>
            {
                return self.on_remote_answer(from, body, cx);
            }
            Input::Answer(from, attempt, Body::ForwardPutReply(reply)) => {
                return self.on_forwarded(from.node, attempt, reply, cx);
            }
            Input::Answer(from, attempt, Body::Refused(refusal)) if is_minting => {
                return self.on_refused(from.node, attempt, refusal, cx);
            }
            Input::Answer(from, attempt, Body::Replicated(ReplicaReply::Minted { state, gc_generation }))
                if is_minting && from.node == cx.view.config.me && self.minting.has(from.node, attempt) =>
            {
                self.begin_write(attempt, state, gc_generation, cx)
            }
            Input::Timeout if is_minting => return self.on_minting_timeout(cx),
            Input::Deaths if is_minting && self.minting.waits_for(|node| cx.view.is_dead(node)) => {
                return self.advance(cx);
            }
            Input::Ring => return self.on_ring(cx),
            Input::Answer(..) | Input::Timeout | Input::Deaths | Input::Loss(_) => self.write.on(input, cx),
        };
        self.after_write(progress, cx.view)
    }

    fn write_times(&self) -> Option<WriteTimes> {
        self.times
    }
}

impl PutOperation {
    fn is_minted(&self) -> bool {
        self.write.state().is_some()
    }

    /// Records the time of the local replica's first reply of each kind.
    fn note_time(&mut self, input: &Input<'_>, cx: &Cx<'_>) {
        let (Some(times), Input::Answer(from, _, Body::Replicated(reply))) = (&mut self.times, input) else {
            return;
        };
        let time = match reply {
            ReplicaReply::Minted { .. } => &mut times.minted,
            ReplicaReply::Durable => &mut times.synced,
            _ => return,
        };
        if from.node == cx.view.config.me {
            time.get_or_insert(cx.now.tick);
        }
    }

    fn on_minting_timeout(&mut self, cx: &mut Cx<'_>) -> Progress {
        if cx.now.tick >= self.answer_by {
            return Progress::Failed(self.failure(cx.view));
        }
        if self.minting.is_due(cx.now.tick) { self.advance(cx) } else { Progress::Wait }
    }

    /// Restarts replication if the new ring record changed the key's epoch.
    fn on_ring(&mut self, cx: &mut Cx<'_>) -> Progress {
        match self.write.reroute(cx.view) {
            Ok(true) => self.minting.reroute(self.minters(cx.view), cx.now.tick),
            Ok(false) => return Progress::Wait,
            Err(failure) => return Progress::Failed(self.failure_or(failure)),
        }
        if !self.is_minted() {
            return self.on_minting_timeout(cx);
        }
        if self.write.plan().is_current_replica(&cx.view.config.me) {
            let progress = self.write.resend(cx);
            return self.after_write(progress, cx.view);
        }
        // This node is no longer a replica. A replica mints the write again; the request ID joins both dots
        // into one version.
        self.write.abandon();
        self.minting.abandon();
        self.advance(cx)
    }

    fn on_forwarded(
        &mut self,
        node: NodeId,
        attempt: Attempt,
        reply: ClientReply,
        cx: &mut Cx<'_>,
    ) -> Progress {
        if !self.minting.has(node, attempt) {
            return Progress::Wait;
        }
        let Outcome::Failed(failure) = reply.outcome else {
            let is_put = matches!(reply.outcome, Outcome::Put(_));
            return if is_put { Progress::Done(reply.outcome) } else { Progress::Wait };
        };
        if self.seen == Supersedes::Ordered {
            // The next attempt must follow the command that has overtaken this one.
            cx.view.learn_stamp(reply.clock);
        }
        if let Failure::Unknown { acked, .. } = failure {
            self.remote_acks = self.remote_acks.max(acked);
        }
        self.on_not_minted(node, attempt, classify_forward_failure(failure), cx)
    }

    fn on_refused(&mut self, node: NodeId, attempt: Attempt, refusal: Refusal, cx: &mut Cx<'_>) -> Progress {
        if let Refusal::StaleGcGeneration(gc_generation) = refusal {
            cx.view.learn_gc_generation(gc_generation);
        }
        if let (Refusal::ClockBehind(newest), Supersedes::Ordered) = (refusal, &self.seen) {
            cx.view.learn_stamp(newest);
        }
        let answer = classify_mint_refusal(refusal, &cx.view.unavailable(self.write.plan()), cx.now.wall_ms);
        self.on_not_minted(node, attempt, answer, cx)
    }

    /// Handles a mint attempt that failed or has an unknown outcome.
    fn on_not_minted(
        &mut self,
        node: NodeId,
        attempt: Attempt,
        setback: Setback,
        cx: &mut Cx<'_>,
    ) -> Progress {
        if !self.minting.answered(node, attempt, setback) || self.is_minted() {
            return Progress::Wait;
        }
        self.advance(cx)
    }

    /// Asks the next minter, or waits or fails if there is none.
    fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        if let Some(remote) = &mut self.remote
            && remote.is_unread
        {
            remote.is_stalled = true;
            return Progress::Wait;
        }
        // Another minter could not answer in time, and the outcome is already *unknown*.
        if self.minting.may_have_minted() && self.answer_by.since_us(cx.now.tick) < MARGIN_US_MAX {
            return Progress::Wait;
        }
        match self.minting.next(|node| cx.view.is_dead(node)) {
            MintStep::Wait => Progress::Wait,
            MintStep::Ask(node) => {
                self.ask_minter(node, cx);
                Progress::Wait
            }
            MintStep::Pause => {
                self.minting.pause(cx.now.tick);
                Progress::Wait
            }
            MintStep::GiveUp => Progress::Failed(self.failure(cx.view)),
        }
    }

    fn write_to_mint(&self, retry: bool) -> Box<Write> {
        Box::new(Write {
            rid: self.request.rid,
            issued: self.request.issued,
            // Cleared only here, or a forwarded put would get the keyspace's TTL.
            expires: self.request.expires.filter(|at_ms| *at_ms != EXPIRES_NEVER),
            body: self.request.body.clone(),
            seen: self.seen.clone(),
            retry,
        })
    }

    fn ask_minter(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        let retry = self.request.retry || self.minting.may_have_minted();
        let header = self.write.next_header();
        self.minting.asked(node, header.attempt, cx.now.tick);
        if node == cx.view.config.me {
            self.times = Some(WriteTimes { asked: cx.now.tick, minted: None, synced: None });
            let write = self.write_to_mint(retry);
            let place = self.write.place(cx.view);
            let key = self.request.key.clone();
            cx.view.ask(node, header, ReplicaRequest::MintVersion { place, key, write }, cx.out);
        } else if let Minters::Remote(minter) = self.minters
            && node == minter.executor
            && self.remote.is_none()
            && !retry
        {
            self.ask_remote(minter, header, cx);
        } else {
            // Explicit, so that the other coordinator cannot apply a different default.
            let level = Some(self.write.plan().level);
            let request = PutRequest { retry, level, ..self.request.clone() };
            cx.view.forward(node, header, Body::ForwardPut(Box::new(request)), cx.out);
        }
    }
}
