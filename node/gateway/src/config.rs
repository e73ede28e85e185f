//! The gateway's settings.
//!
//! Deliberately absent: parsing `node.toml`, which the node does.

use anser_model::KeyspaceName;
use anser_proto::gateway::RedisAddress;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The number of databases that Redis has by default. A development cluster creates their keyspaces.
pub const DATABASES: u32 = 16;
/// With a request's own deadline, this stays below the 5 s after which redis-py and go-redis send it again.
pub(crate) const WAIT_MAX_DEFAULT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// The validated settings of a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The listen address for Redis clients; `None` if they are not served.
    pub redis_address: Option<SocketAddr>,
    /// The answers to the discovery commands of Sentinel.
    pub sentinel: SentinelConfig,
    /// The listen address of the HTTP API; `None` if it is off.
    pub api_address: Option<SocketAddr>,
    /// The keyspaces of the first `SELECT` indexes. A later index N means the keyspace `dbN`.
    pub keyspaces: Vec<KeyspaceName>,
    /// Whether the node belongs to a development cluster, where `SELECT` creates missing keyspaces.
    pub is_development: bool,
    /// The keyspaces that it creates as linearizable ones.
    pub development_linearizable: Vec<KeyspaceName>,
    /// How available keyspaces treat conditional commands.
    pub conditional: Conditional,
    /// Which `MULTI` blocks are atomic across keys.
    pub multi: Multi,
    /// Whose messages the subscribers of this node get.
    pub channels: ChannelScope,
    /// Whether `FLUSHDB` and `FLUSHALL` are allowed.
    pub flush: bool,
    /// The file with the password hashes for `AUTH`.
    pub password_file: Option<PathBuf>,
    /// The files for TLS; `None` for plain TCP.
    pub tls: Option<TlsFiles>,
    /// Most open connections.
    pub connections_max: usize,
    /// The time after which an idle Redis connection is closed; `None` for never.
    pub idle_timeout: Option<Duration>,
    /// The limit on the buffers of all connections together. The copies in transactions have the same limit.
    pub buffer_bytes_max: usize,
    /// The size limit of one collection's draft, which follows from the node's memory.
    pub draft_bytes_max: usize,
    /// The size limit of a value.
    pub value_bytes_max: usize,
    /// Most requests of the gateway at the coordinators, from all threads together. Further requests wait.
    pub requests_max: usize,
    /// How long a command may wait before its request starts.
    pub wait_max: Duration,
    /// The default time limit of a small request, from its admission. Only tests change it.
    pub request_timeout: Duration,
}

/// How the gateway presents itself to the clients of Redis Sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentinelConfig {
    /// The name of the master that clients ask for.
    pub name: String,
    /// The address at which clients reach this gateway.
    pub address: RedisAddress,
    /// Whether other gateways may name that address. A loopback address would mislead other machines.
    pub is_shared: bool,
    /// The separate port that is only a Sentinel; `None` if it is off.
    pub port: Option<SentinelPortConfig>,
}

/// The addresses of the Sentinel port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentinelPortConfig {
    /// The listen address.
    pub listen: SocketAddr,
    /// The address that other gateways name for it; `None` if that would mislead other machines.
    pub shared: Option<RedisAddress>,
}

impl Default for SentinelConfig {
    fn default() -> SentinelConfig {
        let address = RedisAddress { host: "127.0.0.1".to_owned(), port: 6379 };
        SentinelConfig { name: "mymaster".to_owned(), address, is_shared: true, port: None }
    }
}

/// How available keyspaces treat commands that are exclusive only if one node executes them, such as `SETNX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conditional {
    /// They fail.
    Refuse,
    /// They run. During a failover or a network partition, two callers can both succeed.
    BestEffort,
}

/// Which `MULTI` blocks are atomic across keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Multi {
    /// All in a linearizable keyspace that can be transactions. The others run as with `PerKey`, since some
    /// libraries wrap every pipeline in `MULTI`.
    Auto,
    /// Only those that need it: after `WATCH`, or with a command or script on several keys.
    PerKey,
    /// All. Available keyspaces refuse those that use several keys.
    Atomic,
}

/// Whose messages a subscriber gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelScope {
    /// Those of the keyspace in which it has subscribed.
    Keyspace,
    /// Those of every keyspace that it may read.
    Shared,
}

/// The PEM files of a TLS listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The cluster's CA certificates, against which client certificates are verified.
    pub ca: PathBuf,
    /// The listener's certificate chain, from any CA.
    pub cert: PathBuf,
    /// The listener's private key.
    pub key: PathBuf,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            redis_address: None,
            sentinel: SentinelConfig::default(),
            api_address: None,
            keyspaces: vec![KeyspaceName::default()],
            is_development: false,
            development_linearizable: Vec::new(),
            conditional: Conditional::Refuse,
            multi: Multi::Auto,
            channels: ChannelScope::Keyspace,
            flush: false,
            password_file: None,
            tls: None,
            connections_max: 10_000,
            idle_timeout: None,
            buffer_bytes_max: 96 << 20,
            draft_bytes_max: usize::MAX,
            value_bytes_max: anser_model::key::VALUE_BYTES_MAX,
            requests_max: 2048,
            wait_max: WAIT_MAX_DEFAULT,
            request_timeout: REQUEST_TIMEOUT_DEFAULT,
        }
    }
}

impl Config {
    /// The address that Redis commands report as the server's.
    pub(crate) fn reported_address(&self) -> SocketAddr {
        self.redis_address.unwrap_or(([0, 0, 0, 0], 0).into())
    }

    /// The listen address of the Sentinel port; `None` if it is off.
    pub fn sentinel_address(&self) -> Option<SocketAddr> {
        self.redis_address.and(self.sentinel.port.as_ref()).map(|port| port.listen)
    }

    /// The number of `SELECT` indexes that are in range even without a keyspace.
    pub(crate) fn databases(&self) -> usize {
        self.keyspaces.len().max(DATABASES as usize)
    }

    /// Whether only this machine can connect.
    pub fn is_loopback(&self) -> bool {
        self.redis_address
            .iter()
            .chain(&self.api_address)
            .chain(&self.sentinel_address())
            .all(|address| address.ip().to_canonical().is_loopback())
    }

    /// Whether clients must present a certificate or a password.
    pub fn requires_login(&self) -> bool {
        !self.is_loopback() || self.tls.is_some() || self.password_file.is_some()
    }
}
