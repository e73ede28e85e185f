//! Samples of the messages between a feed's consumer and a coordinator.

use crate::Body;
use crate::checkpoint::Checkpoint;
use crate::checkpoint::ShardId;
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::feed::read::{
    FeedAction, FeedKey, FeedPage, FeedPageRequest, FeedPoll, FeedReply, FeedRequest, PolledShard,
};
use crate::queries::range::Boundary;
use crate::queries::scan::KeyContent;
use anser_model::ring::DcName;
use anser_model::{Hlc, InstanceId, Key, KeyspaceId, KeyspaceName, NodeId, PartitionId};

pub(super) fn samples() -> Vec<Body> {
    let node = NodeId([3; 16]);
    let id = ShardId { node, index: 1, count: 2 };
    let checkpoint = Checkpoint { instance: InstanceId(4), lsn: 5, counter: 6, missed: None };
    let site = DcName::new("dc2").ok();
    let key = Key::new("k").unwrap();
    let partition = PartitionId(7);
    let request = |action| {
        Body::Client(ClientRequest::Feed(Box::new(FeedRequest {
            keyspace: KeyspaceName::default(),
            keyspace_id: KeyspaceId(1),
            site: site.clone(),
            checkpoints: vec![(id, checkpoint)],
            action,
        })))
    };
    let reply =
        |reply| Body::ClientReply(ClientReply { clock: Hlc(7), outcome: Outcome::Feed(Box::new(reply)) });
    let from = Boundary::above(8, &key);
    vec![
        request(FeedAction::Poll { is_local: true }),
        request(FeedAction::Page(FeedPageRequest {
            partition,
            from,
            last: 11,
            is_typed: true,
            awaited: vec![node],
        })),
        reply(FeedReply::Poll(FeedPoll {
            site: site.clone(),
            partitions: 16,
            is_grouped: false,
            retention_ms: 1000,
            shards: vec![PolledShard { id, checkpoint, named: vec![partition], has_continuous: true }],
            to_read: vec![PartitionId(2), partition],
            removed: vec![NodeId([4; 16])],
        })),
        reply(FeedReply::Page(FeedPage {
            changes: vec![FeedKey { position: 9, key, content: Some(KeyContent::Omitted) }],
            next: Some(Boundary::start_of(10)),
            is_resync: true,
            answered: vec![node],
        })),
        reply(FeedReply::NoFeed),
    ]
}

pub(super) fn request_name(request: &FeedRequest) -> &'static str {
    match request.action {
        FeedAction::Poll { .. } => "client feed poll",
        FeedAction::Page(_) => "client feed page",
    }
}

pub(super) fn reply_name(reply: &FeedReply) -> &'static str {
    match reply {
        FeedReply::Poll(_) => "client reply feed poll",
        FeedReply::Page(_) => "client reply feed page",
        FeedReply::NoFeed => "client reply no feed",
    }
}
