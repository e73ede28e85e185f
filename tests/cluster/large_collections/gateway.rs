//! Large collections through the Redis gateway.

use super::{LARGE, await_no_pages, element, pages};
use crate::redis::{Connection, Gateways, LINEARIZABLE, PATIENT, Reply};
use anser_model::types::pages::PAGE_KEY_PREFIX;
use anser_testkit::Setup;
use std::time::{Duration, Instant};

/// The length of a collection of short elements that is paged, and too large for a script to copy.
const MEMBERS: usize = 5_000;

fn bulk(text: impl Into<Vec<u8>>) -> Reply {
    Reply::Bulk(text.into())
}

fn exec(connection: &mut Connection, lines: &[&str]) -> Reply {
    connection.pipeline(&[&["MULTI"], lines, &["EXEC"]].concat()).pop().unwrap()
}

#[test]
#[ignore = "fills several large collections"]
fn large_collections_serve_commands_scripts_and_transactions() {
    // A key does not remember the result of a large pop, so its proposer must not be starved and replaced.
    let gateways = Gateways::start_as(Setup { alone: true, ..PATIENT });
    let connection = &mut gateways.connect(0, LINEARIZABLE);
    let other = &mut gateways.connect(1, LINEARIZABLE);
    queue_grows_beyond_one_copy(connection, other);
    cursors_return_every_element_once(connection, other);
    scripts_stage_their_commands(connection);
    transactions_stage_their_commands(connection, other);

    connection.expect("DBSIZE", "5");
    connection.call(&[&b"SET"[..], &PAGE_KEY_PREFIX, b"v"]).is_error("ERR", "reserved");
    assert!(pages(&gateways.cluster, "db2") >= LARGE / 2);
    connection.expect_pipeline(&[
        ("DEL jobs active schedule", "3"),
        ("SET users none", "OK"),
        ("PEXPIRE tags 1", "1"),
    ]);
    anser_testkit::wait_for("the set expires", anser_testkit::SOON, || connection.run("EXISTS tags") == "0");
    await_no_pages(&gateways.cluster, "db2");
    huge_item_is_moved_copied_and_popped(&gateways, connection, other);
}

fn huge_item_is_moved_copied_and_popped(
    gateways: &Gateways,
    connection: &mut Connection,
    other: &mut Connection,
) {
    let cluster = &gateways.cluster;
    let item = "x".repeat(5_000_000);
    assert_eq!(connection.call(&["LPUSH", "inbox", item.as_str()]), "1");
    assert!(other.run("RPOPLPUSH inbox working") == bulk(item.as_str()));
    let file = cluster.scratch().join("huge.anser").display().to_string();
    cluster.cli(&format!("backup {file} --keyspace db2")).exits(0);
    cluster.cli(&format!("restore {file} --keyspace db2 --into restored")).exits(0);
    let rows = cluster.cli("export restored").exits(0).text();
    connection.expect("DEL working", "1");
    cluster
        .anser_with_input(&["load", "-", "--timeout", "30s", "--keyspace", "db2"], rows.as_bytes())
        .exits(0);
    assert!(other.run("BRPOP working 30") == Reply::Array(vec![bulk("working"), bulk(item)]));
}

fn queue_grows_beyond_one_copy(connection: &mut Connection, other: &mut Connection) {
    other.send(&["BLPOP jobs 0"]);
    let pushes: Vec<String> = (0..LARGE).map(|number| format!("RPUSH jobs {}", element(number))).collect();
    // A debug build on a busy machine cannot write all of them within the timeout of one request.
    for reply in pushes.chunks(5).flat_map(|pushes| connection.pipeline(pushes)) {
        assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
    }
    assert_eq!(other.reply(), Reply::Array(vec![bulk("jobs"), bulk(element(0))]));
    assert_eq!(other.run("LINDEX jobs 99"), bulk(element(100)));
    let queued = Reply::Array((1..LARGE).map(|number| bulk(element(number))).collect());
    assert!(other.run("LRANGE jobs 0 -1") == queued);
    other.expect("LREM jobs 0 absent", "0");
    other.run("RENAME jobs renamed").is_error("ERR", "at most 4 MiB");
    exec(other, &["COPY jobs copy", "DEL jobs"]).is_error("EXECABORT", "at most 4 MiB");
    let drain = "redis.pcall('copy', KEYS[1], KEYS[2]) redis.call('del', KEYS[1])";
    other.call(&["EVAL", drain, "2", "jobs", "copy"]).is_error("ERR", "at most 4 MiB");
    other.expect("LLEN jobs", &(LARGE - 1).to_string());
}

fn cursors_return_every_element_once(connection: &mut Connection, other: &mut Connection) {
    for (add, scan, words) in [
        ("HSET users", "HSCAN users", 2),
        ("SADD tags", "SSCAN tags", 1),
        ("ZADD schedule", "ZSCAN schedule", 2),
    ] {
        let arguments: String = (0..MEMBERS).map(|number| format!(" {number}").repeat(words)).collect();
        connection.expect(&format!("{add}{arguments}"), &MEMBERS.to_string());
        let number = |reply: &Reply| match reply {
            Reply::Bulk(text) => String::from_utf8_lossy(text).parse::<usize>().unwrap(),
            other => panic!("{other:?}"),
        };
        let mut seen = Vec::new();
        let mut cursor = 0;
        for calls in 1..=5 {
            let Reply::Array(page) = other.run(&format!("{scan} {cursor} COUNT 1000")) else {
                panic!("no page")
            };
            let Reply::Array(elements) = &page[1] else { panic!("{page:?}") };
            seen.extend(elements.iter().map(number));
            cursor = number(&page[0]);
            assert_eq!(cursor == 0, calls == 5);
        }
        seen.sort_unstable();
        assert!(seen.into_iter().eq((0..MEMBERS * words).map(|index| index / words)));
    }
    other.expect("HSCAN users 0 COUNT 9999 MATCH 77", r#"["0", ["77", "77"]]"#);
    other.run("SSCAN users 0").is_error("WRONGTYPE", "");
}

fn scripts_stage_their_commands(connection: &mut Connection) {
    let pop_due = "local due = redis.call('zrangebyscore', KEYS[1], '-inf', ARGV[1], 'limit', 0, 1)
        if due[1] then redis.call('zrem', KEYS[1], due[1]) return due[1] end";
    for expected in [bulk("0"), bulk("1"), Reply::Nil] {
        assert_eq!(connection.call(&["EVAL", pop_due, "1", "schedule", "1"]), expected);
    }
    let many =
        "for i = 1, 100 do redis.call('hincrby', KEYS[1], 0, 1) end return redis.call('hget', KEYS[1], 0)";
    assert_eq!(connection.call(&["EVAL", many, "1", "users"]), bulk("100"));
    connection.expect("HGET users 0", r#""100""#);
    let stopped = "redis.call('lpop', 'jobs') redis.call('DBSIZE')";
    connection.call(&["EVAL", stopped, "0"]).is_error("ERR", "wrote nothing");
    connection.expect("LLEN jobs", &(LARGE - 1).to_string());
}

fn transactions_stage_their_commands(connection: &mut Connection, other: &mut Connection) {
    assert_eq!(connection.run("BLMOVE jobs active LEFT RIGHT 0"), bulk(element(1)));
    connection.expect("WATCH jobs tags", "OK");
    assert_eq!(other.run("LPOP jobs"), bulk(element(2)));
    assert_eq!(exec(connection, &["SADD tags new"]), "nil");
    connection.expect("WATCH jobs tags", "OK");
    assert_eq!(exec(connection, &["SADD tags new", "LPUSH jobs first", "SCARD tags"]), "[1, 218, 5001]");
    // Too many commands for one request.
    let sums = Reply::Array((2..302).map(Reply::Integer).collect());
    assert_eq!(exec(connection, &["HINCRBY users 1 1"; 300]), sums);
    other.expect_pipeline(&[("HGET users 1", r#""301""#), ("LINDEX jobs 0", r#""first""#)]);
}

#[test]
#[ignore = "takes many minutes: it rewrites gigabytes of pages"]
fn one_client_fills_a_sorted_set_with_two_million_members() {
    const PER_COMMAND: u64 = 1_000;
    let count: u64 = std::env::var("ANSER_SET_MEMBERS").map_or(2_000_000, |count| count.parse().unwrap());
    assert!(count.is_multiple_of(PER_COMMAND), "ANSER_SET_MEMBERS must be a multiple of {PER_COMMAND}");
    // Every command must meet the deadlines of production.
    let gateways = Gateways::start_as(Setup::default());
    let connection = &mut gateways.connect(0, LINEARIZABLE);
    let started = Instant::now();
    let mut slowest = Duration::ZERO;
    for first in (0..count).step_by(PER_COMMAND as usize) {
        let members: String =
            (first..first + PER_COMMAND).map(|number| format!(" {number} user:{number}")).collect();
        let sent = Instant::now();
        assert_eq!(
            connection.run(&format!("ZADD board{members}")),
            Reply::Integer(PER_COMMAND as i64),
            "at {first}"
        );
        slowest = slowest.max(sent.elapsed());
        if first.is_multiple_of(100_000) {
            eprintln!(
                "{first} members after {:.0?}; the slowest command took {slowest:.1?}",
                started.elapsed()
            );
        }
    }
    assert_eq!(connection.run("ZCARD board"), Reply::Integer(count as i64));
    let last = count - 1;
    connection.expect(&format!("ZRANK board user:{last}"), &last.to_string());
}
