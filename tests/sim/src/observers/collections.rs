//! Observes the proposals of paged collections and of their pages, and checks I-70 and I-71.
//!
//! A state counts as decided once a replica confirms it to its coordinator, after a round or a fast read.

use super::{View, consensus};
use crate::invariants::{paging_is_invisible, requests_apply_once, trees_are_complete};
use crate::oracle::collections::{COLLECTIONS, Collections};
use crate::oracle::is_refused;
use crate::oracle::streams::{QUEUE_VALUE_BYTES, is_stream, queue_key};
use crate::recorder::{Invariant, Situation};
use anser_machine::PageCount;
use anser_model::state::register::{ProposalId, Register, Request, Verdict};
use anser_model::types::operation::{PageCommand, Reply};
use anser_model::types::pages::is_page_key;
use anser_model::{Key, KeyState};
use anser_proto::consensus::register::{RegisterAction, RegisterReply};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, OpId};
use anser_storage::StoreKey;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A coordinator's last request to its own replica.
#[derive(Debug)]
enum Asked {
    Propose {
        requests: Vec<Request>,
        learned: ProposalId,
    },
    Read,
    /// A confirmation decides this state.
    Confirm(Register),
}

#[derive(Debug, Default)]
pub(crate) struct PagedKeys {
    /// By node and operation ID.
    asked: BTreeMap<(usize, OpId), (Key, Asked)>,
    /// Each node's last proposal of a key.
    proposed: BTreeMap<(usize, Key), Register>,
    /// The proposal in each node's last append of a collection.
    held: BTreeMap<(usize, Key), ProposalId>,
    /// The proposal that a node held before it first appended another.
    replaced: BTreeMap<(Key, ProposalId), ProposalId>,
    /// The pages of each collection's newest decided tree.
    trees: BTreeMap<Key, BTreeSet<Key>>,
    /// The pages whose delete has been proposed.
    deleted: BTreeSet<Key>,
}

fn is_collection(key: &Key) -> bool {
    COLLECTIONS.iter().any(|(name, _)| key.as_bytes() == name) || is_stream(key)
}

fn register_of(state: &Bytes) -> Register {
    KeyState::decode_shared(state).expect("a machine sends valid states").into_register()
}

fn history<'a>(view: &'a mut View<'_>) -> &'a mut Collections {
    view.oracle.collections.as_mut().expect("a profile with collections")
}

impl PagedKeys {
    pub(super) fn observe_append(&mut self, n: usize, stored: &StoreKey, state: &Bytes) {
        let Some((_, _, key)) = stored.parts().filter(|(_, _, key)| is_collection(key)) else { return };
        let id = register_of(state).accepted_id();
        let before = self.held.insert((n, key.clone()), id).unwrap_or_default();
        self.replaced.entry((key, id)).or_insert(before);
    }

    pub(super) fn observe_message(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        match &envelope.body {
            Body::Replicate(ReplicaRequest::Register(request))
                if view
                    .oracle
                    .collections
                    .as_ref()
                    .is_some_and(|it| it.keyspace == request.place.keyspace)
                    && (is_collection(&request.key) || is_page_key(request.key.as_bytes())) =>
            {
                self.observe_asked(n, envelope.op, &request.key, &request.action);
            }
            Body::Replicated(ReplicaReply::Register(reply)) if envelope.from.node == envelope.to.node => {
                self.observe_replied(view, n, envelope.op, reply);
            }
            _ => {}
        }
    }

    fn observe_asked(&mut self, n: usize, op: OpId, key: &Key, action: &RegisterAction) {
        let asked = match action {
            RegisterAction::Propose { requests, learned, .. } => {
                let learned = learned.as_ref().map(register_of).unwrap_or_default().accepted_id();
                Asked::Propose { requests: requests.clone(), learned }
            }
            RegisterAction::Read => Asked::Read,
            // A fast read confirms under the ID of its `Read`.
            RegisterAction::Confirm { .. } if self.asked.contains_key(&(n, op)) => return,
            RegisterAction::Confirm { .. } => Asked::Confirm(self.proposed[&(n, key.clone())].clone()),
            RegisterAction::Prepare { .. }
            | RegisterAction::Accept { .. }
            | RegisterAction::AcceptFromReserve { .. }
            | RegisterAction::FindWaiters => return,
        };
        self.asked.insert((n, op), (key.clone(), asked));
    }

    fn observe_replied(&mut self, view: &mut View<'_>, n: usize, op: OpId, reply: &RegisterReply) {
        let Some((key, asked)) = self.asked.remove(&(n, op)) else { return };
        match (asked, reply) {
            (Asked::Propose { requests, learned }, RegisterReply::Proposed { state, id, verdicts, .. }) => {
                let register = register_of(state);
                view.recorder
                    .log(|| format!("node {n} proposes {id:?} for {key}: {requests:?} {verdicts:?}"));
                if is_collection(&key) {
                    let held = self.replaced.get(&(key.clone(), *id)).or(self.held.get(&(n, key.clone())));
                    let parent = learned.max(held.copied().unwrap_or_default());
                    observe_root(view, &key, parent, &register, requests.iter().zip(verdicts));
                    view.recorder.sometimes_if(Situation::RootRefreshed, requests.is_empty());
                } else {
                    self.observe_page(view, &key, &register, &requests, verdicts);
                }
                self.proposed.insert((n, key), register);
            }
            (Asked::Propose { learned, .. }, RegisterReply::Faulted(_)) => {
                view.recorder.sometimes_if(Situation::FaultAfterPrepare, learned != ProposalId::default());
            }
            (Asked::Read, RegisterReply::State { state, .. }) => {
                self.asked.insert((n, op), (key, Asked::Confirm(register_of(state))));
            }
            (Asked::Confirm(register), RegisterReply::Confirmed) => self.decide(view, key, register),
            _ => {}
        }
    }

    fn observe_page(
        &mut self,
        view: &mut View<'_>,
        key: &Key,
        register: &Register,
        requests: &[Request],
        verdicts: &[Verdict],
    ) {
        if register.entry().is_some() {
            history(view).written.insert(key.clone());
        }
        if requests.iter().any(|request| request.page_command() == Some(&PageCommand::Delete)) {
            self.deleted.insert(key.clone());
            view.recorder.verify(
                Invariant::TreesAreComplete,
                trees_are_complete::check_delete(key, self.trees.iter()),
            );
        }
        view.recorder.sometimes_if(
            Situation::LatePageRefused,
            verdicts.contains(&Verdict::Replied(vec![Reply::Aborted])),
        );
    }

    fn decide(&mut self, view: &mut View<'_>, key: Key, register: Register) {
        let history = view.oracle.collections.as_mut().expect("a profile with collections");
        // Tombstone GC may collect a delete that reached all replicas, but was never confirmed.
        if register.is_empty() && self.deleted.contains(&key) {
            history.written.remove(&key);
        }
        let known = history.decided.entry(key.clone()).or_default();
        if register.accepted_id() <= known.accepted_id() {
            return;
        }
        let tree_of = |register: &Register| register.backing()?.tree;
        let tree = tree_of(&register);
        if tree_of(&std::mem::replace(known, register)) != tree {
            view.recorder.sometimes_if(Situation::DeepTree, tree.is_some_and(|root| root.height >= 2));
            let used = trees_are_complete::check(history, &view.oracle.newest, &key);
            view.recorder
                .verify(Invariant::TreesAreComplete, used.map(|used| drop(self.trees.insert(key, used))));
        }
    }
}

/// Repeats a collection's proposal on the twin of its parent.
fn observe_root<'a>(
    view: &mut View<'_>,
    key: &Key,
    parent: ProposalId,
    register: &Register,
    batch: impl Iterator<Item = (&'a Request, &'a Verdict)>,
) {
    let mut twin = history(view).twins.get(&(key.clone(), parent)).cloned().unwrap_or_default();
    for (request, verdict) in batch {
        let Verdict::Replied(replies) = verdict else { continue };
        let is_install = matches!(request.page_command(), Some(PageCommand::Install { .. }));
        view.recorder
            .sometimes_if(Situation::InstalledUnderIntent, is_install && register.pending().is_some());
        if request.page_command().is_some() || request.only_confirms() {
            continue;
        }
        if let Some((rid, index)) = twin.applied.iter().find(|(rid, _)| *rid == request.rid) {
            if *key == queue_key()
                && let [reply] = replies.as_slice()
            {
                // A kept reply has no short record.
                let is_large = request.keeping().is_none() && reply.payload_bytes() >= QUEUE_VALUE_BYTES;
                view.recorder.sometimes_if(Situation::LargeDeliveryRepeated, is_large);
                let first = &history(view).checked[rid][*index];
                let result = requests_apply_once::check_repeated(rid, first, replies);
                view.recorder.verify(Invariant::RequestsApplyOnce, result);
            }
            continue;
        }
        let checked = history(view).checked.entry(request.rid).or_default();
        if !request.is_read() && !request.is_cleanup() {
            twin.applied.push((request.rid, checked.len()));
        }
        checked.push(replies.clone());
        // The replies of a stream depend on the time, which stands still for the twin.
        if is_stream(key) {
            continue;
        }
        view.recorder.sometimes_if(Situation::CollectionWriteRefused, is_refused(&request.commands, replies));
        let result = paging_is_invisible::check_proposed(&mut twin, request, replies);
        view.recorder.verify(Invariant::PagingIsInvisible, result);
    }
    consensus::check_kept_replies(view, register.accepted().expect("a proposal"));
    if is_stream(key)
        && let Some(entry) = register.entry()
    {
        observe_stream(view, entry.value.is_paged());
    }
    let is_flushing = register.backing().is_some_and(|backing| backing.frozen.is_some());
    view.recorder.sometimes_if(Situation::DeletedDuringFlush, is_flushing && register.entry().is_none());
    if let Some((paged, plain)) = register.entry().zip(twin.register.entry()) {
        let values = history(view).values.entry((key.clone(), paged.revision)).or_default();
        if values.last() != Some(plain) {
            values.push(plain.clone());
        }
    }
    history(view).twins.insert((key.clone(), register.accepted_id()), twin);
}

/// Observes a proposal that holds a stream.
fn observe_stream(view: &mut View<'_>, is_paged: bool) {
    view.recorder.sometimes(if is_paged { Situation::StreamPaged } else { Situation::StreamUnpaged });
}

pub(super) fn observe_count(view: &mut View<'_>, count: PageCount) {
    match count {
        PageCount::Loaded => view.recorder.sometimes(Situation::PageLoaded),
        PageCount::Backlogged => view.recorder.sometimes(Situation::WriteAwaitedFlush),
        PageCount::Deferred => view.recorder.sometimes(Situation::UpkeepDeferred),
        PageCount::Lost => {
            view.recorder.verify(Invariant::TreesAreComplete, Err("a proposer reported a lost page".into()))
        }
        PageCount::Written | PageCount::Deleted | PageCount::Flushed => {}
    }
}
