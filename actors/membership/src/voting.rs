//! This node's votes on the next record of the ring: the acceptor of a single-decree Paxos for each step.
//!
//! Keeps I-12 (one record a step): a vote is durable before it is said, and belongs to a data folder. A node has none where the ring names
//! another folder than its own, or while it may run with an old copy of it, which has forgotten promises. Source: Lamport, "Paxos Made
//! Simple" (2001).

use crate::membership::Membership;
use crate::ring_keeper::Then;
use anser_machine::{DiskRequest, Outbox, SlotName};
use anser_model::RingVersion;
use anser_model::ring::Record;
use anser_proto::gossip::{Ballot, Gossip};
use anser_proto::{Address, OpId, Tick};
use bytes::Bytes;

impl Membership {
    /// Somebody asks for a promise.
    pub(crate) fn on_prepare(
        &mut self,
        now: Tick,
        (from, op): (Address, OpId),
        step: RingVersion,
        ballot: Ballot,
        out: &mut Outbox,
    ) {
        if !self.votes_on(now, (from, op), step, out) || self.is_outvoted(now, (from, op), ballot, out) {
            return;
        }
        let accepted = self.ring.cell.accepted.clone();
        self.vote((from, op), ballot, Gossip::Promised { ballot, accepted }, out);
    }

    /// Somebody asks for a vote.
    pub(crate) fn on_accept(
        &mut self,
        now: Tick,
        (from, op): (Address, OpId),
        ballot: Ballot,
        bytes: Bytes,
        out: &mut Outbox,
    ) {
        let Ok(record) = Record::decode(&bytes) else { return };
        if !self.votes_on(now, (from, op), record.step, out) || self.is_outvoted(now, (from, op), ballot, out)
        {
            return;
        }
        if self.ring.latest().is_some_and(|latest| record.follows(latest)) {
            self.ring.cell.accepted = Some((ballot, bytes));
            self.vote((from, op), ballot, Gossip::Accepted { ballot }, out);
        }
    }

    /// Whether this node has a vote on a step. Who asks about an old one is told the newest record.
    fn votes_on(&self, now: Tick, (from, op): (Address, OpId), step: RingVersion, out: &mut Outbox) -> bool {
        let Some(latest) = self.ring.latest() else { return false };
        if step <= latest.step {
            self.push_ring(now, from, op, RingVersion(step.0.saturating_sub(1)), out);
            return false;
        }
        // On another reign every member has a vote, whichever folder it runs with: it takes all of them.
        let has_vote = step == latest.step.next_reign()
            || step == latest.step.next() && latest.voters.contains(&self.config.member);
        has_vote && self.own.is_trusted() && !self.ring.cell.removed && !self.disk_failed
    }

    /// Whether a later ballot was promised to be heeded; says so.
    fn is_outvoted(&self, now: Tick, (from, op): (Address, OpId), ballot: Ballot, out: &mut Outbox) -> bool {
        match self.ring.cell.promised {
            Some(by) if by > ballot => {
                self.reply(now, from, op, Gossip::Outvoted { by }, out);
                true
            }
            Some(_) | None => false,
        }
    }

    /// Heeds a ballot from now on, and says the vote once it is durable.
    fn vote(&mut self, (to, op): (Address, OpId), ballot: Ballot, vote: Gossip, out: &mut Outbox) {
        self.ring.cell.promised = Some(ballot);
        if let Some(bytes) = self.ring.save(Then::Say { to, op, vote }) {
            out.disk(DiskRequest::Save { slot: SlotName::Ring, bytes });
        }
    }
}
