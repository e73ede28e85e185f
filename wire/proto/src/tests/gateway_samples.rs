//! Samples of the messages between gateways.

use crate::Body;
use crate::gateway::{GatewayReply, GatewayRequest, RedisAddress, Visitor, WorkerIdentity};
use anser_model::KeyspaceId;

pub(super) fn samples() -> Vec<Body> {
    let keyspace = KeyspaceId(2);
    let visitor = Visitor { host: [10, 1, 2, 3].into(), library: "redis-py".into() };
    let address = RedisAddress { host: "n1.example".into(), port: 6379 };
    vec![
        Body::Gateway(GatewayRequest::Describe),
        Body::Gateway(GatewayRequest::Expect(visitor)),
        Body::Gateway(GatewayRequest::CountSubscribers { keyspace, channels: vec!["news".into()] }),
        Body::Gateway(GatewayRequest::ListChannels { keyspace, pattern: Some("n*".into()) }),
        Body::GatewayReply(GatewayReply::Described { address, is_ready: true }),
        Body::GatewayReply(GatewayReply::Subscribers(vec![300])),
        Body::GatewayReply(GatewayReply::Channels(vec!["news".into()])),
        Body::GatewayReply(GatewayReply::TooManyChannels),
        Body::Gateway(GatewayRequest::DescribeSentinel),
        Body::Gateway(GatewayRequest::FindWorkerId([7; 16])),
        Body::GatewayReply(GatewayReply::WorkerIdFound(true)),
        Body::Gateway(GatewayRequest::AnnounceWorkers(vec![
            WorkerIdentity::Process([7; 16]),
            WorkerIdentity::WaitingHost([10, 1, 2, 3].into()),
            WorkerIdentity::PoppingHost([10, 1, 2, 4].into(), keyspace),
            WorkerIdentity::DueTask([8; 16]),
        ])),
    ]
}
