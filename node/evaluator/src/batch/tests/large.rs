//! The limits, the leases and the deadlines of large batches.

use super::{CONFIRMED, CallFailure, CallOutcome, Frame, Gateway, integers};
use crate::batch::BatchHost;
use anser_proto::Tick;
use anser_proto::consensus::limits::TransactionLimit;

/// A command on `count` keys, each of which `suffix` follows.
fn on_keys(command: &str, count: usize, suffix: &str) -> String {
    format!("{command}{}", String::from_iter((0..count).map(|number| format!(" k{number}{suffix}"))))
}

#[test]
fn call_beyond_the_keys_that_it_may_write_is_refused_before_it_locks_them() {
    for (is_upgrading, limit) in [(false, 65_536), (true, 4096)] {
        let gateway = Gateway::default();
        gateway.is_upgrading.set(is_upgrading);
        gateway.run_declaring("k0", &[&on_keys("MSET", limit + 1, " v")]);
        assert_eq!(
            gateway.outcomes(),
            [CallOutcome::Failed(CallFailure::TooLarge(TransactionLimit::Keys(limit)))]
        );
        assert_eq!(gateway.count("replace") + gateway.count("inspect"), 0);
    }
}

#[test]
fn absent_keys_count_towards_no_limit_on_locks() {
    let gateway = Gateway::default();
    gateway.plain("SET k7 job");
    gateway.run_declaring("a", &[&format!("INCR a; {}", on_keys("DEL", 66_000, ""))]);
    assert_eq!(gateway.replies(), integers([1]));
    assert_eq!(gateway.count("replace"), 1);
}

#[test]
fn call_with_many_keys_shares_no_batch() {
    let gateway = Gateway::default();
    gateway.run_declaring("k0", &[&on_keys("MSET", 4097, " v"), "MSET k0 v other v"]);
    assert_eq!(gateway.outcomes(), [CONFIRMED, CONFIRMED]);
    assert_eq!(gateway.count("commit"), 2);
}

#[test]
fn large_batch_outlasts_its_deadline_and_renews_its_lease_while_it_advances() {
    let gateway = Gateway::default();
    gateway.wave_ms.set(200);
    gateway.freeze_peeks();
    gateway.plain("SET k1999 stale");
    gateway.run_declaring("k0", &[&format!("{}; GET k1999", on_keys("MSET", 2000, " v"))]);
    assert_eq!(gateway.replies(), [Frame::bulk("v")]);
    assert_eq!(gateway.count("lock"), 1);
    // A lease of 5 s is renewed with every seventh of the 17 waves.
    assert_eq!(gateway.count("renew"), 2);
    assert_eq!(gateway.requests().last().unwrap(), "commit k0");
}

#[test]
fn small_batch_renews_nothing_however_slow_it_is() {
    let gateway = Gateway::default();
    gateway.wave_ms.set(900);
    gateway.run(&["block INCR a; INCR b"]);
    assert_eq!(gateway.requests(), ["lock a", "replace b", "commit a"]);
}

#[test]
fn large_call_whose_client_has_left_gets_no_further_time() {
    let gateway = Gateway::default();
    gateway.wave_ms.set(200);
    gateway.abandoned.set(Some(0));
    gateway.run_declaring("k0", &[&on_keys("MSET", 2000, " v")]);
    assert_eq!(gateway.outcomes(), [CallOutcome::Failed(CallFailure::Expired)]);
    assert_eq!(gateway.count("lock"), 0);
}

#[test]
fn large_run_locks_no_further_key_once_its_client_has_left() {
    let gateway = Gateway::default();
    gateway.abandoned.set(Some(0));
    gateway.waves_before_departure.set(3);
    gateway.run_declaring("k0", &[&on_keys("MSET", 2000, " v")]);
    assert_eq!([gateway.count("replace"), gateway.count("release"), gateway.count("commit")], [256, 257, 0]);
    assert!(matches!(gateway.outcomes()[..], [CallOutcome::Failed(_)]));
}

/// I-380: once tombstone GC has separated the passes of a large batch, no further GC run starts while that
/// batch renews its lease. Also checked by `renewal_delays_new_gc_runs_on_request_and_for_a_short_time`.
#[test]
fn call_with_too_many_absent_keys_to_lock_delays_tombstone_gc() {
    for first_step in ["INCR a", "GET a"] {
        let gateway = Gateway::default();
        gateway.wave_ms.set(20);
        gateway.waves_per_collection.set(Some(100));
        gateway.run_declaring("a", &[&format!("{first_step}; {}", on_keys("EXISTS", 66_000, ""))]);
        assert_eq!(gateway.replies(), integers([0]), "{first_step}");
        assert_eq!(gateway.count("replace"), 0);
        assert!(gateway.count("check") <= 4 * 66_001);
    }
}

/// I-381: a large call continues after its client has left if most of the keys that it changes are deleted,
/// or exist and are undeclared. Also checked by `update_of_a_backlog_continues_after_its_client_has_left`.
#[test]
fn cleanup_continues_after_its_client_has_left() {
    for (old_keys, is_completed) in [(1100, true), (100, false)] {
        let gateway = Gateway::default();
        gateway.plain(&on_keys("MSET", old_keys, " job"));
        gateway.wave_ms.set(200);
        gateway.abandoned.set(Some(0));
        gateway.run_declaring("a", &[&format!("INCR a; {}", on_keys("DEL", 2000, ""))]);
        assert_eq!(gateway.outcomes() == [CONFIRMED], is_completed);
        assert_eq!(gateway.plain("EXISTS k0"), Frame::Integer(i64::from(!is_completed)));
    }
}

#[test]
fn update_of_a_backlog_continues_after_its_client_has_left() {
    for is_script in [true, false] {
        let gateway = Gateway::default();
        gateway.plain(&on_keys("MSET", 2000, " stalled"));
        gateway.wave_ms.set(200);
        gateway.abandoned.set(Some(0));
        let steps = format!("INCR a; {}", on_keys("MSET", 2000, " waiting"));
        if is_script {
            gateway.run_declaring("a", &[&steps]);
        } else {
            gateway.run(&[&format!("block {steps}")]);
        }
        assert_eq!(gateway.outcomes() == [CONFIRMED], is_script);
        assert_eq!(gateway.plain("GET k0"), Frame::bulk(if is_script { "waiting" } else { "stalled" }));
    }
}

#[test]
fn many_pushes_to_a_paged_list_share_a_request() {
    let gateway = Gateway::default();
    gateway.fill_paged("jobs", 200);
    let pushes = |command| String::from_iter((0..300).map(|number| format!("{command} jobs {number}; ")));
    gateway.run_declaring("a", &[&format!("{}{}INCR a", pushes("LPUSH"), pushes("RPUSH"))]);
    assert_eq!(gateway.requests(), ["lock a", "replace jobs", "commit a"]);
    let numbers = (0..300).rev().chain(0..200).chain(0..300);
    let items = numbers.map(|number: u32| Frame::bulk(number.to_string())).collect();
    assert_eq!(gateway.plain("LRANGE jobs 0 -1"), Frame::Array(items));
}

#[test]
fn long_script_loads_a_small_collection_whole_at_its_first_fault() {
    let [short_us, long_us] = [1, 1100].map(|increments| {
        let gateway = Gateway::default();
        gateway.fill_paged("jobs", 300);
        gateway.wave_ms.set(1);
        let steps = format!("{}{}LLEN jobs", "INCR a; ".repeat(increments), "LPOP jobs; ".repeat(200));
        gateway.run_declaring("a", &[&steps]);
        assert_eq!(gateway.replies(), integers([100]));
        gateway.now().since_us(Tick::default())
    });
    assert!(long_us + 5000 <= short_us, "each load takes a wave: {long_us} and {short_us}");
}
