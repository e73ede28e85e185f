//! Transactions are atomic at least per key, and `WATCH` detects every change of its key.

mod across_keys;
mod contention;
mod fallbacks;
mod large;

use super::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::Setup;

#[test]
fn transactions_are_atomic_per_key() {
    let gateways = Gateways::start();
    for database in [AVAILABLE, LINEARIZABLE] {
        let connection = &mut gateways.connect(0, database);
        let other = &mut gateways.connect(1, database);
        exec_returns_each_reply(connection);
        refused_command_aborts_the_transaction(connection);
        long_transaction_on_one_key_runs(connection);
        watch_detects_a_change(connection, other);
        concurrent_transactions_do_not_interleave(&gateways, database);
    }
    available_watch_allows_only_its_key(&mut gateways.connect(0, AVAILABLE));
}

#[test]
fn available_keyspace_refuses_conditional_commands_unless_configured() {
    let settings = &[("ANSER_REDIS_CONDITIONAL", "refuse"), ("ANSER_REDIS_FLUSH", "false")];
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
    let script = "EVAL return(redis.call('incr',KEYS[1])) 1 n";
    let conditional = ["SET k v NX", "LPOP list", "BLPOP list 0.01", "WATCH k", script];
    let mut available = gateways.connect(0, AVAILABLE);
    let mut linearizable = gateways.connect(0, LINEARIZABLE);
    for line in conditional {
        let replies = available.pipeline(&["SET k 1", line, "INCR k"]);
        replies[1].is_error("ERR", "best_effort");
        assert_eq!(replies[2], "2");
        assert!(!matches!(linearizable.run(line), Reply::Error(_)), "{line}");
    }
    available.expect("EVAL return(redis.call('get',KEYS[1])) 1 k", "\"2\"");
    exec(&mut available, &["INCR k", "SETNX other 1"]).is_error("EXECABORT", "");
    exec(&mut available, &["INCR k"; 257]).is_error("EXECABORT", "256");
    exec(&mut available, &["INCR k", "FLUSHDB"]).is_error("EXECABORT", "flush = true");
    available.expect("MGET k n", "[\"2\", nil]");
    assert_eq!(exec(&mut available, &["INCR m"; 256]), Reply::Array((1..=256).map(Reply::Integer).collect()));
}

/// Runs lines between `MULTI` and `EXEC`, and returns the reply of `EXEC`.
fn exec(connection: &mut Connection, lines: &[&str]) -> Reply {
    connection.pipeline(&[&["MULTI"], lines, &["EXEC"]].concat()).pop().unwrap()
}

fn exec_returns_each_reply(connection: &mut Connection) {
    connection.expect_pipeline(&[
        ("SET a 1", "OK"),
        ("MULTI", "OK"),
        ("INCR a", "QUEUED"),
        ("MULTI", "-ERR MULTI calls can not be nested"),
        ("EXEC", "[2]"),
        ("GET a", r#""2""#),
    ]);
    let lines = ["MSET a 5 b 6", "PING", "SET a 1 BAD", "INCR a", "MGET b a", "CLIENT GETNAME", "UNWATCH"];
    assert_eq!(exec(connection, &lines), r#"[OK, PONG, -ERR syntax error, 6, ["6", "6"], nil, OK]"#);
    let lines = ["RPUSH queue x", "BLPOP queue 0", "BLPOP queue 0"];
    assert_eq!(exec(connection, &lines), r#"[1, ["queue", "x"], nil]"#);
    assert_eq!(exec(connection, &["SET found 1", "KEYS f*", "DEL b"]), r#"[OK, ["found"], 1]"#);
    assert_eq!(exec(connection, &[]), "[]");
    connection.expect("EXEC", "-ERR EXEC without MULTI");
    connection.expect("DISCARD", "-ERR DISCARD without MULTI");
    assert_eq!(connection.pipeline(&["MULTI", "INCR a", "DISCARD", "GET a"])[3], "\"6\"");
}

fn refused_command_aborts_the_transaction(connection: &mut Connection) {
    let refused: [&[&str]; 7] = [
        &["NOSUCH"],
        &["GET"],
        &["BLPOP a b 0", "DBSIZE"],
        &["SELECT 1"],
        &["DBSIZE", "GET aborted"],
        &["SETRANGE aborted 20000000 x"],
        &["EVAL return(coroutine) 1 other"],
    ];
    for lines in refused {
        exec(connection, &[&["INCR aborted"], lines].concat()).is_error("EXECABORT", "");
    }
    connection.expect("EXISTS aborted", "0");
}

fn long_transaction_on_one_key_runs(connection: &mut Connection) {
    let lengths = (1..=600).map(Reply::Integer).collect();
    assert_eq!(exec(connection, &["RPUSH long x"; 600]), Reply::Array(lengths));
    connection.expect("LLEN long", "600");
}

fn watch_detects_a_change(connection: &mut Connection, other: &mut Connection) {
    for change in ["SET w 1", "INCR w", "EXPIRE w 100", "DEL w"] {
        connection.expect("WATCH w", "OK");
        other.run(change);
        connection.expect("WATCH w", "OK");
        assert_eq!(exec(connection, &["SET w lost"]), "nil", "{change}");
    }
    connection.expect("WATCH w", "OK");
    assert_eq!(exec(connection, &["INCR w"]), "[1]");
    connection.pipeline(&["WATCH w", "INCR w"]);
    assert_eq!(exec(connection, &["PING"]), "nil");
    connection.pipeline(&["WATCH w", "INCR w", "UNWATCH"]);
    assert_eq!(exec(connection, &["INCR w"]), "[4]");
}

fn available_watch_allows_only_its_key(connection: &mut Connection) {
    let attempts: [&[&str]; 4] =
        [&["WATCH w"], &["WATCH only w"], &["WATCH only", "WATCH w"], &["WATCH only", "SELECT 1"]];
    for lines in attempts {
        let replies = connection.pipeline(&[lines, &["MULTI", "SET only 1", "EXEC"]].concat());
        replies
            .last()
            .unwrap()
            .is_error("EXECABORT", if lines == ["WATCH w"] { "linearizable" } else { "WATCH" });
        connection.expect("EXISTS only", "0");
    }
    connection.run("WATCH only w").is_error("ERR", "--mode linearizable");
    assert_eq!(exec(connection, &["DEL unrelated"]), "[0]");
}

fn concurrent_transactions_do_not_interleave(gateways: &Gateways, database: u32) {
    std::thread::scope(|scope| {
        for node in 0..3 {
            let mut connection = gateways.connect(node, database);
            scope.spawn(move || {
                for _ in 0..20 {
                    assert_eq!(exec(&mut connection, &["INCR pair", "PING", "DECR pair"]), "[1, PONG, 0]");
                }
            });
        }
    });
}
