//! Membership messages from nodes outside the roster.
//!
//! A removed node is only told that it was removed. An unknown node either never joined, or joined while this node was down: after a
//! full exchange of members only unknown nodes are left to send the current record.
//!
//! Invariant: an unknown node changes nothing here unless it proves that it knows the cluster's secret, and nothing at all while every
//! known member is alive. It is never sent a record.

use crate::membership::Membership;
use alloc::vec;
use anser_machine::Outbox;
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::gossip::Gossip;
use anser_proto::{Address, OpId, Tick};

/// Whether `record` can descend from `own` and come from `sender`. The secret is checked for every record, in `ring_keeper::judge`.
fn is_plausible(own: &Record, record: &Record, sender: &NodeId) -> bool {
    let is_accounted_for = |node: &NodeId| record.entry(node).is_some() || record.forgotten.contains(node);
    record.entry(sender).is_some()
        && (record.partitions, record.seed) == (own.partitions, own.seed)
        && own.forgotten.iter().all(|node| record.forgotten.contains(node))
        && own.roster.iter().all(|entry| is_accounted_for(&entry.member.node))
}

impl Membership {
    /// Handles a message from a node that the current record does not list.
    pub(crate) fn on_non_member(
        &mut self,
        now: Tick,
        (from, op): (Address, OpId),
        step: RingVersion,
        gossip: Gossip,
        out: &mut Outbox,
    ) {
        let Some(own) = self.ring.newest() else { return };
        if own.forgotten.contains(&from.node) {
            // Two nodes that have removed each other must not answer each other for ever.
            if gossip != Gossip::Removed {
                self.reply(now, from, op, Gossip::Removed, out);
            }
            return;
        }
        if own.roster.len() > 1 && own.roster.iter().all(|entry| self.is_alive(&entry.member.node)) {
            return;
        }
        if let Gossip::PushRing { mut records } = gossip {
            if let Some(bytes) = records.pop()
                && Record::decode(&bytes).is_ok_and(|record| is_plausible(own, &record, &from.node))
            {
                self.take_records(now, from.node, vec![bytes], out);
            }
        } else if let Gossip::RemovedWithProof { proof } = gossip {
            if own.verifies_removal(&self.me(), &proof) {
                self.leave(out);
            }
        } else if matches!(gossip, Gossip::Probe { .. }) && step > own.step {
            // Not `should_pull`: a node that never joined could use up its rate limit and starve the pulls from members.
            self.reply(now, from, op, Gossip::PullRing { have: own.step }, out);
        }
    }
}
