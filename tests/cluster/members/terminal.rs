//! On a terminal, a destructive command warns and pauses, so that Ctrl-C changes nothing. It never reads
//! standard input. No command passes on the control characters of stored data.

use super::{ring, start_new_node};
use anser_testkit::{Running, SOON, Signal, TestCluster, binary, free_port, signal, wait_for};
use rustix::fs::{Mode, OFlags};
use rustix::io::ioctl_fionread;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

const PAUSE_NOTICE: &str = "press Ctrl-C to cancel";
/// Typed before each command starts, and still unread when it ends.
const TYPED_AHEAD: &[u8] = b"no\n";

/// A command whose three standard streams are a pseudo-terminal.
struct OnTerminal {
    command: Running,
    controller: File,
    device: File,
    screen: String,
}

impl OnTerminal {
    fn start(cluster: &TestCluster, words: &[&str]) -> OnTerminal {
        let mut controller =
            File::from(openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap());
        grantpt(&controller).unwrap();
        unlockpt(&controller).unwrap();
        let path = ptsname(&controller, Vec::new()).unwrap();
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let device = File::from(rustix::fs::open(path, flags, Mode::empty()).unwrap());
        controller.write_all(TYPED_AHEAD).unwrap();
        let stream = || device.try_clone().unwrap();
        // A test run in the background inherits an ignored SIGINT, unlike a command at a prompt.
        let mut command = Command::new("env");
        command
            .args(["--default-signal=INT"])
            .arg(binary())
            .args(words)
            .env("ANSER_PROFILE", cluster.profile_path());
        let command = Running::spawn(command.stdin(stream()).stdout(stream()).stderr(stream()));
        OnTerminal { command, controller, device, screen: String::new() }
    }

    fn read(&mut self) {
        let mut bytes = vec![0; usize::try_from(ioctl_fionread(&self.controller).unwrap()).unwrap()];
        self.controller.read_exact(&mut bytes).unwrap();
        self.screen.push_str(&String::from_utf8_lossy(&bytes));
    }

    fn shows(mut self, text: &str) -> OnTerminal {
        wait_for(&format!("the terminal shows {text:?}"), SOON, || {
            self.read();
            self.screen.contains(text)
        });
        self
    }

    fn wait(&mut self) -> ExitStatus {
        wait_for("the command ends", SOON, || {
            self.read();
            self.command.try_wait().unwrap().is_some()
        });
        assert_eq!(ioctl_fionread(&self.device), Ok(TYPED_AHEAD.len() as u64), "standard input was read");
        self.command.wait().unwrap()
    }

    fn interrupt(mut self) {
        signal(self.command.id(), Signal::INT);
        assert!(!self.wait().success(), "{}", self.screen);
    }

    fn exits_without_pause(mut self, code: i32) {
        assert_eq!(self.wait().code(), Some(code), "{}", self.screen);
        assert!(!self.screen.contains(PAUSE_NOTICE), "{}", self.screen);
    }
}

#[test]
fn keyspace_drop_and_new_data_centre_pause_unless_confirmed() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    let start = |words: &[&str]| OnTerminal::start(&cluster, words);
    cluster.anser(&["keyspace", "create", "logs"]).exits(0);
    let drop = start(&["keyspace", "drop", "logs"]).shows("operator.toml instead of");
    drop.shows("warning: keyspace logs").shows(PAUSE_NOTICE).interrupt();
    cluster.anser(&["keyspace", "show", "logs"]).exits(0);
    start(&["keyspace", "drop", "logs", "--yes"]).shows("dropped keyspace logs").exits_without_pause(0);
    start(&["keyspace", "drop", "logs"]).shows("no keyspace logs").exits_without_pause(2);
    start(&["cluster", "weight", "n1", "200"]).shows("done").exits_without_pause(0);

    let port = free_port(2);
    let _node = start_new_node(&cluster, "n2", "dc-1", port);
    let address = format!("127.0.0.1:{port}");
    let warning = "creates a new data centre dc-1 (existing: dc1)";
    let before = ring(&cluster);
    start(&["cluster", "plan", &format!("join={address}")]).shows(warning).exits_without_pause(0);
    start(&["join", &address]).shows(warning).shows(PAUSE_NOTICE).interrupt();
    assert_eq!(ring(&cluster), before);
    let begun = Instant::now();
    let mut join = start(&["join", &address, "--no-wait"]);
    assert!(join.wait().success() && begun.elapsed() >= Duration::from_secs(5), "{}", join.screen);
    assert!(ring(&cluster)["members"]["n2"].is_object());
}

#[test]
fn blocked_command_names_the_remedy_and_the_remedy_pauses_before_losing_data() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    let start = |words: &[&str]| OnTerminal::start(&cluster, words);
    cluster.anser(&["keyspace", "create", "cache", "--replicas", "1"]).exits(0);
    cluster.take_down(&[2]);
    start(&["cluster", "weight", "n3", "50"])
        .shows("keyspace cache cannot move while n3 is down")
        .interrupt();

    let remove = ["cluster", "remove", "n3", "--dead", "--fewer-replicas"];
    let warning = "cache loses the last";
    start(&remove).shows(warning).shows(PAUSE_NOTICE).interrupt();
    assert!(ring(&cluster)["members"]["n3"].is_object());
    start(&[&remove[..], &["--yes"]].concat())
        .shows(warning)
        .shows("partition replicas in")
        .exits_without_pause(0);
    assert!(ring(&cluster)["members"]["n3"].is_null());
}

#[test]
fn stored_control_characters_reach_a_pipe_but_no_terminal() {
    const TEXT: &str = "a\u{1b}[2J\u{9b}2J\u{7f}\u{202e}end";
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    cluster.cli("keyspace alter default --feed 1h").exits(0);
    cluster.anser(&["put", TEXT, TEXT]).exits(0);
    cluster.anser(&["set", "add", "tags", TEXT]).exits(0);
    assert_eq!(cluster.anser(&["get", TEXT]).exits(0).text(), TEXT);
    let absent = format!("absent{TEXT}");
    let commands: [&[&str]; 10] = [
        &["feed", "default"],
        &["export"],
        &["scan", "--values"],
        &["scan", "--values", "--json"],
        &["get", TEXT],
        &["get", TEXT, "--json"],
        &["get", &absent],
        &["watch", TEXT, "--json"],
        &["set", "members", "tags"],
        &["set", "members", "tags", "--json"],
    ];
    for words in commands {
        let mut terminal = OnTerminal::start(&cluster, words).shows("end");
        if words[0] != "watch" {
            terminal.wait();
            terminal.read();
        }
        // A progress bar has escape sequences of its own.
        for control in ["\u{1b}[2J", "\u{9b}", "\u{7f}", "\u{202e}"] {
            assert!(!terminal.screen.contains(control), "{words:?}: {:?}", terminal.screen);
        }
    }
}
