//! Tombstone GC of keys with cells, and the bounds on their metadata.

use super::{heal, items, replicas, replicas_after};
use crate::KeyState;

#[test]
fn expired_members_return_after_an_erase_unless_the_key_was_purged() {
    for (purges, expected) in [(false, "new old"), (true, "new")] {
        let [mut a, mut b] = replicas();
        b.run(10, "SADD old");
        a.merge(&b.state);
        a.run(20, "EXPIREAT 30");
        assert_eq!((a.state.dead_from_ms(), a.state.needs_purge()), (Some(30), true));
        assert!(!purges || (a.purge(40) && !a.state.needs_purge()));
        heal(&mut a, &mut b);
        a.state = KeyState::default();
        a.run(50, "SADD new");
        heal(&mut a, &mut b);
        assert_eq!(a.read(60, "SMEMBERS"), items(expected));
    }
}

#[test]
fn purge_changes_only_absent_keys_with_leftovers() {
    for (script, has_value, is_purged) in [
        ("SADD x", true, false),
        ("SADD x; EXPIREAT 41", true, false),
        ("SADD x; EXPIREAT 40", true, true),
        ("INCRBY 1; EXPIREAT 40", true, true),
        ("SET v; EXPIREAT 40", true, true),
        ("SADD x; SET v 40", true, true),
        ("SADD x; EXPIREAT 99; SREM x", false, true),
        ("SADD x; SREM x", false, false),
        ("INCRBY 1; DEL", false, false),
        ("SET v 40", true, false),
    ] {
        let [mut a] = replicas();
        script.split(';').for_each(|line| drop(a.run(10, line)));
        let before = a.state.clone();
        assert_eq!((a.state.has_value(), a.purge(40)), (has_value, is_purged), "{script}");
        assert_eq!((a.state != before, !a.state.has_same_cells(&before)), (is_purged, is_purged), "{script}");
        assert!(!(a.state.is_empty() || (is_purged && a.state.needs_purge())), "{script}");
    }
}

#[test]
fn purge_keeps_a_write_that_it_has_not_seen() {
    let [mut a, mut b] = replicas();
    a.run(10, "SADD old; EXPIREAT 20");
    b.run(30, "SADD new");
    assert!(a.purge(40));
    heal(&mut a, &mut b);
    assert_eq!(a.read(50, "SMEMBERS"), items("new"));
}

#[test]
fn spent_share_stays_until_its_own_writer_writes() {
    let [mut a, mut b] = replicas_after(10, "HINCRBY f 1");
    b.run(20, "HDEL f");
    assert_eq!(
        (b.state.cells().count(), b.state.needs_purge(), b.state.dead_from_ms()),
        (1, false, Some(20))
    );
    a.merge(&b.state);
    a.run(30, "HSET g 1; HDEL g");
    heal(&mut a, &mut b);
    assert_eq!(b.state.cells().count(), 0);
}

#[test]
fn restarts_do_not_grow_a_key_with_cells() {
    let [mut a] = replicas_after(1, "INCRBY 1");
    let sizes = (1..10).map(|round| {
        a.restart();
        a.run(100 + round, "SET 5; INCRBY 1; EXPIREAT 999");
        a.state.encode().len()
    });
    let sizes: Vec<usize> = sizes.collect();
    assert!(sizes.iter().all(|size| *size == sizes[0]), "{sizes:?}");
}
