//! Recognizes the reads that fail because their key is damaged, so that they end with that reason.
//!
//! A quorum read sees the refusals of its replicas itself. In a linearizable keyspace they reach different
//! proposers, so a read that meets one starts a check, which asks all replicas.
//!
//! Invariant: a check only ends reads, and only those that cannot succeed. Deliberately absent: a verdict on
//! a hole that has enough sources. It is filled within moments, so the client's retries outwait it.

use crate::quorum::operation::Cx;
use crate::quorum::route::Plan;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View};
use crate::types::dispatcher::KeyId;
use alloc::collections::BTreeMap;
use anser_model::{Level, NodeId};
use anser_proto::replicate::{ReadMode, ReplicaRequest};
use anser_proto::{Refusal, Tick};

/// Most checks in flight. A read that gets none fails at its timeout.
const CHECKS_MAX: usize = 256;
/// How long a check waits for answers. A key has one check at a time.
const CHECK_MS: u64 = 1_000;

/// What a replica has said about its copy of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CopyState {
    /// The replica has answered, or still may.
    #[default]
    Usable,
    /// The replica is starting, stopping or being rebuilt.
    NotServing,
    /// The key lies in a hole.
    Damaged,
}

impl CopyState {
    /// The meaning of a replica's refusal to read the key.
    pub fn of_refusal(refusal: Refusal) -> CopyState {
        match refusal {
            Refusal::Lost => CopyState::Damaged,
            Refusal::NotServing => CopyState::NotServing,
            _ => CopyState::Usable,
        }
    }
}

/// Whether a read cannot succeed until a hole is filled, and that hole waits for a node or an operator.
pub(crate) fn blocks_read(plan: &Plan, view: &View, copy_of: impl Fn(&NodeId) -> CopyState) -> bool {
    let is_usable = |node: &NodeId| copy_of(node) == CopyState::Usable && !view.is_dead(node);
    let has_hole = plan.current_replicas().any(|node| copy_of(node) == CopyState::Damaged);
    let can_meet_level = plan.need.as_ref().is_ok_and(|need| need.met_if(is_usable));
    // The sources of a hole must intersect every majority, which takes half of the replicas.
    let sources = plan.current_replicas().filter(|node| is_usable(node)).count();
    let has_enough_sources = 2 * sources >= plan.current_replicas().count();
    has_hole && !can_meet_level && !has_enough_sources
}

/// The question to all replicas of one key.
#[derive(Debug)]
struct DamageCheck {
    key_id: KeyId,
    plan: Plan,
    /// The answers so far.
    copies: BTreeMap<NodeId, CopyState>,
    ends_at: Tick,
}

/// The checks in flight. They need no timer, since the next check discards those that have expired.
#[derive(Debug, Default)]
pub(crate) struct DamageChecks(BTreeMap<OpNumber, DamageCheck>);

impl DamageChecks {
    /// Asks the live replicas of a linearizable key for digests, unless the key is being checked.
    pub fn start(&mut self, key_id: KeyId, cx: &mut Cx<'_>) {
        let now = cx.now.tick;
        self.0.retain(|_, check| now < check.ends_at);
        if self.0.len() >= CHECKS_MAX || self.0.values().any(|check| check.key_id == key_id) {
            return;
        }
        let Some(ring) = &mut cx.view.ring else { return };
        let keyspace = ring.record().keyspace_by_id(key_id.keyspace);
        let Some(keyspace_info) = keyspace.and_then(|keyspace| ring.keyspace(&keyspace.name)) else { return };
        let plan = ring.plan(&keyspace_info, &key_id.key, Level::Quorum);
        let header = RequestHeader {
            op: cx.view.next_number(),
            attempt: Attempt::default(),
            epoch: keyspace_info.epoch(&plan),
            deadline: now.plus_ms(CHECK_MS),
        };
        let place = cx.view.place(key_id.keyspace, &plan);
        for node in plan.current_replicas().filter(|node| !cx.view.is_dead(node)) {
            let request =
                ReplicaRequest::ReadState { place, key: key_id.key.clone(), want: ReadMode::Digest };
            cx.view.ask(*node, header, request, cx.out);
        }
        self.0.insert(
            header.op,
            DamageCheck { key_id, plan, copies: BTreeMap::new(), ends_at: header.deadline },
        );
    }

    pub fn awaits(&self, op: OpNumber) -> bool {
        self.0.contains_key(&op)
    }

    /// Records a replica's answer. Returns the key if its reads cannot succeed.
    pub fn on_answer(&mut self, op: OpNumber, node: NodeId, copy: CopyState, view: &View) -> Option<KeyId> {
        let check = self.0.get_mut(&op)?;
        check.copies.insert(node, copy);
        let copy_of = |node: &NodeId| check.copies.get(node).copied().unwrap_or_default();
        if blocks_read(&check.plan, view, copy_of) {
            return self.0.remove(&op).map(|check| check.key_id);
        }
        if check.plan.current_replicas().all(|node| check.copies.contains_key(node) || view.is_dead(node)) {
            self.0.remove(&op);
        }
        None
    }
}
