//! The documented outcomes of concurrent commands.

use super::{Replica, bytes, command, heal, items, replicas, replicas_after};
use crate::state::{BatchStamp, Stamp, Supersedes};
use crate::types::operation::{Command, KeyCommand, Kind, Rejection, Reply};
use crate::{Hlc, KeyState, RequestId};

/// Runs `before` at time 10 on both replicas, `left` at 20 on one and `right` at 30 on the other, and heals.
fn partition(before: &str, left: &str, right: &str) -> Replica {
    let [mut a, mut b] = replicas();
    a.run(10, before);
    heal(&mut a, &mut b);
    a.run(20, left);
    b.run(30, right);
    heal(&mut a, &mut b);
    a
}

#[test]
fn concurrent_commands_merge_as_documented() {
    let max = format!("INCRBY {}", i64::MAX);
    let twice = (2 * i128::from(i64::MAX)).to_string();
    for (before, left, right, expected) in [
        ("INCRBY 10", "INCRBY 1", "INCRBY 2", "13"),
        ("INCRBY 10", "SET 100", "INCRBY 1", "101"),
        ("INCRBY 10", "DEL", "INCRBY 1", "1"),
        ("INCRBY 10", "INCRBY 1", "SET 100", "100"),
        ("INCRBY 10", "SET text", "INCRBY 1", "text"),
        ("SET 0.1", "INCRBYFLOAT 0.1", "INCRBYFLOAT 0.1", "0.3"),
        ("SET 0", "INCRBYFLOAT 1e20", "INCRBYFLOAT 2e20", "200000000000000000000"),
        ("SET 0", &max, &max, &twice),
        ("SET a", "APPEND b", "APPEND c", "ac"),
        ("SADD x", "SADD x", "SREM x", r#"{"type":"set","items":["x"]}"#),
        ("SADD x", "SADD y", "DEL", ""),
        ("SADD x", "DEL", "SADD y", r#"{"type":"set","items":["y"]}"#),
        ("HSET f 0", "HSET f 1; HSET g 1", "HSET f 2", r#"{"type":"map","items":[["f","2"],["g","1"]]}"#),
        ("HINCRBY f 10", "HINCRBY f 1", "HSET f 100", r#"{"type":"map","items":[["f","101"]]}"#),
        ("HINCRBY f 10", "HINCRBY f 1", "HDEL f", r#"{"type":"map","items":[["f","1"]]}"#),
        ("ZADD 1 m", "ZINCRBY 0.5 m", "ZINCRBY 2 m", r#"{"type":"sorted_set","items":[["m",3.5]]}"#),
        ("RPUSH x y", "LPOP", "LPOP; RPUSH z", r#"{"type":"list","items":["y","z"]}"#),
        ("RPUSH x", "LSET y", "LPOP", r#"{"type":"list","items":["y"]}"#),
        ("GET", "SADD x", "INCRBY 1", r#"{"type":"set","items":["x"]} | 1"#),
    ] {
        assert_eq!(partition(before, left, right).get(40), expected, "{before}, then {left} and {right}");
    }
    let overflow = partition("SET 0", &max, &max).run(40, "INCRBY -1");
    assert_eq!(overflow, Reply::Rejected(Rejection::NotAnInteger));
    let pushed = partition("RPUSH x", "RPUSH y", "RPUSH z").read(40, "LRANGE");
    assert!([items("x y z"), items("x z y")].contains(&pushed));
}

#[test]
fn executor_that_missed_an_add_removes_it_after_its_read() {
    let [mut a, mut c] = replicas_after(10, "SADD x");
    assert_eq!(c.run(5, "SREM x"), Reply::Integer(1), "a slow clock does not matter");
    heal(&mut a, &mut c);
    assert_eq!((a.get(20), a.state.cells().count()), (String::new(), 0));
}

/// The reason why a state must be durable before it leaves its replica.
#[test]
fn writer_that_lost_a_write_destroys_it_unless_it_changes_its_id() {
    for (writer, expected) in [(1, "y"), (3, "x y")] {
        let [mut a, mut b] = replicas_after(10, "SADD x");
        a.state = KeyState::default();
        a.executor.writer = writer;
        a.run(20, "SADD y");
        heal(&mut a, &mut b);
        assert_eq!(a.read(30, "SMEMBERS"), items(expected));
    }
}

#[test]
fn rate_limiter_that_expires_on_both_sides_counts_both() {
    let window = "INCRBY 1; EXPIREAT 100 NX";
    let merged = partition("INCRBY 7; EXPIREAT 15", window, window);
    assert_eq!((merged.get(99), merged.get(100)), ("2".into(), String::new()));
}

#[test]
fn write_after_a_deadline_expires_a_concurrently_persisted_key() {
    assert_eq!(partition("SADD x; EXPIREAT 25", "PERSIST", "SADD y").read(40, "SMEMBERS"), items("y"));
    assert_eq!(partition("SADD x; EXPIREAT 35", "PERSIST", "SADD y").read(40, "SMEMBERS"), items("x y"));
}

#[test]
fn later_of_two_concurrent_deadlines_wins_unless_the_first_had_passed() {
    assert_eq!(partition("SADD x", "EXPIREAT 50", "EXPIREAT 90").read(60, "EXPIRETIME"), Reply::Integer(90));
    assert_eq!(partition("SADD x", "EXPIREAT 90", "EXPIREAT 50").read(40, "EXPIRETIME"), Reply::Integer(50));
    assert_eq!(partition("SADD x", "EXPIREAT 25", "EXPIREAT 90").get(40), "");
}

#[test]
fn increment_that_survives_a_delete_has_no_ttl() {
    let merged = partition("INCRBY 7; EXPIREAT 100", "DEL", "INCRBY 1");
    assert_eq!((merged.get(200), merged.read(200, "EXPIRETIME")), ("1".into(), Reply::Integer(-1)));
}

#[test]
fn swept_increments_do_not_return_when_their_writer_adds_again() {
    let sweeps: [fn(&mut Replica); 3] = [
        |replica| drop(replica.run(20, "DEL")),
        |replica| replica.put(Hlc::from_ms(20), None, None, Supersedes::Older),
        |replica| {
            replica.run(15, "EXPIREAT 20");
            replica.purge(25);
        },
    ];
    for sweep in sweeps {
        let [mut a, mut b] = replicas_after(10, "INCRBY 10");
        sweep(&mut b);
        a.run(30, "INCRBY 1");
        heal(&mut a, &mut b);
        assert_eq!(a.get(40), "1");
    }
}

#[test]
fn removing_one_of_two_clashing_types_uncovers_the_other() {
    let mut merged = partition("GET", "SADD x", "HSET f v");
    assert_eq!(merged.state.kind(40), Some(Kind::Map));
    assert_eq!(merged.run(40, "SADD y"), Reply::Rejected(Rejection::WrongType));
    assert_eq!(merged.clone().run(40, "HDEL f; SMEMBERS"), items("x"));
    assert_eq!(merged.run(40, "DEL; SMEMBERS"), items(""));
}

#[test]
fn revision_is_the_digest_also_within_a_batch() {
    for script in ["SET a", "SADD a", "INCRBY 1; EXPIREAT 99"] {
        let [mut a] = replicas();
        let Reply::Observed(revision) = a.run(10, &format!("{script}; WATCH")) else { panic!() };
        assert_eq!(a.read(20, "WATCH"), Reply::Observed(revision));
        let request = vec![Command::Key(KeyCommand::Require(revision)), command("SET b")];
        let replies = a.update(20, &[request.clone(), request]).replies;
        assert_eq!(replies[0], [Reply::Done, Reply::Done]);
        assert!(matches!(replies[1][..], [Reply::ConditionFailed { .. }, Reply::Skipped]));
        assert_eq!(a.read(30, "GET"), Reply::Bytes(bytes("b")));
    }
}

#[test]
fn commands_follow_the_clock_the_floor_and_the_state() {
    for (clock, floor, newest) in [(90, 0, 1), (0, 90, 1), (0, 0, 90)] {
        let [mut a] = replicas_after(newest, "SADD x");
        a.executor.clock = Hlc::from_ms(clock);
        a.executor.floor = Hlc::from_ms(floor);
        let updated = a.update(10, &[vec![command("SADD y"), command("SMEMBERS")]]);
        let stamp = Hlc::from_ms(90).tick(0);
        assert_eq!((updated.batch, updated.newest), (Some(BatchStamp { writer: 1, stamp }), stamp));
    }
}

#[test]
fn batch_is_covered_by_a_later_sweep_but_not_by_a_simultaneous_one() {
    for line in ["SADD x", "SET x"] {
        let [mut a, mut b] = replicas();
        let batch = a.update(10, &[vec![command(line)]]).batch.unwrap();
        b.run(10, "SET y");
        assert!(!b.state.covers(batch) && !KeyState::default().covers(batch));
        b.run(10, "SET z");
        assert!(b.state.covers(batch));
    }
}

#[test]
fn delete_that_finds_no_key_removes_an_earlier_write() {
    for (delete, reply, removes) in [
        ("DEL", Reply::Integer(0), true),
        ("GETDEL", Reply::Nil, true),
        ("EXPIREAT 30", Reply::Integer(0), true),
        ("GETEX 5", Reply::Nil, true),
        ("EXPIREAT 5 NX", Reply::Integer(0), false),
        ("EXPIREAT 31", Reply::Integer(0), false),
        ("GETEX 31", Reply::Nil, false),
        ("SREM x", Reply::Integer(0), false),
    ] {
        let [mut alone] = replicas();
        assert_eq!(alone.run(30, delete), reply, "{delete}");
        for before in ["GET", "SET old; DEL", "SADD old; SREM old"] {
            for write in ["SET v", "INCRBY 1", "SADD x"] {
                let is_removed = partition(before, write, delete).get(40).is_empty();
                assert_eq!(is_removed, removes, "{before}, then {write} and {delete}");
            }
        }
    }
}

#[test]
fn put_is_ordered_after_every_command_or_just_before_a_later_put() {
    let stamp = |ms, writer| Stamp { issued: Hlc::from_ms(ms), rid: RequestId { writer, seq: 1 } };
    // Whether a put fits at 10, 20 with a greater request ID, 25 and 31.
    for (command_at_30, has_put_at_20, expected) in [
        ("GET", false, [true, true, true, true]),
        ("GET", true, [true, true, true, true]),
        ("SET a", false, [false, false, false, true]),
        ("DEL", true, [false, false, false, true]),
        ("APPEND a", true, [false, false, false, true]),
        ("SADD x; SET a", false, [false, false, false, true]),
        ("INCRBY 1", false, [false, false, false, true]),
        ("INCRBY 1", true, [true, false, false, true]),
    ] {
        let [mut replica] = replicas();
        if has_put_at_20 {
            replica.put(Hlc::from_ms(20), Some("1"), None, Supersedes::Ordered);
        }
        replica.run(30, command_at_30);
        let stamps = [stamp(10, 0), stamp(20, u128::MAX), stamp(25, 0), stamp(31, 0)];
        assert_eq!(stamps.map(|it| replica.state.can_order(it)), expected, "{command_at_30} {has_put_at_20}");
    }
}
