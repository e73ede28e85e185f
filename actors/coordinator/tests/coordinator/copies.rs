//! The copy of a key from nodes 4 to 6 to the data centre of nodes 1 to 3.
//!
//! I-237: after the copy of a key, a local majority has every write that a majority of the source site had
//! before.

use crate::rig::*;
use anser_model::KeyState;
use anser_model::ring::DcName;
use anser_proto::Body;
use anser_proto::client::{ClientRequest, GetRequest, Outcome};
use anser_proto::quorum::catch_up::CopyRequest;
use anser_proto::replicate::{ReadMode, ReplicaRequest};

#[test]
fn copy_ends_once_a_local_majority_stores_the_remote_state() {
    let mut rig = Rig::two_data_centres();
    let GetRequest { keyspace, key, .. } = get();
    let copy = CopyRequest { keyspace, key, from: DcName::new("dc2").unwrap() };
    let mut pending = rig.client(ClientRequest::CopyKey(Box::new(copy)));
    assert_eq!(pending.iter().filter(|read| read.to.node > node(3)).count(), 2);

    let mut local_stores = Vec::new();
    while let Some(request) = pending.pop() {
        let is_local = request.to.node <= node(3);
        let held = if is_local { KeyState::default() } else { state(&[(4, "v")]) };
        match &request.body {
            Body::Replicate(ReplicaRequest::ReadState { want: ReadMode::Full, .. }) => {
                pending.extend(rig.full(&request, &held));
            }
            Body::Replicate(ReplicaRequest::ReadState { .. }) => pending.extend(rig.digest(&request, &held)),
            Body::Replicate(ReplicaRequest::StoreState { .. }) if is_local => local_stores.push(request),
            Body::Replicate(ReplicaRequest::StoreState { .. }) => pending.extend(rig.durable(&request)),
            other => panic!("the copy ended early: {other:?}"),
        }
    }
    assert!(rig.durable(&local_stores[0]).is_empty());
    assert_eq!(outcome(&rig.durable(&local_stores[1])), Outcome::Copied);
}
