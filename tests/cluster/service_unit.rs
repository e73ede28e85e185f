//! The shipped systemd unit allows every system call that a node needs, and denies others without killing the
//! process.

use anser_testkit::{Setup, TestCluster, spawn_confined};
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
