//! Runs Redis with a primary and two replicas, each of which syncs its append-only file before replying.
//!
//! A put is a `SET` on the primary and a `WAIT` for one replica. `WAIT` does not guarantee that the replica
//! has synced the write; that needs `WAITAOF` (Redis 7.2). The replica's sync starts after the primary's,
//! whereas the other stores sync on all replicas in parallel. Gets read only the primary.

use crate::load::{key, value};
use crate::program::{self, ChildProcess};
use crate::resp::{Connection, Reply};
use crate::servers::free_ports;
use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Timeout for servers to accept connections and to connect to each other.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Three servers, and connections to the primary.
pub struct Redis {
    servers: Vec<ChildProcess>,
    /// One connection per concurrent put, because `WAIT` blocks later commands on its connection.
    idle: RefCell<Vec<Connection>>,
    /// All gets share this connection, as Anser's gets share one client.
    shared: Connection,
    /// The port of the primary.
    pub port: u16,
    _directory: TempDir,
}

impl Redis {
    /// The path of the Redis binary, if it is installed.
    pub fn program() -> Option<PathBuf> {
        program::find("BENCH_REDIS", "redis-server")
    }

    /// Starts the servers and waits until both replicas are online.
    pub async fn start(program: &Path, outstanding_max: u64) -> Redis {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let port = free_ports(3);
        let primary = format!("127.0.0.1 {port}");
        let servers = vec![
            server(program, directory.path(), port, &[]),
            server(program, directory.path(), port + 1, &["--replicaof", &primary]),
            server(program, directory.path(), port + 2, &["--replicaof", &primary]),
        ];
        let shared = connect(port).await;
        until("both replicas are online", async || {
            let output = shared.ask(&[b"INFO", b"replication"]).await.unwrap().unwrap();
            String::from_utf8_lossy(&output).matches("state=online").count() == 2
        })
        .await;
        let mut idle = Vec::new();
        for _ in 0..outstanding_max {
            idle.push(connect(port).await);
        }
        Redis { servers, idle: RefCell::new(idle), shared, port, _directory: directory }
    }

    /// The IDs of the server processes.
    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(ChildProcess::pid).collect()
    }

    /// Writes key `n` and waits for one replica.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        let connection = self.idle.borrow_mut().pop().unwrap();
        let put = connection.ask(&[b"SET", key(n).as_bytes(), &value(n)]);
        let followed = connection.ask(&[b"WAIT", b"1", b"0"]);
        let answers = (put.await, followed.await);
        self.idle.borrow_mut().push(connection);
        stored(answers.0)?;
        match answers.1? {
            Some(replicas) if *replicas != *b"0" => Ok(()),
            other => Err(format!("unexpected reply to WAIT: {other:?}")),
        }
    }

    /// Reads key `n` and verifies its value.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        compare(n, self.shared.ask(&[b"GET", key(n).as_bytes()]).await)
    }
}

/// Starts a Redis server that syncs every write to its append-only file.
pub fn server(program: &Path, directory: &Path, port: u16, more: &[&str]) -> ChildProcess {
    let directory = directory.join(port.to_string());
    std::fs::create_dir(&directory).unwrap();
    let port = port.to_string();
    let mut args = vec!["--port", &port, "--bind", "127.0.0.1", "--save", ""];
    args.extend(["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]);
    args.extend(more);
    ChildProcess::start(program, &args, &directory)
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

/// Checks that the reply to a `GET` is the value of key `n`.
pub fn compare(n: u64, reply: Reply) -> Result<(), String> {
    match reply? {
        Some(found) if found == value(n) => Ok(()),
        other => Err(format!("key {n} was read as {other:?}")),
    }
}
