//! Cluster initialization: an operator supplies the genesis record, and gets a reply once it is durable.
//!
//! Invariant: a node belongs to one cluster for ever, so the genesis record of another cluster is refused.
//! Deliberately absent: authorization, which the session has checked.

use super::Consensus;
use super::learner::{RecordVerdict, check_record};
use crate::context::{Context, ReplyTo};
use anser_model::ring::Record;
use anser_proto::admin::AdminReply;
use anser_proto::{Body, Refusal};
use bytes::Bytes;

/// The most operators that wait for initialization.
const INITIALIZERS_MAX: usize = 16;

impl Consensus {
    /// The encoded genesis record. A node that joined later returns its newest record, in the genesis format.
    pub fn genesis(&self) -> Option<Bytes> {
        self.store.slot().genesis.clone().or_else(|| Some(self.store.latest()?.encode_as_genesis()))
    }

    /// Validates a genesis record. Refuses the operator, and returns `None`, if it cannot be saved.
    pub fn admit_genesis(&self, cx: &mut Context, from: ReplyTo, bytes: &[u8]) -> Option<Record> {
        let me = cx.local.config.member;
        let cluster_name = &cx.local.config.cluster_name;
        let is_valid =
            |record: &Record| check_record(None, record, &me.node, cluster_name) == RecordVerdict::Adopt;
        let refusal = match (Record::decode(bytes).ok().filter(is_valid), self.store.latest()) {
            (None, _) => Body::AdminReply(AdminReply::BadGenesis),
            (Some(record), Some(own)) if own.cluster != record.cluster => {
                Body::AdminReply(AdminReply::AlreadyInitialized)
            }
            // This directory has replaced the one in the record, and must get the current record from
            // members.
            (Some(record), None) if record.entry(&me.node).is_none_or(|entry| entry.member != me) => {
                Body::AdminReply(AdminReply::BadGenesis)
            }
            _ if cx.local.disk_failed => Body::Refused(Refusal::DiskFailed),
            _ if self.initializers.len() >= INITIALIZERS_MAX => Body::Refused(Refusal::Busy),
            (Some(record), _) => return Some(record),
        };
        cx.respond(from, refusal);
        None
    }

    /// Saves an admitted genesis record, unless the request is a repetition. Queues the operator for a reply.
    pub fn save_genesis(&mut self, cx: &mut Context, operator: ReplyTo, bytes: Bytes, record: Record) {
        self.initializers.push(operator);
        if self.store.latest().is_none() {
            self.store.save_record(cx, bytes, record, None);
        }
    }

    /// Replies to the waiting operators if the ring slot is durable.
    pub fn confirm_genesis(&mut self, cx: &mut Context) {
        if !self.store.is_saving() {
            self.initializers
                .drain(..)
                .for_each(|operator| cx.respond_admin(operator, AdminReply::Initialized));
        }
    }

    pub fn on_disk_failed(&mut self, cx: &mut Context) {
        self.initializers.drain(..).for_each(|operator| cx.refuse(operator, Refusal::DiskFailed));
    }
}
