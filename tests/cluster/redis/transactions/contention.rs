//! Many clients of all nodes on the same keys: their scripts, moves and blocks are combined, and none fails.

use super::exec;
use crate::redis::{Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::Setup;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const CLIENTS: usize = 64;
const CALLS: usize = 10;

/// Runs each client's calls on its own thread. Returns the distinct replies, none of which may be an error.
fn distinct_replies(gateways: &Gateways, call: impl Fn(usize, &mut Connection) -> Reply + Sync) -> usize {
    let call = &call;
    let replies: BTreeSet<String> = std::thread::scope(|scope| {
        let start = |client| {
            let mut connection = gateways.connect(client % 3, LINEARIZABLE);
            scope.spawn(move || Vec::from_iter((0..CALLS).map(|_| call(client, &mut connection))))
        };
        let threads = Vec::from_iter((0..CLIENTS).map(start));
        let replies = threads.into_iter().flat_map(|thread| thread.join().unwrap());
        replies
            .inspect(|reply| assert!(!matches!(reply, Reply::Error(_)), "{reply:?}"))
            .map(|it| format!("{it:?}"))
            .collect()
    });
    replies.len()
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn scripts_and_moves_of_64_clients_on_one_key_all_succeed_once() {
    let gateways = Gateways::start_as(Setup { alone: true, ..Setup::default() });
    let limiter = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n";
    let counts =
        distinct_replies(&gateways, |_, connection| connection.call(&["EVAL", limiter, "1", "rate"]));
    assert_eq!(counts, CLIENTS * CALLS);

    // The queue is large enough to be paged.
    let connection = &mut gateways.connect(0, LINEARIZABLE);
    let jobs: String = (0..CLIENTS * CALLS).map(|job| format!(" {job:0200}")).collect();
    connection.expect(&format!("RPUSH jobs{jobs}"), "640");
    let fetch = |client, connection: &mut Connection| {
        connection.run(&format!("BLMOVE jobs worker{client} LEFT RIGHT 5"))
    };
    assert_eq!(distinct_replies(&gateways, fetch), CLIENTS * CALLS);
    connection.expect("EXISTS jobs", "0");
    (0..CLIENTS).for_each(|client| connection.expect(&format!("LLEN worker{client}"), "10"));
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn blocks_of_64_clients_on_the_same_keys_all_succeed_as_transactions() {
    let gateways = Gateways::start_as(Setup { alone: true, ..Setup::default() });
    let total = CLIENTS * CALLS;
    let count_twice = |_, connection: &mut Connection| {
        let reply = exec(connection, &["INCR left", "INCR right"]);
        assert!(matches!(&reply, Reply::Array(counts) if counts[0] == counts[1]), "{reply:?}");
        reply
    };
    assert_eq!(distinct_replies(&gateways, count_twice), total);

    // Like a job queue, each block has a key of its own and two that all others use.
    let jobs = AtomicUsize::new(0);
    let enqueue = |_, connection: &mut Connection| {
        let job = jobs.fetch_add(1, Relaxed);
        let lines =
            [&format!("HSET job:{job} state queued"), "SADD queues mail", &format!("RPUSH queue {job}")];
        exec(connection, &lines)
    };
    assert_eq!(distinct_replies(&gateways, enqueue), total);

    // No key is common to all blocks. Each uses two of eight accounts, and every account equally often.
    let blocks = AtomicUsize::new(0);
    distinct_replies(&gateways, |_, connection| {
        let number = blocks.fetch_add(1, Relaxed);
        let from = number % 8;
        let to = (from + 1 + number / 8 % 7) % 8;
        exec(connection, &[&format!("INCR account{from}"), &format!("INCR account{to}")])
    });
    let connection = &mut gateways.connect(0, LINEARIZABLE);
    (0..8).for_each(|account| {
        connection.expect(&format!("GET account{account}"), &format!("\"{}\"", total / 4))
    });

    for node in &gateways.cluster.nodes {
        assert_eq!(node.metric("anser_redis_multi_fallbacks_total", &[]), 0.0);
    }
}
