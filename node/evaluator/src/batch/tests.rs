//! Batches against real registers, one request at a time.
//!
//! I-316: a batch's request that a wait has left little time does not blame the replicas for its timeout,
//! unless a request has also failed the queue's previous batch.

mod host;
mod large;
mod unlocked;

use super::{CallFailure, CallOutcome};
use anser_model::types::operation::Rejection;
use anser_resp::Frame;
use host::Gateway;

const CONFIRMED: CallOutcome<()> = CallOutcome::Confirmed;

fn integers<const N: usize>(numbers: [i64; N]) -> Vec<Frame> {
    numbers.map(Frame::Integer).into()
}

#[test]
fn calls_on_one_key_share_one_write() {
    let gateway = Gateway::default();
    gateway.run(&["INCR n"; 3]);
    assert_eq!(gateway.requests(), ["apply n"]);
    assert_eq!(gateway.replies(), integers([1, 2, 3]));
    assert_eq!(gateway.plain("GET n"), Frame::bulk("3"));
}

#[test]
fn batch_has_at_most_64_calls() {
    let gateway = Gateway::default();
    gateway.run(&["INCR n"; 65]);
    assert_eq!(gateway.requests(), ["apply n", "apply n"]);
}

#[test]
fn moves_share_three_writes_and_lock_their_source_first() {
    let gateway = Gateway::default();
    gateway.plain("RPUSH z 1 2");
    gateway.run(&["LMOVE z a LEFT LEFT", "LMOVE z b LEFT LEFT", "LMOVE z c LEFT LEFT"]);
    assert_eq!(gateway.requests(), ["lock z", "replace a, replace b", "commit z"]);
    assert_eq!(gateway.replies(), [Frame::bulk("1"), Frame::bulk("2"), Frame::Null]);
    assert_eq!(gateway.plain("LPOP b"), Frame::bulk("2"));
}

#[test]
fn block_on_several_keys_peeks_only_at_its_secondaries() {
    let gateway = Gateway::default();
    gateway.run(&["block INCR a; INCR b"]);
    assert_eq!(gateway.requests(), ["lock a", "replace b", "commit a"]);
    assert_eq!(gateway.peeks.get(), 1);
}

#[test]
fn blocks_on_overlapping_keys_come_to_share_one_transaction() {
    let gateway = Gateway::default();
    let chain = ["block INCR a; INCR b", "block INCR b; INCR c", "block INCR c; INCR d"];
    gateway.run(&[chain, chain].concat());
    gateway.run(&chain);
    assert_eq!(gateway.requests(), ["lock a", "replace b, replace c, replace d", "commit a"]);
    assert_eq!(gateway.replies(), integers([5, 5, 3]));

    gateway.run(&["block INCR c; INCR d"]);
    assert_eq!(gateway.requests(), ["lock c", "replace d", "commit c"]);
}

#[test]
fn move_from_an_empty_list_is_only_a_read() {
    let gateway = Gateway::default();
    gateway.run(&["LMOVE z a LEFT LEFT"]);
    assert_eq!(gateway.requests(), ["read z"]);
}

#[test]
fn stale_guess_never_becomes_a_reply() {
    for (call, requests, reply) in [
        ("GET n", vec!["read n"], Frame::bulk("7")),
        ("INCR n", vec!["apply n", "lock n", "commit n"], Frame::Integer(8)),
        ("INCR m; GET n", vec!["lock m", "inspect n", "check n", "commit m"], Frame::bulk("7")),
        ("INCR m; INCR n", vec!["lock m", "replace n", "replace n", "commit m"], Frame::Integer(8)),
    ] {
        let gateway = Gateway::default();
        gateway.plain("SET n 1");
        gateway.freeze_peeks();
        gateway.plain("SET n 7");
        gateway.run(&[call]);
        assert_eq!(gateway.requests(), requests, "{call}");
        assert_eq!(gateway.replies(), [reply], "{call}");
    }
}

#[test]
fn draft_that_the_last_evaluation_does_not_write_is_cleared() {
    let gateway = Gateway::default();
    gateway.plain("RPUSH source job");
    gateway.freeze_peeks();
    gateway.plain("DEL source");
    gateway.run(&["INCR a; LMOVE source target LEFT LEFT"]);
    assert_eq!(
        gateway.requests(),
        ["lock a", "replace source, replace target", "replace target", "commit a"]
    );
    assert_eq!(gateway.plain("LLEN target"), Frame::Integer(0));
}

#[test]
fn undeclared_keys_share_one_round_and_an_unused_key_is_not_locked() {
    let gateway = Gateway::default();
    gateway.run_declaring("a-prefix", &["INCR b; INCR c; INCR d"]);
    assert_eq!(gateway.requests(), ["lock b", "replace c, replace d", "commit b"]);
}

#[test]
fn call_that_meets_a_limit_is_undone_alone_and_never_because_of_another() {
    let gateway = Gateway::default();
    gateway.run(&["INCR n", "INCR n; SETRANGE n 5000 x", "INCR n"]);
    assert_eq!(gateway.requests(), ["apply n", "read n"]);
    assert_eq!(gateway.plain("GET n"), Frame::bulk("2"));

    let long = format!("APPEND text {}", "x".repeat(600));
    gateway.run(&[&long, &long, "DEL text"]);
    assert_eq!(gateway.plain("STRLEN text"), Frame::Integer(600));
}

#[test]
fn limit_on_a_stale_guess_is_not_reported() {
    let gateway = Gateway::default();
    gateway.plain("SETRANGE text 999 x");
    gateway.freeze_peeks();
    gateway.plain("DEL text");
    gateway.run(&["APPEND text y"]);
    assert_eq!(gateway.replies(), integers([1]));
}

#[test]
fn rejection_by_a_replica_aborts_the_run_and_separates_the_calls() {
    let too_large = CallOutcome::Failed(CallFailure::Rejected(Rejection::ValueTooLarge { limit: 100 }));
    for rejected in ["SETRANGE a 500 x", "SETRANGE a 500 x; INCR b", "INCR a; SETRANGE b 500 x"] {
        let gateway = Gateway::default();
        gateway.replica_bytes_max.set(100);
        gateway.run(&["INCR a", rejected, "INCR a"]);
        assert_eq!(gateway.outcomes(), [CONFIRMED, too_large.clone(), CONFIRMED], "{rejected}");
        assert_eq!(gateway.plain("MGET a b"), Frame::Array(vec![Frame::bulk("2"), Frame::Null]));
    }
}

#[test]
fn unknown_confirmation_is_unknown_for_all_calls_and_none_runs_again() {
    for (call, lost) in [("INCR a", "apply a"), ("INCR a; INCR b", "commit a")] {
        let gateway = Gateway::default();
        gateway.loses_reply_to.set(Some(lost));
        gateway.run(&[call; 2]);
        assert_eq!(gateway.outcomes(), [CallOutcome::Unknown(()), CallOutcome::Unknown(())]);
        assert_eq!(gateway.plain("GET a"), Frame::bulk("2"));
    }
}

#[test]
fn unconfirmed_replacement_restarts_the_run() {
    let gateway = Gateway::default();
    gateway.loses_reply_to.set(Some("replace b"));
    gateway.run(&["INCR a; INCR b"]);
    assert_eq!(gateway.outcomes(), [CONFIRMED]);
    assert_eq!(gateway.plain("GET b"), Frame::bulk("1"));
}

#[test]
fn call_joins_until_the_lock_arrives_but_not_during_a_read() {
    let gateway = Gateway::default();
    gateway.arrives_during.set(Some(("lock a", "INCR a")));
    gateway.run(&["INCR a; INCR b"]);
    assert_eq!(gateway.requests(), ["lock a", "replace b", "commit a"]);
    assert_eq!(gateway.plain("GET a"), Frame::bulk("2"));

    gateway.arrives_during.set(Some(("read a", "GET a")));
    gateway.run(&["GET a"]);
    assert_eq!(gateway.requests(), ["read a", "read a"]);
}

#[test]
fn call_that_waits_for_a_lock_until_its_deadline_says_so() {
    for call in ["INCR a", "block INCR a; INCR b"] {
        let gateway = Gateway::default();
        gateway.lock_forever("a");
        gateway.run(&[call]);
        assert_eq!(gateway.outcomes(), [CallOutcome::Failed(CallFailure::Locked)], "{call}");
    }
}

#[test]
fn slow_call_runs_alone() {
    let gateway = Gateway::default();
    gateway.run(&["INCR n", "slow INCR n", "INCR n"]);
    assert_eq!(gateway.replies(), integers([1, 3, 2]));
}

#[test]
fn expired_value_is_deleted_only_if_it_is_used() {
    let gateway = Gateway::default();
    gateway.plain("SET old 7 PX 500");
    gateway.clock_ahead_ms.set(1000);
    gateway.run_declaring("old", &["INCR a"]);
    assert_eq!(gateway.requests(), ["apply a"]);
    gateway.run(&["GET old"]);
    assert_eq!(gateway.replies(), [Frame::Null]);
    assert_eq!(gateway.plain("GET old"), Frame::Null);
}

#[test]
fn counter_whose_window_ends_before_the_commit_does_not_lose_its_expiry() {
    // The counter is written without a lock, as the primary, and as a secondary.
    for first in ["INCR n; PEXPIREAT n 1000025", "INCR n; PEXPIREAT n 1000025; INCR z"] {
        for declared in ["n", "z"] {
            let gateway = Gateway::default();
            gateway.replicas_ahead_ms.set(30);
            gateway.run_declaring(declared, &[first, "INCR n", "INCR n"]);
            assert_eq!(gateway.replies()[1..], integers([2, 3]));
            assert_eq!(gateway.plain("PTTL n"), Frame::Integer(-2), "{first}, declaring {declared}");
        }
    }
}

#[test]
fn value_that_expires_before_the_commit_is_evaluated_again() {
    for call in ["INCR n", "INCR a; INCR n"] {
        let gateway = Gateway::default();
        gateway.plain("SET n 7 PX 25");
        gateway.replicas_ahead_ms.set(30);
        gateway.run(&[call]);
        assert_eq!(gateway.replies(), integers([1]), "{call}");
        assert_eq!(gateway.plain("GET n"), Frame::bulk("1"));
    }
}

#[test]
fn paged_collection_survives_an_expiry_time_that_its_call_has_replaced() {
    let gateway = Gateway::default();
    gateway.fill_paged("jobs", 1000);
    gateway.replicas_ahead_ms.set(30);
    gateway.run(&["PEXPIREAT jobs 1000025; RPUSH jobs last; PEXPIRE jobs 100"]);
    assert_eq!(gateway.plain("LLEN jobs"), Frame::Integer(1001));
    assert_eq!(gateway.plain("PEXPIRETIME jobs"), Frame::Integer(1_000_100));
}

#[test]
fn paged_collection_is_evaluated_on_its_pages() {
    let gateway = Gateway::default();
    gateway.fill_paged("jobs", 1000);
    gateway.run(&[&["LMOVE jobs taken LEFT RIGHT"; 600].join("; ")]);
    assert_eq!(gateway.replies(), [Frame::bulk("599")]);
    assert_eq!(gateway.plain("LINDEX jobs 0"), Frame::bulk("600"));
    assert_eq!(gateway.plain("LLEN taken"), Frame::Integer(600));
    assert!(gateway.requests().len() <= 8);
}

#[test]
fn missing_page_is_lost_only_if_the_locked_root_needs_it_twice() {
    for (failed_loads, outcome) in [(2, CONFIRMED), (usize::MAX, CallOutcome::Failed(CallFailure::LostPage))]
    {
        let gateway = Gateway::default();
        gateway.fill_paged("jobs", 100);
        gateway.failed_loads.set(failed_loads);
        gateway.run(&["LPOP jobs"]);
        assert_eq!(gateway.outcomes(), [outcome]);
    }
}

#[test]
fn unavailable_key_fails_only_the_calls_that_use_it() {
    let gateway = Gateway::default();
    gateway.unavailable.set(Some("c"));
    gateway.run(&["block INCR a; INCR b", "block INCR a; INCR c", "block INCR a; INCR d"]);
    assert_eq!(gateway.outcomes(), [CONFIRMED, CallOutcome::Failed(CallFailure::Request(())), CONFIRMED]);
    assert_eq!(gateway.plain("GET a"), Frame::bulk("2"));
}

#[test]
fn evaluation_after_a_wait_for_a_key_has_the_current_time() {
    let gateway = Gateway::default();
    gateway.freeze_peeks();
    gateway.plain("SADD s other");
    gateway.delays.set(Some(("replace s", 1500)));
    gateway.run(&["block INCR a; SADD s own; PEXPIRE s 1000"]);
    assert_eq!(gateway.plain("SCARD s"), Frame::Integer(2));
    assert_eq!(gateway.plain("PTTL s"), Frame::Integer(1000));
}

#[test]
fn calls_of_a_batch_with_large_copies_run_alone_in_turn() {
    let gateway = Gateway::default();
    gateway.replica_bytes_max.set(16 << 20);
    for name in ["b", "c", "d", "e", "f"] {
        gateway.plain(&format!("SETRANGE {name} 13999999 x"));
    }
    gateway.run(&["block EXISTS a b c", "block EXISTS a d e f"]);
    assert_eq!(gateway.replies(), integers([2, 3]));
    let expected_bytes = gateway.separations.take();
    assert!(matches!(expected_bytes[..], [(70_000_000..), (70_000_000..)]), "{expected_bytes:?}");
}

#[test]
fn small_command_on_a_large_value_gets_time_to_replicate_it() {
    let gateway = Gateway::default();
    gateway.replica_bytes_max.set(16 << 20);
    gateway.plain("SETRANGE b 9999999 x");
    gateway.delays.set(Some(("replace b", 6000)));
    gateway.run(&["block INCR a; EXPIRE b 999"]);
    assert_eq!(gateway.requests(), ["lock a", "replace b, renew a", "commit a"]);
}

#[test]
fn large_primary_gets_a_long_lease_after_its_rehearsal_or_its_previous_batch() {
    let gateway = Gateway::default();
    gateway.replica_bytes_max.set(16 << 20);
    gateway.plain("SETRANGE a 1999999 x");
    gateway.run(&["EXPIRE a 999; INCR b"]);
    assert_eq!(gateway.leases_ms.take(), [1000, 1000]);
    gateway.arrives_during.set(Some(("commit a", "block EXPIRE a 999; INCR b")));
    gateway.run(&["block EXPIRE a 999; INCR b"]);
    assert_eq!(gateway.leases_ms.take(), [250, 1000, 1000, 1000]);
}

#[test]
fn narrow_batch_does_not_inherit_the_lease_of_a_wide_one() {
    let gateway = Gateway::default();
    gateway.is_upgrading.set(true);
    let keys = String::from_iter((0..600).map(|number| format!(" job:{number}")));
    gateway.arrives_during.set(Some(("commit a", "block INCR b; INCR a")));
    gateway.run_declaring("a", &[&format!("block EXISTS{keys}; INCR a")]);
    assert!(gateway.leases_ms.take().ends_with(&[250, 250]));
    assert_eq!(gateway.replies(), integers([1, 2]));
}

#[test]
fn batch_releases_its_locks_before_it_waits_for_memory() {
    for has_stale_peeks in [false, true] {
        let gateway = Gateway::default();
        if has_stale_peeks {
            gateway.freeze_peeks();
        }
        gateway.plain("SETRANGE b 900 x");
        gateway.free_bytes.set(Some(1000));
        gateway.run(&["block INCR a; APPEND b y"]);
        let released = if has_stale_peeks { "replace b; release a, release b" } else { "release a" };
        let requests = gateway.requests().join("; ");
        assert!(requests.starts_with(&format!("lock a; {released}; await memory; lock a")), "{requests}");
        assert_eq!(gateway.replies(), integers([902]));
        assert_eq!(gateway.plain("GET a"), Frame::bulk("1"));
        assert_eq!(gateway.reserved_bytes.get(), 0);
    }
}

/// I-433: a gateway runs one batch at a time that writes over 16 MiB, besides the held transactions of
/// blocks. Also checked by `one_reservation_has_the_turn_until_its_release`.
#[test]
fn large_write_waits_for_its_turn() {
    let gateway = Gateway::default();
    gateway.value_bytes_max.set(Some(usize::MAX / 2));
    gateway.is_turn_taken.set(true);
    gateway.run(&["block INCR a; INCR b"]);
    assert!(gateway.is_turn_taken.get());
    let value = "x".repeat(9 << 20);
    gateway.run(&[&format!("block INCR a; SET b {value}; SET c {value}")]);
    let requests = gateway.requests().join("; ");
    assert!(requests.contains("lock a; release a; await turn; await memory; lock a"), "{requests}");
    assert_eq!(gateway.plain("GET a"), Frame::bulk("2"));
}

#[test]
fn pages_need_memory_too() {
    let gateway = Gateway::default();
    gateway.fill_paged("jobs", 1000);
    gateway.free_bytes.set(Some(1000));
    gateway.run(&["LRANGE jobs 0 -1; LLEN jobs"]);
    assert_eq!(gateway.requests()[0], "await memory");
    assert_eq!(gateway.replies(), integers([1000]));
}

#[test]
fn evaluation_after_a_wait_for_memory_has_the_current_time() {
    let gateway = Gateway::default();
    gateway.plain("SETRANGE b 900 x");
    gateway.free_bytes.set(Some(500));
    gateway.run(&["PEXPIRE b 1000"]);
    assert_eq!(gateway.requests(), ["await memory", "apply b"]);
    assert_eq!(gateway.plain("PTTL b"), Frame::Integer(1000));
}

#[test]
fn abandoned_call_has_no_effect_and_fails_no_other() {
    for call in ["INCR b", "block INCR a; INCR b"] {
        let gateway = Gateway::default();
        gateway.abandoned.set(Some(1));
        gateway.run(&[call; 3]);
        assert_eq!(gateway.outcomes(), [CONFIRMED, CallOutcome::Failed(CallFailure::Expired), CONFIRMED]);
        assert_eq!(gateway.plain("GET b"), Frame::bulk("2"));
    }
}

#[test]
fn abandoned_call_fails_no_other_after_a_late_wrong_guess() {
    let gateway = Gateway::default();
    gateway.freeze_peeks();
    gateway.plain("SET b 10");
    gateway.delays.set(Some(("replace b", 4000)));
    gateway.abandoned.set(Some(1));
    gateway.run(&["block INCR a; INCR b"; 3]);
    assert_eq!(gateway.outcomes(), [CONFIRMED, CallOutcome::Failed(CallFailure::Expired), CONFIRMED]);
    assert_eq!(gateway.plain("GET b"), Frame::bulk("12"));
}

#[test]
fn block_that_has_waited_in_a_queue_locks_its_key_first() {
    let gateway = Gateway::default();
    gateway.arrives_during.set(Some(("commit b", "block INCR a; INCR c")));
    gateway.run(&["block INCR b; INCR c"; 2]);
    assert_eq!(gateway.requests()[3..], ["lock b", "replace a, replace c", "commit b"]);
}

#[test]
fn timeout_after_a_long_wait_in_a_healthy_queue_is_no_fault() {
    for (wait_ms, lost, failure) in [
        (3900, None, CallFailure::Expired),
        (3900, Some("commit a"), CallFailure::Request(())),
        (100, None, CallFailure::Request(())),
    ] {
        let gateway = Gateway::default();
        gateway.arrives_during.set(Some(("commit a", "block INCR a; INCR c")));
        gateway.delays.set(Some(("commit a", wait_ms)));
        gateway.loses_reply_to.set(lost);
        gateway.silent.set(Some("c"));
        gateway.run(&["block INCR a; INCR b"]);
        assert_eq!(gateway.outcomes()[1], CallOutcome::Failed(failure), "{wait_ms} ms, {lost:?}");
    }
}
