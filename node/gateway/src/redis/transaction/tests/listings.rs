//! `KEYS` and `SCAN` in scripts.
//!
//! I-274: an evaluation that has lacked a listing has no effect. Its call scans while it holds no lock, and a
//! listing shows the call's own writes.

use super::{Client, Setup, eval, is_error, request};
use anser_proto::client::ClientRequest;
use anser_resp::Frame;
use bytes::Bytes;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

fn names(line: &str) -> Frame {
    Frame::Array(request(line).into_iter().map(Frame::Bulk).collect())
}

/// The prefix of each scan so far.
fn scanned_prefixes(client: &Client<'_>) -> Vec<Bytes> {
    let prefix = |sent: ClientRequest| match sent {
        ClientRequest::Scan(scan) if scan.keys.partition.0 == 0 => Some(scan.keys.prefix.clone()),
        _ => None,
    };
    client.fake.batches.take().concat().into_iter().filter_map(prefix).collect()
}

#[test]
fn listing_shows_the_writes_of_its_call_which_take_effect_once() {
    for setup in [Setup::real(true), Setup::per_key(true)] {
        setup.run(async |client| {
            client.run("MSET a:kept 1 a:deleted 1 other 1").await;
            let source = "redis.call('INCR', 'a:runs') redis.call('DEL', 'a:deleted')
                redis.call('PUBLISH', 'news', 'once')
                return {redis.call('KEYS', 'a:*'), redis.call('SCAN', 0, 'COUNT', 1, 'TYPE', 'string')}";
            let reply = client.exec([request("SADD a:set x"), eval(source, "0")]).await;
            let page = Frame::Array(vec![Frame::bulk("0"), names("a:kept a:runs other")]);
            let listed = Frame::Array(vec![names("a:kept a:runs a:set"), page]);
            assert_eq!(reply, Frame::Array(vec![Frame::Integer(1), listed]));
            assert_eq!(client.run("GET a:runs").await, Frame::bulk("1"));
            assert_eq!(client.fake.published.take(), ["once"]);
        });
    }
}

#[test]
fn one_scan_serves_many_patterns_and_none_from_a_wrong_guess() {
    Setup::real(true).run(async |client| {
        client.run("MSET prefix acks: acks:7.a 1 acks:99.b 1 acks:live 1").await;
        let source = "local prefix, count = redis.call('GET', 'prefix') or '', 0
            for worker = 1, 100 do count = count + #redis.call('KEYS', prefix .. worker .. '.*') end
            return count";
        assert_eq!(client.call(eval(source, "0")).await, Frame::Integer(2));
        assert_eq!(scanned_prefixes(client), ["acks:"]);
    });
}

#[test]
fn script_that_cannot_get_its_listings_writes_nothing() {
    for (is_linearizable, error) in
        [(true, "ERR the script needs more than 16 scans"), (false, "ERR a script that lists keys")]
    {
        Setup::real(is_linearizable).run(async |client| {
            let source = "redis.call('INCR', KEYS[1]) redis.pcall('KEYS', math.random() .. '*')";
            let reply = client.call(eval(source, "1 a")).await;
            assert!(is_error(&reply, error), "{reply:?}");
            assert_eq!(client.run("GET a").await, Frame::Null);
        });
    }
}

#[test]
fn script_fails_if_its_client_leaves_after_its_scan() {
    Setup::real(true).run(async |client| {
        client.fake.delay.set(Duration::from_millis(100));
        let lines = b"EVAL \"redis.call('KEYS', '*') redis.call('INCR', 'a')\" 1 a\r\nPING\r\nPING\r\n";
        client.stream.write_all(lines).await.unwrap();
        let is_scan = |sent: &ClientRequest| matches!(sent, ClientRequest::Scan(_));
        // The first request after the scan belongs to the second batch.
        loop {
            let sent = client.fake.batches.borrow().concat();
            if sent.iter().any(is_scan) && !sent.last().is_some_and(is_scan) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        client.stream.shutdown().await.unwrap();
        let reply = client.read().await;
        assert!(reply.is_error() && !is_error(&reply, "UNKNOWN"), "{reply:?}");
    });
}
