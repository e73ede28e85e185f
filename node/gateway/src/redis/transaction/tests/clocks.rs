//! Scripts and blocks whose replicas have another time than the gateway, on each way to commit.

use super::{Setup, eval, request};
use crate::store::fake::WALL_MS;
use anser_resp::Frame;

/// The difference between the clocks.
const SKEW_MS: u64 = 100;

/// A linearizable keyspace with batches, and an available one with revisions.
fn setups(replica_ms: u64) -> [Setup; 2] {
    let linearizable = Setup { replica_ms, ..Setup::real(true) };
    let available = Setup { replica_ms, ..Setup::real(false) };
    [linearizable, available]
}

#[test]
fn script_commits_its_expiry_time_at_a_later_replica() {
    for setup in setups(WALL_MS + SKEW_MS) {
        setup.run(async |client| {
            let count = "redis.call('INCR', KEYS[1])
                redis.call('PEXPIREAT', KEYS[1], redis.call('TIME')[1] * 1000 + 25)
                return redis.call('INCR', KEYS[1])";
            assert_eq!(client.call(eval(count, "1 hits")).await, Frame::Integer(2));
            assert_eq!(client.run("PTTL hits").await, Frame::Integer(-2), "{setup:?}");

            let lease = "redis.call('SET', KEYS[1], 1, 'PX', 5000) return redis.call('PEXPIRETIME', KEYS[1])";
            let evaluated = client.call(eval(lease, "1 lease")).await;
            assert_eq!(client.run("PEXPIRETIME lease").await, evaluated, "{setup:?}");
        });
    }
}

#[test]
fn block_keeps_a_renamed_value_whose_first_expiry_time_has_passed_at_the_replica() {
    Setup { replica_ms: WALL_MS + SKEW_MS, ..Setup::real(true) }.run(async |client| {
        let set = format!("SET a 1 PXAT {}", WALL_MS + 25);
        let lines = [&set, "RENAME a b", "COPY b c", "PERSIST b", "INCR c"];
        assert!(!client.exec(lines.map(request)).await.is_error());
        let values = Frame::Array(vec![Frame::Null, Frame::bulk("1"), Frame::Null]);
        assert_eq!(client.run("MGET a b c").await, values);
    });
}

#[test]
fn value_that_a_script_has_seen_as_expired_does_not_return() {
    for setup in setups(WALL_MS - SKEW_MS) {
        setup.run(async |client| {
            client.run(&format!("SET old 7 PXAT {}", WALL_MS - 25)).await;
            let seen = client.call(eval("return redis.call('GET', KEYS[1])", "1 old")).await;
            assert_eq!(client.run("GET old").await, seen, "{setup:?}");
        });
    }
}
