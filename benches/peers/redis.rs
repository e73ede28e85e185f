//! Runs Redis or Valkey with a primary and two replicas. Each syncs its append-only file before replying.
//!
//! A client pipelines its waiting puts as `SET`s on the primary, followed by one `WAIT` for one replica.
//! `WAIT` promises no sync, but with `appendfsync always` a replica syncs before it acknowledges. Not
//! `WAITAOF`, which does promise one, since in Valkey 9.1 it takes up to a second for a lone write.
//!
//! The replica's sync starts after the primary's, whereas the other stores sync on all replicas in parallel.
//! Gets read only the primary.

use crate::network::Network;
use crate::program;
use crate::resp::{Connection, Reply};
use anser_testkit::{Running, free_port};
use bytes::Bytes;
use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot};

/// Timeout for servers to accept connections and to connect to each other.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most puts that share a `WAIT`.
const BATCH_MAX: usize = 1_024;

/// Three servers of Redis or Valkey.
pub struct Redis {
    servers: Vec<Running>,
    /// A connection to each server, for `INFO`.
    pub monitors: Vec<Connection>,
    /// The port of the primary.
    pub port: u16,
    /// Valkey also installs itself as `redis-server`.
    pub is_valkey: bool,
    _directory: TempDir,
}

/// A client of the primary. Puts have their own connection, since `WAIT` blocks later commands.
pub struct RedisClient {
    gets: Connection,
    puts: mpsc::UnboundedSender<Put>,
}

struct Put {
    key: String,
    value: Bytes,
    answer: oneshot::Sender<Result<(), String>>,
}

impl Redis {
    /// The path of the Redis binary, if it is installed.
    pub fn program() -> Option<PathBuf> {
        program::find("BENCH_REDIS", "redis-server")
    }

    /// Starts the servers and waits until both replicas are online.
    pub async fn start(program: &Path, network: &Network) -> Redis {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let port = free_port(3);
        let primary = format!("{} {port}", network.host(0));
        let mut servers = Vec::new();
        for node in 0..3 {
            let _zone = network.enter(node);
            let host = network.host(node).to_string();
            let mut options: Vec<&str> = Vec::new();
            if node > 0 {
                options.extend(["--replicaof", primary.as_str()]);
            } else if network.has_zones() {
                // Only the other zones can reach this address.
                options.extend(["--bind", "127.0.0.1", host.as_str(), "--protected-mode", "no"]);
            }
            servers.push(server(program, directory.path(), port + node, &options));
        }
        let mut monitors: Vec<Connection> = Vec::new();
        for node in 0..3 {
            let _zone = network.enter(node);
            monitors.push(connect(port + node).await);
        }
        until("both replicas are online", async || {
            stored(monitors[0].ask(&[b"SET", b"probe", b""]).await).unwrap();
            monitors[0].ask(&[b"WAIT", b"2", b"100"]).await == Ok(Some("2".into()))
        })
        .await;
        let about = monitors[0].ask(&[b"INFO", b"server"]).await.unwrap().unwrap();
        let is_valkey = String::from_utf8_lossy(&about).contains("valkey_version:");
        Redis { servers, monitors, port, is_valkey, _directory: directory }
    }

    /// The IDs of the server processes.
    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(|server| server.id()).collect()
    }

    /// Connects a new client.
    pub async fn client(&self) -> RedisClient {
        let (puts, waiting) = mpsc::unbounded_channel();
        tokio::task::spawn_local(write_batches(connect(self.port).await, waiting));
        RedisClient { gets: connect(self.port).await, puts }
    }
}

impl RedisClient {
    /// Writes a key, and waits until one replica has it.
    pub async fn put(&self, key: String, value: Bytes) -> Result<(), String> {
        let (answer, answered) = oneshot::channel();
        self.puts.send(Put { key, value, answer }).unwrap();
        answered.await.unwrap()
    }

    pub async fn get(&self, key: &str) -> Reply {
        self.gets.ask(&[b"GET", key.as_bytes()]).await
    }
}

/// Sends all waiting puts as a pipeline, followed by one `WAIT`, until the client is dropped.
async fn write_batches(connection: Connection, mut waiting: mpsc::UnboundedReceiver<Put>) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let set = |put: &Put| connection.ask(&[b"SET", put.key.as_bytes(), &put.value]);
        let replies: Vec<_> = batch.iter().map(set).collect();
        let replicated = wait_for_replica(&connection).await;
        // Tokio would otherwise interrupt this loop, and split the next batch.
        tokio::task::unconstrained(async {
            for (put, reply) in batch.drain(..).zip(replies) {
                // The caller may have dropped the future.
                let _ = put.answer.send(stored(reply.await).and(replicated.clone()));
            }
        })
        .await;
    }
}

/// Waits until one replica has the connection's earlier writes.
pub async fn wait_for_replica(connection: &Connection) -> Result<(), String> {
    match connection.ask(&[b"WAIT", b"1", b"0"]).await {
        Ok(Some(replicas)) if *replicas != *b"0" => Ok(()),
        other => Err(format!("unexpected reply to WAIT: {other:?}")),
    }
}

/// The sum of a field of `INFO` over several servers, or `None` if their version lacks it.
pub async fn info(monitors: &[Connection], section: &str, field: &str) -> Option<f64> {
    let mut sum = 0.0;
    for monitor in monitors {
        let output = monitor.ask(&[b"INFO", section.as_bytes()]).await.unwrap().unwrap();
        let output = String::from_utf8_lossy(&output);
        sum += output
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse::<f64>().ok())?;
    }
    Some(sum)
}

/// Starts a Redis server that syncs every write to its append-only file.
pub fn server(program: &Path, directory: &Path, port: u16, more: &[&str]) -> Running {
    let directory = directory.join(port.to_string());
    std::fs::create_dir(&directory).unwrap();
    let port = port.to_string();
    let mut args = vec!["--port", &port, "--bind", "127.0.0.1", "--save", ""];
    args.extend(["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]);
    args.extend(more);
    program::start(program, &args, &directory)
}

/// Connects to a server, retrying while it starts.
pub async fn connect(port: u16) -> Connection {
    let server = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let connection = RefCell::new(None);
    until("a server accepts connections", async || {
        connection.replace(Connection::to(server).await.ok());
        connection.borrow().is_some()
    })
    .await;
    connection.into_inner().unwrap()
}

/// Polls `done` until it returns true. Panics after [`READY_TIMEOUT`].
pub async fn until(what: &str, done: impl AsyncFn() -> bool) {
    let started = Instant::now();
    while !done().await {
        assert!(started.elapsed() < READY_TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks the reply to a `SET`.
pub fn stored(reply: Reply) -> Result<(), String> {
    match reply? {
        Some(text) if *text == *b"OK" => Ok(()),
        other => Err(format!("unexpected reply to SET: {other:?}")),
    }
}
