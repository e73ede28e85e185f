//! The state machine of one put or delete.
//!
//! 1. **Mint.** One replica, the *minter*, gives the write its dot and stores it, which supersedes the
//!    versions that the client has seen. [`minters`] ranks the candidates, and [`mint`] tracks the attempts.
//!    If the minter is another node, the put is forwarded to its coordinator, which runs all three steps.
//! 2. **Replicate.** A [`QuorumWrite`] sends the key's whole state to the other replicas, and waits for W
//!    acknowledgements.
//! 3. **Reply.** [`outcome`] builds the context for the client's next write, or the failure.
//!
//! One replica mints first, because a dot is the next number of a counter that only that replica holds. It
//! replies twice: at once with `Minted` and the state, and with `Durable` after its log sync.
//!
//! A silent minter is replaced by the next one, and at last by a fallback node. Two nodes may thus mint one
//! write. Its request ID then joins both dots into one version.

mod mint;
pub(crate) mod minters;
mod outcome;
pub(crate) mod wrong_clock;

use crate::config::MARGIN_US_MAX;
use crate::quorum::failure::{Setback, classify_forward_failure, classify_mint_refusal};
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View};
use crate::quorum::write::{QuorumWrite, WriteOrigin};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::WriteTimes;
use anser_model::state::{Supersedes, Write};
use anser_model::{KeyspaceId, NodeId};
use anser_proto::client::{ClientReply, Failure, Outcome, PutRequest};
use anser_proto::replace::EXPIRES_NEVER;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Refusal, Tick};
use mint::{MintStep, Minting};
use minters::{MintOrder, MintRequest, Minters, may_mint};
use wrong_clock::{ClockSetback, WrongClockRead, is_wrong_clock};

/// A put in flight.
#[derive(Debug)]
pub(crate) struct PutOperation<M> {
    answer_by: Tick,
    keyspace: KeyspaceId,
    request: PutRequest,
    /// The versions that the write supersedes.
    seen: Supersedes,
    pub minters: M,
    minting: Minting,
    /// The most acknowledgements that a remote coordinator reported.
    remote_acks: u32,
    /// Begins once the local replica has minted.
    pub write: QuorumWrite,
    times: Option<WriteTimes>,
    /// Set once the put has failed on a timestamp from a wrong clock.
    last_read: Option<Box<WrongClockRead>>,
}

/// A validated put request with its route.
pub(crate) struct ValidatedPut {
    pub op: OpNumber,
    pub answer_by: Tick,
    pub keyspace_info: KeyspaceInfo,
    pub request: PutRequest,
    pub seen: Supersedes,
    pub plan: Plan,
}

impl<M: Minters> PutOperation<M> {
    /// Starts minting, unless the live nodes cannot meet the consistency level.
    pub fn start(validated: ValidatedPut, minters: M, cx: &mut Cx<'_>) -> (Box<Self>, Progress) {
        let ValidatedPut { op, answer_by, keyspace_info, request, seen, plan } = validated;
        let source = WriteOrigin::Put { rid: request.rid, issued: request.issued, is_retry: request.retry };
        let mut put = Box::new(PutOperation {
            answer_by,
            keyspace: keyspace_info.id,
            write: QuorumWrite::new(op, answer_by, source, keyspace_info, plan, request.key.clone(), cx.view),
            request,
            seen,
            minters,
            minting: Minting::new(Vec::new(), answer_by.since_us(cx.now.tick)),
            remote_acks: 0,
            times: None,
            last_read: None,
        });
        // Before any node has minted, a failure is definite, so the client may safely try elsewhere.
        if !put.write.can_begin(cx.view) {
            let unavailable = cx.view.unavailable(put.write.plan());
            return (put, Progress::Failed(unavailable));
        }
        let favourite = put.minters.favourite(cx.view);
        match favourite.filter(|node| may_mint(cx.view, put.write.plan(), node)) {
            Some(first) => put.minting.begin_with(first),
            None => put.minting.reroute(put.mint_order(cx.view), cx.now.tick),
        }
        let progress = put.advance(cx);
        (put, progress)
    }
}

impl<M: Minters> OpMachine for PutOperation<M> {
    fn wakes_at(&self) -> Tick {
        if let Some(read) = &self.last_read {
            return read.wakes_at();
        }
        match self.is_minted() {
            true => self.write.wakes_at(),
            false => self.minting.wakes_at().map_or(self.answer_by, |at| at.min(self.answer_by)),
        }
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        if let Some(read) = &mut self.last_read {
            return read.on(input, cx);
        }
        let is_minting = !self.is_minted();
        self.note_time(&input, cx);
        let progress = match input {
            Input::Answer(from, attempt, Body::ForwardPutReply(reply)) => {
                return self.on_forwarded(from.node, attempt, reply, cx);
            }
            Input::Answer(from, attempt, Body::Refused(refusal)) if is_minting => {
                return self.on_refused(from.node, attempt, refusal, cx);
            }
            Input::Answer(from, attempt, Body::Replicated(ReplicaReply::Minted { state, gc_generation }))
                if is_minting && from.node == cx.view.config.me && self.minting.has(from.node, attempt) =>
            {
                // The replica is still syncing the state. Replication runs beside that sync.
                self.write.begin(state, gc_generation, cx)
            }
            Input::Answer(from, _, Body::Replicated(ReplicaReply::Hidden)) => {
                match self.write.on(input, cx) {
                    Progress::Failed(failure) => {
                        return self
                            .fail_after_read(ClockSetback::Hidden { replica: from.node, failure }, cx);
                    }
                    progress => progress,
                }
            }
            Input::Timeout if is_minting => return self.on_minting_timeout(cx),
            // A dead minter is not awaited until its patience has run out.
            Input::Deaths if is_minting && self.minting.waits_for(|node| cx.view.is_dead(node)) => {
                return self.advance(cx);
            }
            Input::Ring => return self.on_ring(cx),
            Input::Answer(..) | Input::Timeout | Input::Deaths | Input::Loss(_) => self.write.on(input, cx),
        };
        self.after_write(progress, cx)
    }

    fn write_times(&self) -> Option<WriteTimes> {
        self.times
    }
}

impl<M: Minters> PutOperation<M> {
    /// Whether the local replica has the minted state, so that replication has begun.
    pub fn is_minted(&self) -> bool {
        self.write.state().is_some()
    }

    /// Whether the put has failed, and only awaits its [last read](wrong_clock).
    pub fn has_failed(&self) -> bool {
        self.last_read.is_some()
    }

    /// Whether a minter may have been told of an earlier attempt. It then accepts that its write has been
    /// replaced meanwhile, and only its own clock shows whether that is plausible.
    fn is_retried(&self) -> bool {
        self.request.retry || self.minting.has_several_attempts()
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
            Ok(true) => self.minting.reroute(self.mint_order(cx.view), cx.now.tick),
            Ok(false) => return Progress::Wait,
            Err(failure) => return Progress::Failed(self.failure_or(failure)),
        }
        if !self.is_minted() {
            return self.on_minting_timeout(cx);
        }
        if self.write.plan().is_current_replica(&cx.view.config.me) {
            let progress = self.write.resend(cx);
            return self.after_write(progress, cx);
        }
        // This node is no longer a replica. A replica mints the write again; the request ID joins both dots
        // into one version.
        self.write.abandon();
        self.minting.abandon();
        self.advance(cx)
    }

    /// Handles the reply of a coordinator to which the put was forwarded. A success is final.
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
            if is_put && self.is_retried() && is_wrong_clock(reply.clock, cx) {
                return Progress::Failed(self.write.hidden(cx.view));
            }
            return if is_put { Progress::Done(reply.outcome) } else { Progress::Wait };
        };
        if self.seen == Supersedes::Ordered {
            // The next attempt must follow the command that has overtaken this one.
            cx.view.learn_stamp(reply.clock);
        }
        // Another minter could get the write acknowledged, although it stays hidden (I-367).
        if let Failure::Hidden { .. } = failure {
            return Progress::Failed(failure);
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
        let progress = self.on_not_minted(node, attempt, answer, cx);
        // A command continues in a batch, which reads the key itself.
        if let Progress::Failed(failure) = &progress
            && self.minters.sender().is_some()
            && let Some(setback) = ClockSetback::of_refusal(failure, cx)
        {
            return self.fail_after_read(setback, cx);
        }
        progress
    }

    fn fail_after_read(&mut self, setback: ClockSetback, cx: &mut Cx<'_>) -> Progress {
        let (read, progress) = WrongClockRead::start(self.write.target(), setback, cx);
        self.last_read = Some(read);
        progress
    }

    /// Handles a mint attempt that failed or has an unknown outcome.
    pub fn on_not_minted(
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

    /// The replicas and the fallback nodes that may mint, each in the order to try.
    fn mint_order(&self, view: &View) -> MintOrder {
        self.minters.order(&self.write, self.request.rid, view)
    }

    /// Asks the next minter, or waits or fails if there is none.
    pub fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        if !self.minters.may_move_on() {
            return Progress::Wait;
        }
        // Another minter could not answer in time, and the outcome is already *unknown*.
        if self.minting.may_have_minted() && self.answer_by.since_us(cx.now.tick) < MARGIN_US_MAX {
            return Progress::Wait;
        }
        if self.minting.needs_order() {
            self.minting.complete_order(self.mint_order(cx.view));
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

    fn ask_minter(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        // A minter that is told of an earlier attempt first looks for its version.
        let retry = self.request.retry || self.minting.may_have_minted();
        let header = self.write.next_header();
        self.minting.asked(node, header.attempt, cx.now.tick);
        let is_local = node == cx.view.config.me;
        if !is_local && (retry || !self.minters.asks_replica_of(node)) {
            // Explicit, so that the other coordinator cannot apply a different default.
            let level = Some(self.write.plan().level);
            let request = PutRequest { retry, level, ..self.request.clone() };
            return cx.view.forward(node, header, Body::ForwardPut(Box::new(request)), cx.out);
        }
        self.times = Some(WriteTimes { asked: cx.now.tick, minted: None, synced: None });
        let mint = MintRequest {
            place: self.write.place(cx.view),
            key: self.request.key.clone(),
            write: self.write_to_mint(retry),
        };
        self.minters.ask_replica(node, header, mint, cx);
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

    /// Replaces all attempts with one at the local replica, whose request the caller sends with this header.
    pub fn move_to_local_replica(&mut self, cx: &Cx<'_>) -> RequestHeader {
        let header = self.write.next_header();
        self.minting.adopt(cx.view.config.me, header.attempt, cx.now.tick);
        header
    }
}
