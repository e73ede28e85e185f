//! What an acknowledgement promises when the copies that gave it have lost the write by the time its client hears of it.

use super::*;
use crate::world::World;
use crate::{Options, profile};

#[test]
fn what_is_lost_while_its_acknowledgement_is_on_the_way_is_a_promise_of_majorities_alone() {
    let profile = profile("losses").expect("it is there");
    let mut truth = World::new(1, profile, Options::default()).truth;
    let slot = truth.slots.iter().position(|slot| !slot.interval).expect("most are not");
    let nodes = truth.slots[slot].nodes.clone();
    for needed in 1..=nodes.len() {
        let rid = RequestId { writer: 1, seq: needed as u64 };
        let write = truth.begin(rid, slot, Hlc::from_ms(1), false, Vec::new());
        // No copy knows it any more.
        truth.acknowledge(write, Promise { needed, to_come: None }, 1, nodes[..needed].to_vec());
        let promised = if 2 * needed > nodes.len() { needed } else { 0 };
        assert_eq!(truth.writes[write].fate, Fate::Acked { needed: promised, at: 1 });
    }
}
