//! Tests the guarantee of a write that its replicas lose while the acknowledgement is in flight.

use super::*;
use crate::world::World;
use crate::{Options, profile};

#[test]
fn write_lost_before_its_ack_arrives_is_guaranteed_only_at_a_majority() {
    let profile = profile("losses").expect("a known profile");
    let mut truth = World::new(1, profile, Options::default()).truth;
    let slot = truth.slots.iter().position(|slot| !slot.interval).expect("a keyspace with durability fsync");
    let nodes = truth.slots[slot].nodes.clone();
    for needed in 1..=nodes.len() {
        let rid = RequestId { writer: 1, seq: needed as u64 };
        let write = truth.begin(rid, slot, Hlc::from_ms(1), false, Vec::new());
        // No replica holds the write.
        truth.acknowledge(write, Promise { needed, to_come: None }, 1, nodes[..needed].to_vec());
        let promised = if 2 * needed > nodes.len() { needed } else { 0 };
        assert_eq!(truth.writes[write].fate, Fate::Acked { needed: promised, at: 1 });
    }
}
