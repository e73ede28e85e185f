//! A pin returns the states of its hold, whatever happens to the shard afterwards.
//!
//! I-150: while a pin's hold lasts, the pinned replicas keep their epochs and equal the pin. Reads of a pin
//! return that state, or fail. Also checked by the simulator's `pins_show_the_cut`.

use super::*;
use anser_model::types::pages::STEP_PAGES_MAX;

fn read_pages(token: PinToken, keys: &[Key]) -> PinAction {
    PinAction::ReadPages { token, keyspace: KEYSPACE, keys: keys.to_vec() }
}

fn states(states: Vec<Option<Bytes>>) -> Body {
    Body::Replicated(ReplicaReply::Pin(PinReply::States(states)))
}

#[test]
fn pin_outlasts_writes_flushes_compactions_and_new_epochs() {
    let mut bench = started(config(1));
    let mut expected = bench.fill(named(0..60), 1);
    bench.flush_all();
    expected.extend(bench.fill(named(40..80), 2));
    let token = bench.confirmed_pin();
    bench.fill(named(20..100), 3);
    bench.flush_all();
    let replacement = bench.compact_all();
    bench.own(replacement);
    bench.advance_epoch(two_keyspaces());
    bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(1), ..Fence::default() });
    assert!(bench.pinned(token) == Ok(expected));
    assert_eq!(bench.tables().pins.deferred().len(), 1);

    bench.pin(PinAction::Release(token));
    assert_eq!((bench.pinned(token), bench.tables().pins.deferred().len()), (Err(GONE), 0));
}

#[test]
fn pin_has_the_unsynced_writes_and_returns_them_after_the_sync() {
    let mut bench = started(config(1));
    let [page] = page_keys(1).try_into().unwrap();
    bench.repair(KEYSPACE, &key("k"), &version(1));
    bench.repair(KEYSPACE, &page, &version(2));
    let token = bench.confirmed_pin();
    let partition = bench.place(&key("k")).partition;
    let range = bench.whole_partition(KEYSPACE, partition);
    assert_eq!(bench.pin_in(partition, PinAction::List(token, range)), []);
    assert_eq!(bench.pin(read_pages(token, &[page])), []);

    let replies = bodies(bench.sync());
    assert!(replies.contains(&states(vec![Some(encode(&version(2)))])));
    let has_key =
        |body: &Body| matches!(body, Body::Replicated(ReplicaReply::Listed(page)) if page.entries.len() == 1);
    assert!(replies.iter().any(has_key), "{replies:?}");
}

#[test]
fn pages_are_read_as_they_were_pinned() {
    let mut bench = started(config(1));
    let pages = page_keys(30);
    let mut expected = bench.fill(pages[..20].to_vec(), 1);
    bench.flush_all();
    expected.extend(bench.fill(pages[15..25].to_vec(), 2));
    let token = bench.confirmed_pin();
    bench.fill(pages.clone(), 3);
    bench.flush_all();
    let replacement = bench.compact_all();
    bench.own(replacement);
    let expected = states(pages.iter().map(|page| expected.get(page).cloned()).collect());
    assert!(bench.read_pin(PartitionId(0), read_pages(token, &pages)) == expected);
    assert_eq!(bench.pinned(token), Ok(States::new()), "listings omit pages");
}

#[test]
fn token_reads_only_what_it_has_pinned() {
    let mut bench = started(config(1));
    let token = bench.confirmed_pin();
    let first = PartitionId(0);
    for (partition, action) in [
        (first, PinAction::List(token, bench.whole_partition(OTHER, first))),
        (first, PinAction::List(token, bench.whole_partition(KEYSPACE, PartitionId(1)))),
        (PartitionId(8), PinAction::List(token, bench.whole_partition(KEYSPACE, PartitionId(8)))),
        (first, PinAction::ReadPages { token, keyspace: OTHER, keys: page_keys(1) }),
        (PartitionId(1), read_pages(token, &page_keys(1))),
        (bench.place(&key("k")).partition, read_pages(token, &[key("k")])),
        (first, read_pages(token, &page_keys(STEP_PAGES_MAX as u64 + 1))),
    ] {
        assert_eq!(bench.read_pin(partition, action.clone()), refused(Refusal::NotAllowed), "{action:?}");
    }
    let unknown = PinToken([7; 16]);
    assert_eq!((bench.pinned(unknown), bench.read_pin(first, read_pages(unknown, &[]))), (Err(GONE), GONE));
}

#[test]
fn dropped_keyspace_is_gone_from_a_pin_that_keeps_the_others() {
    let mut bench = started(config(1));
    let expected = bench.fill(named(0..10), 1);
    let token = bench.hold_all(&[KEYSPACE, OTHER]).token;
    bench.pin(PinAction::Resume(token));
    bench.change_ring(next_version(&linearizable(ring())));
    let range = bench.whole_partition(OTHER, PartitionId(0));
    assert_eq!(bench.read_pin(PartitionId(0), PinAction::List(token, range)), GONE);
    assert!(bench.pinned(token) == Ok(expected));
}

#[test]
fn listings_of_a_pin_yield_to_foreground_requests() {
    let mut bench = started(config(1));
    let token = bench.confirmed_pin();
    bench.fill([key("k")], 1);
    let mut range = bench.whole_partition(KEYSPACE, PartitionId(0));
    range.bounds.is_foreground = true;
    assert_eq!(bench.pin(PinAction::List(token, range.clone())).len(), 1);
    assert_eq!(bench.pin(PinAction::List(token, range)), []);
    bench.pin(PinAction::Release(token));
    bench.now.tick = bench.timer("scan").unwrap();
    assert_eq!(bodies(bench.timeout()), [GONE]);
}

#[test]
fn pin_is_taken_again_if_a_compaction_overtook_it_during_the_hold() {
    for is_resumed in [false, true] {
        let mut bench = started(config(1));
        let mut expected = States::new();
        for number in 1..=2 {
            expected.extend(bench.fill(named(number..20), number));
            bench.flush_all();
        }
        let replacement = bench.compact_all();
        let token = if is_resumed { bench.confirmed_pin() } else { bench.hold() };
        bench.own(replacement);
        bench.settle();
        assert_eq!(bench.pin(PinAction::Resume(token)), [if is_resumed { GONE } else { KEPT }]);
        assert!(bench.pinned(token) == if is_resumed { Err(GONE) } else { Ok(expected) });
    }
}

#[test]
fn lost_replicas_and_those_with_holes_are_not_pinned() {
    let mut bench = started(config(1));
    let all = Vec::from_iter((0..8).map(PartitionId));
    assert_eq!(bench.hold_all(&[OTHER, KEYSPACE]).intact, [all.clone(), all.clone()]);

    let mut bench = started(config(1));
    bench.fill(named(0..100).chain([key("k")]), 1);
    bench.flush_all();
    bench.corrupt_block_of(&key("k"));
    assert_eq!(bench.call(RegisterAction::Read), refused(Refusal::Lost));
    let [intact] = bench.hold_all(&[KEYSPACE]).intact.try_into().unwrap();
    assert!(intact.len() >= 6 && !intact.contains(&bench.place(&key("k")).partition), "{intact:?}");

    let mut bench = Bench::with_ring(replacement_config(1), FakeDisk::default(), two_keyspaces());
    assert_eq!(bench.hold_all(&[KEYSPACE]).intact, [[]]);
}
