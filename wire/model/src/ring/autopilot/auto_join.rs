//! Automatic joining: changes of the join policies, and the admission of the nodes that they allow.
//!
//! Invariant (I-124): a node joins without an operator only if the policy in the preceding record allows it.
//! Deliberately absent: authentication, clocks and liveness, which the proposer supplies.

#[cfg(test)]
mod tests;

use crate::id::NodeId;
use crate::name::DcName;
use crate::ring::change::ChangeError;
use crate::ring::join_policy::{JoinPolicy, JoinPolicyChange, JoinRefusal};
use crate::ring::record::Record;
use crate::ring::roster::RosterEntry;

impl Record {
    /// Checks the rules that do not depend on the number of members. Returns the policy that applies.
    pub fn applicable_policy(&self, applicant: &RosterEntry) -> Result<&JoinPolicy, JoinRefusal> {
        if self.has_removed(&applicant.member.node) {
            return Err(JoinRefusal::RemovedKey);
        }
        if self.access.is_revoked(applicant.name.as_str()) {
            return Err(JoinRefusal::RevokedName);
        }
        // A policy outlasts the members of its data centre, but only an operator creates a data centre.
        if !self.roster.iter().any(|entry| entry.dc == applicant.dc) {
            return Err(JoinRefusal::UnknownDc);
        }
        let policy = self.join_policies.get(&applicant.dc).ok_or(JoinRefusal::UnknownDc)?;
        if !policy.names.matches(&applicant.name) {
            return Err(JoinRefusal::NameMismatch);
        }
        if self.roster.iter().any(|entry| entry.name == applicant.name) {
            return Err(JoinRefusal::NameTaken);
        }
        Ok(policy)
    }

    /// Checks that a node may join. The members that `is_dead` selects do not count towards the maximum.
    pub fn check_applicant(
        &self,
        applicant: &RosterEntry,
        is_dead: impl Fn(&RosterEntry) -> bool,
    ) -> Result<(), JoinRefusal> {
        let max_nodes = self.applicable_policy(applicant)?.max_nodes;
        let counted = self.roster.iter().filter(|entry| entry.dc == applicant.dc && !is_dead(entry));
        if counted.count() < usize::from(max_nodes.get()) {
            Ok(())
        } else {
            Err(JoinRefusal::Full(max_nodes))
        }
    }

    /// The next record, with the applicants that may join, taken in order. `None` if none may.
    pub fn with_applicants<'a>(
        &self,
        applicants: impl IntoIterator<Item = &'a RosterEntry>,
        is_dead: impl Fn(&RosterEntry) -> bool,
    ) -> Option<Record> {
        let mut applicants = applicants.into_iter().peekable();
        applicants.peek()?;
        let ring_version = self.ring_version.next();
        let mut next = Record { ring_version, prev: self.hash(), since: ring_version, ..self.clone() };
        let is_dead_member = |entry: &RosterEntry| self.entry(&entry.member.node).is_some() && is_dead(entry);
        for applicant in applicants.filter(|applicant| self.entry(&applicant.member.node).is_none()) {
            if next.check_applicant(applicant, is_dead_member).is_ok() {
                next.roster.push(applicant.clone());
            }
        }
        if next.roster == self.roster {
            return None;
        }
        next.roster.sort_by_key(|entry| entry.member);
        next.compute_target().ok()?;
        next.voters = crate::ring::change::voters::elect(&next.voters, &next.roster);
        next.check().ok()?;
        Some(next)
    }

    /// The next record, in which the keys of these applicants are removed, so that no later record can admit
    /// them (I-219). `None` if each is a member, or is removed already.
    pub fn without_applicants(&self, applicants: impl IntoIterator<Item = NodeId>) -> Option<Record> {
        let is_undecided = |node: &NodeId| self.entry(node).is_none() && !self.has_removed(node);
        let mut withdrawn = applicants.into_iter().filter(is_undecided).peekable();
        withdrawn.peek()?;
        let mut next = Record { ring_version: self.ring_version.next(), prev: self.hash(), ..self.clone() };
        next.remove_permanently(withdrawn);
        Some(next)
    }

    pub(in crate::ring) fn change_join_policy(
        &mut self,
        change: &JoinPolicyChange,
    ) -> Result<(), ChangeError> {
        let has_members = |dc: &DcName| self.roster.iter().any(|entry| entry.dc == *dc);
        match change {
            JoinPolicyChange::Set(dc, policy) if has_members(dc) => {
                self.join_policies.insert(dc.clone(), policy.clone());
            }
            JoinPolicyChange::Clear(dc) if has_members(dc) || self.join_policies.contains_key(dc) => {
                self.join_policies.remove(dc);
            }
            JoinPolicyChange::Set(dc, _) | JoinPolicyChange::Clear(dc) => {
                return Err(ChangeError::UnknownDc(dc.clone()));
            }
            JoinPolicyChange::ClearAll => self.join_policies.clear(),
        }
        Ok(())
    }
}
