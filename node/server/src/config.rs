//! The node's configuration: `node.toml`, overridden by `ANSER_<SECTION>_<KEY>` environment variables.
//!
//! Invariant: an unknown key, invalid value or unreadable file aborts startup with one line that names the
//! file, line and key.

mod api;
mod environment;
mod paths;
mod raw;
mod redis;
mod required_mount;
mod sentinel;
mod size;
pub(crate) mod threads;
mod timers;

pub use anser_gateway::config::{Conditional, Config as GatewayConfig};
pub use anser_gateway::http::ApiConfig;
pub use paths::{locate, locate_argument};
pub use size::ByteSize;
pub use timers::TestingTimers;

use crate::disk::{CommitLog, Space, SyncWitness};
use crate::duration::OrOff;
use crate::platform;
use anser_coordinator::CoordinatorPool;
use anser_gateway::http::AllowedHosts;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::ring::{DcName, NodeName, Weight, ZoneName};
use anser_quic::HostPort;
use environment::Variable;
use raw::Raw;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Maximum depth of the subdirectories that count towards a data directory's size.
const DIRECTORY_DEPTH_MAX: u32 = 4;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// The minimum of `[limits] memory`.
pub const MEMORY_BYTES_MIN: u64 = 128 << 20;
/// The minimum of `[limits] wan_bandwidth`. Below it, the pause after one page could outlast a transfer.
const WAN_BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// The minimum of `[limits] rebalance_bandwidth`, for the same reason.
const REBALANCE_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
const SEEDS_MAX: usize = 64;
/// The default of `[limits] max_inflight`.
const INFLIGHT_DEFAULT: usize = 8192;
/// The default of `[cluster] replace_after`.
const REPLACE_AFTER_DEFAULT: Duration = Duration::from_secs(3600);
/// The default of `[limits] scrub`.
const SCRUB_WITHIN_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3600);
/// The default of `[log] slow_request`. It is below the longest first attempt of the SDK.
const SLOW_REQUEST_DEFAULT: Duration = Duration::from_millis(500);

/// A node's validated settings, with defaults applied.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The name that the node's certificate must have. `None` accepts any name.
    pub name: Option<NodeName>,
    /// The data centre.
    pub dc: DcName,
    /// The failure domain within the data centre.
    pub zone: ZoneName,
    /// The node's relative share of the data.
    pub weight: Weight,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The mount point that must contain the data directory.
    pub require_mount: Option<PathBuf>,
    /// The UDP listen address for QUIC.
    pub quic: SocketAddr,
    /// The UDP listen address for large messages.
    pub bulk: SocketAddr,
    /// The TCP listen address for metrics and health checks.
    pub http: SocketAddr,
    /// The host names under which the HTTP address answers.
    pub http_hosts: AllowedHosts,
    /// The address at which peers and clients reach this node.
    pub advertise: HostPort,
    /// The nodes to contact first.
    pub seeds: Vec<HostPort>,
    /// How long a member is dead before its data is re-replicated to other nodes until it returns. `None`
    /// disables this.
    pub replace_after: Option<Duration>,
    /// How long a replaced member stays dead before it is removed. If unset, the cluster's default applies.
    pub remove_after: Option<OrOff>,
    /// The CA certificate file.
    pub ca: PathBuf,
    /// The node's certificate file.
    pub cert: PathBuf,
    /// The node's private key file.
    pub key: PathBuf,
    /// The file with a join token, if an issuer provides and renews the three files above.
    pub token_file: Option<PathBuf>,
    /// The memory target for the whole process.
    pub memory_bytes: u64,
    /// The maximum size of a value.
    pub max_value_bytes: usize,
    /// The maximum number of concurrent client requests.
    pub max_inflight: usize,
    /// The number of threads that serve connections, each with one coordinator.
    pub request_threads: CoordinatorPool,
    /// Writes are refused when less disk space than this is free.
    pub disk_reserve_bytes: u64,
    /// Whether a keyspace must leave disk space to the others. `None` is the cluster's default.
    pub keyspace_margin: Option<bool>,
    /// The period within which every table is read and verified. `None` disables scrubbing.
    pub scrub_within: Option<Duration>,
    /// The maximum rate at which background transfers read from other data centres. `None` for no limit.
    pub wan_bytes_per_second: Option<u64>,
    /// The rate at which rebalancing reads while the node serves requests. `None` for a default per shard.
    pub rebalance_bytes_per_second: Option<u64>,
    /// Where the commit log is written.
    pub commit_log: CommitLog,
    /// The records that wait for a sync of the witness file.
    pub sync_witness: SyncWitness,
    /// The settings of the gateway; `None` if it serves neither Redis clients nor the HTTP API.
    pub gateway: Option<GatewayConfig>,
    /// The settings of the HTTP API; `None` if it is off.
    pub api: Option<ApiConfig>,
    /// A log level, or a filter such as `info,anser_quic=debug`.
    pub log_level: String,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// Requests that take this long are logged. `None` disables that.
    pub slow_request: Option<Duration>,
    /// The timers that tests shorten.
    pub timers: TestingTimers,
    /// Whether the node runs in the process of another program. No setting changes it.
    pub(crate) is_embedded: bool,
    /// Warnings about the settings, and about environment variables that only look like settings.
    pub warnings: Vec<String>,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// A one-line description of an invalid configuration.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

impl NodeConfig {
    /// Loads a configuration file and applies the environment's overrides.
    pub fn load(path: &Path) -> Result<NodeConfig, ConfigError> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| ConfigError(format!("cannot read {}: {error}", path.display())))?;
        NodeConfig::parse(&text, path, std::env::vars_os())
    }

    /// Parses `text` and applies the overrides in `environment`. Relative paths are resolved against the
    /// directory of `path`.
    pub fn parse(
        text: &str,
        path: &Path,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<NodeConfig, ConfigError> {
        let mut raw = Raw::from_text(text, path).map_err(ConfigError)?;
        let mut warnings = Vec::new();
        for (name, value) in environment {
            let name = name.to_string_lossy();
            let text = value.to_string_lossy();
            match Variable::of(&name, &text) {
                Variable::Foreign => {}
                Variable::Unknown(warning) => warnings.push(warning),
                Variable::Setting { section, key } => {
                    let overridden = match value.to_str() {
                        Some(value) => raw.override_with(&section, &key, value),
                        None => Err("not valid UTF-8".to_owned()),
                    };
                    overridden.map_err(|error| {
                        ConfigError(format!("environment variable {name}={text}: {error}"))
                    })?;
                }
            }
        }
        let directory = path.parent().unwrap_or(Path::new("."));
        let listener = raw.listen.redis.and_then(|at| at.0);
        let sentinel = raw.listen.sentinel.and_then(|at| at.0);
        let api = api::ApiSettings::of(&raw);
        let section = std::mem::take(&mut raw.redis);
        // Not an error, since a node must start with all settings that 0.5.0 accepts.
        warnings.extend(sentinel::port_problem("advertise", section.advertise.as_ref()));
        let config = NodeConfig::from_raw(raw, directory).and_then(|config| {
            let api = api.validate(config.http, &config.advertise, &mut warnings)?;
            let config = NodeConfig { api, ..config };
            let has_gateway = listener.is_some() || sentinel.is_some() || config.api.is_some();
            let gateway =
                has_gateway.then(|| redis::validate(listener, sentinel, section, &config, directory));
            Ok(NodeConfig { gateway: gateway.transpose()?, ..config })
        });
        let config = config.map_err(|error| ConfigError(format!("{}: {error}", path.display())))?;
        warnings.extend(config.timers.warning());
        Ok(NodeConfig { warnings, ..config })
    }

    /// Enforces `[node] require_mount`. A node calls it before it creates any file.
    pub fn check_mount(&self) -> Result<(), ConfigError> {
        let Some(mount) = &self.require_mount else { return Ok(()) };
        required_mount::check(mount, &self.data_dir)
            .map_err(|why| ConfigError(format!("[node] require_mount: {why}")))
    }

    fn from_raw(raw: Raw, directory: &Path) -> Result<NodeConfig, String> {
        let need = |key: &str| format!("{key} is missing");
        let located = |key: &str, path: Option<PathBuf>| {
            locate(directory, &path.ok_or_else(|| need(key))?).map_err(|error| format!("{key}: {error}"))
        };
        let quic = raw.listen.quic.ok_or_else(|| need("[listen] quic"))?;
        let next_port = quic.port().checked_add(1).ok_or(
            "[listen] quic: port 65535 has no next port for the defaults; set [listen] bulk and http"
                .to_owned(),
        );
        let bulk = match raw.listen.bulk {
            Some(bulk) => bulk,
            None => SocketAddr::new(quic.ip(), next_port.clone()?),
        };
        let http = match raw.listen.http {
            Some(http) => http,
            None => SocketAddr::from(([127, 0, 0, 1], next_port?)),
        };
        let advertise = raw.listen.advertise.unwrap_or(quic.into());
        if advertise.address().is_some_and(|address| address.ip().is_unspecified()) {
            return Err(format!(
                "[listen] advertise: other nodes cannot connect to {advertise}; set it to this machine's address"
            ));
        }
        let seeds = check_seeds(raw.cluster.seeds.unwrap_or_default())?;
        let data_dir = located("[node] data_dir", raw.node.data_dir)?;
        let memory_bytes = raw.limits.memory.map_or_else(|| default_memory_bytes(&data_dir), |size| size.0);
        if memory_bytes < MEMORY_BYTES_MIN {
            return Err(format!(
                "[limits] memory: {} is too small; the minimum is 128MiB",
                ByteSize(memory_bytes)
            ));
        }
        let max_value_bytes = raw.limits.max_value.map_or(Ok(VALUE_BYTES_MAX), check_max_value)?;
        let token_file = raw.tls.token_file.map(|path| locate_token(directory, &path)).transpose()?;
        Ok(NodeConfig {
            name: raw.node.name,
            dc: raw.node.dc.ok_or_else(|| need("[node] dc"))?,
            zone: raw.node.zone.ok_or_else(|| need("[node] zone"))?,
            weight: raw.node.weight.unwrap_or_default(),
            data_dir,
            require_mount: required_mount::locate(directory, raw.node.require_mount)?,
            quic,
            bulk,
            http,
            http_hosts: AllowedHosts::new(http, &advertise, raw.listen.http_hosts),
            advertise,
            seeds,
            replace_after: raw.cluster.replace_after.map_or(Some(REPLACE_AFTER_DEFAULT), |after| after.0),
            remove_after: raw.cluster.remove_after,
            ca: located("[tls] ca", raw.tls.ca)?,
            cert: located("[tls] cert", raw.tls.cert)?,
            key: located("[tls] key", raw.tls.key)?,
            token_file,
            memory_bytes,
            max_value_bytes,
            max_inflight: raw.limits.max_inflight.map_or(INFLIGHT_DEFAULT, |count| count.get()),
            request_threads: threads::request_threads(raw.limits.request_threads, memory_bytes)?,
            keyspace_margin: raw.limits.keyspace_margin,
            disk_reserve_bytes: raw.limits.disk_reserve.map_or(256 << 20, |size| size.0),
            scrub_within: raw.limits.scrub.map_or(Some(SCRUB_WITHIN_DEFAULT), |scrub| scrub.0),
            wan_bytes_per_second: raw.limits.wan_bandwidth.map(check_wan_bandwidth).transpose()?,
            rebalance_bytes_per_second: raw
                .limits
                .rebalance_bandwidth
                .map(check_rebalance_bandwidth)
                .transpose()?,
            commit_log: raw.storage.commit_log.unwrap_or_default(),
            sync_witness: raw.storage.sync_witness.unwrap_or_default(),
            gateway: None,
            api: None,
            log_level: raw.log.level.unwrap_or_else(|| "info".to_owned()),
            log_format: raw.log.format.unwrap_or(LogFormat::Text),
            slow_request: raw.log.slow_request.map_or(Some(SLOW_REQUEST_DEFAULT), |slow| slow.0),
            timers: TestingTimers::from_raw(raw.testing)?,
            is_embedded: false,
            warnings: Vec::new(),
        })
    }
}

fn check_seeds(seeds: Vec<HostPort>) -> Result<Vec<HostPort>, String> {
    if seeds.len() > SEEDS_MAX {
        return Err(format!("[cluster] seeds: {} seeds are listed; the maximum is {SEEDS_MAX}", seeds.len()));
    }
    Ok(seeds)
}

/// Refuses a token in place of its file's name, since the log names the file.
fn locate_token(directory: &Path, path: &Path) -> Result<PathBuf, String> {
    let text = path.to_string_lossy();
    if anser_issuer::redact(&text) != text {
        return Err("[tls] token_file: expected the name of a file, not the token itself".to_owned());
    }
    locate(directory, path).map_err(|error| format!("[tls] token_file: {error}"))
}

fn check_max_value(size: ByteSize) -> Result<usize, String> {
    usize::try_from(size.0)
        .ok()
        .filter(|bytes| (1..=VALUE_BYTES_MAX).contains(bytes))
        .ok_or_else(|| "[limits] max_value: must be between 1 byte and 16MiB".to_owned())
}

fn check_wan_bandwidth(size: ByteSize) -> Result<u64, String> {
    (size.0 >= WAN_BYTES_PER_SECOND_MIN).then_some(size.0).ok_or_else(|| {
        let min = ByteSize(WAN_BYTES_PER_SECOND_MIN);
        format!("[limits] wan_bandwidth: {size} per second is too low; set at least {min}, or remove it for no limit")
    })
}

fn check_rebalance_bandwidth(size: ByteSize) -> Result<u64, String> {
    (size.0 >= REBALANCE_BYTES_PER_SECOND_MIN).then_some(size.0).ok_or_else(|| {
        let min = ByteSize(REBALANCE_BYTES_PER_SECOND_MIN);
        format!("[limits] rebalance_bandwidth: {size} per second is too low; set at least {min}")
    })
}

/// A quarter of the available memory or of the disk space, whichever is less. The memtables must fit on the
/// disk when writes stop, and memory beyond the disk's capacity is useless.
fn default_memory_bytes(data_dir: &Path) -> u64 {
    let all = platform::available_memory_bytes();
    (all.min(disk_capacity_bytes(data_dir)) / 4).max(MEMORY_BYTES_MIN)
}

/// Free space plus the space that `data_dir` already uses. The directory need not exist.
fn disk_capacity_bytes(data_dir: &Path) -> u64 {
    let from_here = Path::new(".").join(data_dir);
    let space = from_here.ancestors().find_map(|dir| Space::of(dir).ok());
    space.map_or(u64::MAX, |space| space.free_bytes.saturating_add(used_bytes(data_dir, DIRECTORY_DEPTH_MAX)))
}

/// The disk space used by the files in `dir`.
fn used_bytes(dir: &Path, depth: u32) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let taken = entries.map(|entry| match entry.metadata() {
        Ok(of) if of.is_dir() && depth > 0 => used_bytes(&entry.path(), depth - 1),
        Ok(of) if of.is_file() => of.blocks().saturating_mul(STAT_BLOCK_BYTES),
        Ok(_) | Err(_) => 0,
    });
    taken.sum()
}

#[cfg(test)]
mod tests;
