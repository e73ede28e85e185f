//! The replies of `INFO` and `CONFIG GET`: the fields that client libraries and tools check.
//!
//! Invariant: every statistic is true for this node. Deliberately absent: those that it does not measure as
//! Redis does, such as the number of hits. The section `Keyspace` is the exception: it estimates the keys
//! of the cluster, and has zeros for the expiry times, since tools cannot parse it without them.

use super::{PortKind, RedisService, Session};
use crate::config::{Config, SentinelConfig};
use crate::metrics::CODES;
use crate::platform;
use crate::process::ProcessUsage;
use crate::redis::session::pubsub::Audience;
use crate::store::{NodeHealth, StoreError};
use anser_model::ring::Permission;
use anser_resp::{Frame, Pattern, TopicKind};
use anser_script::ServerInfo;
use bytes::Bytes;

/// The version of Redis whose behaviour the gateway follows.
pub(super) const REDIS_VERSION: &str = "7.2.0";
/// The section names that select every section.
const ALL_SECTIONS: [&str; 3] = ["all", "default", "everything"];
/// The sections that the Sentinel port has in common with the Redis port.
const COMMON_SECTIONS: [&str; 4] = ["Server", "Clients", "Stats", "CPU"];

/// The values in `INFO` at one moment, which a script takes to its thread.
#[derive(Debug)]
pub(crate) struct InfoValues {
    port: u16,
    uptime_s: u64,
    is_serving: bool,
    connections: usize,
    connections_max: usize,
    blocked: usize,
    statistics: [(&'static str, u64); 9],
    errors: [u64; CODES.len()],
    buffer_bytes: usize,
    /// The index and the number of keys of each database. A script sees none.
    databases: Vec<(u32, u64)>,
    /// The fields of the section `Sentinel`, which only the Sentinel port has.
    sentinel: Option<String>,
}

impl RedisService {
    pub(crate) fn info(&self) -> InfoValues {
        let config = self.store.config();
        let metrics = self.store.metrics();
        let topics = self.pubsub.topics.read();
        InfoValues {
            port: config.reported_address().port(),
            uptime_s: self.started.elapsed().as_secs(),
            is_serving: self.store.is_serving(),
            connections: self.clients.count(),
            connections_max: config.connections_max,
            blocked: self.blocked.clients(),
            statistics: [
                ("total_connections_received", self.clients.total()),
                ("total_commands_processed", metrics.total(|totals| &totals.commands)),
                ("total_net_input_bytes", metrics.total(|totals| &totals.input_bytes)),
                ("total_net_output_bytes", metrics.total(|totals| &totals.output_bytes)),
                ("rejected_connections", metrics.total(|totals| &totals.rejected_connections)),
                ("evicted_keys", 0),
                ("pubsub_channels", topics.count(TopicKind::Channel) as u64),
                ("pubsub_patterns", topics.count(TopicKind::Pattern) as u64),
                ("total_error_replies", metrics.total(|totals| &totals.errors)),
            ],
            errors: metrics.errors_by_code(),
            buffer_bytes: self.clients.bytes(),
            databases: Vec::new(),
            sentinel: None,
        }
    }
}

/// The server as one run of a script sees it.
#[derive(Debug)]
pub(crate) struct ScriptServer {
    database: u32,
    info: InfoValues,
    audience: Result<Audience, StoreError>,
}

impl Session {
    /// The values for the connection's port and caller.
    pub(super) async fn info(&self, requested: &[Bytes]) -> InfoValues {
        let mut info = self.service.info();
        if self.port == PortKind::Sentinel {
            let store = self.store();
            let SentinelConfig { name, address, .. } = &store.config().sentinel;
            let status = if store.standing() == NodeHealth::Ready { "ok" } else { "sdown" };
            let sentinels = store.local_members().len() + 1;
            info.port = store.config().sentinel_address().map_or(0, |address| address.port());
            info.sentinel = Some(format!(
                "sentinel_masters:1 sentinel_tilt:0 \
                 master0:name={name},status={status},address={}:{},slaves=0,sentinels={sentinels}",
                address.host, address.port
            ));
        } else if selects(requested, "Keyspace")
            && let Ok(caller) = self.caller()
        {
            // Many libraries send a plain `INFO` when they connect, which must not cause scans.
            let is_explicit = !requested.is_empty();
            info.databases = self.service.key_counts.get(self.store(), &caller, is_explicit).await;
        }
        info
    }

    pub(crate) fn script_server(&self) -> ScriptServer {
        ScriptServer {
            info: self.service.info(),
            database: self.database(),
            audience: self.script_audience(),
        }
    }

    /// Counts no denial, since most scripts never publish.
    fn script_audience(&self) -> Result<Audience, StoreError> {
        let caller = self.caller()?;
        let keyspace = self.keyspace()?;
        let needed = Permission::Write;
        if self.store().permission(&caller, &keyspace.name)? < needed {
            return Err(StoreError::NoGrant {
                name: caller.name().to_owned(),
                keyspace: keyspace.name.clone(),
                needed,
            });
        }
        Audience::of(self)
    }
}

impl ServerInfo for ScriptServer {
    fn database(&self) -> u32 {
        self.database
    }

    fn info(&self, sections: &[Bytes]) -> Frame {
        reply(&self.info, sections)
    }

    fn receivers(&self, channel: &Bytes) -> Frame {
        self.audience.as_ref().map_or_else(StoreError::frame, |audience| audience.receivers(channel))
    }
}

/// `INFO`, for section names in lower case.
pub(super) fn reply(info: &InfoValues, requested: &[Bytes]) -> Frame {
    let uptime_s = info.uptime_s;
    let mode = if info.sentinel.is_some() { "sentinel" } else { "standalone" };
    let server = format!(
        "redis_version:{REDIS_VERSION} anser_version:{} redis_mode:{mode} arch_bits:{} process_id:{} \
         tcp_port:{} uptime_in_seconds:{uptime_s} uptime_in_days:{}",
        env!("CARGO_PKG_VERSION"),
        usize::BITS,
        std::process::id(),
        info.port,
        uptime_s / (24 * 60 * 60),
    );
    let InfoValues { connections, connections_max, blocked, buffer_bytes, .. } = info;
    let usage = platform::usage();
    let memory = usage.as_ref().map(ProcessUsage::memory_fields).unwrap_or_default();
    let errors = CODES.iter().zip(info.errors).filter(|(_, count)| *count > 0);
    let errors: Vec<String> = errors.map(|(code, count)| format!("errorstat_{code}:count={count}")).collect();
    let database = |(index, keys): &(u32, u64)| format!("db{index}:keys={keys},expires=0,avg_ttl=0");
    let mut sections = vec![
        ("Server", server),
        (
            "Clients",
            format!("connected_clients:{connections} maxclients:{connections_max} blocked_clients:{blocked}"),
        ),
        (
            "Memory",
            format!("{memory} maxmemory:0 maxmemory_policy:noeviction mem_clients_normal:{buffer_bytes}"),
        ),
        ("Persistence", format!("loading:{} async_loading:0", u8::from(!info.is_serving))),
        ("Stats", info.statistics.map(|(name, value)| format!("{name}:{value}")).join(" ")),
        ("Replication", "role:master connected_slaves:0".to_owned()),
        ("CPU", usage.as_ref().map(ProcessUsage::cpu_fields).unwrap_or_default()),
        ("Errorstats", errors.join(" ")),
        ("Cluster", "cluster_enabled:0".to_owned()),
        ("Keyspace", info.databases.iter().map(database).collect::<Vec<_>>().join(" ")),
    ];
    if let Some(fields) = &info.sentinel {
        sections.retain(|(name, _)| COMMON_SECTIONS.contains(name));
        sections.push(("Sentinel", fields.clone()));
    }
    let text = |(name, fields): &(&str, String)| {
        fields.split_whitespace().fold(format!("# {name}\r\n"), |text, field| text + field + "\r\n")
    };
    let texts: Vec<_> = sections.iter().filter(|(name, _)| selects(requested, name)).map(text).collect();
    Frame::Verbatim(texts.join("\r\n").into())
}

/// Whether the arguments of `INFO` include a section.
fn selects(requested: &[Bytes], section: &str) -> bool {
    let is_requested = |name: &str| requested.iter().any(|other| other.eq_ignore_ascii_case(name.as_bytes()));
    requested.is_empty() || is_requested(section) || ALL_SECTIONS.into_iter().any(is_requested)
}

/// `CONFIG GET`.
pub(super) fn settings(config: &Config, patterns: &[Pattern]) -> Frame {
    let settings = [
        ("appendonly", "yes".to_owned()),
        ("databases", config.databases().to_string()),
        ("maxclients", config.connections_max.to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-clients", config.buffer_bytes_max.to_string()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("notify-keyspace-events", String::new()),
        ("port", config.reported_address().port().to_string()),
        ("proto-max-bulk-len", config.value_bytes_max.to_string()),
        ("save", String::new()),
        ("timeout", config.idle_timeout.unwrap_or_default().as_secs().to_string()),
    ];
    let matching = settings
        .into_iter()
        .filter(|(name, _)| patterns.iter().any(|pattern| pattern.matches(name.as_bytes())));
    Frame::Map(matching.map(|(name, value)| (Frame::bulk(name), Frame::bulk(value))).collect())
}
