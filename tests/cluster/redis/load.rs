//! `anser load redis://`, with the gateway as the source. `tests/redis/load.py` uses Redis and Valkey.

use super::security::{password, start};
use super::{AVAILABLE, Gateways, LINEARIZABLE, PATIENT};
use anser_testkit::Setup;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

#[test]
fn every_type_is_copied_and_a_difference_is_found_and_repaired() {
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], ..PATIENT });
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
    mirror_deletes_only_old_keys_that_the_source_lacks(&gateways);
    lost_connection_restarts_the_scan(&gateways);
}

/// Forwards a connection in the background, and ends it after this many bytes of replies.
fn forward(client: TcpStream, server: SocketAddr, reply_bytes_max: u64) {
    let server = TcpStream::connect(server).unwrap();
    let mut requests = client.try_clone().unwrap();
    let mut upstream = server.try_clone().unwrap();
    thread::spawn(move || io::copy(&mut requests, &mut upstream).and(upstream.shutdown(Shutdown::Both)));
    thread::spawn(move || {
        io::copy(&mut server.take(reply_bytes_max), &mut &client).and(client.shutdown(Shutdown::Both))
    });
}

fn mirror_deletes_only_old_keys_that_the_source_lacks(gateways: &Gateways) {
    let cli = |line: String| gateways.cluster.cli(&line);
    cli("keyspace create db7 --mode linearizable".to_owned()).exits(0);
    cli("keyspace create newest --conflicts last_write_wins".to_owned()).exits(0);
    let source = gateways.url(0, LINEARIZABLE);
    for keyspace in ["default", "all", "newest"] {
        let keys = || cli(format!("scan {keyspace}")).exits(0).text();
        let mirror =
            |url: &str, words: &str| cli(format!("load {url} --keyspace {keyspace} --mirror {words}"));
        cli(format!("put {keyspace}/old-string 1")).exits(0);
        cli(format!("set add {keyspace}/old-set a")).exits(0);
        cli(format!("counter add {keyspace}/old-counter 1")).exits(0);
        let before = keys();
        mirror(&source, "--verify").exits(5).reports(&["\"old-set\": the source does not have this key"]);
        mirror(&gateways.url(0, 7), "--json").exits(2).reports(&["the source is empty", "deleted nothing"]);
        assert_eq!(keys(), before);

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}/{LINEARIZABLE}", listener.local_addr().unwrap());
        let output = thread::scope(|scope| {
            let running = scope.spawn(|| mirror(&url, "--json"));
            let (client, _) = listener.accept().unwrap();
            cli(format!("put {keyspace}/new-string 1")).exits(0);
            cli(format!("set add {keyspace}/new-set a")).exits(0);
            forward(client, gateways.address(0), u64::MAX);
            running.join().unwrap()
        });
        assert_eq!(output.exits(0).reports(&["not deleted: \"new-set\""]).json()["kept"], 2);
        assert!(!keys().contains("old-") && keys().matches("new-").count() == 2, "{}", keys());
        assert_eq!(mirror(&source, "--json").exits(0).json()["deleted"], 2);
        mirror(&source, "--verify").exits(0);
    }
    cli("load rows.jsonl --mirror".to_owned()).refused(2, &["applies only to redis://"]);
}

/// The gateway has no `run_id`, so a cursor cannot be trusted on a new connection.
fn lost_connection_restarts_the_scan(gateways: &Gateways) {
    let mut source = gateways.connect(0, LINEARIZABLE);
    for number in 0..10 {
        source.call(&["SET", &format!("long{number}"), &"x".repeat(10_000)]);
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}/{LINEARIZABLE}", listener.local_addr().unwrap());
    let gateway = gateways.address(0);
    thread::spawn(move || {
        for reply_bytes_max in [50_000, u64::MAX] {
            forward(listener.accept().unwrap().0, gateway, reply_bytes_max);
        }
    });
    let load = |url: &str, words: &str| gateways.cluster.cli(&format!("load {url} --keyspace db7 {words}"));
    let report = load(&url, "--json").exits(0).reports(&["connecting again", "scan starts again"]).json();
    assert_eq!(report["loaded"], 16);
    load(&gateways.url(0, LINEARIZABLE), "--verify --mirror").exits(0);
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
    thread::spawn(move || {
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
