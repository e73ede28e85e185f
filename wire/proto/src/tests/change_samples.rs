//! Samples of the messages by which a coordinator reads the changes of replicas.

use super::samples::key;
use crate::Body;
use crate::checkpoint::{Checkpoint, PartitionSpan};
use crate::feed::changes::{
    ChangeEntry, ChangeListing, ListChanges, LookUpChanges, PollShard, PolledReplica, ShardChanges,
};
use crate::queries::pin::PinToken;
use crate::queries::range::Boundary;
use crate::queries::scan::{KeyFingerprint, KeySelection, ListKeys, WantedStates};
use crate::replicate::{ReplicaReply, ReplicaRequest};
use anser_model::{GcGeneration, InstanceId, KeyspaceId, PartitionId, RingVersion};
use bytes::Bytes;

const PARTITION: PartitionId = PartitionId(300);
const CHECKPOINT: Checkpoint = Checkpoint {
    instance: InstanceId(9),
    lsn: 1000,
    counter: 7,
    missed: Some(PartitionSpan { first: PartitionId(3), last: PartitionId(5) }),
};

pub fn samples() -> Vec<Body> {
    requests().into_iter().map(Body::Replicate).chain(replies().map(Body::Replicated)).collect()
}

fn requests() -> [ReplicaRequest; 3] {
    let keyspace = KeyspaceId(1);
    let gc_generation = GcGeneration(2);
    let checkpoint = Some(CHECKPOINT);
    let keys = KeySelection {
        keyspace,
        partition: PARTITION,
        first: 4,
        last: 8,
        prefix: Bytes::new(),
        has_values: true,
        defers_large: false,
    };
    let list = ListKeys { keys, gc_generation, states: WantedStates::None };
    let listing = ListChanges { list, bounds: None, checkpoint, is_full: true, pin: None };
    let lookup = LookUpChanges {
        partition: PARTITION,
        keyspace,
        gc_generation,
        keys: vec![key()],
        states: WantedStates::None,
        checkpoint,
        pin: Some(PinToken([6; 16])),
    };
    [
        ReplicaRequest::PollShard(Box::new(PollShard { partition: PARTITION, keyspace, checkpoint })),
        ReplicaRequest::ListChanges(Box::new(listing)),
        ReplicaRequest::LookUpChanges(Box::new(lookup)),
    ]
}

fn replies() -> [ReplicaReply; 2] {
    let replica =
        PolledReplica { partition: PARTITION, epoch: RingVersion(3), is_continuous: false, is_named: true };
    let polled = ShardChanges { shards: 4, checkpoint: CHECKPOINT, replicas: vec![replica] };
    let entry = ChangeEntry {
        fingerprint: KeyFingerprint { position: 5, hash: 77 },
        key: key(),
        state: Some(Bytes::from_static(b"state")),
        is_changed: true,
    };
    let listing = ChangeListing {
        entries: vec![entry],
        next: Some(Boundary::start_of(6)),
        owner: 8,
        is_continuous: true,
    };
    [ReplicaReply::Polled(Box::new(polled)), ReplicaReply::Changes(Box::new(listing))]
}
