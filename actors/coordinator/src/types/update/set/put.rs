//! The put of a `Set`, which the key's executor mints if there is one.
//!
//! In a *remote mint*, the executor's replica mints, and the local replica adopts the minted state. It
//! answers an adoption like a mint, so the quorum write runs as for any other put, with its reloads and
//! restarts. Only the first attempt is a remote mint. Further ones are forwarded.
//!
//! Invariant (I-251): the minter's acknowledgement counts only after the adoption. Before it, a minter that
//! loses its data could be rebuilt from replicas that all lack the write.

use crate::quorum::failure::Setback;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::put::minters::{MintOrder, MintRequest, Minters, PutSender, any_replica, ranked_replicas};
use crate::quorum::put::{PutOperation, ValidatedPut};
use crate::quorum::view::{Attempt, RequestHeader, View};
use crate::quorum::write::QuorumWrite;
use alloc::boxed::Box;
use anser_machine::WriteTimes;
use anser_model::{GcGeneration, NodeId, RequestId};
use anser_proto::client::Failure;
use anser_proto::replicate::{KeyLocation, ReplicaReply, ReplicaRequest};
use anser_proto::types::update::{AdoptMint, executor_rank};
use anser_proto::{Address, Body, Tick};
use bytes::Bytes;

/// The first minter of a `Set`. After an executor, the other replicas follow in the order of executors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstMinter {
    /// This node, if it is a replica.
    Local,
    /// The executor, through its coordinator.
    Executor(NodeId),
    /// The executor, by a remote mint.
    Remote { executor: NodeId, is_unread: bool },
}

#[derive(Debug)]
struct SetMinters {
    first: FirstMinter,
    /// Set once the executor's replica has been asked.
    remote: Option<RemoteMint>,
}

/// A mint request to another node's replica.
#[derive(Debug)]
struct RemoteMint {
    minter: NodeId,
    attempt: Attempt,
    asked_at: Tick,
    /// The attempt that has asked the local replica to adopt the state.
    adoption: Option<Attempt>,
    is_adopted: bool,
    /// The result of the minter's sync, if it has arrived before the adoption.
    sync_result: Option<(Address, Body)>,
    /// Whether no read quorum has confirmed the stamp yet. No other node may mint until then (I-250).
    is_unread: bool,
    /// Whether the put would have asked another node by now.
    is_stalled: bool,
}

impl Minters for SetMinters {
    fn order(&self, write: &QuorumWrite, rid: RequestId, view: &View) -> MintOrder {
        match self.first {
            FirstMinter::Local => {
                let mut order = any_replica(view, write.plan(), rid, write.is_sloppy());
                order.replicas.sort_by_key(|node| *node != view.config.me);
                order
            }
            FirstMinter::Executor(executor) | FirstMinter::Remote { executor, .. } => {
                let rank = executor_rank(write.key());
                let after_executor =
                    |node: &NodeId| (*node != executor).then(|| (view.peer_state(node), rank(node)));
                ranked_replicas(view, write.plan(), write.is_sloppy(), after_executor)
            }
        }
    }

    fn favourite(&self, view: &View) -> Option<NodeId> {
        Some(match self.first {
            FirstMinter::Local => view.config.me,
            FirstMinter::Executor(executor) | FirstMinter::Remote { executor, .. } => executor,
        })
    }

    fn sender(&self) -> Option<PutSender> {
        None
    }

    fn may_move_on(&mut self) -> bool {
        let Some(remote) = self.remote.as_mut().filter(|remote| remote.is_unread) else { return true };
        remote.is_stalled = true;
        false
    }

    fn asks_replica_of(&self, node: NodeId) -> bool {
        let is_remote = matches!(self.first, FirstMinter::Remote { executor, .. } if executor == node);
        is_remote && self.remote.is_none()
    }

    fn ask_replica(&mut self, node: NodeId, header: RequestHeader, mint: MintRequest, cx: &mut Cx<'_>) {
        let request = match self.first {
            FirstMinter::Remote { executor, is_unread } if executor == node => {
                self.remote = Some(RemoteMint {
                    minter: node,
                    attempt: header.attempt,
                    asked_at: cx.now.tick,
                    adoption: None,
                    is_adopted: false,
                    sync_result: None,
                    is_unread,
                    is_stalled: false,
                });
                let MintRequest { place, key, write } = mint;
                ReplicaRequest::MintRemote { place, key, write, is_unread }
            }
            FirstMinter::Local | FirstMinter::Executor(_) | FirstMinter::Remote { .. } => mint.into(),
        };
        cx.view.ask(node, header, request, cx.out);
    }
}

/// The put of a `Set`, in flight.
#[derive(Debug)]
pub(super) struct SetPut {
    put: Box<PutOperation<SetMinters>>,
}

impl OpMachine for SetPut {
    fn wakes_at(&self) -> Tick {
        self.put.wakes_at()
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let remote = self.put.minters.remote.as_ref().filter(|_| !self.put.has_failed());
        let Some(remote) = remote else { return self.put.on(input, cx) };
        match input {
            Input::Answer(from, attempt, body) if from.node == remote.minter && attempt == remote.attempt => {
                self.on_remote_answer(from, body, cx)
            }
            Input::Answer(from, attempt, Body::Replicated(ReplicaReply::Minted { .. }))
                if from.node == cx.view.config.me
                    && remote.adoption == Some(attempt)
                    && !self.put.is_minted() =>
            {
                self.on_adopted(input, cx)
            }
            input => self.put.on(input, cx),
        }
    }

    fn write_times(&self) -> Option<WriteTimes> {
        self.put.write_times()
    }
}

impl SetPut {
    pub fn start(validated: ValidatedPut, first: FirstMinter, cx: &mut Cx<'_>) -> (SetPut, Progress) {
        let (put, progress) = PutOperation::start(validated, SetMinters { first, remote: None }, cx);
        (SetPut { put }, progress)
    }

    /// Whether the put is unread, and its executor has not accepted it yet.
    pub fn is_unread(&self) -> bool {
        self.put.minters.remote.as_ref().is_some_and(|remote| remote.is_unread)
    }

    /// Whether an unread put needs [another minter](SetPut::fail_over).
    pub fn is_stalled(&self) -> bool {
        self.put.minters.remote.as_ref().is_some_and(|remote| remote.is_stalled)
    }

    /// Asks the next minter of an unread put, whose stamp a read quorum has confirmed.
    pub fn fail_over(&mut self, cx: &mut Cx<'_>) -> Progress {
        if let Some(remote) = &mut self.put.minters.remote {
            remote.is_unread = false;
        }
        self.put.advance(cx)
    }

    /// Handles an answer to the remote mint. Answers may be repeated, and arrive in any order.
    fn on_remote_answer(&mut self, from: Address, body: Body, cx: &mut Cx<'_>) -> Progress {
        let is_minted = self.put.is_minted();
        let Some(remote) = &mut self.put.minters.remote else { return Progress::Wait };
        let attempt = remote.attempt;
        if remote.is_adopted {
            return self.pass_to_write(Input::Answer(from, attempt, body), cx);
        }
        // The local replica has minted too, and the executor acknowledges that state separately.
        if is_minted {
            return Progress::Wait;
        }
        match body {
            Body::Replicated(ReplicaReply::Minted { state, gc_generation }) if remote.adoption.is_none() => {
                self.adopt(state, gc_generation, cx);
                Progress::Wait
            }
            Body::Replicated(ReplicaReply::Durable | ReplicaReply::InMemory) => {
                remote.sync_result = Some((from, body));
                remote.is_unread = false;
                // `Minted` may be lost, and a stalled put has no timer left.
                let needs_minter = core::mem::take(&mut remote.is_stalled) && remote.adoption.is_none();
                if needs_minter { self.put.advance(cx) } else { Progress::Wait }
            }
            // The put has failed over, so it keeps its stamp.
            Body::Replicated(ReplicaReply::Stamp { .. }) => {
                self.put.on_not_minted(from.node, attempt, Setback::Elsewhere(Failure::NotReady), cx)
            }
            Body::Refused(refusal) => {
                remote.sync_result = Some((from, body));
                self.put.on(Input::Answer(from, attempt, Body::Refused(refusal)), cx)
            }
            _ => Progress::Wait,
        }
    }

    /// Passes the minted state to the local replica. If that refuses, the executor gets a forwarded retry:
    /// it has just answered, and needs no second dot.
    fn adopt(&mut self, state: Bytes, gc_generation: GcGeneration, cx: &mut Cx<'_>) {
        let header = self.put.move_to_local_replica(cx);
        let Some(remote) = &mut self.put.minters.remote else { return };
        remote.is_unread = false;
        remote.adoption = Some(header.attempt);
        // The state carries the generation in which it was minted (I-252).
        let place = KeyLocation { gc_generation, ..self.put.write.place(cx.view) };
        let key = self.put.write.key().clone();
        let adopt = AdoptMint { place, key, state, asked_at_us: remote.asked_at.0 };
        cx.view.ask(cx.view.config.me, header, ReplicaRequest::AdoptMint(Box::new(adopt)), cx.out);
    }

    /// Begins the quorum write with the local replica's answer. The minter's sync counts from now on.
    fn on_adopted(&mut self, answer: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let Some(remote) = &mut self.put.minters.remote else { return Progress::Wait };
        remote.is_adopted = true;
        self.put.write.expect_ack(remote.minter, remote.attempt);
        let synced = remote.sync_result.take().map(|(from, body)| Input::Answer(from, remote.attempt, body));
        match (self.put.on(answer, cx), synced) {
            (Progress::Wait, Some(synced)) => self.pass_to_write(synced, cx),
            (progress, _) => progress,
        }
    }

    fn pass_to_write(&mut self, answer: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        let progress = self.put.write.on(answer, cx);
        self.put.after_write(progress, cx)
    }
}
