//! Finds out whether a linearizable key is too damaged to be read.
//!
//! A quorum read sees the refusals of its replicas itself. Here they reach different proposers, so a read
//! that meets one starts a check, which asks all replicas.
//!
//! Invariant: a check only ends reads, and only those of a damaged key. A collection counts as damaged for
//! the reads that are in flight when one of its pages is refused.

use crate::quorum::damage::{CopyState, blocks_read};
use crate::quorum::operation::Cx;
use crate::quorum::route::Plan;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View};
use crate::types::dispatcher::KeyId;
use alloc::collections::BTreeMap;
use anser_model::{Level, NodeId};
use anser_proto::Tick;
use anser_proto::replicate::{ReadMode, ReplicaRequest};

/// Most checks in flight. A read that gets none fails at its timeout.
const CHECKS_MAX: usize = 256;
/// How long a check waits for answers. A key has one check at a time.
const CHECK_MS: u64 = 1_000;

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
