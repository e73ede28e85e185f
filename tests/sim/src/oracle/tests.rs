//! Tests the guarantee of a write that its replicas lose while the acknowledgement is in flight.

use super::*;
use crate::world::World;
use crate::{Options, profile};

#[test]
fn write_lost_before_its_ack_arrives_is_guaranteed_only_at_a_majority() {
    let profile = profile("losses").expect("a known profile");
    let mut oracle = World::new(1, profile, Options::default()).oracle;
    let slot = oracle.slots.iter().position(|slot| !slot.interval).expect("a keyspace with durability fsync");
    let nodes = oracle.slots[slot].nodes.clone();
    for needed in 1..=nodes.len() {
        let rid = RequestId { writer: 1, seq: needed as u64 };
        let write = oracle.begin(rid, slot, Hlc::from_ms(1), false, Vec::new());
        // No replica holds the write.
        oracle.acknowledge(write, Guarantee { needed, pending_set: None }, 1, nodes[..needed].to_vec());
        let guaranteed = if 2 * needed > nodes.len() { needed } else { 0 };
        assert_eq!(oracle.writes[write].outcome, WriteOutcome::Acked { needed: guaranteed, at: 1 });
    }
}
