//! Fixtures for the tests of a change feed's polls and pages.

mod pages;
mod polls;

use crate::rig::*;
use anser_model::ring::{DcName, Move, Record};
use anser_model::{InstanceId, KeyspaceId, NodeId, PartitionId};
use anser_proto::Envelope;
use anser_proto::checkpoint::Checkpoint;
use anser_proto::checkpoint::ShardId;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::feed::read::{FeedAction, FeedReply, FeedRequest};

const KEYSPACE: KeyspaceId = KeyspaceId(2);
const CHECKPOINT: Checkpoint = Checkpoint { instance: InstanceId(1), lsn: 5, counter: 1, missed: None };

fn rig_of(mut record: Record) -> Rig {
    record.feeds.insert(KEYSPACE, 60_000);
    Rig::serving(record, 100)
}

fn remote() -> DcName {
    DcName::new("dc2").unwrap()
}

fn two_sites() -> Record {
    record_of(6, |n| if n <= 3 { dc() } else { remote() })
}

/// A ring in which partition 0 moves from the first of the returned nodes to the last.
fn moving() -> (Record, [u8; 4]) {
    let mut record = record(4);
    let profile = record.keyspaces[1].replicas.clone();
    let set: Vec<_> = record.placement.replicas(&profile, PartitionId(0)).collect();
    let joins = record.roster.iter().map(|entry| entry.member).find(|member| !set.contains(member));
    record.moves.push(Move { partition: PartitionId(0), profile, leaves: Some(set[0]), joins });
    (record, [set[0], set[1], set[2], joins.unwrap()].map(|member| number(member.node)))
}

fn number(node: NodeId) -> u8 {
    node.0[0]
}

/// A request with a checkpoint for the first of each node's two shards.
fn request(action: FeedAction) -> FeedRequest {
    let checkpoints = (1..=6).map(|n| (ShardId { node: node(n), index: 0, count: 2 }, CHECKPOINT)).collect();
    FeedRequest { keyspace: name_of("strict"), keyspace_id: KEYSPACE, site: None, checkpoints, action }
}

fn send(rig: &mut Rig, request: FeedRequest) -> Vec<Envelope> {
    rig.client(ClientRequest::Feed(Box::new(request)))
}

fn reply(sent: &[Envelope]) -> FeedReply {
    let Outcome::Feed(reply) = outcome(sent) else { panic!("{sent:?}") };
    *reply
}
