//! Nodes join and leave by themselves, and those that join replace dead members.

use super::harness::{Cluster, address, config, genesis, member};
use super::single_node::{SingleNode, sent_gossip};
use crate::topology::APPLICANTS_MAX;
use crate::{MemberConfig, Membership};
use anser_machine::{Event, Fact, MemberRefusal};
use anser_model::ring::{
    Change, ChangeError, ChangeId, JoinPolicy, JoinPolicyChange, JoinRefusal, MemberChange, MemberChanges,
    MemberState, NamePattern, Record,
};
use anser_proto::admin::{AdminReply, AdminRequest, Departure};
use anser_proto::quorum::gossip::Gossip;
use anser_proto::quorum::join::{JoinReply, JoinRequest, JoinStatus};
use anser_proto::{Body, Tick, Version};
use core::num::NonZeroU16;
use std::sync::Arc;

const HOUR_MS: u64 = 3_600_000;

pub(super) fn request(n: usize) -> Gossip {
    let MemberConfig { member, name, dc, zone, weight, .. } = config(n, 1);
    Gossip::Join(Box::new(JoinRequest { name, directory: member.folder, dc, zone, weight }))
}

fn policy(names: &str, max_nodes: u16) -> Change {
    let policy = JoinPolicy::new(NamePattern::new(names).unwrap(), NonZeroU16::new(max_nodes).unwrap());
    Change::JoinPolicy(JoinPolicyChange::Set(config(0, 1).dc, policy))
}

fn change_of(n: usize, change: MemberChange) -> Change {
    let changes = vec![(config(n, 1).name, change)];
    Change::Members(MemberChanges { changes, since: None, fewer_replicas: false })
}

/// The first `members` of eight nodes form a cluster. The others know nobody yet.
fn cluster(members: usize, replace_after_ms: Option<u64>) -> Cluster {
    let mut cluster = Cluster::new(8, 1);
    for n in 0..8 {
        cluster.host(n).machine = Membership::new(MemberConfig { replace_after_ms, ..config(n, 1) });
        cluster.grow(n, 0);
    }
    cluster.run_ms(50);
    for n in 0..members {
        cluster.initialize(n, members);
        (0..members).filter(|peer| *peer != n).for_each(|peer| cluster.dial(n, peer));
    }
    cluster.run_ms(3000);
    cluster
}

fn with_policy(members: usize, names: &str, max_nodes: u16) -> Cluster {
    let mut cluster = cluster(members, Some(HOUR_MS));
    cluster.request_change(0, 100, policy(names, max_nodes));
    cluster.run_ms(500);
    assert_eq!(cluster.newest().join_policies.len(), 1);
    cluster
}

impl Cluster {
    /// Node `n` completes a handshake with `seed`.
    fn dial(&mut self, n: usize, seed: usize) {
        let node = self.ids[seed];
        self.step(self.ids[n], Some(Event::Fact(Fact::PeerProtocol { node, version: Version::NEWEST })));
        self.step(self.ids[n], Some(Event::Fact(Fact::PeerSeen { node, address: address(seed) })));
    }

    fn newest(&self) -> Arc<Record> {
        Arc::clone(self.decided.values().next_back().unwrap())
    }

    fn state_of(&self, n: usize) -> Option<MemberState> {
        self.newest().entry(&self.ids[n]).map(|entry| entry.state)
    }

    /// The first record that lists node `n`.
    fn admission_of(&self, n: usize) -> &Record {
        self.decided.values().find(|record| record.entry(&self.ids[n]).is_some()).unwrap()
    }

    fn join_status(&self, n: usize) -> Option<JoinStatus> {
        self.join_statuses.get(&self.ids[n]).copied().flatten()
    }

    fn join_refusals(&self) -> Vec<JoinRefusal> {
        let reason = |refusal: &MemberRefusal| match refusal {
            MemberRefusal::Join(_, reason) => *reason,
            other => panic!("{other:?}"),
        };
        self.refusals.iter().map(reason).collect()
    }

    /// Node `n` completes handshakes with the first three nodes.
    fn dial_members(&mut self, n: usize) {
        (0..3).for_each(|seed| self.dial(n, seed));
    }

    fn departure(&mut self, n: usize) -> Departure {
        self.ask_departure(n, AdminRequest::DescribeDeparture)
    }

    fn withdraw(&mut self, n: usize) -> Departure {
        self.ask_departure(n, AdminRequest::Withdraw)
    }

    fn ask_departure(&mut self, n: usize, request: AdminRequest) -> Departure {
        self.replies.clear();
        self.ask_until(self.ids[n], 7, Tick(u64::MAX), Body::Admin(request));
        let Some(AdminReply::Departure(departure)) = self.answer(7) else { panic!("{:?}", self.replies) };
        departure.clone()
    }
}

#[test]
fn nodes_join_through_any_seed_after_ten_seconds() {
    let mut cluster = with_policy(3, "n*", 6);
    (0..3).for_each(|seed| cluster.dial(3 + seed, seed));
    cluster.run_ms(10_500);
    assert_eq!(cluster.newest().roster.len(), 3);
    assert!((3..6).all(|n| cluster.join_status(n) == Some(JoinStatus::Pending)));
    cluster.run_ms(5_000);
    for n in 0..6 {
        assert_eq!(cluster.host(n).ring.as_ref().map(|record| record.roster.len()), Some(6), "node {n}");
    }
    assert_eq!(cluster.refusals, []);
}

#[test]
fn interrupted_contact_restarts_the_probation() {
    let mut cluster = with_policy(3, "n*", 6);
    cluster.dial(3, 0);
    cluster.run_ms(9_000);
    cluster.stop(cluster.ids[3]);
    cluster.run_ms(6_000);
    cluster.resume(cluster.ids[3]);
    cluster.run_ms(9_000);
    assert_eq!(cluster.state_of(3), None);
    cluster.run_ms(4_000);
    assert_eq!(cluster.state_of(3), Some(MemberState::Serving));
}

#[test]
fn nobody_joins_without_a_policy() {
    let mut cluster = with_policy(3, "n*", 6);
    cluster.dial(3, 0);
    cluster.run_ms(9_000);
    cluster.request_change(1, 101, Change::JoinPolicy(JoinPolicyChange::ClearAll));
    cluster.run_ms(20_000);
    assert_eq!(cluster.state_of(3), None);
    assert_eq!(cluster.join_status(3), None);
    assert_eq!(cluster.refusals, [], "the node may be waiting for an operator");
}

#[test]
fn refusal_is_reported_once_and_reaches_the_applicant() {
    let mut cluster = with_policy(3, "auto-*", 6);
    cluster.dial(3, 1);
    cluster.run_ms(20_000);
    assert_eq!(cluster.join_refusals(), [JoinRefusal::NameMismatch]);
    assert_eq!(cluster.join_status(3), Some(JoinStatus::Refused(JoinRefusal::NameMismatch)));
    assert_eq!(cluster.host(3).peers.len(), 1, "it has learnt no address");
    assert_eq!(cluster.state_of(3), None);
}

#[test]
fn simultaneous_applicants_do_not_exceed_the_maximum() {
    let mut cluster = with_policy(3, "n*", 5);
    (3..8).for_each(|n| cluster.dial(n, n % 3));
    cluster.run_ms(80_000);
    assert_eq!(cluster.newest().roster.len(), 5);
    let full = JoinRefusal::Full(NonZeroU16::new(5).unwrap());
    assert!(cluster.join_refusals().contains(&full));
    let refused = (3..8).filter(|n| cluster.join_status(*n) == Some(JoinStatus::Refused(full)));
    assert_eq!(refused.count(), 3);
}

#[test]
fn member_that_has_just_died_counts_towards_the_maximum_for_a_minute() {
    let mut cluster = cluster(3, None);
    cluster.request_change(0, 100, policy("n*", 3));
    cluster.run_ms(500);
    cluster.stop(cluster.ids[2]);
    cluster.dial(3, 0);
    cluster.run_ms(55_000);
    assert_eq!(cluster.state_of(3), None);
    cluster.run_ms(15_000);
    assert_eq!(cluster.state_of(3), Some(MemberState::Serving));
    assert_eq!(cluster.state_of(2), Some(MemberState::Serving), "replacement is off");
}

#[test]
fn applicant_waits_a_minute_to_replace_a_member_that_has_just_died() {
    let mut cluster = with_policy(3, "n*", 6);
    cluster.stop(cluster.ids[2]);
    cluster.dial(3, 0);
    cluster.run_ms(55_000);
    assert_eq!(cluster.join_status(3), Some(JoinStatus::AwaitingReplacement));
    cluster.run_ms(15_000);
    assert_eq!(cluster.admission_of(3).replaced_members().collect::<Vec<_>>(), [cluster.ids[2]]);
    cluster.resume(cluster.ids[2]);
    cluster.run_ms(10_000);
    assert_eq!(cluster.state_of(2), Some(MemberState::Serving), "the replacement is reversible");
}

#[test]
fn operators_join_replaces_only_a_member_that_has_been_dead_for_a_minute() {
    for (dead_ms, expected) in [(55_000, MemberState::Serving), (70_000, MemberState::Replaced)] {
        let mut cluster = cluster(3, Some(HOUR_MS));
        cluster.stop(cluster.ids[2]);
        cluster.run_ms(dead_ms);
        let MemberConfig { member, dc, zone, weight, .. } = config(3, 1);
        cluster.request_change(0, 100, change_of(3, MemberChange::Join { member, dc, zone, weight }));
        cluster.run_ms(500);
        assert_eq!(cluster.admission_of(3).entry(&cluster.ids[2]).unwrap().state, expected);
    }
}

#[test]
fn refused_applicants_make_room_for_others_but_pending_ones_do_not() {
    let mut record = genesis(1).next(ChangeId(1), &policy("n1*", 6)).unwrap().unwrap();
    record.voters = vec![member(0)];
    let mut node = SingleNode::fresh().join(1, Some(&record));
    let mut is_pending = |n: usize| {
        let pending = Gossip::JoinReply(JoinReply::Status(JoinStatus::Pending));
        sent_gossip(&node.receive(n, request(n))).iter().any(|(.., gossip)| *gossip == pending)
    };
    assert!(!(2000..3000).any(&mut is_pending));
    assert_eq!((1000..2000).filter(|n| is_pending(*n)).count(), APPLICANTS_MAX);
}

#[test]
fn simultaneous_leaves_stop_at_the_replication_factor() {
    let mut cluster = cluster(4, None);
    for n in 1..4 {
        cluster.request_change(n, 100 + n as u64, change_of(n, MemberChange::Remove));
    }
    cluster.run_ms(4000);
    assert_eq!((1..4).filter(|n| cluster.state_of(*n) == Some(MemberState::Leaving)).count(), 1);
    let is_too_few = |refusal: &MemberRefusal| {
        matches!(refusal, MemberRefusal::Changes(_, ChangeError::FewerReplicas { left: 2, replicas: 3, .. }))
    };
    assert!(cluster.refusals.len() == 2 && cluster.refusals.iter().all(is_too_few), "{:?}", cluster.refusals);
}

#[test]
fn node_describes_each_stage_of_its_departure() {
    let mut cluster = cluster(4, None);
    assert_eq!(cluster.departure(4), Departure::NoCluster);
    assert!(matches!(cluster.departure(3), Departure::Staying { .. }));
    cluster.request_change(3, 100, change_of(3, MemberChange::Remove));
    cluster.run_ms(500);
    assert_eq!(cluster.departure(3), Departure::Leaving { replicas: 12, blockers: Vec::new() });
    cluster.request_change(0, 101, change_of(3, MemberChange::RemoveDead));
    cluster.run_ms(3000);
    assert_eq!(cluster.departure(3), Departure::Removed);
}

#[test]
fn withdrawal_and_admission_exclude_each_other() {
    let mut outcomes = Vec::new();
    for delay_ms in (8_000..14_000).step_by(500) {
        let mut cluster = with_policy(3, "n*", 6);
        cluster.dial_members(3);
        cluster.run_ms(delay_ms);
        cluster.loss_percent = 20;
        cluster.withdraw(3);
        cluster.run_ms(3_000);
        cluster.loss_percent = 0;
        cluster.run_ms(15_000);
        let departure = cluster.withdraw(3);
        let has_withdrawn = departure == Departure::Removed;
        assert_ne!(departure, Departure::NoCluster, "{delay_ms}");
        assert_eq!(cluster.newest().removed.contains(&cluster.ids[3]), has_withdrawn, "{delay_ms}");
        assert_eq!(cluster.state_of(3).is_none(), has_withdrawn, "{delay_ms}");
        outcomes.push(has_withdrawn);
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}

#[test]
fn withdrawal_of_an_allowed_applicant_waits_for_the_voters() {
    let mut cluster = with_policy(3, "n*", 6);
    cluster.dial_members(3);
    cluster.run_ms(3_000);
    (0..3).for_each(|n| cluster.stop(cluster.ids[n]));
    cluster.withdraw(3);
    cluster.run_ms(20_000);
    assert_eq!(cluster.withdraw(3), Departure::NoCluster);
    (0..3).for_each(|n| cluster.resume(cluster.ids[n]));
    cluster.run_ms(10_000);
    assert_eq!(cluster.withdraw(3), Departure::Removed);
}

#[test]
fn node_that_withdrew_alone_stays_out_after_a_restart() {
    let mut cluster = with_policy(3, "n*", 6);
    cluster.host(3).disk_us = 2_000_000;
    cluster.withdraw(3);
    cluster.run_ms(6_500);
    assert_eq!(cluster.withdraw(3), Departure::NoCluster, "the mark is not durable yet");
    cluster.run_ms(10_000);
    assert_eq!(cluster.withdraw(3), Departure::Removed);
    cluster.restart(3);
    cluster.run_ms(20_000);
    cluster.dial_members(3);
    cluster.run_ms(20_000);
    assert_eq!(cluster.state_of(3), None);
    assert_eq!(cluster.withdraw(3), Departure::Removed);
}

#[test]
fn withdrawal_outside_the_policy_changes_no_record() {
    for mut cluster in [cluster(3, None), with_policy(3, "auto-*", 6)] {
        cluster.dial_members(3);
        cluster.withdraw(3);
        cluster.run_ms(8_000);
        assert_eq!(cluster.withdraw(3), Departure::Removed);
        assert!(cluster.newest().removed.is_empty());
    }
}

#[test]
fn late_withdrawal_removes_no_member() {
    assert!(genesis(3).without_applicants([member(1).node]).is_none());
}
