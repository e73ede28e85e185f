//! A node without a ring record asks its peers to let it join, until it has one or withdraws.
//!
//! The node needs no setting for that, since the cluster's policy decides. A member with an empty data
//! directory asks too, and learns that it is a member.
//!
//! Deliberately absent: founding a cluster. Nodes that reach only each other keep asking.

mod withdrawal;

use crate::context::{Context, ReplyTo, Timer, earliest};
use crate::protocol_version::ProtocolVersions;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::Fact;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::quorum::gossip::Gossip;
use anser_proto::quorum::join::{JoinRequest, JoinStatus};
use withdrawal::Withdrawal;

/// The peers that are asked at a time besides the driver, which may have died.
const PEERS_PER_ROUND: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Application {
    ask_at: Option<Tick>,
    /// The member that admits nodes, according to the last reply.
    driver: Option<NodeId>,
    /// The peers that remain in the current round of requests.
    round: Vec<NodeId>,
    /// The published status.
    status: Option<JoinStatus>,
    answered_at: Tick,
    pub withdrawal: Withdrawal,
}

impl Application {
    /// Keeps the timer set while this node has no record, and has a peer to ask or withdraws.
    pub fn schedule(&mut self, cx: &Context, versions: &ProtocolVersions) {
        let has_work = versions.peers().next().is_some() || self.withdrawal.has_begun();
        let may_ask = cx.record().is_none() && !cx.local.disk_failed && has_work;
        let first_at = cx.now.plus_ms(cx.local.config.probing.join_interval_ms());
        self.ask_at = may_ask.then(|| self.ask_at.unwrap_or(first_at));
    }

    pub fn next_timer(&self) -> Option<Timer> {
        earliest([(self.ask_at, "ask to join")])
    }

    pub fn on_timeout(&mut self, cx: &mut Context, versions: &ProtocolVersions) {
        if self.ask_at.take_if(|at| *at <= cx.now).is_none() {
            return;
        }
        if self.answered_at.plus_ms(cx.local.config.probing.join_silence_ms()) <= cx.now {
            self.driver = None;
            self.publish(cx, None);
        }
        if self.round.is_empty() {
            self.round = versions.peers().collect();
        }
        let next = self.round.split_off(self.round.len().saturating_sub(PEERS_PER_ROUND));
        let config = &cx.local.config;
        let request = JoinRequest {
            name: config.name.clone(),
            directory: config.member.folder,
            dc: config.dc.clone(),
            zone: config.zone.clone(),
            weight: config.weight,
        };
        for node in next.into_iter().chain(self.driver).collect::<BTreeSet<_>>() {
            let request = Box::new(request.clone());
            if self.withdrawal.has_begun() {
                cx.send(node, Gossip::Withdraw(request));
            } else {
                cx.send(node, Gossip::Join(request));
            }
        }
        self.withdrawal.on_round();
    }

    /// Learns which member admits nodes.
    pub fn on_redirect(&mut self, now: Tick, driver: NodeId) {
        self.driver = Some(driver);
        self.answered_at = now;
    }

    pub fn on_status(&mut self, cx: &mut Context, from: ReplyTo, status: JoinStatus) {
        self.on_redirect(cx.now, from.node());
        self.publish(cx, Some(status));
    }

    fn publish(&mut self, cx: &mut Context, status: Option<JoinStatus>) {
        if core::mem::replace(&mut self.status, status) != status {
            cx.out.publish(Fact::JoinAnswered(status));
        }
    }
}
