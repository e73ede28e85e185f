//! The Paxos acceptor: this node's votes on the next ring record.
//!
//! Invariant (I-12): each ring version has one record. A vote is therefore durable before it is sent, and
//! belongs to a data directory. A node does not vote if the ring names a different directory, or while its
//! directory is not *trusted*: a stale copy has forgotten its promises.

use super::Consensus;
use crate::context::{Context, ReplyTo};
use anser_model::RingVersion;
use anser_model::ring::Record;
use anser_proto::quorum::gossip::{Gossip, RingBallot};
use bytes::Bytes;

impl Consensus {
    /// Handles phase 1 of a ballot.
    pub fn on_prepare(
        &mut self,
        cx: &mut Context,
        from: ReplyTo,
        version: RingVersion,
        ballot: RingBallot,
        trusted: bool,
    ) {
        if self.can_vote(cx, from, version, trusted) && self.check_ballot(cx, from, ballot) {
            self.store.promise(cx, from, ballot);
        }
    }

    /// Handles phase 2 of a ballot.
    pub fn on_accept(
        &mut self,
        cx: &mut Context,
        from: ReplyTo,
        ballot: RingBallot,
        bytes: Bytes,
        trusted: bool,
    ) {
        if let Ok(record) = Record::decode(&bytes)
            && self.can_vote(cx, from, record.ring_version, trusted)
            && self.check_ballot(cx, from, ballot)
            && self.store.latest().is_some_and(|latest| record.follows(latest))
        {
            self.store.accept(cx, from, ballot, bytes);
        }
    }

    /// Whether this node has a vote on `version`. A proposer of a decided version is sent the newest record.
    fn can_vote(&self, cx: &mut Context, from: ReplyTo, version: RingVersion, trusted: bool) -> bool {
        let Some(latest) = self.store.latest() else { return false };
        if version <= latest.ring_version {
            self.push_record(cx, from, RingVersion(version.0.saturating_sub(1)));
            return false;
        }
        // Restoring lost votes needs all members, so each has a vote on it, whichever directory it runs with.
        let has_vote = version == latest.ring_version.next_reign()
            || version == latest.ring_version.next() && latest.voters.contains(&cx.local.config.member);
        has_vote && trusted && !self.is_removed() && !cx.local.disk_failed
    }

    /// Returns false, and informs the proposer, if this node has promised a higher ballot.
    fn check_ballot(&self, cx: &mut Context, from: ReplyTo, ballot: RingBallot) -> bool {
        let Some(by) = self.store.slot().promised.filter(|promised| *promised > ballot) else { return true };
        cx.reply(from, Gossip::BallotRejected { by });
        false
    }
}
