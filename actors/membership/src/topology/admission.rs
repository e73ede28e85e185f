//! Answers the nodes that ask to join, and tracks for how long the driver has been able to reach them.
//!
//! Invariants: a cluster without a join policy keeps no state about applicants, and answers only their
//! withdrawals. An applicant learns no address unless the policy allows its name. The rules are applied again
//! to the record on which the proposal builds.
//!
//! Deliberately absent: checks of the applicant's release, cluster and uniqueness, which are part of its
//! handshake.

use super::downtime::Downtime;
use crate::context::Context;
use crate::swim::PeerTable;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Count, MemberRefusal};
use anser_model::NodeId;
use anser_model::ring::{JoinRefusal, Record, RosterEntry};
use anser_proto::Tick;
use anser_proto::quorum::join::{JoinReply, JoinStatus};

/// The most applicants that are tracked. Refused ones make room for the others.
pub(crate) const APPLICANTS_MAX: usize = 256;
/// A silent applicant is forgotten after this long, and its next refusal is logged again.
const FORGET_AFTER_MS: u64 = 600_000;

/// The purpose of an applicant's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplicantIntent {
    Join,
    Withdraw,
}

#[derive(Debug)]
struct Applicant {
    entry: RosterEntry,
    /// The start of its uninterrupted requests.
    reachable_since: Tick,
    asked_at: Tick,
    /// The refusal that was logged last.
    refusal: Option<JoinRefusal>,
    /// Whether the next record should include it.
    is_ready: bool,
    /// Whether the next record should remove its key.
    is_withdrawing: bool,
}

#[derive(Debug, Default)]
pub(super) struct JoinAdmission {
    applicants: BTreeMap<NodeId, Applicant>,
}

/// What this node knows about the members.
pub(super) struct Members<'a> {
    pub record: &'a Record,
    pub peers: &'a PeerTable,
    pub downtime: &'a Downtime,
}

impl JoinAdmission {
    /// Handles the request of a non-member. Returns the reply, if there is one.
    pub fn on_request(
        &mut self,
        cx: &mut Context,
        members: &Members<'_>,
        driver: Option<NodeId>,
        entry: RosterEntry,
        intent: ApplicantIntent,
    ) -> Option<JoinReply> {
        // Only a node that the policy allows may cause a ring change. The refusal of a removed key also
        // confirms the withdrawal.
        if intent == ApplicantIntent::Withdraw
            && let Err(refusal) = members.record.applicable_policy(&entry)
        {
            self.applicants.remove(&entry.member.node);
            return Some(JoinReply::Status(JoinStatus::Refused(refusal)));
        }
        if members.record.join_policies.is_empty() {
            return None;
        }
        let refusal = members.record.applicable_policy(&entry).err();
        if refusal.is_none() && driver != Some(cx.me()) {
            self.applicants.remove(&entry.member.node);
            let node = driver?;
            return Some(JoinReply::Redirect { node, address: members.peers.get(&node)?.address });
        }
        let applicant = self.track(cx, entry)?;
        if intent == ApplicantIntent::Withdraw {
            applicant.is_withdrawing = true;
            return Some(JoinReply::Status(JoinStatus::Pending));
        }
        let status = refusal.map_or_else(|| applicant.status(cx, members), JoinStatus::Refused);
        let probation_ends_at = applicant.reachable_since.plus_ms(cx.local.config.probing.join_probation_ms);
        applicant.is_ready = status == JoinStatus::Pending && probation_ends_at <= cx.now;
        if let JoinStatus::Refused(refusal) = status
            && applicant.refusal.replace(refusal) != Some(refusal)
        {
            let report = MemberRefusal::Join(applicant.entry.clone(), refusal);
            cx.out.count(Count::MemberRefused(Box::new(report)));
        }
        Some(JoinReply::Status(status))
    }

    /// Drops the applicants that have joined, and admits none that has fallen silent.
    pub fn review(&mut self, cx: &Context) {
        self.applicants.retain(|node, applicant| {
            applicant.is_ready &= applicant.is_in_contact(cx);
            applicant.is_withdrawing &= applicant.is_in_contact(cx);
            !cx.is_member(node) && cx.now < applicant.asked_at.plus_ms(FORGET_AFTER_MS)
        });
    }

    pub fn has_change(&self) -> bool {
        self.applicants.values().any(|applicant| applicant.is_ready || applicant.is_withdrawing)
    }

    /// The next record: without the applicants that withdraw, or else with all that are ready. The earliest
    /// go first if not all of them fit.
    pub fn next_record(&self, cx: &Context, members: &Members<'_>) -> Option<Record> {
        let withdrawing = self
            .applicants
            .iter()
            .filter(|(_, applicant)| applicant.is_withdrawing && applicant.is_in_contact(cx));
        if let Some(next) = members.record.without_applicants(withdrawing.map(|(node, _)| *node)) {
            return Some(next);
        }
        let is_ready = |applicant: &&Applicant| applicant.is_ready && applicant.is_in_contact(cx);
        let mut ready: Vec<&Applicant> = self.applicants.values().filter(is_ready).collect();
        ready.sort_by_key(|applicant| applicant.reachable_since);
        let is_gone = |entry: &RosterEntry| members.downtime.is_gone(cx, members.peers, entry);
        members.record.with_applicants(ready.iter().map(|applicant| &applicant.entry), is_gone)
    }

    /// Records a request. `None` if too many nodes are waiting.
    fn track(&mut self, cx: &Context, entry: RosterEntry) -> Option<&mut Applicant> {
        let node = entry.member.node;
        let known = self.applicants.remove(&node);
        if self.applicants.len() >= APPLICANTS_MAX {
            let is_idle = |other: &Applicant| other.refusal.is_some() || !other.is_in_contact(cx);
            self.applicants.extract_if(.., |_, other| is_idle(other)).next()?;
        }
        let refusal = known.as_ref().and_then(|known| known.refusal);
        let unbroken = known.filter(|known| known.entry == entry && known.is_in_contact(cx));
        let reachable_since = unbroken.map_or(cx.now, |known| known.reachable_since);
        let applicant = Applicant {
            entry,
            reachable_since,
            asked_at: cx.now,
            refusal,
            is_ready: false,
            is_withdrawing: false,
        };
        Some(self.applicants.entry(node).or_insert(applicant))
    }
}

impl Applicant {
    fn is_in_contact(&self, cx: &Context) -> bool {
        cx.now < self.asked_at.plus_ms(cx.local.config.probing.join_silence_ms())
    }

    /// The driver's answer, if the policy allows the applicant's name and data centre.
    fn status(&self, cx: &Context, members: &Members<'_>) -> JoinStatus {
        let Members { record, peers, downtime } = members;
        if downtime.awaits_replacement(cx, record, &self.entry.dc, self.reachable_since) {
            return JoinStatus::AwaitingReplacement;
        }
        match record.check_applicant(&self.entry, |entry| downtime.is_gone(cx, peers, entry)) {
            Ok(()) => JoinStatus::Pending,
            Err(refusal) => JoinStatus::Refused(refusal),
        }
    }
}
