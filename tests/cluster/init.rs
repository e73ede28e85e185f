//! Mistakes in `anser init` are reported in one line and change nothing.

use anser_testkit::standalone::Site;
use anser_testkit::{READY_WITHIN, wait_for};
use std::net::SocketAddr;

#[test]
fn init_mistakes_are_reported_and_change_nothing() {
    let site = Site::new(2);
    let first = site.start(1, site.node_command(1));
    let one = format!("n1={}", site.address(1));
    let two = format!("n2={}", site.address(2));
    let init = |profile: &str, members: &[&str]| {
        let words = members
            .iter()
            .flat_map(|word| if word.starts_with("--") { vec![*word] } else { vec!["--member", word] });
        site.anser(&["init", "--profile", profile].into_iter().chain(words).collect::<Vec<_>>())
    };
    let second = site.start(2, site.node_command(2));
    init("web.toml", &[&one, &two]).refused(6, &["operator"]);
    let swapped = format!("n1={}", site.address(2));
    init("alice.toml", &[&swapped, &two]).refused(2, &["is node n2, not n1"]);
    let mistyped = format!("x2={}", site.address(2));
    init("alice.toml", &[&one, &mistyped]).refused(2, &["is node n2, not x2"]);
    init("alice.toml", &[&one, &one]).refused(2, &["n1", "twice"]);
    init("alice.toml", &[&one, "n2"]).refused(2, &["NODE=HOST:PORT"]);
    init("alice.toml", &[&one, "n2=127.0.0.1"]).refused(2, &["NODE=HOST:PORT"]);
    let bulk = site.address(1).parse::<SocketAddr>().unwrap().port() + 1;
    init("alice.toml", &[&format!("n1=127.0.0.1:{bulk}"), &two]).refused(2, &["[listen] quic"]);
    assert!(!first.answers("/ready") && !second.answers("/ready"), "no cluster was initialized");

    init("alice.toml", &[&one, &two]).exits(0);
    init("alice.toml", &[&one, &two]).exits(0);
    init("alice.toml", &[&one]).refused(2, &["n2"]);
    init("alice.toml", &[&one, &two, "--partitions=512"]).refused(2, &["1024 partitions"]);
    wait_for("both nodes are ready", READY_WITHIN, || first.answers("/ready") && second.answers("/ready"));
}
