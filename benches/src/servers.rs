//! Runs the cluster under benchmark: `anser dev` in a temporary directory, on free ports.

use crate::cpu::{self, Cpu};
use anser_client::{Client, Profile};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The environment variable that selects another binary, for comparing builds.
const ANSER_VARIABLE: &str = "BENCH_ANSER";
pub const NODES: u16 = 3;
/// The range searched for free ports.
const PORTS: std::ops::Range<u16> = 31_000..32_500;
/// Read timeout of HTTP requests to a node.
const HTTP_TIMEOUT: Duration = Duration::from_secs(30);

/// A running cluster, which is stopped on drop.
pub struct Servers {
    dev: Child,
    /// Kept open, so that later output does not hit a closed pipe.
    _out: BufReader<ChildStdout>,
    dir: TempDir,
    addresses: Vec<SocketAddr>,
    pages: Vec<SocketAddr>,
    pids: Vec<u32>,
}

/// Group commit counters, summed over all nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Commits {
    pub groups: f64,
    pub records: f64,
}

impl Servers {
    /// Starts three nodes and waits until they are ready.
    pub fn start() -> Servers {
        Servers::start_with(binary())
    }

    /// The same with another binary or environment.
    pub fn start_with(mut command: Command) -> Servers {
        // The system's temporary directory may be in memory.
        let dir = tempfile::tempdir_in(built_binary().parent().unwrap()).unwrap();
        let port = free_ports(2 * NODES).to_string();
        // A restart would hide a node crash.
        command.args(["dev", "--json", "--no-restart", "--port", &port, "--dir"]).arg(dir.path());
        let mut dev = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let mut out = BufReader::new(dev.stdout.take().unwrap());
        let mut table = String::new();
        out.read_line(&mut table).unwrap();
        let mut line = String::new();
        while line.trim_end() != "ready" {
            line.clear();
            assert!(out.read_line(&mut line).unwrap() > 0, "the cluster did not start: {table}");
        }
        let table: serde_json::Value = serde_json::from_str(&table).unwrap();
        let nodes = table["nodes"].as_array().unwrap();
        let pid = |node: &serde_json::Value| u32::try_from(node["pid"].as_u64().unwrap()).unwrap();
        let addresses = |of: &str| -> Vec<SocketAddr> {
            nodes.iter().map(|node| node[of].as_str().unwrap().parse().unwrap()).collect()
        };
        Servers {
            dev,
            _out: out,
            dir,
            addresses: addresses("quic"),
            pages: addresses("http"),
            pids: nodes.iter().map(pid).collect(),
        }
    }

    /// Connects a client that is configured with every node's address.
    pub async fn client(&self) -> Client {
        Client::connect(self.profile()).await.unwrap()
    }

    /// The addresses and credentials of a client.
    pub fn profile(&self) -> Profile {
        let certs = |name: &str| -> PathBuf { self.dir.path().join("certs").join(name) };
        Profile {
            addresses: self.addresses.clone(),
            ca: certs("ca.pem"),
            cert: certs("client.pem"),
            key: certs("client.key"),
        }
    }

    /// The command line under benchmark, with this cluster's profile.
    pub fn command(&self) -> Command {
        let mut command = binary();
        command.env("ANSER_PROFILE", self.dir.path().join("client.toml"));
        command
    }

    /// Kills a node with SIGKILL. It is not restarted.
    pub fn kill(&self, node: u16) {
        kill(self.pids[usize::from(node)]);
    }

    /// The port of a node's Redis gateway. Any number selects a node.
    pub fn redis_port(&self, node: usize) -> u16 {
        self.addresses[node % self.addresses.len()].port()
    }

    /// The total CPU time of all nodes. Panics if one has exited.
    pub fn cpu(&self) -> Cpu {
        Cpu::of_all(&self.pids)
    }

    /// The IDs of the node processes.
    pub fn pids(&self) -> &[u32] {
        &self.pids
    }

    /// The directory that holds the files of all nodes.
    pub fn directory(&self) -> &Path {
        self.dir.path()
    }

    /// The sum of each series over all nodes, or `None` if the binary lacks that series.
    pub fn metrics<const N: usize>(&self, series: [&str; N]) -> [Option<f64>; N] {
        let pages: Vec<String> = self.pages.iter().map(|node| page(*node, "/metrics")).collect();
        series.map(|name| {
            let lines = pages.iter().flat_map(|page| page.lines());
            let values = lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            values.map(|value| value.parse::<f64>().unwrap()).reduce(|sum, value| sum + value)
        })
    }

    /// The number of commit groups and records since startup.
    pub fn commits(&self) -> Commits {
        let [groups, records] = self.metrics(["anser_commit_batch_count", "anser_commit_batch_sum"]);
        Commits { groups: groups.unwrap_or(0.0), records: records.unwrap_or(0.0) }
    }

    /// Waits until all nodes are idle. Returns the time waited.
    pub async fn settle(&self) -> Duration {
        cpu::settle(|| self.cpu()).await
    }

    /// Shuts the cluster down gracefully, and checks its exit status.
    pub fn stop(mut self) {
        self.terminate();
        assert!(self.dev.wait().unwrap().success(), "the cluster did not exit cleanly");
    }

    fn terminate(&self) {
        // The process may already have exited.
        let _ = kill_process(pid_of(self.dev.id()), Signal::TERM);
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        if matches!(self.dev.try_wait(), Ok(None)) {
            self.terminate();
            let _ = self.dev.wait();
        }
        // Print the end of each node's log before the directory is deleted.
        if std::thread::panicking() {
            for node in fs::read_dir(self.dir.path()).into_iter().flatten().flatten() {
                let log = fs::read_to_string(node.path().join("log")).unwrap_or_default();
                let lines: Vec<&str> = log.lines().rev().take(10).collect();
                for line in lines.iter().rev() {
                    // `eprintln!` can panic, and a second panic would abort before the remaining cleanup.
                    let _ = writeln!(std::io::stderr(), "{}: {line}", node.file_name().to_string_lossy());
                }
            }
        }
    }
}

/// Sends SIGKILL to a server that this benchmark has started.
pub fn kill(pid: u32) {
    kill_process(pid_of(pid), Signal::KILL).unwrap();
}

fn pid_of(pid: u32) -> Pid {
    Pid::from_raw(i32::try_from(pid).unwrap()).unwrap()
}

/// A command that runs the binary under benchmark.
pub fn binary() -> Command {
    let program = std::env::var_os(ANSER_VARIABLE).map_or_else(built_binary, PathBuf::from);
    // The command may run in another directory.
    Command::new(fs::canonicalize(&program).unwrap_or(program))
}

/// The binary that Cargo has built for the running benchmark.
fn built_binary() -> PathBuf {
    std::env::var_os("CARGO_BIN_EXE_anser-measured").expect("run this benchmark with `cargo measure`").into()
}

/// Sends an HTTP GET to a node and returns the raw response.
fn page(node: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(node).unwrap();
    stream.set_read_timeout(Some(HTTP_TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Finds `count` consecutive free ports and returns the first.
pub fn free_ports(count: u16) -> u16 {
    let here = |port: u16| (Ipv4Addr::LOCALHOST, port);
    let free = |port: u16| UdpSocket::bind(here(port)).is_ok() && TcpListener::bind(here(port)).is_ok();
    PORTS.step_by(usize::from(count)).find(|base| (*base..base + count).all(free)).unwrap()
}
