//! Puts with durability `interval`: acknowledgements from memory count, but the receipt does not call them
//! durable.

use crate::rig::*;
use anser_model::RingVersion;
use anser_model::ring::Durability;
use anser_proto::Envelope;
use anser_proto::client::{Outcome, PutReceipt, PutRequest};

fn receipt(outcome: Outcome) -> PutReceipt {
    match outcome {
        Outcome::Put(reply) => reply.receipt,
        other => panic!("the put failed: {other:?}"),
    }
}

/// Mints a put at node 1, and returns the mint request and the store requests.
fn minted_in(rig: &mut Rig, keyspace: &str) -> (Envelope, Vec<Envelope>) {
    let request = PutRequest { keyspace: name_of(keyspace), ..put_minted_by(true) };
    let mint = rig.put(request.clone()).remove(0);
    let stores = rig.minted(&mint, &minted(&request));
    assert_eq!(stores.len(), 2);
    (mint, stores)
}

#[test]
fn memory_acks_count_but_are_not_reported_as_durable() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_in(&mut rig, "quick");
    assert!(rig.held(&mint).is_empty());
    assert_eq!(receipt(outcome(&rig.held(&stores[0]))).durable, 0);

    let (mint, stores) = minted_in(&mut rig, "quick");
    assert!(rig.durable(&stores[1]).is_empty(), "one is not enough");
    assert_eq!(receipt(outcome(&rig.held(&mint))).durable, 1);
    assert!(rig.held(&stores[0]).is_empty(), "late");
}

#[test]
fn memory_acks_are_ignored_with_fsync_durability() {
    let mut rig = Rig::new();
    for keyspace in ["default", "strict"] {
        let (mint, stores) = minted_in(&mut rig, keyspace);
        assert!(rig.held(&mint).is_empty() && rig.held(&stores[0]).is_empty(), "{keyspace}");
        assert!(rig.held(&stores[1]).is_empty(), "{keyspace}");
        assert!(rig.durable(&stores[1]).is_empty(), "{keyspace}");
        assert_eq!(receipt(outcome(&rig.durable(&mint))).durable, 2);
    }
}

#[test]
fn switching_to_fsync_discards_memory_acks() {
    let mut rig = Rig::new();
    let (mint, stores) = minted_in(&mut rig, "quick");
    rig.held(&mint);
    let again = rig.change_ring(|next| {
        for keyspace in &mut next.keyspaces {
            keyspace.durability = Durability::Fsync;
            keyspace.since = RingVersion(2);
        }
    });
    assert_eq!(again.len(), 1, "the local replica stores the state first");
    assert!(rig.durable(&stores[0]).is_empty(), "an acknowledgement from the previous epoch");
    let again = rig.durable(&again[0]);
    assert_eq!(receipt(outcome(&rig.durable(&again[1]))).durable, 2);
}
