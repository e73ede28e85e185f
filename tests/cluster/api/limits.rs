//! Connections, heads, bodies and watches are limited, and slow clients are disconnected.

use anser_testkit::api_client::Http;
use anser_testkit::{READY_WITHIN, SOON, Setup, TestCluster, wait_for};

#[test]
fn excess_is_refused_and_slow_clients_are_disconnected() {
    let settings = &[("ANSER_API_MAX_CONNECTIONS", "8"), ("ANSER_LIMITS_MAX_VALUE", "1MiB")];
    let mut cluster = TestCluster::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
    let node = &cluster.nodes[0];
    let open = || Http::open(node.http);
    let wait_closed = |within| {
        wait_for("all connections are closed", within, || node.metric("anser_api_connections", &[]) == 0.0)
    };
    let mebibyte = vec![b'v'; 1 << 20];
    open().put("kv/default/large?timeout=30s", &[], &mebibyte).expect(200);
    open().put("kv/default/k", &[], &mebibyte.repeat(8)).refused(413, "max_value");
    let mut chunked = open();
    chunked.write("PUT /v1/kv/default/k HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n100001\r\n");
    chunked.write([&mebibyte[..], b"v\r\n0\r\n\r\n"].concat());
    chunked.response().expect(413);
    drop(chunked);
    open().put("kv/default/k", &[&format!("Padding: {}", "p".repeat(200_000))], b"v").expect(431);
    open().write("PUT /v1/kv/default/k HTTP/1.1\r\nContent-Length: 9\r\n\r\npart");
    wait_closed(SOON);

    let mut connections: Vec<Http> = (0..8).map(|_| open()).collect();
    let statuses: Vec<u16> = connections.iter_mut().map(|http| http.get("watch/default/k").status).collect();
    assert_eq!(statuses, [200, 200, 200, 200, 200, 200, 503, 503]);
    open().get("kv/default/k").refused(503, "too many connections");
    assert!(node.is_ready(), "the console has its own connections");
    drop(connections);
    wait_closed(SOON);
    assert_eq!(node.metric("anser_api_watches", &[]), 0.0);

    let mut idle = open();
    idle.get("kv/default/k").expect(404);
    let mut slow_head = open();
    slow_head.write("GET /v1/kv/default/k HTTP/1.1\r\nHost: ");
    let mut slow_reader = open();
    slow_reader.write("GET /v1/kv/default/large HTTP/1.1\r\n\r\n".repeat(100));
    let mut slow_body = open();
    slow_body.write("PUT /v1/kv/default/k HTTP/1.1\r\nContent-Length: 9\r\n\r\npart");
    slow_body.response().refused(408, "too slowly");
    wait_closed(READY_WITHIN);

    let mut watch = open();
    watch.get("watch/default/k").expect(200);
    assert_eq!(watch.event().unwrap()["found"], false, "no refused write was applied");
    cluster.stop();
    assert_eq!(watch.event(), None);
    assert!(!cluster.nodes[0].log().contains("unanswered"));
}
