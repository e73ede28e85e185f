//! Many clients of all nodes on one key: their scripts and moves are combined, and none fails.

use crate::redis::{Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::Setup;
use std::collections::BTreeSet;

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
