//! The shipped systemd unit allows every system call that a node needs, and denies others without killing the
//! process. A node tells systemd when it has started, and can check its configuration beforehand.
//!
//! I-213: with `require_mount`, a node creates no file unless that volume is mounted.

use anser_testkit::standalone::Site;
use anser_testkit::{READY_WITHIN, Setup, TestCluster, spawn_confined};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};

const CONFINED: Setup = Setup { words: &["--no-restart"], settings: &[], alone: false, confined: true };

#[test]
fn nodes_serve_and_stop_under_the_filters_of_the_unit() {
    let mut cluster = TestCluster::start_as(CONFINED);
    cluster.wait_healthy();
    let large = vec![b'x'; 100_000];
    cluster.anser_with_input(&["put", "large", "-", "--consistency", "all"], &large).exits(0);
    let found = cluster.anser(&["get", "large", "--consistency", "all"]).exits(0);
    assert!(found.out.starts_with(&large));
    let (status, _) = cluster.stop();
    assert!(status.success(), "{status}");
}

#[test]
fn denied_system_call_fails_without_killing_the_process() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new("chown");
    command.arg("12345").arg(file.path()).stderr(Stdio::null());
    let status = spawn_confined(command).wait().unwrap();
    assert_eq!((status.signal(), status.success()), (None, false), "{status}");
}

#[test]
fn node_reports_its_start_before_it_belongs_to_a_cluster() {
    let site = Site::new(1);
    let path = site.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(READY_WITHIN)).unwrap();
    let node = site.launch(1, site.node_command(1).env("NOTIFY_SOCKET", &path));
    let receive = || {
        let mut message = [0; 256];
        let length = systemd.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    assert!(receive().starts_with("STATUS=opening the store"));
    assert!(receive().starts_with("READY=1\n"));
    assert!(node.answers("/api/v1/actors") && !node.answers("/ready"));
}

#[test]
fn check_finds_what_would_stop_a_start() {
    let site = Site::new(1);
    let check = |config: String| {
        site.write("checked.toml", &config);
        site.anser(&["node", "--check", "--config", "checked.toml"])
    };
    let good = site.config(1);
    assert_eq!(check(good.clone()).exits(0).text(), "the configuration is valid\n");
    let unnamed = good.replace("name = \"n1\"\n", "");
    check(unnamed.clone()).exits(0);
    assert!(!site.path().join("data-1").exists());
    let redis = "[redis]\npassword_file = \"absent\"\n[listen]\nredis = \"127.0.0.1:6379\"\n";
    for (config, problem) in [
        (good.replace("zone", "zoen"), "unknown field"),
        (good.replace("n1.key", "web.key"), "not the private key"),
        (good.replace("\"n1\"", "\"n2\""), "but this is node n2"),
        (unnamed.replace("n1.", "alice."), "not of a node"),
        (format!("{good}[log]\nlevel = \"a=b=c\"\n"), "[log] level"),
        (good.replace("[listen]\n", redis), "password_file"),
    ] {
        check(config).refused(2, &[problem]);
    }
}

#[test]
fn node_creates_nothing_beneath_an_unmounted_volume() {
    let site = Site::new(1);
    let volume = site.path().join("volume");
    std::fs::create_dir(&volume).unwrap();
    site.write("n1.toml", &site.config(1).replace("data-1", "volume/data"));
    let with_token =
        format!("node --token-file token --seeds {} --dc dc1 --zone a --dir volume", site.address(1));
    for line in ["node --config n1.toml", "node --config n1.toml --check", with_token.as_str()] {
        let mut command = site.command(&line.split(' ').collect::<Vec<_>>());
        command.env("ANSER_NODE_REQUIRE_MOUNT", &volume);
        anser_testkit::run(command, b"").refused(2, &["require_mount", "not a mount point"]);
        assert_eq!(volume.read_dir().unwrap().count(), 0, "{line}");
    }
}
