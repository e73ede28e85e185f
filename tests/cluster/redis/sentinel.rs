//! Sentinel's discovery, and what its clients see when a node dies or loses its quorum.
//!
//! `tests/redis/sentinel.py` runs real client libraries.

use super::{Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::{SOON, Setup, free_port, http_get, wait_for};
use std::net::{SocketAddr, TcpStream};

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME jobs";

fn address_of(gateways: &Gateways, node: usize) -> String {
    format!(r#"["127.0.0.1", "{}"]"#, gateways.address(node).port())
}

fn open(gateways: &Gateways, node: usize) -> Connection {
    Connection::open(gateways.address(node))
}

fn sentinel_port(gateways: &Gateways, node: usize) -> SocketAddr {
    gateways.cluster.table["nodes"][node]["sentinel"]
        .as_str()
        .expect("a Sentinel port")
        .parse()
        .expect("an address")
}

fn open_sentinel_port(gateways: &Gateways, node: usize) -> Connection {
    let address = sentinel_port(gateways, node);
    wait_for("the Sentinel port opens", SOON, || TcpStream::connect(address).is_ok());
    Connection::open(address)
}

/// Connects as redis-py does: it asks a Sentinel, and leaves no mark on the connection that follows.
fn referred(gateways: &Gateways, first_command: &str) -> Connection {
    open(gateways, 0).expect(ADDRESS, &address_of(gateways, 0));
    let mut connection = gateways.connect(0, LINEARIZABLE);
    assert!(!matches!(connection.run(first_command), Reply::Error(_)));
    connection
}

#[test]
fn clients_of_sentinel_are_sent_away_from_a_failed_node() {
    let settings = &[("ANSER_REDIS_SENTINEL_NAME", "jobs")];
    let port: &str = free_port(6).to_string().leak();
    let words = vec!["--no-restart", "--sentinel-port", port].leak();
    let gateways = Gateways::start_as(Setup { words, settings, ..Setup::default() });
    node_without_a_quorum_closes_only_their_connections(&gateways);
    each_gateway_names_itself(&gateways);
    sentinel_port_names_the_redis_port_and_other_sentinel_ports(&gateways);
    application_keeps_the_names_that_are_not_reserved(&gateways);
    loss_of_a_peer_is_announced(&gateways);
}

fn node_without_a_quorum_closes_only_their_connections(gateways: &Gateways) {
    let nodes = &gateways.cluster.nodes;
    let status = |path| http_get(nodes[0].http, path).expect("a response").0;
    assert_eq!(status("/ready?quorum"), 200);
    assert_eq!(status("/ready?levels"), 200);
    let mut idle = referred(gateways, "GET k");
    let mut subscriber = referred(gateways, "SUBSCRIBE news");
    let mut worker = referred(gateways, "GET k");
    let mut checked = open(gateways, 0);
    checked.expect("ROLE", r#"["master", 0, []]"#);
    let mut direct = gateways.connect(0, LINEARIZABLE);
    direct.expect("GET k", "nil");
    let mut direct_subscriber = gateways.connect(0, LINEARIZABLE);
    direct_subscriber.run("SUBSCRIBE news");
    // A worker may exit on an error, but reconnects after a closed connection.
    worker.send(&["BRPOP jobs 0"]);
    wait_for("the worker is blocked", SOON, || direct.run("INFO").to_string().contains("blocked_clients:1"));
    let mut taker = referred(gateways, "RPUSH mails welcome");

    let paused = [nodes[1].pause(), nodes[2].pause()];
    taker.send(&["BRPOP mails 0"]);
    assert_eq!(worker.reply(), "nil");
    assert_eq!([checked.try_reply(), subscriber.try_reply(), worker.try_reply()], [None, None, None]);
    assert_eq!(nodes[0].metric("anser_redis_connections_closed_total", &[("reason", "unavailable")]), 0.0);
    assert_eq!([status("/ready"), status("/ready?quorum")], [200, 503]);
    assert_eq!(status("/ready?levels"), 503);
    // The three nodes are exempt only from a check that needs four.
    assert_eq!(status("/ready?quorum&min_nodes=3"), 503);
    assert_eq!(status("/ready?quorum&min_nodes=4"), 200);
    assert_eq!(status("/ready?quorum&min_nodes=many"), 400);
    for question in [ADDRESS, "SENTINEL MASTERS"] {
        let mut sentinel = open(gateways, 0);
        sentinel.send(&[question]);
        assert_eq!(sentinel.try_reply(), None);
    }
    wait_for("the Sentinel port closes", SOON, || TcpStream::connect(sentinel_port(gateways, 0)).is_err());
    assert!(matches!(idle.run("GET k"), Reply::Error(_)));
    assert_eq!(idle.try_reply(), None);
    assert!(matches!(direct.run("GET k"), Reply::Error(_)));
    direct.expect("PING", "PONG");
    direct_subscriber.expect("PING", r#"["pong", ""]"#);

    // Its pop was in doubt, so an earlier end of its connection would have lost the element.
    drop(paused);
    assert_eq!(taker.reply(), r#"["mails", "welcome"]"#);
    assert_eq!(taker.try_reply(), None);
}

fn each_gateway_names_itself(gateways: &Gateways) {
    gateways.cluster.wait_healthy();
    for node in 0..3 {
        let mut sentinel = open(gateways, node);
        wait_for("the gateway names itself", SOON, || {
            sentinel.run(ADDRESS) == address_of(gateways, node).as_str()
        });
        wait_for("it lists the others", SOON, || {
            let others = sentinel.run("SENTINEL SENTINELS jobs").to_string();
            (0..3).all(|other| {
                others.contains(&format!(r#""{}""#, gateways.address(other).port())) == (other != node)
            })
        });
        sentinel.expect("SENTINEL REPLICAS jobs", "[]");
        sentinel.expect("SENTINEL GET-MASTER-ADDR-BY-NAME other", "nil");
        sentinel.run("SENTINEL MASTER other").is_error("ERR", "No such master");
    }
}

fn sentinel_port_names_the_redis_port_and_other_sentinel_ports(gateways: &Gateways) {
    let mut sentinel = open_sentinel_port(gateways, 0);
    wait_for("all name the same master", SOON, || {
        let named = [0, 1, 2].map(|node| open_sentinel_port(gateways, node).run(ADDRESS));
        (0..3).any(|master| named.iter().all(|reply| *reply == address_of(gateways, master).as_str()))
    });
    wait_for("it lists the others", SOON, || {
        let others = sentinel.run("SENTINEL SENTINELS jobs").to_string();
        (1..3).all(|other| others.contains(&sentinel_port(gateways, other).to_string()))
    });
}

fn application_keeps_the_names_that_are_not_reserved(gateways: &Gateways) {
    for (command, name) in [
        ("SUBSCRIBE", "+sdown"),
        ("SUBSCRIBE", "+sentinel"),
        ("PSUBSCRIBE", "switch-master"),
        ("PSUBSCRIBE", "+slave"),
    ] {
        let mut subscriber = open(gateways, 0);
        subscriber.call(&[command, name]);
        open(gateways, 0).call(&["PUBLISH", name, "news"]);
        assert!(subscriber.reply().to_string().contains("news"), "{name}");
    }
}

fn loss_of_a_peer_is_announced(gateways: &Gateways) {
    gateways.cluster.anser(&["access", "grant", "default", "db2", "write"]).exits(0);
    let mut listener = open(gateways, 0);
    listener.expect("SUBSCRIBE +switch-master", r#"["subscribe", "+switch-master", 1]"#);
    let mut node_redis = open(gateways, 0);
    node_redis.expect("PSUBSCRIBE [-+]sdown", r#"["psubscribe", "[-+]sdown", 1]"#);
    let mut lettuce = open_sentinel_port(gateways, 0);
    lettuce.expect("PSUBSCRIBE *", r#"["psubscribe", "*", 1]"#);
    gateways.connect(0, LINEARIZABLE).expect("PUBLISH +sdown forged", "0");
    let mut bystander = gateways.connect(0, LINEARIZABLE);
    bystander.run("PSUBSCRIBE *");
    gateways.cluster.nodes[1].kill();
    let [from, to] = [1, 0].map(|node| gateways.address(node).port());
    let event = format!(r#"["message", "+switch-master", "jobs 127.0.0.1 {from} 127.0.0.1 {to}"]"#);
    assert_eq!(listener.reply(), event.as_str());
    let loss = format!(r#""+sdown", "master jobs 127.0.0.1 {from}"]"#);
    assert!(node_redis.reply().to_string().ends_with(&loss));
    node_redis.expect("PUNSUBSCRIBE [-+]sdown", r#"["punsubscribe", "[-+]sdown", 0]"#);
    assert!(lettuce.reply().to_string().ends_with(&loss));
    assert!(lettuce.reply().to_string().contains("+switch-master"));
    bystander.expect("PING", r#"["pong", ""]"#);
}
