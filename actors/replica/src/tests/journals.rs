//! The journals of watched ranges: the keys that they name, the gaps that they admit, and their bounds.

use super::groups::with_group;
use super::*;
use anser_model::group::{GroupRange, KeyGroup};
use anser_proto::queries::watch::{
    Arm, Follow, JOURNAL_KEY_BYTES_MAX, JOURNAL_KEYS_MAX, JOURNAL_LIFE_MS, JournalExcerpt, JournalPosition,
    WatchSelection,
};

pub fn whole() -> GroupRange {
    GroupRange::whole(KeyGroup::named(b"g").unwrap())
}

pub fn follow(bench: &mut Bench, range: GroupRange, since: Option<JournalPosition>) -> JournalExcerpt {
    let partition = bench.place(range.group().as_key()).partition;
    let header = Header { deadline: bench.now.tick.plus_ms(5_000), ..Header::default() };
    let arm = Arm { keyspace: KEYSPACE, partition, selection: WatchSelection::Range(range) };
    match bench.ask(header, ReplicaRequest::Follow(Box::new(Follow { arm, since }))).1.remove(0) {
        (_, Body::Replicated(ReplicaReply::Journal(excerpt))) => *excerpt,
        other => panic!("{other:?}"),
    }
}

fn start(bench: &mut Bench) -> Option<JournalPosition> {
    Some(follow(bench, whole(), None).position)
}

fn store(bench: &mut Bench, name: &str, seq: u64) {
    bench.store(name, &foreign(seq, "v"));
    bench.serve_disk();
    bench.sync();
}

#[test]
fn journal_names_each_changed_key_of_its_range_once() {
    let mut bench = with_group(config(1), 1);
    let mut part = whole();
    part.keep_prefix(b"b");
    let first = follow(&mut bench, part.clone(), None);
    assert_eq!(first.keys, None);
    for (name, seq) in [("{g}b2", 1), ("{g}a", 1), ("{h}b", 1), ("{g}b1", 1), ("{g}b2", 2), ("{g}c", 1)] {
        store(&mut bench, name, seq);
    }
    let second = follow(&mut bench, part.clone(), Some(first.position));
    assert_eq!(second.keys, Some(vec![key("{g}b1"), key("{g}b2")]));
    assert_eq!(follow(&mut bench, part.clone(), Some(first.position)), second, "the reply may be lost");
    store(&mut bench, "{g}b1", 1);
    assert_eq!(follow(&mut bench, part, Some(second.position)).keys, Some(vec![]));
}

#[test]
fn overflowing_journal_admits_its_gap() {
    for (key_bytes, kept) in [(16, JOURNAL_KEYS_MAX), (1024, JOURNAL_KEY_BYTES_MAX / 1024)] {
        let mut bench = with_group(config(1), 0);
        let name = |number: usize| format!("{{g}}{number:0width$}", width = key_bytes - 3);
        let before_first = start(&mut bench);
        store(&mut bench, &name(0), 1);
        let after_first = start(&mut bench);
        (1..=kept).for_each(|number| store(&mut bench, &name(number), 1));
        assert_eq!(follow(&mut bench, whole(), before_first).keys, None);
        assert_eq!(follow(&mut bench, whole(), after_first).keys.unwrap().len(), kept);
    }
}

#[test]
fn position_is_void_after_a_restart() {
    let position = start(&mut with_group(config(1), 0));
    let mut restarted = with_group(config(2), 0);
    start(&mut restarted);
    assert_eq!(follow(&mut restarted, whole(), position).keys, None);
}

#[test]
fn unused_journal_ends_and_its_positions_do_not_fit_the_next() {
    let mut bench = with_group(config(1), 0);
    let position = start(&mut bench);
    for _ in 0..3 {
        bench.pass_ms(JOURNAL_LIFE_MS);
        assert_eq!(follow(&mut bench, whole(), position).keys, Some(vec![]));
    }
    bench.pass_ms(2 * JOURNAL_LIFE_MS);
    assert_eq!(bench.replica.waiters(), 0);
    store(&mut bench, "{g}a", 1);
    start(&mut bench);
    assert_eq!(follow(&mut bench, whole(), position).keys, None);
}

#[test]
fn used_journal_forgets_old_changes() {
    let mut bench = with_group(config(1), 0);
    let position = start(&mut bench);
    store(&mut bench, "{g}a", 1);
    bench.pass_ms(JOURNAL_LIFE_MS);
    let recent = follow(&mut bench, whole(), position);
    assert_eq!(recent.keys, Some(vec![key("{g}a")]));
    bench.pass_ms(JOURNAL_LIFE_MS);
    assert_eq!(follow(&mut bench, whole(), position).keys, None);
    assert_eq!(follow(&mut bench, whole(), Some(recent.position)).keys, Some(vec![]));
}

#[test]
fn journals_of_a_shard_share_a_limit_on_memory() {
    const RANGES: usize = 64;
    let mut bench = with_group(config(1), 0);
    let range = |number: usize| {
        let mut range = whole();
        range.end_before(format!("z{number}").as_bytes());
        range
    };
    let positions: Vec<_> = (0..RANGES).map(|n| follow(&mut bench, range(n), None).position).collect();
    (0..200).for_each(|number| store(&mut bench, &format!("{{g}}{number:01000}"), 1));
    for (number, position) in positions.into_iter().enumerate() {
        assert_eq!(follow(&mut bench, range(number), Some(position)).keys, None);
    }
}
