//! Reads the changes since a feed's checkpoint from a pin.

use super::*;
use crate::tests::feeds::{changes, listing_request, lookup_request, poll};

#[test]
fn pin_has_the_changes_between_a_checkpoint_and_its_hold() {
    let mut bench = started(config(1));
    bench.change_ring(Record { feeds: [(KEYSPACE, 60_000)].into(), ..next_version(&bench.ring) });
    bench.fill(named(0..20), 1);
    let checkpoint = poll(&mut bench, None).checkpoint;
    let pinned = bench.fill([key("k")], 2);
    let token = bench.confirmed_pin();
    bench.fill(named(0..20).chain([key("k")]), 3);

    let mut listing = listing_request(&bench, Some(checkpoint));
    listing.pin = Some(token);
    let mut lookup = lookup_request(&bench, &["k".into()], checkpoint);
    lookup.pin = Some(token);
    for request in [ReplicaRequest::ListChanges(listing.clone()), ReplicaRequest::LookUpChanges(lookup)] {
        let entries = changes(&mut bench, request).entries;
        assert!(entries.iter().all(|entry| entry.is_changed));
        let states: States = entries.into_iter().map(|entry| (entry.key, entry.state.unwrap())).collect();
        assert_eq!(states, pinned);
    }
    listing.checkpoint = None;
    assert!(!changes(&mut bench, ReplicaRequest::ListChanges(listing)).is_continuous);
}
