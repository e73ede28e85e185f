//! Runs a real cluster for a test: `anser dev` on free ports in a temporary directory, stopped on drop.

use crate::ledger::{Ledger, keyspace, name};
use crate::running::show_log;
use crate::{
    ClusterPermit, CommandOutput, READY_WITHIN, SOON, STOP_WITHIN, Signal, TestNode, binary, block_on,
    free_port, run, signal, spawn_confined, wait_for,
};
use anser_client::{Client, Level, Profile, PutOptions};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Default `--timeout` for commands; generous, since the machine may be busy.
const ANSWERED_WITHIN: &str = "30s";
/// The commands that take `--timeout`.
const TIMEOUT_COMMANDS: [&str; 5] = ["put", "get", "del", "load", "bench"];
/// Ports reserved per cluster, and for one that runs alone and may be large.
const PORTS: u16 = 16;
const PORTS_ALONE: u16 = 48;

/// Options for a test cluster.
#[derive(Clone, Copy, Default)]
pub struct Setup {
    /// Extra arguments for `anser dev`.
    pub words: &'static [&'static str],
    /// Environment variables for `anser dev`.
    pub settings: &'static [(&'static str, &'static str)],
    /// Whether to run with no other cluster, for tests that measure time or resources.
    pub alone: bool,
    /// Whether to run under the seccomp filters of the shipped systemd unit.
    pub confined: bool,
}

/// A running cluster.
pub struct TestCluster {
    /// The cluster's directory.
    pub dir: PathBuf,
    /// The nodes, sorted by name.
    pub nodes: Vec<TestNode>,
    /// The output of `anser dev --json`.
    pub table: Value,
    /// The first port of the cluster's range.
    pub port: u16,
    dev: Option<Child>,
    /// The binary and its environment.
    program: Command,
    setup: Setup,
    root: TempDir,
    _permit: ClusterPermit,
}

impl TestCluster {
    /// Starts three nodes in one data centre, which restart after a crash.
    pub fn start() -> TestCluster {
        TestCluster::start_as(Setup::default())
    }

    /// Starts a cluster with these extra arguments for `anser dev`.
    pub fn start_with(words: &'static [&'static str]) -> TestCluster {
        TestCluster::start_as(Setup { words, ..Setup::default() })
    }

    /// Starts a cluster with these options, and waits until its nodes have agreed on the newest protocol
    /// version. If a test killed a node before that, the others could never agree.
    pub fn start_as(setup: Setup) -> TestCluster {
        let root = TempDir::new().expect("a temporary directory");
        let cluster = TestCluster::launch(Command::new(binary()), root, setup);
        wait_for("every node uses the newest protocol version", READY_WITHIN, || {
            cluster.nodes.iter().all(TestNode::has_newest_format)
        });
        cluster
    }

    /// Starts a cluster in `root` with the binary and environment of `program`, which may be of any release.
    pub fn launch(program: Command, root: TempDir, setup: Setup) -> TestCluster {
        let mut cluster = TestCluster {
            _permit: ClusterPermit::take(setup.alone),
            dir: root.path().join("cluster"),
            nodes: Vec::new(),
            table: Value::Null,
            port: free_port(if setup.alone { PORTS_ALONE } else { PORTS }),
            dev: None,
            program,
            setup,
            root,
        };
        cluster.run_dev();
        cluster
    }

    /// The command line, with this cluster's profile.
    pub fn command(&self) -> Command {
        let mut command = Command::new(self.program.get_program());
        command.env("ANSER_PROFILE", self.profile_path());
        command.env("XDG_STATE_HOME", self.scratch());
        command
    }

    /// The `anser dev` command for this cluster.
    pub fn dev_command(&self) -> Command {
        let mut command = Command::new(self.program.get_program());
        command.envs(self.program.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.args(["dev", "--json", "--port", &self.port.to_string(), "--dir"]).arg(&self.dir);
        command.args(self.setup.words).envs(self.setup.settings.iter().copied()).stdin(Stdio::null());
        command
    }

    /// Replaces the environment variables of later runs of `anser dev`.
    pub fn set_settings(&mut self, settings: &'static [(&'static str, &'static str)]) {
        self.setup.settings = settings;
    }

    /// Starts `anser dev` in the cluster's directory, and waits until it is ready.
    pub fn run_dev(&mut self) {
        let log = File::options().create(true).append(true).open(self.dev_log()).expect("a log");
        let mut command = self.dev_command();
        command.stdout(Stdio::piped()).stderr(log);
        let mut child = if self.setup.confined {
            spawn_confined(command)
        } else {
            command.spawn().expect("anser dev starts")
        };
        let out = child.stdout.take().expect("a pipe");
        self.dev = Some(child);
        let (sender, lines) = mpsc::channel();
        // Drain stdout until it closes, so that a full pipe cannot block the process.
        std::thread::spawn(move || {
            for line in BufReader::new(out).lines().map_while(Result::ok) {
                // The receiver is dropped after `ready`.
                let _ = sender.send(line);
            }
        });
        let deadline = Instant::now() + READY_WITHIN;
        let mut seen = Vec::new();
        while seen.last().is_none_or(|line| line != "ready") {
            match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => seen.push(line),
                Err(RecvTimeoutError::Timeout) => {
                    panic!("anser dev is not ready in {READY_WITHIN:?}: {seen:?}")
                }
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("anser dev ended before it was ready: {seen:?}")
                }
            }
        }
        self.table = serde_json::from_str(&seen[0]).expect("a table in JSON");
        let nodes = self.table["nodes"].as_array().expect("nodes");
        self.nodes = nodes.iter().map(|node| TestNode::of(&self.dir, node)).collect();
    }

    fn dev_log(&self) -> PathBuf {
        self.root.path().join("dev.log")
    }

    /// A directory for the test's own files.
    pub fn scratch(&self) -> &Path {
        self.root.path()
    }

    /// The path of the client's profile.
    pub fn profile_path(&self) -> PathBuf {
        self.dir.join("client.toml")
    }

    /// The directory of the certificates.
    pub fn certs(&self) -> PathBuf {
        self.dir.join("certs")
    }

    /// A client profile with the addresses of all nodes.
    pub fn profile(&self) -> Profile {
        let certs = self.certs();
        Profile {
            addresses: self.nodes.iter().map(|node| node.quic).collect(),
            ca: certs.join("ca.pem"),
            cert: certs.join("client.pem"),
            key: certs.join("client.key"),
        }
    }

    /// Connects a client to all nodes.
    pub async fn client(&self) -> Client {
        Client::connect(self.profile()).await.expect("the cluster is reached")
    }

    /// Runs the command line against this cluster.
    pub fn anser(&self, words: &[impl AsRef<OsStr>]) -> CommandOutput {
        self.anser_with_input(words, b"")
    }

    /// Like [`Self::anser`], with arguments that are separated by spaces.
    pub fn cli(&self, line: &str) -> CommandOutput {
        self.anser(&line.split(' ').collect::<Vec<_>>())
    }

    /// Like [`Self::anser`], with data on standard input.
    pub fn anser_with_input(&self, words: &[impl AsRef<OsStr>], input: &[u8]) -> CommandOutput {
        let words: Vec<&OsStr> = words.iter().map(AsRef::as_ref).collect();
        let mut command = self.command();
        command.args(&words);
        let asks = TIMEOUT_COMMANDS.iter().any(|asking| words.first() == Some(&OsStr::new(asking)));
        if asks && !words.contains(&OsStr::new("--timeout")) {
            command.args(["--timeout", ANSWERED_WITHIN]);
        }
        run(command, input)
    }

    /// Runs `anser certs` with these space-separated arguments on the cluster's CA and certificate directory.
    pub fn certify(&self, line: &str) {
        let certs = self.certs();
        run(
            self.command()
                .arg("certs")
                .args(line.split(' '))
                .arg("--ca")
                .arg(&certs)
                .arg("--dir")
                .arg(&certs),
            b"",
        )
        .exits(0);
    }

    /// Writes keys to the default keyspace, one at a time.
    pub fn put_all(&self, level: Level, entries: impl IntoIterator<Item = (String, Vec<u8>)>) {
        block_on(async {
            let client = self.client().await;
            let options = PutOptions { level: Some(level), timeout: READY_WITHIN, ..PutOptions::default() };
            for (key, value) in entries {
                client.put(&keyspace(), &name(&key), value, options.clone()).await.expect("the put succeeds");
            }
        });
    }

    /// Checks every key of a ledger through a new client.
    pub fn assert_holds(&self, ledger: &Ledger, level: Option<Level>) {
        block_on(async {
            let client = self.client().await;
            ledger.check(&client, level).await;
            client.close().await;
        });
    }

    /// The sum of [`TestNode::metric`] over all nodes.
    pub fn metric(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        self.nodes.iter().map(|node| node.metric(name, labels)).sum()
    }

    /// The current process IDs of the nodes.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(TestNode::pid).collect()
    }

    /// Waits until a node is ready.
    pub fn wait_ready(&self, node: usize) {
        let node = &self.nodes[node];
        wait_for(&format!("{} is ready", node.name), READY_WITHIN, || node.is_ready());
    }

    /// Waits until every node is ready and sees all its peers as alive.
    pub fn wait_healthy(&self) {
        for node in 0..self.nodes.len() {
            self.wait_ready(node);
        }
        wait_for("every node sees every other alive", READY_WITHIN, || {
            self.nodes.iter().all(|node| node.states().iter().all(|(_, state)| state == "alive"))
        });
    }

    /// Waits until all other nodes report these nodes as dead. A command may ask any of them.
    pub fn wait_dead(&self, victims: &[usize]) {
        for (_, node) in self.nodes.iter().enumerate().filter(|(at, _)| !victims.contains(at)) {
            wait_for(&format!("{} reports the stopped nodes as dead", node.name), SOON, || {
                victims.iter().all(|victim| node.state_of(&self.nodes[*victim].name) == "dead")
            });
        }
    }

    /// Waits until every running member has the newest ring version that any has now. No node may be paused.
    pub fn wait_ring_known(&self) {
        let versions = || self.nodes.iter().filter_map(|node| node.page("/api/v1/cluster")["step"].as_u64());
        let newest = versions().max().unwrap_or_default();
        wait_for("every node has the newest ring", SOON, || versions().all(|version| version >= newest));
    }

    /// Kills these nodes, and waits until all others report them as dead.
    pub fn take_down(&self, victims: &[usize]) {
        for victim in victims {
            self.nodes[*victim].kill();
        }
        self.wait_dead(victims);
    }

    /// Stops the cluster with SIGTERM, and starts it again.
    pub fn restart(&mut self) {
        self.stop();
        self.run_dev();
    }

    /// Kills `anser dev` with SIGKILL.
    pub fn kill_dev(&mut self) {
        let mut dev = self.dev.take().expect("anser dev runs");
        dev.kill().expect("the child process can be killed");
        dev.wait().expect("anser dev ends");
    }

    /// Stops the cluster with SIGTERM. Returns the exit status and the time taken.
    pub fn stop(&mut self) -> (ExitStatus, Duration) {
        let mut dev = self.dev.take().expect("anser dev runs");
        let begun = Instant::now();
        signal(dev.id(), Signal::TERM);
        (dev.wait().expect("anser dev ends"), begun.elapsed())
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().for_each(|node| show_log(&node.directory.join("log")));
            show_log(&self.dev_log());
        }
        let Some(mut dev) = self.dev.take() else { return };
        signal(dev.id(), Signal::TERM);
        let deadline = Instant::now() + STOP_WITHIN;
        while dev.try_wait().is_ok_and(|ended| ended.is_none()) && Instant::now() < deadline {
            std::thread::park_timeout(Duration::from_millis(20));
        }
        // The nodes exit with `anser dev`. Errors cannot be reported from `drop`.
        let _ = dev.kill();
        let _ = dev.wait();
    }
}
