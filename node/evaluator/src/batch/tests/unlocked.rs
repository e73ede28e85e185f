//! The keys that a batch reads without a lock.

use super::{CONFIRMED, Frame, Gateway, integers};

fn values(values: [&'static str; 2]) -> Vec<Frame> {
    vec![Frame::Array(values.map(Frame::bulk).into())]
}

fn with_values() -> Gateway {
    let gateway = Gateway::default();
    gateway.plain("MSET a 1 b 2");
    gateway
}

#[test]
fn batch_without_writes_takes_no_lock() {
    for call in ["MGET a b", "block MGET a b", "DEL absent; MGET a b"] {
        let gateway = with_values();
        gateway.run(&[call; 2]);
        assert_eq!(gateway.requests().len(), 2, "{call}");
        assert_eq!(gateway.count("inspect"), gateway.count("check"), "{call}");
        assert_eq!(gateway.replies()[1..], values(["1", "2"]), "{call}");
    }
}

#[test]
fn read_that_follows_writes_in_its_queue_takes_no_lock() {
    let gateway = with_values();
    gateway.arrives_during.set(Some(("commit a", "block MGET a b")));
    gateway.run(&["block INCR a; INCR b"]);
    assert_eq!(gateway.requests()[3..], ["inspect a, inspect b", "check a, check b"]);
}

#[test]
fn stale_guess_is_corrected_by_the_first_pass() {
    let gateway = with_values();
    gateway.freeze_peeks();
    gateway.plain("SET b 7");
    gateway.run(&["MGET a b"]);
    assert_eq!(gateway.requests(), ["inspect a, inspect b", "check a, check b"]);
    assert_eq!(gateway.replies(), values(["1", "7"]));
}

#[test]
fn reads_are_repeated_after_a_conflict_and_locked_after_two() {
    let gateway = with_values();
    gateway.interferences.replace(vec![("check a, check b", "SET b 7")]);
    gateway.run(&["MGET a b"]);
    assert_eq!(gateway.requests()[2..], ["inspect b", "check a, check b"]);
    assert_eq!(gateway.replies(), values(["1", "7"]));

    let conflicts =
        [("check a, check b", "SET b 8"), ("inspect b", "SET c 0"), ("check a, check b", "SET b 9")];
    gateway.interferences.replace(conflicts.into());
    gateway.run(&["MGET a b"]);
    assert_eq!(gateway.requests()[4..], ["lock a", "replace b", "commit a"]);
    assert_eq!(gateway.replies(), values(["1", "9"]));
}

#[test]
fn transaction_locks_only_the_keys_that_it_writes() {
    for call in ["GET a; GET b; DEL absent; INCR y; INCR z", "block GET a; GET b; GET absent; INCR y; INCR z"]
    {
        let gateway = with_values();
        gateway.run(&[call]);
        let requests = [
            "lock y",
            "replace z",
            "inspect a, inspect absent, inspect b",
            "check a, check absent, check b",
            "commit y",
        ];
        assert_eq!(gateway.requests(), requests, "{call}");
    }
}

#[test]
fn single_unlocked_key_is_read_once_after_the_locks() {
    let gateway = with_values();
    gateway.run(&["GET a; INCR y; INCR z"]);
    assert_eq!(gateway.requests(), ["lock y", "replace z", "inspect a", "commit y"]);
}

#[test]
fn key_that_changes_between_the_passes_is_locked() {
    let gateway = with_values();
    gateway.interferences.replace(vec![("check a, check b", "SET b 7")]);
    gateway.run(&["INCR z; MGET a b"]);
    assert_eq!(gateway.requests()[3..], ["replace b", "check a", "commit z"]);
    assert_eq!(gateway.replies(), values(["1", "7"]));
}

#[test]
fn absent_key_that_has_existed_between_the_passes_is_a_conflict() {
    let gateway = with_values();
    gateway.interferences.replace(vec![("check a, check c", "SET c 1"), ("check a, check c", "DEL c")]);
    gateway.run(&["INCR z; EXISTS a c"]);
    assert_eq!(gateway.requests()[3..], ["replace c", "check a", "commit z"]);
    assert_eq!(gateway.replies(), integers([1]));
}

#[test]
fn absent_keys_are_checked_again_after_tombstone_gc_and_not_locked() {
    let gateway = Gateway::default();
    gateway.collects_before.set(Some("check a, check b"));
    gateway.run(&["INCR z; EXISTS a b"]);
    assert_eq!(gateway.requests()[2..], ["check a, check b", "check a, check b", "commit z"]);
}

#[test]
fn evaluation_after_an_inspection_has_the_current_time() {
    let gateway = with_values();
    gateway.freeze_peeks();
    gateway.plain("SADD s member");
    gateway.delays.set(Some(("inspect a, inspect s", 1500)));
    gateway.run(&["GET a; PEXPIRE s 1000"]);
    assert_eq!(gateway.plain("PTTL s"), Frame::Integer(1000));
}

#[test]
fn transaction_never_reads_past_an_intent() {
    let gateway = with_values();
    gateway.freeze_peeks();
    gateway.lock_forever("b");
    gateway.run(&["INCR z; MGET a b"]);
    assert_eq!(gateway.requests()[..3], ["lock z", "inspect a, inspect b", "replace b"]);
    assert_ne!(gateway.outcomes(), [CONFIRMED]);
}

/// Two keys, of which `b` has the intent of a committed transaction.
fn with_deferred_release() -> Gateway {
    let gateway = with_values();
    gateway.deferred.replace(Some(Default::default()));
    gateway.run(&["block INCR a; INCR b"]);
    gateway
}

#[test]
fn key_with_a_deferred_release_is_read_or_written_without_a_lock() {
    let gateway = with_deferred_release();
    gateway.run_declaring("a", &["block INCR a; GET b"]);
    assert_eq!(gateway.requests(), ["lock a", "inspect b", "commit a"]);

    let gateway = with_deferred_release();
    gateway.run(&["INCR b"]);
    assert_eq!(gateway.requests(), ["apply b"]);
    assert_eq!(gateway.replies(), integers([4]));
}

#[test]
fn rehearsal_outlasts_the_release_of_its_primary_unless_the_lock_is_slow() {
    for (wave_ms, is_repeated) in [(1, false), (100, true)] {
        let gateway = with_deferred_release();
        gateway.wave_ms.set(wave_ms);
        gateway.peeks.set(0);
        gateway.run(&["INCR b; INCR c"]);
        assert_eq!(gateway.requests(), ["lock b", "replace c", "commit b"]);
        assert_eq!(gateway.peeks.get() > 2, is_repeated, "{} peeks", gateway.peeks.get());
    }
}

#[test]
fn read_of_an_expired_value_takes_no_lock() {
    let gateway = with_values();
    gateway.plain("PEXPIRE b 500");
    gateway.clock_ahead_ms.set(1000);
    gateway.replicas_ahead_ms.set(1000);
    gateway.run(&["EXISTS a b"]);
    assert_eq!(gateway.requests(), ["inspect a, inspect b", "check a, check b"]);
    assert_eq!(gateway.replies(), integers([1]));
}

#[test]
fn equal_calls_choose_the_same_primary_whatever_their_undeclared_keys_are() {
    for job in ["1", "2"] {
        let gateway = Gateway::default();
        gateway.run_declaring("id", &[&format!("INCR id; SET {job} job")]);
        assert_eq!(gateway.requests()[0], "lock id");
    }
    let gateway = Gateway::default();
    gateway.run(&["GET active; INCR events; INCR wait"]);
    assert_eq!(gateway.requests()[0], "lock events");
}

#[test]
fn all_keys_are_locked_until_the_upgrade_has_ended() {
    let gateway = with_values();
    gateway.is_upgrading.set(true);
    gateway.run(&["MGET a b"]);
    assert_eq!(gateway.requests(), ["lock a", "replace b", "commit a"]);
}
