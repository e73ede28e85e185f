//! Samples of the messages with which coordinators wait for locks, bypass cut links and forward reads.

use super::samples::{key, node};
use crate::consensus::register::ExecuteRequest;
use crate::indirect::{Content, Indirect};
use crate::pubsub::{Broadcast, ChannelMessage, Position};
use crate::types::update::{EarlyRead, ForwardUpdate};
use crate::{Body, OpId};
use anser_model::{GcGeneration, KeyspaceId, KeyspaceName, RingVersion};

pub(super) fn samples() -> Vec<Body> {
    let execute = ExecuteRequest::purge(KeyspaceName::default(), key());
    let read = EarlyRead {
        state: "state".into(),
        epoch: RingVersion(3),
        gc_generation: GcGeneration(4),
        answered: 2,
    };
    let first = Position { incarnation: 5, number: 300 };
    let messages =
        vec![ChannelMessage { keyspace: KeyspaceId(2), channel: "news".into(), payload: "hello".into() }];
    let indirect = |content| {
        let op = OpId { generation: 2, seq: 300 };
        Body::Indirect(Box::new(Indirect { origin: node(1), destination: node(3), op, content }))
    };
    vec![
        Body::Blocked,
        Body::Detour(Box::new(execute.clone())),
        indirect(Content::Probe),
        indirect(Content::ProbeAck),
        indirect(Content::Broadcast(Broadcast { first, follows_gap: true, messages })),
        indirect(Content::Received(first)),
        Body::ForwardUpdate(Box::new(ForwardUpdate { execute, read })),
    ]
}
