//! A node's process environment: unrelated variables, home directory expansion and signals.

use anser_testkit::standalone::Site;
use anser_testkit::{SOON, Setup, Signal, TestCluster, run, wait_for};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

/// The variables that Kubernetes sets for services named `anser` and `anser-node`.
const SERVICE_VARIABLES: [(&str, &str); 8] = [
    ("ANSER_SERVICE_HOST", "10.0.0.1"),
    ("ANSER_SERVICE_PORT_QUIC", "7400"),
    ("ANSER_PORT", "udp://10.0.0.1:7400"),
    ("ANSER_PORT_7400_UDP_ADDR", "10.0.0.1"),
    ("ANSER_NODE_SERVICE_HOST", "10.0.0.1"),
    ("ANSER_NODE_SERVICE_PORT", "7400"),
    ("ANSER_NODE_PORT", "udp://10.0.0.1:7400"),
    ("ANSER_NODE_PORT_7400_UDP_PROTO", "udp"),
];

#[test]
fn unrelated_variables_do_not_stop_a_node() {
    let site = Site::new(1);
    let mut command = site.node_command(1);
    command
        .envs(SERVICE_VARIABLES)
        .env("ANSER_LIMIT_MEMORY", "1GiB")
        .env("LATIN", OsStr::from_bytes(b"\xfc"));
    let node = site.start(1, command);
    let log = node.log();
    assert!(log.contains("ANSER_LIMIT_MEMORY") && log.contains("ANSER_LIMITS_MEMORY"), "{log}");
    assert!(!log.contains("SERVICE") && !log.contains("_PORT"), "{log}");
    node.stop();

    for (name, value, word) in [
        ("ANSER_NODE_WIEGHT", &b"2"[..], "unknown field"),
        ("ANSER_NODE_ZONE", b"\xfc", "UTF-8"),
        ("ANSER_LISTEN_PORT", b"7400", "unknown field"),
        ("ANSER_NODE_DATA_DIR", b"", "empty"),
    ] {
        let mut command = site.node_command(1);
        command.env(name, OsStr::from_bytes(value));
        let named = if value.is_empty() { "data_dir" } else { name };
        run(command, b"").refused(2, &[named, word]);
    }
}

#[test]
fn home_directory_is_expanded_in_paths() {
    let site = Site::new(1);
    let home = site.path().join("home");
    std::fs::create_dir(&home).unwrap();
    let with_data = |data: &str| {
        site.write("n1.toml", &site.config(1).replace("data-1", data));
        let mut command = site.node_command(1);
        command.env("HOME", &home);
        command
    };
    for (written, directory) in [("~/one", "one"), ("$HOME/two", "two"), ("${HOME}/three", "three")] {
        site.start(1, with_data(written)).stop();
        assert!(home.join(directory).join("identity").exists(), "{written}");
    }
    run(with_data("$DATA/n1"), b"").refused(2, &["n1.toml", "[node] data_dir", "$DATA/n1"]);
    // Expansion also applies to profile paths that the shell leaves unexpanded.
    std::fs::copy(site.path().join("web.toml"), home.join("web.toml")).unwrap();
    let mut command = site.command(&["get", "k", "--profile=~/web.toml", "--timeout", "100ms"]);
    command.env("HOME", &home);
    run(command, b"").refused(2, &["credentials", &home.join("ca.pem").display().to_string()]);
    for name in ["~", "$HOME", "${HOME}", "$DATA"] {
        assert!(!site.path().join(name).exists(), "a directory named {name} was created");
    }
}

#[test]
fn node_ignores_reload_signals() {
    let site = Site::new(1);
    let node = site.start(1, site.node_command(1));
    for (signal, name) in [(Signal::HUP, "SIGHUP"), (Signal::USR1, "SIGUSR1"), (Signal::USR2, "SIGUSR2")] {
        node.signal(signal);
        wait_for("the signal is logged", SOON, || node.log().contains(&format!("ignoring {name}: ")));
    }
    assert!(node.answers("/live"));
    node.stop();
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn small_node_shortens_the_purge_delay_unless_one_is_set() {
    const DELAY: &str = "MIMALLOC_PURGE_DELAY";
    let cases: [(&[_], _); 3] = [
        (&[("ANSER_LIMITS_MEMORY", "128MiB")], Some("=10")),
        (&[("ANSER_LIMITS_MEMORY", "128MiB"), (DELAY, "7")], Some("=7")),
        (&[("ANSER_LIMITS_MEMORY", "512MiB")], None),
    ];
    for (settings, expected) in cases {
        let cluster = TestCluster::start_as(Setup { words: &["--nodes", "1"], settings, ..Setup::default() });
        let pid = cluster.nodes[0].pid();
        let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
        assert_eq!(read("environ").split('\0').find_map(|variable| variable.strip_prefix(DELAY)), expected);
        assert_eq!(read("comm"), "anser\n");
    }
}
