//! Scripts are atomic on their key, and an endless one delays no other client.

use super::{AVAILABLE, Connection, Gateways, LINEARIZABLE, Reply};
use std::time::{Duration, Instant};

/// Loses updates unless it is atomic.
const INCREMENT: &str =
    "local n = (redis.call('GET', KEYS[1]) or 0) + 1; redis.call('SET', KEYS[1], n); return n";
/// The start of a script that runs until the time `soon` has passed. Its own time stands still meanwhile.
const SLOW_START: &str = "local call, key = redis.call, KEYS[1]
    local time = call('TIME')
    local soon = string.format('%.0f', time[1] * 1000 + math.floor(time[2] / 1000) + 1)
    for _ = 1, 1000000 do end";
/// Most rounds of a check that a busy machine can disturb.
const ROUNDS_MAX: usize = 5;

#[test]
fn scripts_are_atomic_and_an_endless_one_delays_no_other_client() {
    let gateways = Gateways::start();
    cache_holds_scripts_until_flush(&mut gateways.connect(0, AVAILABLE));
    scripts_see_the_server_and_their_grant(&gateways);
    for database in [AVAILABLE, LINEARIZABLE] {
        let connection = &mut gateways.connect(0, database);
        scripts_keep_their_place_in_pipelines_and_transactions(connection);
        refused_script_writes_nothing(connection, database);
        concurrent_scripts_lose_no_update(&gateways, database);
    }
    // A busy machine may stall one round, but a blocked gateway stalls all.
    assert!((0..ROUNDS_MAX).any(|_| is_responsive_during_an_endless_script(&gateways)));
}

#[test]
fn expiry_time_that_passes_before_the_commit_is_neither_lost_nor_applied_early() {
    let gateways = Gateways::start();
    for database in [AVAILABLE, LINEARIZABLE] {
        let connection = &mut gateways.connect(0, database);
        let mut eval = |key, commands: &str| {
            let script = format!("{SLOW_START} {commands}");
            connection.call(&["EVAL", &script, "1", key])
        };
        let count = "call('INCR', key); call('PEXPIREAT', key, soon); return call('INCR', key)";
        assert_eq!(eval("counter", count), "2");
        let keep = "call('RPUSH', key, 'job'); call('PEXPIREAT', key, soon); return call('PERSIST', key)";
        assert_eq!(eval("kept", keep), "1");
        let lease_end = eval("lease", "call('SET', key, 1, 'PX', 600000); return call('PEXPIRETIME', key)");

        assert_ne!(connection.run("PTTL counter"), Reply::Integer(-1));
        connection.expect_pipeline(&[("LLEN kept", "1"), ("PTTL kept", "-1")]);
        assert_eq!(connection.run("PEXPIRETIME lease"), lease_end);
    }
}

fn load(connection: &mut Connection, script: &str) -> String {
    connection.call(&["SCRIPT", "LOAD", script]).to_string().replace('"', "")
}

fn cache_holds_scripts_until_flush(connection: &mut Connection) {
    let sha = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    connection.run(&format!("EVALSHA {sha} 0")).is_error("NOSCRIPT", "");
    assert_eq!(connection.call(&["EVAL", "return 1", "0"]), "1");
    assert_eq!(load(connection, "return 1"), sha);
    let run = format!("EVALSHA {sha} 0");
    let exists = format!("SCRIPT EXISTS {sha} other");
    connection.expect_pipeline(&[
        (&run, "1"),
        (&exists, "[1, 0]"),
        ("SCRIPT FLUSH", "OK"),
        (&exists, "[0, 0]"),
    ]);
    connection.call(&["SCRIPT", "LOAD", "return ("]).is_error("ERR", "compil");
}

fn scripts_see_the_server_and_their_grant(gateways: &Gateways) {
    let mut connection = gateways.connect(1, AVAILABLE);
    let port = "return tonumber(redis.call('INFO', 'server'):match('tcp_port:(%d+)'))";
    assert_eq!(connection.call(&["EVAL", port, "0"]), Reply::Integer(gateways.address(1).port().into()));
    assert_eq!(connection.call(&["EVAL", "return redis.acl_check_cmd('SET', 'k', 1)", "0"]), "1");
}

fn scripts_keep_their_place_in_pipelines_and_transactions(connection: &mut Connection) {
    let script = format!("EVALSHA {} 1 n", load(connection, INCREMENT));
    connection.expect_pipeline(&[
        ("SET n 1", "OK"),
        (&script, "2"),
        ("INCR n", "3"),
        (&script, "4"),
        ("GET n", r#""4""#),
    ]);
    let lines = ["MULTI", "INCR n", &script, "INCR m", "EVAL return(7) 0", &script, "EXPIRE n 99", "EXEC"];
    assert_eq!(connection.pipeline(&lines)[7], "[5, 6, 1, 7, 7, 1]");
    assert_eq!(connection.pipeline(&["WATCH n", "INCR n", "MULTI", &script, "EXEC"])[4], "nil");
    assert_eq!(connection.pipeline(&["WATCH n", "MULTI", &script, "EXEC"])[3], "[9]");
    assert!(matches!(connection.pipeline(&["MULTI", "EVALSHA 0 1 n", "INCR n", "EXEC"]).remove(3),
        Reply::Array(replies) if replies[0].to_string().starts_with("-NOSCRIPT") && replies[1] == "10"));

    // The member that the script saw is the one that is removed.
    connection.expect("SADD set a b c d e f g h", "8");
    let popped = connection.run("EVAL return(redis.call('SPOP',KEYS[1])) 1 set").to_string().replace('"', "");
    assert_eq!(connection.pipeline(&[&format!("SISMEMBER set {popped}"), "SCARD set"]), ["0", "7"]);
}

fn refused_script_writes_nothing(connection: &mut Connection, database: u32) {
    let two_keys = "redis.call('SET', KEYS[1], 1); redis.call('SET', KEYS[2], 1)";
    let script = if database == AVAILABLE { two_keys } else { &format!("{two_keys}; redis.call('DBSIZE')") };
    connection.call(&["EVAL", script, "2", "x", "y"]).is_error("ERR", "key");
    connection.call(&["EVAL_RO", INCREMENT, "1", "x"]).is_error("ERR", "");
    connection.expect("EXISTS x y", "0");
}

/// In an available keyspace, scripts are exclusive only while their key keeps its executor. A node that is
/// slow to answer a probe causes a failover, so only such a round is repeated.
fn concurrent_scripts_lose_no_update(gateways: &Gateways, database: u32) {
    let nodes = &gateways.cluster.nodes;
    let mut failovers = 0.0;
    for round in 0..ROUNDS_MAX {
        let sums = increment_concurrently(gateways, database, &format!("shared{round}"));
        if sums.iter().copied().eq(1..=40) {
            return;
        }
        let before = failovers;
        failovers = nodes.iter().map(|node| node.metric("anser_update_failovers_total", &[])).sum();
        assert!(database == AVAILABLE && failovers > before, "database {database}: {sums:?}");
    }
    panic!("every round lost an update");
}

/// Returns the sorted results of 40 increments through all nodes.
fn increment_concurrently(gateways: &Gateways, database: u32, key: &str) -> Vec<i64> {
    let increment = |node| {
        let mut connection = gateways.connect(node, database);
        let mut sums = Vec::new();
        while sums.len() < 10 {
            match connection.call(&["EVAL", INCREMENT, "1", key]) {
                Reply::Integer(sum) => sums.push(sum),
                other => other.is_error("TRYAGAIN", ""),
            }
        }
        sums
    };
    let mut sums: Vec<i64> = std::thread::scope(|scope| {
        let threads = [0, 0, 1, 2].map(|node| scope.spawn(move || increment(node)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    sums.sort_unstable();
    sums
}

fn is_responsive_during_an_endless_script(gateways: &Gateways) -> bool {
    let mut looping = gateways.connect(0, AVAILABLE);
    let mut other = gateways.connect(0, AVAILABLE);
    let endless = "redis.call('SET', KEYS[1], 1); while true do end";
    let mut longest_wait = Duration::ZERO;
    let started = Instant::now();
    let reply = std::thread::scope(|scope| {
        let script = scope.spawn(|| looping.call(&["EVAL", endless, "1", "endless"]));
        while !script.is_finished() {
            let sent = Instant::now();
            other.expect("GET endless", "nil");
            other.expect("EVAL return(redis.call('EXISTS',KEYS[1])) 1 unrelated", "0");
            longest_wait = longest_wait.max(sent.elapsed());
        }
        script.join().unwrap()
    });
    let took = started.elapsed();
    println!("another client waited for up to {longest_wait:?} of {took:?}");
    looping.expect("EXISTS endless", "0");
    // On a busy machine, the call can run out of time before the script has used up its CPU time.
    if matches!(&reply, Reply::Error(error) if error.starts_with("TRYAGAIN")) {
        return false;
    }
    reply.is_error("ERR", "wrote nothing");
    longest_wait < took / 2
}
