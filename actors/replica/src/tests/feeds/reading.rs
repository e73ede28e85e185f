//! Listings and lookups of changes.

use super::*;
use std::cell::RefCell;
use std::collections::BTreeMap;

fn flags(listing: &ChangeListing) -> BTreeMap<Key, bool> {
    listing.entries.iter().map(|entry| (entry.key.clone(), entry.is_changed)).collect()
}

fn erase(bench: &mut Bench, name: &str) {
    let delete = Write { body: VersionBody::Tombstone, ..write(9, "", Supersedes::Present) };
    let (_, state) = bench.minted(name, delete);
    bench.now.wall_ms += 10_000;
    let place = bench.place(&key(name));
    send(bench, ReplicaRequest::PurgeState { place, key: key(name), state });
}

/// A shard on the real table formats, in which "k" was flushed after the checkpoint.
fn with_flushed_change(value: &str) -> (Bench, Checkpoint) {
    let mut disk = FakeDisk::default();
    disk.store = Some(RefCell::default().into());
    disk.has_key_hashes = true;
    let mut bench = started_in(with_feed(ring()), config(1), disk);
    let checkpoint = poll(&mut bench, None).checkpoint;
    bench.minted("k", write(1, value, Supersedes::Present));
    bench.flush();
    (bench, checkpoint)
}

#[test]
fn listings_and_lookups_tell_changed_entries_and_markers_from_old_ones() {
    let mut bench = started();
    let names = neighbours(&bench, 4);
    let expected = |flags: &[(usize, bool)]| -> BTreeMap<Key, bool> {
        flags.iter().map(|(index, is_changed)| (key(&names[*index]), *is_changed)).collect()
    };
    put(&mut bench, &names[0], 1);
    let checkpoint = poll(&mut bench, None).checkpoint;
    put(&mut bench, &names[1], 2);
    erase(&mut bench, &names[2]);
    bench.flush();
    bench.now.tick = bench.now.tick.plus_ms(300);

    let mut request = listing_request(&bench, Some(checkpoint));
    request.list.states = WantedStates::None;
    let changed = changes(&mut bench, ReplicaRequest::ListChanges(request.clone()));
    assert_eq!(flags(&changed), expected(&[(1, true), (2, true)]));
    let states: Vec<Bytes> = changed.entries.into_iter().filter_map(|entry| entry.state).collect();
    assert_eq!(states, [KeyState::default().encode()]);

    request.is_full = true;
    let full = changes(&mut bench, ReplicaRequest::ListChanges(request));
    assert_eq!(flags(&full), expected(&[(0, false), (1, true), (2, true)]));
    let request = listing_request(&bench, None);
    let new = changes(&mut bench, ReplicaRequest::ListChanges(request));
    assert_eq!(flags(&new), expected(&[(0, true), (1, true), (2, true)]));
    assert!(full.is_continuous && !new.is_continuous);

    let request = lookup_request(&bench, &names, checkpoint);
    let found = changes(&mut bench, ReplicaRequest::LookUpChanges(request));
    assert_eq!(flags(&found), expected(&[(0, false), (1, true), (2, true), (3, false)]));
}

/// I-293: a replica gives a feed only durable states, and none from a hole. Also checked by
/// `lookup_of_changes_opens_a_hole_and_never_reports_its_key_as_absent`.
#[test]
fn changes_are_sent_only_once_they_are_durable() {
    let mut bench = started();
    let checkpoint = poll(&mut bench, None).checkpoint;
    bench.minted("k", write(1, "unsynced", Supersedes::Present));
    let listing = ReplicaRequest::ListChanges(listing_request(&bench, Some(checkpoint)));
    let lookup = ReplicaRequest::LookUpChanges(lookup_request(&bench, &["k".into()], checkpoint));
    for request in [listing, lookup] {
        assert_eq!(send(&mut bench, request).1, []);
    }
    assert_eq!(bench.sync().len(), 3);
}

#[test]
fn only_full_listings_of_a_feed_yield_to_writes() {
    for (is_full, answered) in [(false, 3), (true, 1)] {
        let mut bench = started();
        let checkpoint = poll(&mut bench, None).checkpoint;
        put(&mut bench, "k", 1);
        let mut request = listing_request(&bench, Some(checkpoint));
        request.is_full = is_full;
        let answers = (0..3).flat_map(|_| send(&mut bench, ReplicaRequest::ListChanges(request.clone())).1);
        assert_eq!(answers.count(), answered);
    }
}

/// I-292: a listing omits unchanged entries only if its replica is continuous when they are read.
#[test]
fn listing_of_changes_is_refused_if_its_replica_becomes_new_meanwhile() {
    let (mut bench, checkpoint) = with_flushed_change("value");
    let request = listing_request(&bench, Some(checkpoint));
    let (seq, _) = send(&mut bench, ReplicaRequest::ListChanges(request));
    accept_loss(&mut bench);
    assert_eq!(bench.serve_disk(), [(seq, refused(Refusal::NotServing))]);
}

#[test]
fn lookup_of_changes_ends_at_the_page_size() {
    let mut bench = started();
    let checkpoint = poll(&mut bench, None).checkpoint;
    let names = neighbours(&bench, 3);
    for name in &names {
        bench.minted(name, write(1, &"v".repeat(100_000), Supersedes::Present));
    }
    bench.flush();
    let request = lookup_request(&bench, &names, checkpoint);
    let found = changes(&mut bench, ReplicaRequest::LookUpChanges(request));
    let keys: Vec<Key> = found.entries.into_iter().map(|entry| entry.key).collect();
    assert_eq!(keys, [key(&names[0]), key(&names[1])]);
}

#[test]
fn lookup_of_changes_fails_on_an_unreadable_block() {
    let (mut bench, checkpoint) = with_flushed_change("value");
    let request = lookup_request(&bench, &["k".into()], checkpoint);
    let (seq, _) = send(&mut bench, ReplicaRequest::LookUpChanges(request));
    bench.disk.refuses_blocks = true;
    assert_eq!(bench.serve_one(), [(seq, refused(Refusal::DiskFailed))]);
}

#[test]
fn lookup_of_changes_opens_a_hole_and_never_reports_its_key_as_absent() {
    // The large value is in a value table, and so takes a second read.
    for (value_bytes, good_reads) in [(10, 0), (2 << 20, 1)] {
        let (mut bench, checkpoint) = with_flushed_change(&"v".repeat(value_bytes));
        let request = lookup_request(&bench, &["k".into()], checkpoint);
        let (seq, _) = send(&mut bench, ReplicaRequest::LookUpChanges(request));
        (0..good_reads).for_each(|_| assert_eq!(bench.serve_one(), []));
        bench.disk.bad_blocks = true;
        assert_eq!(bench.serve_disk(), [(seq, refused(Refusal::NotServing))]);
        let replicas = poll(&mut bench, Some(checkpoint)).replicas;
        assert!(replicas.iter().all(|replica| replica.partition != bench.place(&key("k")).partition));
    }
}
