//! Decides whether the coordinator begins a request.
//!
//! Invariant: only client requests are shed. A forwarded request has passed another coordinator's limit, and
//! refusing it would waste the work done so far. The same holds for the follow-ups of a transaction.
//!
//! Invariant (I-631): a full keyspace refuses only a client's first attempt here, before anything is sent.

use super::Coordinator;
use crate::quorum::requester::Requester;
use crate::quorum::route::KeyspaceInfo;
use crate::quorum::shedding::SheddingClass;
use crate::quorum::view::answer_by;
use crate::types::precedence::Precedence;
use anser_machine::{Now, Op, Outbox};
use anser_model::{Key, KeyspaceName, Level};
use anser_proto::Tick;
use anser_proto::client::{Failure, Outcome};

/// The properties of a request that its admission depends on.
pub(super) struct Demand<'a> {
    pub keyspace: &'a KeyspaceName,
    /// `None` for the keyspace's default.
    pub level: Option<Level>,
    pub bytes: usize,
    /// Whether it retries a write that may have been applied.
    pub is_in_doubt: bool,
    pub precedence: Precedence,
}

/// The time limit and the keyspace of an admitted request.
#[derive(Clone, Copy)]
pub(super) struct Admitted {
    pub answer_by: Tick,
    pub keyspace_info: KeyspaceInfo,
}

impl Coordinator {
    /// Checks that there is capacity and time for another operation, and returns the time by which to reply.
    pub(super) fn admit(&self, requester: &Requester, now: Now) -> Result<Tick, Failure> {
        self.admit_with_reserve(requester, 0, now)
    }

    /// Like [`Coordinator::admit`], with a limit that is raised by `reserve` operations.
    pub(super) fn admit_with_reserve(
        &self,
        requester: &Requester,
        reserve: usize,
        now: Now,
    ) -> Result<Tick, Failure> {
        debug_assert!(self.inflight() > 0 || self.view.shedder.is_idle(), "a request was not answered");
        if self.view.ring.is_none() {
            return Err(Failure::NotReady);
        }
        let answer_by = answer_by(now.tick, requester.deadline);
        let has_capacity = self.inflight() < self.view.config.inflight_max.saturating_add(reserve);
        if has_capacity && answer_by > now.tick { Ok(answer_by) } else { Err(Failure::Overloaded) }
    }

    /// Admits a request to a keyspace, or else answers it.
    pub(super) fn admit_to(
        &mut self,
        demand: &Demand<'_>,
        requester: &mut Requester,
        now: Now,
        out: &mut Outbox,
    ) -> Option<Admitted> {
        let reserve = demand.precedence.reserve();
        let admitted = self.admit_with_reserve(requester, reserve, now).and_then(|answer_by| {
            let keyspace_info = self.view.keyspace(demand.keyspace)?;
            if requester.is_client() && demand.precedence != Precedence::FollowUp {
                self.take_permit(demand, &keyspace_info, requester)?;
            }
            Ok(Admitted { answer_by, keyspace_info })
        });
        admitted.map_err(|failure| self.answer(*requester, Outcome::Failed(failure), now, out)).ok()
    }

    /// Whether a full keyspace may be the reason to refuse a request. A retry is passed on, since its write
    /// may have been applied. A register then refuses it only if it has no result for it.
    #[inline]
    pub(super) fn may_be_over_limit(&self, requester: &Requester, is_retry: bool) -> bool {
        !self.view.space.full_keyspaces.is_empty() && requester.is_client() && !is_retry
    }

    /// Answers an addition if its keyspace is full on the replicas of `key`. Returns whether it has.
    #[cold]
    pub(super) fn refuse_if_full(
        &mut self,
        requester: Requester,
        keyspace_info: &KeyspaceInfo,
        key: &Key,
        now: Now,
        out: &mut Outbox,
    ) -> bool {
        let plan = self.view.ring.as_mut().map(|ring| ring.plan(keyspace_info, key, Level::Quorum));
        let Some(failure) = plan.and_then(|plan| self.view.full_keyspace(keyspace_info.id, &plan)) else {
            return false;
        };
        let requester = Requester { keyspace: Some(keyspace_info.id), ..requester };
        self.answer(requester, Outcome::Failed(failure), now, out);
        true
    }

    /// Passes a client's request through load shedding.
    pub(super) fn take_permit(
        &mut self,
        demand: &Demand<'_>,
        keyspace_info: &KeyspaceInfo,
        requester: &mut Requester,
    ) -> Result<(), Failure> {
        let class = class(requester.kind, demand.level, keyspace_info);
        let permit = self.view.shedder.admit(class, keyspace_info.id, demand.bytes, demand.is_in_doubt);
        requester.permit = Some(permit.ok_or(Failure::Overloaded)?);
        Ok(())
    }
}

fn class(kind: Op, level: Option<Level>, keyspace_info: &KeyspaceInfo) -> SheddingClass {
    let default = if matches!(kind, Op::Get | Op::Range) { keyspace_info.read } else { keyspace_info.write };
    SheddingClass::of(
        kind,
        if keyspace_info.is_linearizable { Level::Quorum } else { level.unwrap_or(default) },
    )
}
