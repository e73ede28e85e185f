//! Redis: a primary and two replicas, each with a log that is synced before it answers.
//!
//! A put is answered by the primary, then `WAIT` tells that a replica has it. It doesn't promise that it is
//! synced there: that is for `WAITAOF`, which came with Redis 7.2. The replica's sync begins after the
//! primary's, while the other stores sync at all replicas at once. A get is answered by the primary alone.

use crate::load::{key, value};
use crate::program::{self, Running};
use crate::resp::{Connection, Reply};
use crate::servers::free_ports;
use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// How long servers may take to answer, and to find each other.
const READY_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Three servers, and connections to the primary.
pub struct Redis {
    servers: Vec<Running>,
    /// For puts, one for each that is outstanding: `WAIT` holds up all that comes after it on its connection.
    idle: RefCell<Vec<Connection>>,
    /// For gets, which share it, as those of Anser share its client's.
    shared: Connection,
    _directory: TempDir,
}

impl Redis {
    /// Where the program is, if it is installed.
    pub fn program() -> Option<PathBuf> {
        program::find("BENCH_REDIS", "redis-server")
    }

    /// Starts the servers, and waits until both replicas follow.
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
        until("both replicas follow", async || {
            let said = shared.ask(&[b"INFO", b"replication"]).await.unwrap().unwrap();
            String::from_utf8_lossy(&said).matches("state=online").count() == 2
        })
        .await;
        let mut idle = Vec::new();
        for _ in 0..outstanding_max {
            idle.push(connect(port).await);
        }
        Redis { servers, idle: RefCell::new(idle), shared, _directory: directory }
    }

    /// The processes.
    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Running::pid).collect()
    }

    /// Puts the value of a key.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        let connection = self.idle.borrow_mut().pop().unwrap();
        let put = connection.ask(&[b"SET", key(n).as_bytes(), &value(n)]);
        let followed = connection.ask(&[b"WAIT", b"1", b"0"]);
        let answers = (put.await, followed.await);
        self.idle.borrow_mut().push(connection);
        stored(answers.0)?;
        match answers.1? {
            Some(replicas) if *replicas != *b"0" => Ok(()),
            other => Err(format!("WAIT was answered by {other:?}")),
        }
    }

    /// Gets a key, and compares what it gets.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        compare(n, self.shared.ask(&[b"GET", key(n).as_bytes()]).await)
    }
}

/// Starts a server that keeps and syncs a log of all writes.
pub fn server(program: &Path, directory: &Path, port: u16, more: &[&str]) -> Running {
    let directory = directory.join(port.to_string());
    std::fs::create_dir(&directory).unwrap();
    let port = port.to_string();
    let mut words = vec!["--port", &port, "--bind", "127.0.0.1", "--save", ""];
    words.extend(["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]);
    words.extend(more);
    Running::start(program, &words, &directory)
}

/// Connects to a server that has just been started.
pub async fn connect(port: u16) -> Connection {
    let server = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let connection = RefCell::new(None);
    until("a server answers", async || {
        connection.replace(Connection::to(server).await.ok());
        connection.borrow().is_some()
    })
    .await;
    connection.into_inner().unwrap()
}

/// Waits for something that a server has to do first.
pub async fn until(what: &str, done: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !done().await {
        assert!(begun.elapsed() < READY_WITHIN, "waited in vain until {what}");
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Whether a `SET` was done.
pub fn stored(reply: Reply) -> Result<(), String> {
    match reply? {
        Some(text) if *text == *b"OK" => Ok(()),
        other => Err(format!("SET was answered by {other:?}")),
    }
}

/// Whether a `GET` found what was put.
pub fn compare(n: u64, reply: Reply) -> Result<(), String> {
    match reply? {
        Some(found) if found == value(n) => Ok(()),
        other => Err(format!("key {n} was read as {other:?}")),
    }
}
