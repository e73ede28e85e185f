//! A loopback HTTP address refuses foreign host names, except in probes.

use anser_testkit::SOON;
use anser_testkit::standalone::Site;
use std::io::{Read, Write};
use std::net::TcpStream;

#[test]
fn foreign_host_name_reaches_only_the_probes() {
    let site = Site::new(1);
    let node = site.start(1, site.node_command(1).env("ANSER_LISTEN_HTTP_HOSTS", "proxy.example"));
    let is_refused = |target: &str, headers: &str| {
        let mut stream = TcpStream::connect_timeout(&node.http, SOON).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream.write_all(format!("GET {target} HTTP/1.0\r\n{headers}\r\n").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        match response.split(' ').nth(1) {
            Some("403") if response.contains("[listen] http_hosts") => true,
            Some("200" | "503") => false,
            _ => panic!("{target}: {response}"),
        }
    };
    let foreign = "Host: other.example:7401\r\n";
    for path in ["/", "/console/main.js", "/console/state", "/metrics", "/api/v1/cluster", "/api/v1/actors"] {
        assert!(is_refused(path, foreign), "{path}");
        for headers in ["", "Host: localhost:9000\r\n", "Host: proxy.example\r\n"] {
            assert!(!is_refused(path, headers), "{path}: {headers}");
        }
    }
    assert!(is_refused("/metrics", &format!("Host: localhost\r\n{foreign}")));
    assert!(is_refused("http://other.example/metrics", "Host: localhost\r\n"));
    assert!(!is_refused("/live", foreign) && !is_refused("/ready", foreign));
    node.stop();
}
