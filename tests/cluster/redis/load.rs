//! `anser load redis://`, with the gateway as the source. `tests/redis/load.py` uses Redis and Valkey.

use super::security::{password, start};
use super::{AVAILABLE, Gateways, LINEARIZABLE};
use anser_testkit::Setup;
use std::io::{Read, Write};
use std::net::TcpListener;

#[test]
fn every_type_is_copied_and_a_difference_is_found_and_repaired() {
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], ..Setup::default() });
    let mut source = gateways.connect(0, LINEARIZABLE);
    source.pipeline(&["SET n 5", "HSET h f v", "SADD s a", "ZADD z -inf a 0.1 b", "RPUSH l b a b"]);
    source.pipeline(&["PEXPIREAT n 4000000000001", "PEXPIREAT h 4000000000002"]);
    assert_eq!(source.call(&[&b"SET"[..], b"\xff\0\x1b", b""]), "OK");
    for letter in ["a", "b", "c"] {
        source.call(&["RPUSH", "large", &letter.repeat(400_000)]);
    }
    let load = |words: &str| gateways.cluster.cli(&format!("load {} {words}", gateways.url(0, LINEARIZABLE)));
    let first = load("--json").exits(2).reports(&["not copied: \"large\"", "linearizable"]).json();
    assert_eq!((&first["loaded"], &first["failed"]), (&6.into(), &1.into()));
    gateways.cluster.cli("keyspace create all --mode linearizable").exits(0);
    for words in ["--keyspace all", "--keyspace all", "--keyspace all --verify"] {
        assert!(load(words).exits(0).text().contains(" 7 keys"));
    }

    source.expect("DEL large", "1");
    let mut copy = gateways.connect(0, AVAILABLE);
    copy.pipeline(&["INCR n", "PERSIST h", "RPUSH l c", "SET s text", "SET extra 1"]);
    copy.call(&[&b"SET"[..], b"\xff\0\x1b", b"changed"]);
    load("--verify").exits(5).reports(&["5 of 6 keys", r#""\xff\x00\x1b""#, "1 more keys"]);
    load("--json").exits(0);
    load("--verify").exits(0);
    let values = ["GET n", "HGETALL h", "SMEMBERS s", "ZRANGE z 0 -1 WITHSCORES", "LRANGE l 0 -1"];
    for read in values.into_iter().chain(["PEXPIRETIME n", "PEXPIRETIME h", "PTTL l"]) {
        assert_eq!(copy.run(read), source.run(read), "{read}");
    }
}

#[test]
fn password_is_used_and_appears_in_no_message() {
    const SECRET: &str = "correct/horse#battery";
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("passwords");
    password(&file, "add app --stdin", SECRET).exits(0);
    let cluster = start(&[("ANSER_REDIS_PASSWORD_FILE", file.to_str().unwrap())]);
    let gateway = cluster.nodes[0].quic;
    let listeners = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let [silent, echoing] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
    let [_never_accepts, listener] = listeners;
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        write!(stream, "-ERR unknown command 'AUTH', with args beginning with: '{SECRET}'\r\n").unwrap();
        stream.read_to_end(&mut Vec::new())
    });
    for (line, status, expected) in [
        (format!("load redis://app:{SECRET}@{gateway}/1"), 0, ""),
        (format!("load redis://{gateway}"), 6, "requires a password"),
        (format!("load redis://other:{SECRET}@{gateway}"), 6, "refused the user name"),
        (format!("load redis://:{SECRET}@{echoing}"), 6, "refused the user name"),
        (format!("load redis://:{SECRET}@{silent} --timeout 1s"), 7, "did not answer"),
        (format!("load redis:/:{SECRET}@{gateway}"), 2, "expected redis://"),
        (format!("load file redis://:{SECRET}@{gateway}"), 2, "unexpected argument"),
        (format!("restore redis://:{SECRET}@{gateway}"), 2, "redis://***"),
        (format!("load file redis://{gateway}?password={SECRET}"), 2, "unexpected argument"),
    ] {
        let output = cluster.cli(&line).exits(status).reports(&[expected]);
        assert!(!output.err.contains("horse") && !output.text().contains("horse"), "{}", output.err);
    }
}
