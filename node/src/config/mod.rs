//! The node's settings: `node.toml`, overridden by `ANSER_<SECTION>_<KEY>` in the environment.
//!
//! Keeps: an unknown key, a bad value or an unreadable file stops the start with one line that names file, line and key.

mod environment;
mod memory;
mod paths;
mod raw;
mod room;
mod size;

pub use paths::{locate, locate_typed};
pub use size::ByteSize;

use crate::disk::CommitLog;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::ring::{DcName, NodeName, Weight, ZoneName};
use anser_quic::HostPort;
use environment::Variable;
use raw::Raw;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The least memory target that makes sense, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 128 << 20;
/// Most seeds.
const SEEDS_MAX: usize = 64;
/// Client requests that a node works on at once, unless configured.
const INFLIGHT_DEFAULT: usize = 8192;
/// How long a member is dead before others take its copies, unless configured.
const REPLACE_AFTER_DEFAULT: Duration = Duration::from_secs(3600);
/// In how long all tables are written anew, unless configured.
const SCRUB_WITHIN_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3600);

/// Everything a node is told.
#[derive(Clone, Debug)]
pub struct Config {
    /// Who it is.
    pub name: NodeName,
    /// Its data centre.
    pub dc: DcName,
    /// Its zone.
    pub zone: ZoneName,
    /// Its strength.
    pub weight: Weight,
    /// Its data folder.
    pub data_dir: PathBuf,
    /// UDP address of QUIC.
    pub quic: SocketAddr,
    /// UDP address of bulk QUIC.
    pub bulk: SocketAddr,
    /// TCP address of the operator's HTTP.
    pub http: SocketAddr,
    /// Where it tells others to reach it.
    pub advertise: HostPort,
    /// Whom to ask first.
    pub seeds: Vec<HostPort>,
    /// How long a member is dead before others take its copies, until it is back; none if they never do.
    pub replace_after: Option<Duration>,
    /// The authority's certificate.
    pub ca: PathBuf,
    /// Its own certificate.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// Target for the whole process, in bytes.
    pub memory_bytes: u64,
    /// Largest value, in bytes.
    pub max_value_bytes: usize,
    /// Client requests worked on at once.
    pub max_inflight: usize,
    /// Free space that is kept at least: with less, writes are refused; in bytes.
    pub disk_reserve_bytes: u64,
    /// In how long all tables are read and written anew; none if they never are.
    pub scrub_within: Option<Duration>,
    /// Where the commit log is written.
    pub commit_log: CommitLog,
    /// What to log: a level, or a filter such as `info,anser_quic=debug`.
    pub log_level: String,
    /// How to log.
    pub log_format: LogFormat,
    /// What is to be logged of variables that look like settings and are none.
    pub strays: Vec<String>,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Why there is no configuration. One line.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

impl Config {
    /// Reads a file, and the environment over it.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| ConfigError(format!("{}: cannot read it: {error}", path.display())))?;
        Config::parse(&text, path, std::env::vars_os())
    }

    /// Reads a text that stands in `path`, and settings over it.
    pub fn parse(
        text: &str,
        path: &Path,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Config, ConfigError> {
        let mut raw = Raw::from_text(text, path).map_err(ConfigError)?;
        let mut strays = Vec::new();
        for (name, value) in environment {
            let (name, text) = (name.to_string_lossy(), value.to_string_lossy());
            match Variable::of(&name, &text) {
                Variable::Foreign => {}
                Variable::Stray(said) => strays.push(said),
                Variable::Setting { section, key } => {
                    let overridden = match value.to_str() {
                        Some(value) => raw.override_with(&section, &key, value),
                        None => Err("it is not UTF-8".to_owned()),
                    };
                    overridden
                        .map_err(|error| ConfigError(format!("the variable {name}={text}: {error}")))?;
                }
            }
        }
        let directory = path.parent().unwrap_or(Path::new("."));
        let config = Config::from_raw(raw, directory);
        let config = config.map_err(|error| ConfigError(format!("{}: {error}", path.display())))?;
        Ok(Config { strays, ..config })
    }

    fn from_raw(raw: Raw, directory: &Path) -> Result<Config, String> {
        let need = |key: &str| format!("{key} is missing");
        let located = |key: &str, path: Option<PathBuf>| {
            locate(directory, &path.ok_or_else(|| need(key))?).map_err(|error| format!("{key}: {error}"))
        };
        let quic = raw.listen.quic.ok_or_else(|| need("[listen] quic"))?;
        let next_port = quic
            .port()
            .checked_add(1)
            .ok_or("[listen] quic: port 65535 leaves none for bulk; set [listen] bulk and http".to_owned());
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
                "[listen] advertise: {advertise} is no address others can reach; set it to this machine's own"
            ));
        }
        let seeds = raw.cluster.seeds.unwrap_or_default();
        if seeds.len() > SEEDS_MAX {
            return Err(format!("[cluster] seeds: {} of them; at most {SEEDS_MAX}", seeds.len()));
        }
        let data_dir = located("[node] data_dir", raw.node.data_dir)?;
        let memory_bytes = raw.limits.memory.map_or_else(|| default_memory_bytes(&data_dir), |size| size.0);
        if memory_bytes < MEMORY_BYTES_MIN {
            return Err(format!(
                "[limits] memory: {} is too little; the least is 128MiB",
                ByteSize(memory_bytes)
            ));
        }
        let max_value_bytes = raw.limits.max_value.map_or(VALUE_BYTES_MAX as u64, |size| size.0);
        let max_value_bytes = usize::try_from(max_value_bytes)
            .ok()
            .filter(|bytes| (1..=VALUE_BYTES_MAX).contains(bytes))
            .ok_or("[limits] max_value: from 1 to 16MiB".to_owned())?;
        Ok(Config {
            name: raw.node.name.ok_or_else(|| need("[node] name"))?,
            dc: raw.node.dc.ok_or_else(|| need("[node] dc"))?,
            zone: raw.node.zone.ok_or_else(|| need("[node] zone"))?,
            weight: raw.node.weight.unwrap_or_default(),
            data_dir,
            quic,
            bulk,
            http,
            advertise,
            seeds,
            replace_after: raw.cluster.replace_after.map_or(Some(REPLACE_AFTER_DEFAULT), |after| after.0),
            ca: located("[tls] ca", raw.tls.ca)?,
            cert: located("[tls] cert", raw.tls.cert)?,
            key: located("[tls] key", raw.tls.key)?,
            memory_bytes,
            max_value_bytes,
            max_inflight: raw.limits.max_inflight.map_or(INFLIGHT_DEFAULT, |count| count.get()),
            disk_reserve_bytes: raw.limits.disk_reserve.map_or(256 << 20, |size| size.0),
            scrub_within: raw.limits.scrub.map_or(Some(SCRUB_WITHIN_DEFAULT), |scrub| scrub.0),
            commit_log: raw.storage.commit_log.unwrap_or_default(),
            log_level: raw.log.level.unwrap_or_else(|| "info".to_owned()),
            log_format: raw.log.format.unwrap_or(LogFormat::Text),
            strays: Vec::new(),
        })
    }
}

/// A quarter of what this process may use: of the lowest limit of its control groups, of the machine's memory, or of the disk. What
/// memory holds must find room there when writes end, and more than the disk can have is of no use.
fn default_memory_bytes(data_dir: &Path) -> u64 {
    let all = memory::available_bytes(Path::new("/"));
    (all.min(room::bytes(data_dir)) / 4).max(MEMORY_BYTES_MIN)
}

#[cfg(test)]
mod tests;
