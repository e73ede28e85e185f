//! Runs a real cluster for a test: `anser dev` on free ports in a temporary directory, stopped on drop.

mod command;
pub mod commit_log;
mod confined;
mod http_client;
mod permit;
mod ports;
mod process;

pub use command::{CommandOutput, run};
pub use confined::spawn_confined;
pub use http_client::{Sample, http, http_get, samples};
pub use permit::ClusterPermit;
pub use ports::free_port;
pub use process::{descriptors, is_alive, proc_entries, resident_bytes, signal};
pub use rustix::process::Signal;

use anser_client::{Client, Profile};
use anser_node::disk::FORMAT;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The program under test.
pub const ANSER: &str = env!("CARGO_BIN_EXE_anser");
/// Time allowed for a cluster to start, or for a killed node to become ready again.
pub const READY_WITHIN: Duration = Duration::from_secs(60);
/// Default deadline for any other condition.
pub const SOON: Duration = Duration::from_secs(30);
/// How long `anser dev` may take to stop.
pub const STOP_WITHIN: Duration = Duration::from_secs(10);
/// Default `--timeout` for commands; generous, since the machine may be busy.
const ANSWERED_WITHIN: &str = "30s";
/// The commands that take `--timeout`.
const TIMEOUT_COMMANDS: [&str; 5] = ["put", "get", "del", "load", "bench"];
/// Ports reserved per cluster, and for one that runs alone and may be large.
const PORTS: u16 = 16;
const PORTS_ALONE: u16 = 48;
/// Lines printed from the end of each log when a test fails.
const LOG_LINES_SHOWN: usize = 12;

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
    setup: Setup,
    root: TempDir,
    _permit: ClusterPermit,
}

/// A node of a [`TestCluster`].
pub struct TestNode {
    pub name: String,
    pub directory: PathBuf,
    pub quic: SocketAddr,
    pub http: SocketAddr,
}

impl TestCluster {
    /// Starts three nodes in one data centre, which restart after a crash.
    pub fn start() -> TestCluster {
        TestCluster::start_as(Setup::default())
    }

    /// Starts a cluster with these options, and waits until its nodes have agreed on the newest protocol
    /// version. If a test killed a node before that, the others could never agree.
    pub fn start_as(setup: Setup) -> TestCluster {
        let turn = ClusterPermit::take(setup.alone);
        let root = TempDir::new().expect("a temporary directory");
        let port = free_port(if setup.alone { PORTS_ALONE } else { PORTS });
        let dir = root.path().join("cluster");
        let nodes = Vec::new();
        let table = Value::Null;
        let mut cluster = TestCluster { dir, nodes, table, port, dev: None, setup, root, _permit: turn };
        cluster.run_dev();
        wait_for("every node uses the newest protocol version", READY_WITHIN, || {
            cluster.nodes.iter().all(TestNode::has_newest_format)
        });
        cluster
    }

    /// The `anser dev` command for this cluster.
    pub fn dev_command(&self) -> Command {
        let mut command = Command::new(ANSER);
        command.args(["dev", "--json", "--port", &self.port.to_string(), "--dir"]).arg(&self.dir);
        command.args(self.setup.words).envs(self.setup.settings.iter().copied()).stdin(Stdio::null());
        command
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

    /// Like [`Self::anser`], with data on standard input.
    pub fn anser_with_input(&self, words: &[impl AsRef<OsStr>], input: &[u8]) -> CommandOutput {
        let words: Vec<&OsStr> = words.iter().map(AsRef::as_ref).collect();
        let mut command = Command::new(ANSER);
        command.args(&words).env("ANSER_PROFILE", self.profile_path());
        let asks = TIMEOUT_COMMANDS.iter().any(|asking| words.first() == Some(&OsStr::new(asking)));
        if asks && !words.contains(&OsStr::new("--timeout")) {
            command.args(["--timeout", ANSWERED_WITHIN]);
        }
        run(command, input)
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

    fn show_logs(&self) {
        let logs = self.nodes.iter().map(|node| node.directory.join("log")).chain([self.dev_log()]);
        for log in logs {
            let text = fs::read(&log).unwrap_or_default();
            let text = String::from_utf8_lossy(&text).into_owned();
            let lines: Vec<&str> = text.lines().rev().take(LOG_LINES_SHOWN).collect();
            eprintln!("--- the end of {}", log.display());
            lines.iter().rev().for_each(|line| eprintln!("{line}"));
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_logs();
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

impl TestNode {
    fn of(dir: &Path, node: &Value) -> TestNode {
        let text = |key: &str| node[key].as_str().expect(key).to_owned();
        TestNode {
            directory: dir.join(text("node")),
            name: text("node"),
            quic: text("quic").parse().expect("an address"),
            http: text("http").parse().expect("an address"),
        }
    }

    /// The node's current process ID.
    pub fn pid(&self) -> u32 {
        let text = fs::read_to_string(self.directory.join("pid")).expect("a pid file");
        text.trim().parse().expect("a process id")
    }

    /// Kills the node with SIGKILL, waits for it to exit, and returns its process ID.
    pub fn kill(&self) -> u32 {
        let pid = self.pid();
        signal(pid, Signal::KILL);
        wait_for("the killed node is gone", SOON, || !is_alive(pid));
        pid
    }

    /// Whether the data directory has been upgraded, as it is once the node knows every member's version.
    fn has_newest_format(&self) -> bool {
        let identity = fs::read_to_string(self.directory.join("data/identity"));
        identity.is_ok_and(|text| text.contains(&format!("\nformat {FORMAT}\n")))
    }

    /// Whether `/ready` returns 200.
    pub fn is_ready(&self) -> bool {
        http_get(self.http, "/ready").is_some_and(|(status, _)| status == 200)
    }

    /// Fetches a JSON endpoint; null if the node did not respond.
    pub fn page(&self, path: &str) -> Value {
        http_get(self.http, path).map_or(Value::Null, |(_, text)| serde_json::from_str(&text).expect("JSON"))
    }

    /// Each member's name and state as this node sees them. If the node does not respond, returns only its
    /// own name, with the state `silent`.
    pub fn states(&self) -> Vec<(String, String)> {
        let page = self.page("/api/v1/cluster");
        let text = |member: &Value, key: &str| member[key].as_str().expect(key).to_owned();
        let members = page["members"].as_array().cloned().unwrap_or_default();
        let states: Vec<_> = members.iter().map(|m| (text(m, "node"), text(m, "state"))).collect();
        if states.is_empty() { vec![(self.name.clone(), "silent".to_owned())] } else { states }
    }

    /// A member's state as this node sees it, or `silent` if unknown.
    pub fn state_of(&self, name: &str) -> String {
        let found = self.states().into_iter().find(|(member, _)| member == name);
        found.map_or_else(|| "silent".to_owned(), |(_, state)| state)
    }

    /// Scrapes `/metrics`.
    pub fn samples(&self) -> Vec<Sample> {
        let (status, page) = http_get(self.http, "/metrics").expect("the metrics page");
        assert_eq!(status, 200, "{page}");
        samples(&page)
    }

    /// A metric's value: the sum over all its label sets that have these labels.
    pub fn metric(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let samples = self.samples();
        let fits =
            |sample: &&Sample| sample.name == name && labels.iter().all(|(key, value)| sample.is(key, value));
        samples.iter().filter(fits).map(|sample| sample.value).sum()
    }
}

/// Polls `condition` until it holds. Panics after `within`, quoting `what`.
pub fn wait_for(what: &str, within: Duration, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + within;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out after {within:?} waiting until {what}");
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

/// Runs a future, typically SDK calls, on a new single-threaded runtime.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}
