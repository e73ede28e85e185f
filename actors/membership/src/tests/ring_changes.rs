//! Paxos in whole clusters: operators create keyspaces while nodes stop, restart and lose messages. The
//! harness asserts that each ring version has one record.

use super::harness::{Cluster, config, member};
use crate::{MemberConfig, Membership};
use anser_machine::{Event, Fact, Random};
use anser_model::ring::{
    AccessAction, AccessChange, CertificateName, Change, ChangeError, ChangeId, MemberChange, MemberChanges,
    NodeName, Properties, Record, Rights,
};
use anser_model::{DirectoryId, KeyspaceName, Member, NodeId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest, NotChanged};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::{Body, Refusal, Tick, Version};
use std::collections::BTreeSet;

/// A cluster of `n` nodes that have completed their handshakes.
fn cluster(n: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::initialized(n, seed);
    cluster.meet();
    cluster.run_ms(200);
    cluster
}

/// A cluster of three, whose last member is down and was last seen at protocol `last_seen`.
fn cluster_with_a_member_at(last_seen: Version) -> Cluster {
    let mut cluster = Cluster::initialized(3, 1).at_oldest_version();
    let ids = cluster.ids.clone();
    cluster.stop(ids[2]);
    for (at, peer) in [(ids[0], ids[1]), (ids[1], ids[0])] {
        for (node, version) in [(peer, Version::NEWEST), (ids[2], last_seen)] {
            cluster.step(at, Some(Event::Fact(Fact::PeerProtocol { node, version })));
        }
    }
    cluster.run_ms(200);
    cluster
}

fn named(name: &str) -> KeyspaceName {
    KeyspaceName::new(name).unwrap()
}

fn create(name: &str) -> Change {
    Change::CreateKeyspace { name: named(name), properties: Properties::default() }
}

impl Cluster {
    /// An operator requests a change at node `at`, with a timeout of 5 s.
    pub(super) fn request_change(&mut self, at: usize, id: u64, change: Change) {
        let request = AdminRequest::ChangeRing { id: ChangeId(id), change };
        let until = Tick(self.now_us).plus_ms(5000);
        self.ask_until(self.ids[at], id, until, Body::Admin(request));
    }

    /// The reply to the request `id`, if any.
    pub(super) fn answer(&self, id: u64) -> Option<&AdminReply> {
        let reply = self.replies.iter().find(|reply| reply.op.seq == id)?;
        match &reply.body {
            Body::AdminReply(reply) => Some(reply),
            other => panic!("{other:?}"),
        }
    }

    /// Requests a change at node `at`, runs for `ms`, and returns the reply, if any.
    fn run_change(&mut self, at: usize, id: u64, change: Change, ms: u64) -> Option<AdminReply> {
        self.request_change(at, id, change);
        self.run_ms(ms);
        self.answer(id).cloned()
    }

    fn all_know(&self, name: &str) -> bool {
        let knows = |record: &Record| record.keyspace(&named(name)).is_some();
        self.hosts.values().filter(|host| host.running).all(|host| host.ring.as_deref().is_some_and(knows))
    }
}

fn changed(ring_version: u64) -> Option<AdminReply> {
    Some(AdminReply::Changed { ring_version: RingVersion(ring_version) })
}

#[test]
fn change_reaches_all_nodes_and_is_confirmed_within_250_ms() {
    for (n, seed) in [(1, 1), (2, 2), (3, 3), (5, 4), (9, 5)] {
        let mut cluster = cluster(n, seed);
        assert_eq!(cluster.run_change(n - 1, 7, create("logs"), 250), changed(2), "{n} nodes");
        assert!(cluster.all_know("logs"));
        cluster.request_change(0, 7, create("logs"));
        cluster.request_change(0, 8, create("logs"));
        cluster.run_ms(250);
        let retried = cluster.replies.iter().filter(|reply| reply.op.seq == 7);
        assert!(
            retried
                .map(|reply| reply.body.clone())
                .eq([(); 2].map(|()| Body::AdminReply(changed(2).unwrap())))
        );
        let exists = NotChanged::Refused(ChangeError::KeyspaceExists(named("logs")));
        assert_eq!(cluster.answer(8), Some(&AdminReply::NotChanged(exists)));
        assert!(cluster.decided.keys().eq(&[RingVersion(1), RingVersion(2)]), "a retry is the same change");
    }
}

#[test]
fn confirmation_waits_for_a_slow_disk_but_not_for_a_silent_member() {
    // The time that one member takes to save the record, and the range in which the reply comes.
    for (disk_ms, reply_ms) in [(Some(800), 800..900), (Some(60_000), 2000..2100), (None, 250..350)] {
        let mut cluster = cluster(3, 1);
        let slow = cluster.ids[2];
        let started_us = cluster.now_us;
        match disk_ms {
            Some(ms) => cluster.hosts.get_mut(&slow).unwrap().disk_us = ms * 1000,
            None => cluster.stop(slow),
        }
        cluster.request_change(0, 7, create("logs"));
        (0..3000).find(|_| cluster.run_until(1, |cluster| cluster.answer(7).is_some()));
        let took_ms = (cluster.now_us - started_us) / 1000;
        assert!(reply_ms.contains(&took_ms), "{took_ms} ms with a disk of {disk_ms:?} ms");
        assert_eq!(cluster.answer(7).cloned(), changed(2));
    }
}

#[test]
fn change_needs_two_of_three_voters() {
    let mut cluster = cluster(3, 1);
    let one = cluster.ids[1];
    let two = cluster.ids[2];
    cluster.stop(two);
    cluster.request_change(0, 7, create("logs"));
    assert!(cluster.run_until(1000, |cluster| cluster.answer(7).is_some()));
    assert_eq!(cluster.answer(7).cloned(), changed(2));
    cluster.stop(one);
    let none = NotChanged::NoMajority { alive: 1, voters: 3 };
    assert_eq!(cluster.run_change(0, 8, create("more"), 5000), Some(AdminReply::NotChanged(none)));
    cluster.resume(one);
    cluster.resume(two);
    cluster.run_ms(6000);
    assert!(cluster.all_know("logs") && !cluster.all_know("more"), "resumed nodes learn the newest record");
}

#[test]
fn only_one_of_two_concurrent_creations_of_a_keyspace_succeeds() {
    for seed in 0..20 {
        let mut cluster = cluster(3, seed);
        cluster.request_change(0, 7, create("logs"));
        cluster.request_change(1, 8, create("logs"));
        cluster.request_change(2, 9, create("other"));
        cluster.run_ms(3000);
        let answers: Vec<bool> =
            [7, 8].map(|id| matches!(cluster.answer(id).unwrap(), AdminReply::Changed { .. })).to_vec();
        assert!(answers == [true, false] || answers == [false, true], "seed {seed}: {answers:?}");
        assert!(matches!(cluster.answer(9), Some(AdminReply::Changed { .. })) && cluster.all_know("other"));
    }
}

#[test]
fn concurrent_changes_survive_restarts_and_message_loss() {
    for seed in 0..25 {
        let mut cluster = cluster(5, seed);
        let mut random = Random::new(seed);
        cluster.loss_percent = 10;
        let mut requested = BTreeSet::new();
        for id in 100..130 {
            let at = usize::try_from(random.below(5)).unwrap();
            match random.below(4) {
                0 => cluster.restart(at),
                1 => cluster.stop(cluster.ids[at]),
                _ => cluster.ids.clone().into_iter().for_each(|node| cluster.resume(node)),
            }
            if cluster.hosts[&cluster.ids[at]].running {
                requested.insert(id);
                cluster.request_change(at, id, create(&format!("k{id}")));
            }
            cluster.run_ms(random.below(700));
        }
        cluster.loss_percent = 0;
        cluster.ids.clone().into_iter().for_each(|node| cluster.resume(node));
        cluster.run_ms(15_000);
        let newest = cluster.decided.values().next_back().unwrap().clone();
        assert!(cluster.hosts.values().all(|host| host.ring.as_ref() == Some(&newest)), "seed {seed}");
        for id in requested {
            let is_there = newest.keyspace(&named(&format!("k{id}"))).is_some();
            match cluster.replies.iter().find(|reply| reply.op.seq == id).map(|reply| &reply.body) {
                Some(Body::AdminReply(AdminReply::Changed { .. })) => assert!(is_there, "seed {seed}: {id}"),
                Some(Body::AdminReply(AdminReply::NotChanged(NotChanged::NoMajority { .. }))) => {
                    assert!(!is_there, "seed {seed}: {id} was reported as not applied");
                }
                // The node that received the request may have restarted.
                Some(Body::AdminReply(AdminReply::NotChanged(NotChanged::Unknown)) | Body::Refused(_))
                | None => {}
                other => panic!("seed {seed}: {other:?}"),
            }
        }
    }
}

/// Restarts node `n` with an empty data directory.
fn lose_directory(cluster: &mut Cluster, n: usize, directory: DirectoryId) {
    cluster.host(n).slots.clear();
    cluster.restart(n);
    let host = cluster.host(n);
    let member = Member { folder: directory, ..member(n) };
    host.machine = Membership::new(MemberConfig { member, cluster_version: host.protocol, ..config(n, 77) });
    host.ring = None;
    host.records = 0;
    cluster.grow(n, 0);
}

#[test]
fn votes_that_were_lost_with_their_directories_are_restored_by_all_members() {
    let mut cluster = cluster(3, 4);
    cluster.request_change(0, 7, create("logs"));
    cluster.run_ms(500);
    let directory = DirectoryId([99; 16]);
    lose_directory(&mut cluster, 1, directory);
    lose_directory(&mut cluster, 2, directory);
    cluster.run_ms(5000);
    let seats =
        [member(0), Member { folder: directory, ..member(1) }, Member { folder: directory, ..member(2) }];
    let restore = Change::RestoreVotes { members: seats.to_vec() };
    let answer = cluster.run_change(0, 8, create("vain"), 5000);
    assert!(matches!(answer, Some(AdminReply::NotChanged(_))));
    let away = cluster.ids[2];
    cluster.stop(away);
    let answer = cluster.run_change(1, 9, restore.clone(), 5000);
    assert!(matches!(answer, Some(AdminReply::NotChanged(_))), "all members must vote");
    cluster.resume(away);
    cluster.run_ms(1000);
    assert_eq!(cluster.run_change(1, 10, restore, 2000), changed(1_000_000_000));
    assert_eq!(cluster.run_change(2, 11, create("more"), 1000), changed(1_000_000_001));
    assert!(cluster.all_know("logs") && cluster.all_know("more"));
}

#[test]
fn a_node_with_another_directory_gets_its_vote_back() {
    let mut cluster = cluster(3, 3);
    let directory = DirectoryId([99; 16]);
    lose_directory(&mut cluster, 2, directory);
    cluster.run_ms(5000);
    let newest = cluster.hosts[&cluster.ids[0]].ring.clone().unwrap();
    let seat = newest.entry(&member(2).node).unwrap().member;
    assert_eq!(
        (newest.ring_version, seat.folder, newest.voters.contains(&seat)),
        (RingVersion(2), directory, true)
    );
    cluster.stop(cluster.ids[0]);
    assert_eq!(cluster.run_change(1, 7, create("logs"), 2000), changed(3), "node 2 is part of the majority");
}

#[test]
fn operator_cannot_request_a_rejoin() {
    let mut cluster = Cluster::initialized(3, 1);
    let take = Change::Rejoin { member: member(1) };
    cluster.request_change(0, 8, take);
    assert_eq!(
        cluster.replies.last().unwrap().body,
        Body::Refused(Refusal::NotAllowed),
        "only a node itself may request its rejoin"
    );
}

#[test]
fn member_is_old_only_for_the_versions_that_it_lacks() {
    for (last_seen, request, is_old) in [
        (Version::SIX, ClientRequest::DescribeDifferences, false),
        (Version::SIX, ClientRequest::DescribeDifferencesFrom(Version::SEVEN), true),
        (Version::SEVEN, ClientRequest::DescribeDifferencesFrom(Version::SEVEN), false),
    ] {
        let mut cluster = cluster_with_a_member_at(last_seen);
        cluster.ask(cluster.ids[0], Body::Client(request.clone()));
        let reply = &cluster.replies.last().unwrap().body;
        let Body::ClientReply(ClientReply { outcome: Outcome::Differences(reply), .. }) = reply else {
            panic!("{reply:?}")
        };
        assert_eq!(reply.old, Vec::from_iter(is_old.then_some(cluster.ids[2])), "{last_seen} {request:?}");
    }
}

#[test]
fn access_is_restored_during_an_upgrade() {
    let [operator, name] = ["alice", "web"].map(|name| CertificateName::new(name).unwrap());
    let change = AccessChange { operator, name, action: AccessAction::Restore(Rights::Revoked) };
    let mut cluster = cluster_with_a_member_at(Version::SIX);
    cluster.request_change(0, 7, Change::Access(Box::new(change)));
    cluster.run_ms(1000);
    assert_eq!(cluster.answer(7).cloned(), changed(2));
}

#[test]
fn stale_directory_has_no_vote() {
    let mut cluster = cluster(3, 8);
    (0..3).for_each(|n| cluster.grow(n, 100));
    cluster.run_ms(10_000);
    let away = cluster.ids[2];
    let restore_backup = |cluster: &mut Cluster, records| {
        cluster.restore(1, records);
        cluster.run_ms(1000);
    };
    restore_backup(&mut cluster, 90);
    cluster.stop(away);
    let answer = cluster.run_change(0, 7, create("logs"), 6000);
    assert!(matches!(answer, Some(AdminReply::NotChanged(_))), "it may have forgotten promises");
    restore_backup(&mut cluster, 100);
    assert_eq!(cluster.run_change(0, 8, create("logs"), 1000), changed(2));
}

#[test]
fn election_prefers_a_drained_member_to_a_dead_one() {
    let mut cluster = cluster(4, 9);
    let voters = |cluster: &Cluster, at: usize| -> Vec<NodeId> {
        let record = cluster.hosts[&cluster.ids[at]].ring.clone().unwrap();
        record.voters.iter().map(|voter| voter.node).collect()
    };
    cluster.request_change(0, 7, create("logs"));
    cluster.run_ms(500);
    let three = voters(&cluster, 0);
    let other = (0..4).find(|n| !three.contains(&cluster.ids[*n])).unwrap();
    let [drained, at] = [1, 2].map(|by| (other + by) % 4);
    cluster.stop(cluster.ids[other]);
    cluster.run_ms(5000);
    let changes = vec![(NodeName::new(format!("n{drained}")).unwrap(), MemberChange::Drain)];
    cluster.request_change(
        at,
        8,
        Change::Members(MemberChanges { changes, since: None, fewer_replicas: true }),
    );
    cluster.run_ms(1000);
    assert_eq!(voters(&cluster, at), three, "the drained member keeps its vote");
}
