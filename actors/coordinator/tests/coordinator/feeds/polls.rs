//! The shards that a poll asks, and the partitions that it omits.

use super::*;
use anser_model::RingVersion;
use anser_proto::Body;
use anser_proto::client::Failure;
use anser_proto::feed::changes::{PolledReplica, ShardChanges};
use anser_proto::feed::read::FeedPoll;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};

fn poll() -> FeedRequest {
    request(FeedAction::Poll { is_local: false })
}

/// Answers for all nodes but the `silent` ones, with unchanged replicas after `edit`. Returns the reply.
fn run(
    rig: &mut Rig,
    request: FeedRequest,
    silent: &[u8],
    edit: fn(u8, &mut PolledReplica),
) -> Vec<Envelope> {
    let mut sent = send(rig, request);
    while let Some(asked) = sent.pop() {
        let Body::Replicate(ReplicaRequest::PollShard(poll)) = &asked.body else { return vec![asked] };
        let n = number(asked.to.node);
        if silent.contains(&n) {
            continue;
        }
        let mut replicas = Vec::new();
        for partition in (poll.partition.0..16).step_by(2).map(PartitionId) {
            let epoch = rig.record.epoch(KEYSPACE, partition).unwrap();
            let mut replica =
                PolledReplica { partition, epoch, is_continuous: poll.checkpoint.is_some(), is_named: false };
            edit(n, &mut replica);
            replicas.push(replica);
        }
        let changes = Box::new(ShardChanges { shards: 2, checkpoint: CHECKPOINT, replicas });
        sent.extend(rig.answer(&asked, Body::Replicated(ReplicaReply::Polled(changes))));
    }
    Vec::new()
}

fn polled(sent: &[Envelope]) -> FeedPoll {
    let FeedReply::Poll(poll) = reply(sent) else { panic!("{sent:?}") };
    poll
}

/// I-294: a poll omits a partition only if it is not moving, no shard names it, and a majority has answered
/// in its epoch.
#[test]
fn partition_is_omitted_only_on_the_word_of_a_majority_in_its_epoch() {
    let edit = |n: u8, replica: &mut PolledReplica| match (replica.partition.0, n) {
        (3, 2) => replica.is_named = true,
        (4, 1 | 2) | (5, 1) => replica.epoch = RingVersion(99),
        _ => {}
    };
    let result = polled(&run(&mut rig_of(record(3)), poll(), &[], edit));
    assert_eq!(result.to_read, [3, 4].map(PartitionId));
    assert_eq!(result.shards.len(), 6, "the second shards were discovered");
    assert_eq!(result.shards[3].named, [PartitionId(3)]);
    assert_eq!(polled(&run(&mut rig_of(moving().0), poll(), &[], |_, _| {})).to_read, [PartitionId(0)]);
}

#[test]
fn poll_needs_majorities_and_waits_only_briefly_for_other_shards() {
    let mut rig = rig_of(record(3));
    assert!(run(&mut rig, poll(), &[3], |_, _| {}).is_empty());
    assert_eq!(polled(&rig.pass(ANSWER_US / 2)).shards.len(), 4);
    rig.peers(&[(3, PeerState::Suspect)]);
    assert_eq!(polled(&run(&mut rig, poll(), &[3], |_, _| {})).shards.len(), 4);
    assert!(run(&mut rig, poll(), &[2, 3], |_, _| {}).is_empty());
    assert_eq!(outcome(&rig.pass(ANSWER_US)), Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 }));
}

/// I-299: checkpoints are used only with the data centre for which they were taken. A linearizable keyspace
/// counts all data centres.
#[test]
fn local_feed_stays_with_its_site_until_that_is_lost() {
    let local = FeedRequest { site: Some(remote()), ..request(FeedAction::Poll { is_local: true }) };
    let mut rig = rig_of(two_sites());
    let before = polled(&run(&mut rig, local.clone(), &[1, 2, 3], |_, _| {}));
    assert_eq!(before.site, Some(remote()));
    assert!(before.shards[0].has_continuous);
    rig.peers(&[4, 5, 6].map(|n| (n, PeerState::Dead)));
    let after = polled(&run(&mut rig, local.clone(), &[], |_, _| {}));
    assert_eq!(after.site, Some(dc()));
    assert!(after.shards.iter().all(|shard| !shard.has_continuous));

    let mut record = two_sites();
    record.linearizable.insert(KEYSPACE);
    assert_eq!(polled(&run(&mut rig_of(record), local, &[], |_, _| {})).site, None);
}

#[test]
fn feed_needs_the_setting_and_the_name_that_was_granted() {
    assert_eq!(reply(&send(&mut Rig::new(), poll())), FeedReply::NoFeed);
    let misnamed = FeedRequest { keyspace: name_of("default"), ..poll() };
    assert_eq!(outcome(&send(&mut rig_of(record(3)), misnamed)), Outcome::Failed(Failure::UnknownKeyspace));
}
