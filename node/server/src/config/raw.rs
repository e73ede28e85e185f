//! The unvalidated structure of `node.toml`. Every key is optional, and unknown keys are rejected.

use super::{ByteSize, LogFormat};
use crate::disk::{CommitLog, SyncWitness};
use crate::duration::OrOff;
use anser_gateway::http::HostPattern;
use anser_model::KeyspaceName;
use anser_model::ring::{DcName, NodeName, Weight, ZoneName};
use anser_quic::HostPort;
use serde::{Deserialize, Deserializer};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

/// Declares a section with optional keys, the list of their names, and `overlay` to apply overrides.
macro_rules! section {
    ($name:ident { $($key:ident: $type:ty),* $(,)? }) => {
        #[derive(Debug, Default, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub(super) struct $name {
            $(pub(super) $key: Option<$type>,)*
        }

        impl $name {
            const KEYS: &[&str] = &[$(stringify!($key)),*];

            fn overlay(&mut self, over: $name) {
                $(if over.$key.is_some() { self.$key = over.$key; })*
            }
        }
    };
}

section!(Node {
    name: NodeName,
    dc: DcName,
    zone: ZoneName,
    weight: Weight,
    data_dir: PathBuf,
    require_mount: PathBuf
});
section!(Listen {
    quic: SocketAddr,
    bulk: SocketAddr,
    http: SocketAddr,
    http_hosts: Vec<HostPattern>,
    advertise: HostPort,
    redis: Listener,
    sentinel: Listener,
    api: ApiListener
});
section!(Cluster { seeds: Vec<HostPort>, replace_after: OrOff, remove_after: OrOff });
section!(Tls { ca: PathBuf, cert: PathBuf, key: PathBuf, token_file: PathBuf });
section!(Limits {
    memory: ByteSize,
    max_value: ByteSize,
    max_inflight: NonZeroUsize,
    request_threads: u32,
    disk_reserve: ByteSize,
    keyspace_margin: bool,
    scrub: OrOff,
    wan_bandwidth: ByteSize,
    rebalance_bandwidth: ByteSize
});
section!(Storage { commit_log: CommitLog, sync_witness: SyncWitness });
section!(Redis {
    keyspaces: Vec<KeyspaceName>,
    conditional: Conditional,
    multi: Multi,
    channels: ChannelsSetting,
    flush: bool,
    password_file: PathBuf,
    cert: PathBuf,
    key: PathBuf,
    max_connections: NonZeroUsize,
    idle_timeout: OrOff,
    max_wait: OrOff,
    advertise: HostPort,
    sentinel_name: String,
    sentinel_advertise: HostPort,
    development: bool,
    development_linearizable: Vec<KeyspaceName>
});
section!(Api { max_connections: NonZeroUsize, idle_timeout: OrOff });
section!(Log { level: String, format: LogFormat, slow_request: OrOff });
section!(Testing {
    retry_window: String,
    disk_timeout: String,
    request_timeout: String,
    unsized_bytes: NonZeroUsize
});

/// The names of all sections and their keys.
pub(super) const SETTINGS: [(&str, &[&str]); 10] = [
    ("node", Node::KEYS),
    ("listen", Listen::KEYS),
    ("cluster", Cluster::KEYS),
    ("tls", Tls::KEYS),
    ("limits", Limits::KEYS),
    ("storage", Storage::KEYS),
    ("redis", Redis::KEYS),
    ("api", Api::KEYS),
    ("log", Log::KEYS),
    ("testing", Testing::KEYS),
];

/// All sections of the file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    pub(super) node: Node,
    pub(super) listen: Listen,
    pub(super) cluster: Cluster,
    pub(super) tls: Tls,
    pub(super) limits: Limits,
    pub(super) storage: Storage,
    pub(super) redis: Redis,
    pub(super) api: Api,
    pub(super) log: Log,
    pub(super) testing: Testing,
}

impl Raw {
    /// Parses a file's text; the error is one line with file, line and key.
    pub(super) fn from_text(text: &str, path: &Path) -> Result<Raw, String> {
        toml::from_str(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start.min(text.len()));
            let before = text.get(..at).unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            let key = text.lines().nth(line - 1).and_then(|line| line.split('=').next()).unwrap_or_default();
            format!("{}:{line}: {}: {}", path.display(), key.trim(), one_line(error.message()))
        })
    }

    /// Applies one override from the environment.
    pub(super) fn override_with(&mut self, section: &str, key: &str, value: &str) -> Result<(), String> {
        // Lists are comma-separated. Other values are tried as a string first, then as a bare number.
        let list: Vec<&str> = value.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
        let over = if matches!(key, "seeds" | "keyspaces" | "development_linearizable" | "http_hosts") {
            one_setting(section, key, &format!("{list:?}"))
        } else {
            one_setting(section, key, &toml::Value::from(value).to_string())
                .or_else(|error| one_setting(section, key, value).map_err(|_| error))
        }?;
        self.node.overlay(over.node);
        self.listen.overlay(over.listen);
        self.cluster.overlay(over.cluster);
        self.tls.overlay(over.tls);
        self.limits.overlay(over.limits);
        self.storage.overlay(over.storage);
        self.redis.overlay(over.redis);
        self.api.overlay(over.api);
        self.log.overlay(over.log);
        self.testing.overlay(over.testing);
        Ok(())
    }
}

/// The value of `[listen] redis` or `sentinel`: an address, or `None` for "off".
#[derive(Clone, Copy, Debug)]
pub(super) struct Listener(pub(super) Option<SocketAddr>);

impl<'de> Deserialize<'de> for Listener {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Listener, D::Error> {
        let expected =
            || serde::de::Error::custom("expected an address such as \"127.0.0.1:6379\", or \"off\"");
        match String::deserialize(deserializer).map_err(|_| expected())?.as_str() {
            "off" => Ok(Listener(None)),
            text => text.parse().map(|address| Listener(Some(address))).map_err(|_| expected()),
        }
    }
}

/// The value of `[listen] api`.
#[derive(Clone, Copy, Debug)]
pub(super) enum ApiListener {
    Off,
    Own(SocketAddr),
    /// The address of `[listen] http`, which only a development cluster shares.
    Http,
}

impl<'de> Deserialize<'de> for ApiListener {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ApiListener, D::Error> {
        let expected =
            || serde::de::Error::custom("expected an address such as \"127.0.0.1:7780\", or \"off\"");
        match String::deserialize(deserializer).map_err(|_| expected())?.as_str() {
            "off" => Ok(ApiListener::Off),
            "http" => Ok(ApiListener::Http),
            text => text.parse().map(ApiListener::Own).map_err(|_| expected()),
        }
    }
}

/// The value of `[redis] conditional`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Conditional {
    Refuse,
    BestEffort,
}

/// The value of `[redis] channels`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChannelsSetting {
    Keyspace,
    Shared,
}

/// The value of `[redis] multi`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Multi {
    Auto,
    PerKey,
    Atomic,
}

/// Parses a TOML document with a single setting.
fn one_setting(section: &str, key: &str, value: &str) -> Result<Raw, String> {
    toml::from_str(&format!("[{section}]\n{key} = {value}\n")).map_err(|error| one_line(error.message()))
}

fn one_line(message: &str) -> String {
    message.split_whitespace().collect::<Vec<_>>().join(" ")
}
