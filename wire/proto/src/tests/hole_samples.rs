//! Samples of the messages that fill holes.

use super::samples::key;
use crate::Body;
use crate::replicate::{
    HolePage, KeySet, KeySpan, PageEntry, PageKey, ReadHole, ReplicaReply, ReplicaRequest,
};
use anser_model::{GcGeneration, KeyspaceId, PartitionId};
use bytes::Bytes;

pub fn samples() -> Vec<Body> {
    let from = Bytes::from_static(b"\x01\x2c\x00\x00\x00\x01\x07");
    let span = KeySpan { partition: PartitionId(300), from, to: Bytes::from_static(b"\x01\x2d") };
    let place = PageKey { keyspace: KeyspaceId(1), key: key() };
    let entries = vec![PageEntry { place: place.clone(), state: Bytes::from_static(b"state") }];
    let read = ReadHole {
        gc_generation: GcGeneration(2),
        span: span.clone(),
        keys: KeySet::from_iter([5]),
        is_loss_accepted: true,
    };
    let page = HolePage { entries: entries.clone(), more: None, lacking: KeySet::all() };
    vec![
        Body::Replicate(ReplicaRequest::ReadSpan { gc_generation: GcGeneration(2), span: Box::new(span) }),
        Body::Replicated(ReplicaReply::PartialPage { entries, more: Some(place) }),
        Body::Replicated(ReplicaReply::PartialPage { entries: Vec::new(), more: None }),
        Body::Replicate(ReplicaRequest::ReadHole(Box::new(read))),
        Body::Replicated(ReplicaReply::HolePage(Box::new(page))),
    ]
}
