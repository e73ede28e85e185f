//! The rest of a grouped keyspace's tree after a repair.

use super::*;

/// The number of keys that the repair has listed, and the end of the resulting rest.
const KEYS: u64 = 1_000_000;
const RESTED_MS: u64 = 2_000 + KEYS;

/// A syncer that has repaired tree 1 at 2 s, and got the number of listed keys from `reporter`.
fn repaired(reporter: NodeId) -> Syncer {
    let mut syncer = compared(&[1]);
    let request = compare(&mut syncer, 2_000, &[1]).remove(0);
    let notice = SyncReply::GroupsListed { tree: name_of(tree(1)), source: OTHER, keys: KEYS };
    let reported = Envelope { to: Address { node: reporter, ..request.to }, ..request.clone() };
    step(&mut syncer, 2_000, answer(&reported, Body::Synced(notice)));
    step(&mut syncer, 2_000, answer(&request, REPAIRED));
    syncer
}

/// The time of the next repair of a tree that differs in every comparison.
fn next_repair_ms(syncer: &mut Syncer, partition: u16) -> u64 {
    let starts_repair = |ms: &u64| {
        let comparison = step(syncer, *ms, None).pop();
        let sent = step(syncer, *ms, comparison.and_then(|request| differ(&request, &[partition])));
        sent.iter().any(|sent| matches!(sent.body, Body::Sync(SyncRequest::RepairTree { .. })))
    };
    (4_000..2 * RESTED_MS).step_by(2_000).find(starts_repair).expect("no repair")
}

#[test]
fn tree_rests_a_millisecond_per_listed_key_while_others_are_repaired() {
    let at_ms = next_repair_ms(&mut repaired(ME), 1);
    assert!((RESTED_MS..RESTED_MS + 15_000).contains(&at_ms), "{at_ms}");
    assert!(next_repair_ms(&mut repaired(ME), 0) <= 6_000);
}

#[test]
fn manual_repair_ignores_the_rest() {
    let mut syncer = repaired(ME);
    repair(&mut syncer, 2_100, true, None);
    assert!(next_repair_ms(&mut syncer, 1) <= 6_000);
}

#[test]
fn another_node_cannot_order_a_rest() {
    assert!(next_repair_ms(&mut repaired(OTHER), 1) <= 6_000);
}
