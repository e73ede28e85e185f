//! Routes the messages of other nodes' membership actors to the components.

use super::Components;
use crate::context::{Context, ReplyTo};
use crate::topology::ApplicantIntent;
use anser_machine::Fact;
use anser_model::{Member, RingVersion};
use anser_proto::quorum::gossip::{DirectoryMark, Gossip, RememberedMark};
use anser_proto::quorum::join::JoinReply;
use anser_proto::{Role, Version};

impl Components {
    pub(super) fn on_gossip(&mut self, cx: &mut Context, from: ReplyTo, gossip: Gossip) {
        if from.address.role != Role::Membership {
            return;
        }
        if let Gossip::JoinReply(reply) = &gossip
            && cx.record().is_none()
        {
            self.application.withdrawal.on_reply(from.ring_version, *reply);
        }
        let gossip = match self.consensus.expand_delta(gossip) {
            Gossip::Join(request) if !cx.is_member(&from.node()) => {
                let peers = self.swim.peers();
                return self.topology.on_join_request(cx, peers, from, *request, ApplicantIntent::Join);
            }
            Gossip::Withdraw(request) if !cx.is_member(&from.node()) => {
                let peers = self.swim.peers();
                return self.topology.on_join_request(cx, peers, from, *request, ApplicantIntent::Withdraw);
            }
            // The sender ignores this node's other gossip until it is a member.
            Gossip::JoinReply(JoinReply::Redirect { node, address }) if cx.record().is_none() => {
                self.application.on_redirect(cx.now, node);
                return self.on_peer_address(cx, node, address);
            }
            Gossip::JoinReply(JoinReply::Status(status)) if cx.record().is_none() => {
                return self.application.on_status(cx, from, status);
            }
            gossip => gossip,
        };
        // A proposer sends Paxos messages to its own acceptor as well.
        if from.node() != cx.me() {
            if !self.swim.peers().admits(cx, &from.node()) {
                return self.consensus.on_non_member(cx, self.swim.peers(), from, gossip);
            }
            self.swim.on_contact(cx);
            self.consensus.on_contact(cx, from);
        }
        self.route(cx, from, gossip);
        // Only now, because the message may have brought the newer record.
        self.consensus.pull_if_behind(cx, from);
        self.swim.sync_if_new(cx, from.node());
    }

    /// Handles a message from a member, or from any node while this one has no record.
    fn route(&mut self, cx: &mut Context, from: ReplyTo, gossip: Gossip) {
        let node = from.node();
        let trusted = self.own_directory.is_trusted();
        match gossip {
            Gossip::Probe { rumours, mark } => {
                let remembered = self.on_mark(cx, from, &mark, None);
                self.swim.on_probe(cx, from, &rumours, remembered);
            }
            Gossip::ProbeAck { rumours, mark, remembered } => {
                // An answer to a previous process may concern a different data directory.
                self.on_mark(cx, from, &mark, cx.is_current(from.op).then_some(remembered));
                self.swim.on_ack(cx, from, node, &rumours);
            }
            Gossip::IndirectProbe { target, rumours } => {
                self.swim.on_probe_request(cx, from, target, &rumours)
            }
            Gossip::IndirectProbeAck { target, rumours } => self.swim.on_ack(cx, from, target, &rumours),
            Gossip::PushPull { rumours } => self.swim.on_push_pull(cx, from, &rumours),
            Gossip::PushPullReply { rumours } => self.swim.on_push_pull_reply(cx, node, &rumours),
            // A node with an empty directory needs the newest record, which may be the accepted proposal.
            Gossip::PullRing { have: RingVersion(0) } if self.proposer().has_unresolved_vote(cx) => {
                self.proposer().force_ballot(cx);
            }
            Gossip::PullRing { have } => self.consensus.on_pull(cx, from, have),
            // The delta is not for this node's record.
            Gossip::PushRingDelta { .. } => {}
            Gossip::PushRing { records } => {
                let is_first = cx.record().is_none() && !records.is_empty();
                if is_first && !self.versions.enter_through(cx, &node) {
                    // The pull is repeated, and succeeds once the peer has reported a supported version.
                    return self.clock_skew.poll(cx, [node]);
                }
                self.consensus.on_records(cx, node, records);
            }
            Gossip::Prepare { ring_version, ballot } => {
                self.consensus.on_prepare(cx, from, ring_version, ballot, trusted)
            }
            Gossip::Accept { ballot, record } => self.consensus.on_accept(cx, from, ballot, record, trusted),
            Gossip::Promised { .. } | Gossip::Accepted { .. } | Gossip::BallotRejected { .. } => {
                self.proposer().on_vote(cx, from, gossip);
            }
            Gossip::Removed | Gossip::RemovedWithProof { .. } => self.consensus.on_removed(cx),
            Gossip::MoveReport { ring_version, complete_moves, failed_moves } => {
                self.topology.on_report(node, ring_version, complete_moves, failed_moves)
            }
            Gossip::ReadyToLeave { ring_version } => self.topology.on_drained(node, ring_version),
            Gossip::HandedOff { directory, asked_at } => {
                self.topology.on_handed_off(cx, Member { node, folder: directory }, asked_at)
            }
            Gossip::Stuttering { ttl_ms } => self.stutter.on_report(cx, node, ttl_ms),
            Gossip::Join(_) | Gossip::Withdraw(_) => cx.reply(from, Gossip::JoinReply(JoinReply::Member)),
            // The ping tells the sender this node's address. The reply's ring version causes a pull.
            Gossip::JoinReply(JoinReply::Member) => self.swim.ping(cx, node),
            Gossip::JoinReply(JoinReply::Redirect { .. } | JoinReply::Status(_)) => {}
            Gossip::QueryClock => self.clock_skew.on_poll(cx, from, self.versions.report(cx)),
            Gossip::QueryClockReply { wall_ms, cluster } => {
                let is_in_older_cluster = from.ring_version > RingVersion(0) && cluster < Version::OLDEST;
                if is_in_older_cluster && cx.record().is_none() {
                    cx.out.publish(Fact::EntryHeld);
                }
                self.versions.on_report(cx, node, cluster);
                self.clock_skew.on_reply(cx, from, wall_ms);
            }
        }
    }

    /// Records a member's directory mark and, in `heard`, its knowledge of this node's directory. Returns
    /// this node's earlier knowledge of the member's directory.
    fn on_mark(
        &mut self,
        cx: &Context,
        from: ReplyTo,
        mark: &DirectoryMark,
        remembered: Option<RememberedMark>,
    ) -> RememberedMark {
        if !cx.is_member(&from.node()) {
            return RememberedMark::Nothing;
        }
        self.own_directory.on_report(from.node(), mark.trust, remembered);
        match from.ring_version {
            RingVersion(0) => self.peer_directories.observe_without_record(from.node(), mark),
            RingVersion(_) => self.peer_directories.observe(from.node(), mark),
        }
    }
}
