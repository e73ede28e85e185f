//! Idle HTTP connections neither exhaust a node's file descriptors nor lock out health probes.

use anser_testkit::standalone::Site;
use anser_testkit::{SOON, binary};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

const DESCRIPTORS_MAX: usize = 256;

#[test]
fn idle_connections_are_capped_and_time_out() {
    let site = Site::new(1);
    let mut command = Command::new("sh");
    let script = format!("ulimit -n {DESCRIPTORS_MAX} && exec \"$0\" node --config n1.toml");
    command.args(["-c", &script]).arg(binary()).current_dir(site.path());
    let node = site.start(1, command);
    let mut idle = Vec::new();
    for count in 0..DESCRIPTORS_MAX + 100 {
        idle.push(TcpStream::connect_timeout(&node.http, SOON).unwrap());
        assert!(count % 50 != 0 || node.answers("/live"), "the probe failed with {count} idle connections");
    }
    idle.last().unwrap().write_all(b"GET /live HTTP/1.1\r\nHost: unfinished").unwrap();
    // Initializing the cluster opens files.
    site.anser(&["init", "--profile", "alice.toml", "--member", &format!("n1={}", site.address(1))]).exits(0);
    for mut connection in idle {
        connection.set_read_timeout(Some(SOON)).unwrap();
        connection.read_to_end(&mut Vec::new()).expect("the node closes the connection");
    }
    node.stop();
}
