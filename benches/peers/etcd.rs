//! Runs three etcd members with their default settings, and uses them through etcd's gRPC API.
//!
//! A put is acknowledged once two members have synced it, and a get is linearizable. Requests go to the
//! leader, which saves etcd the forwarding.

use crate::grpc::{Channel, field, message};
use crate::network::Network;
use crate::program;
use crate::redis::until;
use anser_benches::load::{key, value};
use anser_benches::servers::NODES;
use anser_testkit::{Running, Signal, free_port, signal};
use std::cell::{Cell, RefCell};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// The methods, with the field numbers of their messages.
const PUT: &str = "http://etcd/etcdserverpb.KV/Put";
const RANGE: &str = "http://etcd/etcdserverpb.KV/Range";
const RANGE_ENTRY: u64 = 2;
const ENTRY_VALUE: u64 = 5;
const DELETE: &str = "http://etcd/etcdserverpb.KV/DeleteRange";
const DELETE_COUNT: u64 = 2;
const TXN: &str = "http://etcd/etcdserverpb.KV/Txn";
const TXN_SUCCESS: u64 = 2;
const TXN_RESPONSES: u64 = 3;
const OPERATION_PUT: u64 = 2;
const STATUS: &str = "http://etcd/etcdserverpb.Maintenance/Status";
const STATUS_HEADER: u64 = 1;
const STATUS_VERSION: u64 = 2;
const STATUS_LEADER: u64 = 4;
const HEADER_MEMBER: u64 = 2;
/// The timeout of a put once the leader was killed. A follower that has forwarded a put to the dead leader
/// reports that only after 7 s, long after the election.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(100);

/// Three members, and a connection to each.
pub struct Etcd {
    members: Vec<(Running, Channel)>,
    /// The index of the member that gets the requests.
    target: Cell<usize>,
    has_lost_leader: Cell<bool>,
    /// The version that the leader reports.
    pub version: String,
    _directory: TempDir,
}

impl Etcd {
    /// The path of the etcd binary, if it is installed.
    pub fn program() -> Option<PathBuf> {
        program::find("BENCH_ETCD", "etcd")
    }

    /// Starts the members and waits until they have a leader.
    pub async fn start(program: &Path, network: &Network) -> Etcd {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let first = free_port(2 * NODES);
        let processes: Vec<_> =
            (0..NODES).map(|at| member(program, directory.path(), first, at, network)).collect();
        let mut members = Vec::new();
        for (at, process) in (0..NODES).zip(processes) {
            let _zone = network.enter(at);
            members.push((process, connect(first + at).await));
        }
        let (target, version) = leader(&members).await;
        Etcd {
            members,
            target: Cell::new(target),
            has_lost_leader: Cell::new(false),
            version,
            _directory: directory,
        }
    }

    /// The IDs of the server processes.
    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().map(|(process, _)| process.id()).collect()
    }

    /// Kills the leader with SIGKILL. Later requests go to another member.
    pub async fn kill_leader(&self) {
        let (leader, _) = leader(&self.members).await;
        signal(self.members[leader].0.id(), Signal::KILL);
        self.target.set((leader + 1) % self.members.len());
        self.has_lost_leader.set(true);
    }

    /// Writes key `n`.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        let key = key(n);
        let value = value(n);
        let fields = [key.as_bytes(), &value];
        let put = self.channel().call(PUT, &fields);
        let reply = match self.has_lost_leader.get() {
            true => tokio::time::timeout(FAILOVER_TIMEOUT, put).await.map_err(|error| error.to_string())?,
            false => put.await,
        };
        reply.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Writes two keys in one transaction without conditions.
    pub async fn put_both(&self, numbers: [u64; 2]) -> Result<(), String> {
        let puts = numbers.map(|n| message((1..).zip([key(n).as_bytes(), &value(n)])));
        let operations = puts.map(|put| message([(OPERATION_PUT, put.as_slice())]));
        let request = message(operations.iter().map(|operation| (TXN_SUCCESS, operation.as_slice())));
        let reply = self.channel().send(TXN, &request).await.map_err(|error| error.to_string())?;
        field(&reply, TXN_RESPONSES).map(drop).ok_or_else(|| "the transaction wrote nothing".to_owned())
    }

    /// Reads key `n` and verifies its value.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        let reply =
            self.channel().call(RANGE, &[key(n).as_bytes()]).await.map_err(|error| error.to_string())?;
        match field(&reply, RANGE_ENTRY).and_then(|entry| field(entry, ENTRY_VALUE)) {
            Some(found) if *found == value(n) => Ok(()),
            other => Err(format!("key {n} was read as {other:?}")),
        }
    }

    /// Deletes key `n`, which must exist.
    pub async fn delete(&self, n: u64) -> Result<(), String> {
        let reply =
            self.channel().call(DELETE, &[key(n).as_bytes()]).await.map_err(|error| error.to_string())?;
        field(&reply, DELETE_COUNT).map(drop).ok_or_else(|| format!("key {n} did not exist"))
    }

    /// Sends later requests to the next member.
    pub fn rotate(&self) {
        self.target.set((self.target.get() + 1) % self.members.len());
    }

    fn channel(&self) -> &Channel {
        &self.members[self.target.get()].1
    }
}

/// Starts member `at`. The client ports start at `first`, and the peer ports follow them.
fn member(program: &Path, directory: &Path, first: u16, at: u16, network: &Network) -> Running {
    let _zone = network.enter(at);
    let peer_url = |at: u16| format!("http://{}:{}", network.host(at), first + NODES + at);
    let cluster: Vec<String> = (0..NODES).map(|at| format!("m{at}={}", peer_url(at))).collect();
    let name = format!("m{at}");
    let cluster = cluster.join(",");
    let clients = format!("http://127.0.0.1:{}", first + at);
    let peers = peer_url(at);
    let directory = directory.join(&name);
    std::fs::create_dir(&directory).unwrap();
    let mut args = vec!["--name", &name, "--data-dir", "data", "--initial-cluster", &cluster];
    args.extend(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    args.extend(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    program::start(program, &args, &directory)
}

/// Connects to a member, retrying while it starts.
async fn connect(port: u16) -> Channel {
    let channel = RefCell::new(None);
    until("an etcd member accepts connections", async || {
        channel.replace(Channel::to(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await.ok());
        channel.borrow().is_some()
    })
    .await;
    channel.into_inner().unwrap()
}

/// Waits for a leader, and returns its index and version.
async fn leader(members: &[(Running, Channel)]) -> (usize, String) {
    let found = RefCell::new(None);
    until("etcd has a leader", async || {
        for (at, (_, channel)) in members.iter().enumerate() {
            let status = channel.call(STATUS, &[]).await.unwrap();
            let member = field(&status, STATUS_HEADER).and_then(|header| field(header, HEADER_MEMBER));
            if field(&status, STATUS_LEADER) == Some(member.unwrap()) {
                let version = String::from_utf8_lossy(field(&status, STATUS_VERSION).unwrap());
                found.replace(Some((at, version.into_owned())));
            }
        }
        found.borrow().is_some()
    })
    .await;
    found.into_inner().unwrap()
}
