//! The gateway's reports to its operator: refusals, large collections and `INFO`.

use super::Connection;
use anser_testkit::{SOON, TestCluster, TestNode, wait_for};

#[test]
fn operator_learns_of_errors_that_clients_swallow() {
    let cluster = TestCluster::start_with(&["--nodes", "1", "--linearizable", "db2"]);
    let node = &cluster.nodes[0];
    refusals_are_counted_logged_and_shown(node);
    large_collection_is_reported_before_it_is_full(node);
    info_follows_the_traffic(node);
    tools_see_the_sizes_of_keys_and_databases(node);
}

fn refusals_are_counted_logged_and_shown(node: &TestNode) {
    let refusals = |reason| node.metric("anser_redis_refusals_total", &[("reason", reason)]);
    let mut redis = Connection::open(node.quic);
    redis.pipeline(&["SET k v", "LPOP k", "INCR k", "GET"]);
    redis.call(&["EVAL", "return redis.error_reply('ERR rate limit exceeded; retry later')", "0"]);
    assert_eq!(node.metric("anser_redis_refusals_total", &[]), 0.0, "Redis has these errors too");
    redis.pipeline(&["AUHT\u{1b}[2J hunter2", "GEOADD s 1 2 a", "EVAL redis.pcall('GEOPOS','s') 0"]);
    redis.pipeline(&["MULTI", "EVAL redis.call('DBSIZE') 0", "EXEC"]);
    assert_eq!(refusals("unsupported"), 4.0);
    redis.pipeline(&["RENAME k other", "EVAL redis.call('GET','other') 1 k", "SLOWLOG LEN"]);
    assert_eq!([refusals("not_linearizable"), refusals("probe")], [2.0, 1.0]);
    redis.expect_pipeline(&[("SELECT 2", "OK"), ("SET k v", "OK"), ("RENAME k other", "OK")]);

    let log = node.log();
    assert_eq!(log.matches("refused a Redis command").count(), 2, "{log}");
    assert!(
        log.contains("--mode linearizable") && !log.contains("hunter2") && !log.contains('\u{1b}'),
        "{log}"
    );
    let state = node.page("/console/state");
    let shown: Vec<_> = state["refusals"].as_array().unwrap().iter().map(|row| &row["reason"]).collect();
    assert_eq!(shown, ["unsupported", "not_linearizable"]);
}

fn large_collection_is_reported_before_it_is_full(node: &TestNode) {
    let warnings = || node.metric("anser_collection_warnings_total", &[]);
    let mut redis = Connection::open(node.quic);
    let push = ["RPUSH", "backlog", &"x".repeat(400_000)];
    assert_eq!(redis.call(&push), "1");
    assert_eq!(warnings(), 0.0);
    assert_eq!(redis.call(&push), "2");
    wait_for("the log names the key", SOON, || node.log().contains("key=\"backlog\""));
    assert_eq!(warnings(), 1.0);
    redis.call(&push).is_error("ERR", "would exceed");
    assert_eq!(node.metric("anser_redis_refusals_total", &[("reason", "limit")]), 1.0);
}

fn info_follows_the_traffic(node: &TestNode) {
    let mut redis = Connection::open(node.quic);
    let mut field = |name: &str| -> u64 {
        let info = redis.run("INFO").to_string();
        info.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
    };
    assert_eq!(field("total_commands_processed:") as f64, node.metric("anser_redis_commands_total", &[]));
    assert_eq!(field("total_error_replies:") as f64, node.metric("anser_redis_errors_total", &[]));
    assert_eq!(field("errorstat_WRONGTYPE:count="), 1);
    let received = field("total_net_input_bytes:");
    assert_eq!(field("total_net_input_bytes:") - received, "*1\r\n$4\r\nINFO\r\n".len() as u64);
    let mut worker = Connection::open(node.quic);
    worker.send(&["BLPOP jobs 0"]);
    wait_for("a client is blocked", SOON, || field("blocked_clients:") == 1);
    drop(worker);
    wait_for("no client is blocked", SOON, || field("blocked_clients:") == 0);
}

fn tools_see_the_sizes_of_keys_and_databases(node: &TestNode) {
    let mut redis = Connection::open(node.quic);
    for database in [0, 2] {
        redis.expect(&format!("SELECT {database}"), "OK");
        redis.expect(&format!("HSET sized f {}", "x".repeat(40_000)), "1");
        redis.expect("MEMORY USAGE sized", "40018");
        assert_eq!(
            redis.call(&["EVAL", "return redis.call('MEMORY', 'USAGE', KEYS[1])", "1", "sized"]),
            "40018"
        );
    }
    let line = format!("db2:keys={},", redis.run("DBSIZE"));
    wait_for("the keys are counted", SOON, || redis.run("INFO keyspace").to_string().contains(&line));
}
