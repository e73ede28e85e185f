//! The remote mint: the executor's replica mints a `Set`, and the local replica adopts the minted state.
//!
//! The local replica answers an adoption like a mint, so the quorum write runs as for any other put, with
//! its reloads and restarts. Only the first attempt is a remote mint. Further ones are forwarded.
//!
//! Invariant (I-251): the minter's acknowledgement counts only after the adoption. Before it, a minter that
//! loses its data could be rebuilt from replicas that all lack the write.

use super::PutOperation;
use crate::quorum::failure::Setback;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use anser_machine::WriteTimes;
use anser_model::{GcGeneration, NodeId};
use anser_proto::client::Failure;
use anser_proto::replicate::{KeyLocation, ReplicaReply, ReplicaRequest};
use anser_proto::types::update::AdoptMint;
use anser_proto::{Address, Body, Tick};
use bytes::Bytes;

/// The parameters of a remote mint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemoteMinter {
    pub executor: NodeId,
    pub is_unread: bool,
}

/// A mint request to another node's replica.
#[derive(Debug)]
pub(super) struct RemoteMint {
    minter: NodeId,
    attempt: Attempt,
    asked_at: Tick,
    /// The attempt that has asked the local replica to adopt the state.
    adoption: Option<Attempt>,
    is_adopted: bool,
    /// The result of the minter's sync, if it has arrived before the adoption.
    sync_result: Option<(Address, Body)>,
    /// Whether no read quorum has confirmed the stamp yet. No other node may mint until then (I-250).
    pub is_unread: bool,
    /// Whether the put would have asked another node by now.
    pub is_stalled: bool,
}

impl RemoteMint {
    pub fn is_answered_by(&self, node: NodeId, attempt: Attempt) -> bool {
        self.minter == node && self.attempt == attempt
    }
}

impl PutOperation {
    /// Whether the put is unread, and its executor has not accepted it yet.
    pub fn is_unread(&self) -> bool {
        self.remote.as_ref().is_some_and(|remote| remote.is_unread)
    }

    /// Whether an unread put needs [another minter](PutOperation::fail_over).
    pub fn is_stalled(&self) -> bool {
        self.remote.as_ref().is_some_and(|remote| remote.is_stalled)
    }

    /// Asks the next minter of an unread put, whose stamp a read quorum has confirmed.
    pub fn fail_over(&mut self, cx: &mut Cx<'_>) -> Progress {
        if let Some(remote) = &mut self.remote {
            remote.is_unread = false;
        }
        self.advance(cx)
    }

    pub(super) fn ask_remote(&mut self, minter: RemoteMinter, header: RequestHeader, cx: &mut Cx<'_>) {
        let RemoteMinter { executor: minter, is_unread } = minter;
        self.times = Some(WriteTimes { asked: cx.now.tick, minted: None, synced: None });
        self.remote = Some(Box::new(RemoteMint {
            minter,
            attempt: header.attempt,
            asked_at: cx.now.tick,
            adoption: None,
            is_adopted: false,
            sync_result: None,
            is_unread,
            is_stalled: false,
        }));
        let place = self.write.place(cx.view);
        let key = self.request.key.clone();
        let write = self.write_to_mint(false);
        cx.view.ask(minter, header, ReplicaRequest::MintRemote { place, key, write, is_unread }, cx.out);
    }

    /// Handles an answer to the remote mint. Answers may be repeated, and arrive in any order.
    pub(super) fn on_remote_answer(&mut self, from: Address, body: Body, cx: &mut Cx<'_>) -> Progress {
        let is_minted = self.is_minted();
        let Some(remote) = &mut self.remote else { return Progress::Wait };
        let attempt = remote.attempt;
        if remote.is_adopted {
            let progress = self.write.on(Input::Answer(from, attempt, body), cx);
            return self.after_write(progress, cx.view);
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
                if needs_minter { self.advance(cx) } else { Progress::Wait }
            }
            // The put has failed over, so it keeps its stamp.
            Body::Replicated(ReplicaReply::Stamp { .. }) => {
                self.on_not_minted(from.node, attempt, Setback::Elsewhere(Failure::NotReady), cx)
            }
            Body::Refused(refusal) => {
                remote.sync_result = Some((from, body));
                self.on_refused(from.node, attempt, refusal, cx)
            }
            _ => Progress::Wait,
        }
    }

    /// Passes the minted state to the local replica. If that refuses, the executor gets a forwarded retry:
    /// it has just answered, and needs no second dot.
    fn adopt(&mut self, state: Bytes, gc_generation: GcGeneration, cx: &mut Cx<'_>) {
        let Some(remote) = &mut self.remote else { return };
        let me = cx.view.config.me;
        let header = self.write.next_header();
        remote.is_unread = false;
        remote.adoption = Some(header.attempt);
        self.minting.abandon();
        self.minting.asked(me, header.attempt, cx.now.tick);
        // The state carries the generation in which it was minted (I-252).
        let place = KeyLocation { gc_generation, ..self.write.place(cx.view) };
        let adopt = AdoptMint { place, key: self.request.key.clone(), state, asked_at_us: remote.asked_at.0 };
        cx.view.ask(me, header, ReplicaRequest::AdoptMint(Box::new(adopt)), cx.out);
    }

    /// Replicates the state that the local replica has minted or adopted in `attempt`.
    pub(super) fn begin_write(
        &mut self,
        attempt: Attempt,
        state: Bytes,
        gc_generation: GcGeneration,
        cx: &mut Cx<'_>,
    ) -> Progress<()> {
        let Some(remote) = self.remote.as_mut().filter(|remote| remote.adoption == Some(attempt)) else {
            return self.write.begin(state, gc_generation, cx);
        };
        remote.is_adopted = true;
        self.write.expect_ack(remote.minter, remote.attempt);
        match (self.write.begin(state, gc_generation, cx), remote.sync_result.take()) {
            (Progress::Wait, Some((from, body))) => {
                self.write.on(Input::Answer(from, remote.attempt, body), cx)
            }
            (progress, _) => progress,
        }
    }
}
