//! Access control: operators revoke and grant, and every frame is authorized as in a real node.
//!
//! Deliberately absent: authorization of operators' requests. Each behaves as if it was queued just before
//! its author's revocation.

use super::World;
use crate::invariants::access_is_enforced::{self, OPERATORS};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::{Injected, Situation};
use crate::rng::SimRng;
use anser_model::ring::{AccessAction, AccessChange, CertificateName, Change, Permission, Record, Rights};
use anser_proto::access::{Denial, Sender, authorize};
use anser_proto::{Capability, Envelope};
use std::sync::Arc;

/// The certificate name of client 0 while faults last. Operators change only this client's rights, so the
/// others keep up the load.
const MANAGED: &str = "managed";
/// The certificate name of all other clients.
const UNRESTRICTED: &str = "app";
/// How long an operator waits for the decision.
const TIMEOUT_MS: u64 = 2_000;

impl World {
    /// An operator at node `n` changes the rights of a client or an operator.
    pub(crate) fn change_access(&mut self, n: usize, rng: &mut SimRng) {
        if !self.nodes[n].up {
            return;
        }
        if !self.all_are_upgraded() {
            self.coverage.sometimes(Situation::AccessChangeInUpgrade);
        }
        self.coverage.inject(Injected::AccessChange);
        let keyspace = self.oracle.slots[rng.index(self.oracle.slots.len())].keyspace_name.clone();
        let (name, action) = match rng.below(10) {
            0..3 => (OPERATORS[rng.index(OPERATORS.len())], AccessAction::Revoke),
            3 => (OPERATORS[rng.index(OPERATORS.len())], AccessAction::Reset),
            4 => (MANAGED, AccessAction::Revoke),
            5 => (MANAGED, AccessAction::Reset),
            6 => (MANAGED, AccessAction::Grant(keyspace, Permission::None)),
            7 => (MANAGED, AccessAction::Grant(keyspace, Permission::Write)),
            8 if self.nodes[n].protocol.supports(Capability::AccessBackup) => {
                (MANAGED, AccessAction::Restore(Rights::Granted([(keyspace, Permission::Write)].into())))
            }
            _ => (MANAGED, AccessAction::Grant(keyspace, Permission::Read)),
        };
        let names = [OPERATORS[rng.index(OPERATORS.len())], name];
        let [operator, name] = names.map(|name| CertificateName::new(name).expect("a valid name"));
        let change = Change::Access(Box::new(AccessChange { operator, name, action }));
        let id = self.request_change(n, TIMEOUT_MS, change.clone());
        self.oracle.rings.access_changes.insert(id, change);
    }

    /// Makes node `n` authorize messages by a new ring record.
    pub(super) fn enforce(&mut self, n: usize, record: &Arc<Record>) {
        self.nodes[n].enforced = Some(Arc::clone(record));
        self.verify(Invariant::AccessIsEnforced, access_is_enforced::check_record(record));
    }

    /// Whether node `to` lets a frame from a node or a client through. Answers a denied request.
    pub(super) fn is_authorized(&mut self, from: usize, to: usize, envelope: &Envelope) -> bool {
        let sender = match self.nodes.get(from) {
            Some(node) => Sender::Node(node.entry.name.as_str(), node.id()),
            None if from == self.nodes.len() && !self.faults.over => Sender::Client(MANAGED),
            None => Sender::Client(UNRESTRICTED),
        };
        let record = self.nodes[to].enforced.as_deref();
        let decision = authorize(sender, envelope, record);
        let body = &envelope.body;
        let is_allowed = decision.is_ok();
        let verdict = record.and_then(|record| match sender {
            Sender::Node(_, node) => Some(access_is_enforced::check_node(record, &node, body, is_allowed)),
            Sender::Client(name) | Sender::Operator(name) => {
                let history = self.oracle.rings.access_history(record)?;
                Some(access_is_enforced::check_client(&history, name, body, is_allowed))
            }
        });
        if let Some(verdict) = verdict {
            self.verify(Invariant::AccessIsEnforced, verdict);
        }
        let Err(denial) = decision else { return true };
        match denial {
            Denial::Revoked => self.coverage.sometimes(Situation::RevokedClientDenied),
            Denial::NoGrant => self.coverage.sometimes(Situation::UngrantedClientDenied),
            Denial::NotMember | Denial::RingBehind(_) => self.coverage.sometimes(Situation::NonMemberDenied),
            Denial::WrongKind | Denial::NoRing => {}
        }
        if body.is_request() {
            self.send(to, envelope.refusal(denial.refusal()));
        }
        false
    }
}
