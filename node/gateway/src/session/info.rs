//! The replies of `INFO` and `CONFIG GET`: the fields that client libraries and tools check.
//!
//! Deliberately absent: statistics, which the node's metrics provide.

use super::Service;
use crate::config::Config;
use anser_resp::{Frame, Pattern};
use anser_script::ServerInfo;
use bytes::Bytes;

/// The version of Redis whose behaviour the gateway follows.
pub(super) const REDIS_VERSION: &str = "7.2.0";
/// The section names that select every section.
const ALL_SECTIONS: [&str; 3] = ["all", "default", "everything"];

/// The values in `INFO` at one moment, which a script takes to its thread.
#[derive(Debug)]
pub(crate) struct Info {
    port: u16,
    uptime_s: u64,
    is_serving: bool,
    connections: usize,
    connections_max: usize,
    connections_total: u64,
    buffer_bytes: usize,
}

impl Service {
    pub(crate) fn info(&self) -> Info {
        let config = self.store.config();
        Info {
            port: config.reported_address().port(),
            uptime_s: self.started.elapsed().as_secs(),
            is_serving: self.store.is_serving(),
            connections: self.clients.count(),
            connections_max: config.connections_max,
            connections_total: self.clients.total(),
            buffer_bytes: self.clients.bytes(),
        }
    }
}

impl ServerInfo for Info {
    fn info(&self, sections: &[Bytes]) -> Frame {
        reply(self, sections)
    }
}

/// `INFO`, for section names in lower case.
pub(super) fn reply(info: &Info, requested: &[Bytes]) -> Frame {
    let uptime_s = info.uptime_s;
    let server = format!(
        "redis_version:{REDIS_VERSION} anser_version:{} redis_mode:standalone arch_bits:{} process_id:{} \
         tcp_port:{} uptime_in_seconds:{uptime_s} uptime_in_days:{}",
        env!("CARGO_PKG_VERSION"),
        usize::BITS,
        std::process::id(),
        info.port,
        uptime_s / (24 * 60 * 60),
    );
    let sections = [
        ("Server", server),
        ("Clients", format!("connected_clients:{} maxclients:{}", info.connections, info.connections_max)),
        (
            "Memory",
            format!("maxmemory:0 maxmemory_policy:noeviction mem_clients_normal:{}", info.buffer_bytes),
        ),
        ("Persistence", format!("loading:{} async_loading:0", u8::from(!info.is_serving))),
        ("Stats", format!("total_connections_received:{} evicted_keys:0", info.connections_total)),
        ("Replication", "role:master connected_slaves:0".to_owned()),
        ("Cluster", "cluster_enabled:0".to_owned()),
        ("Keyspace", String::new()),
    ];
    let is_requested = |name: &str| requested.iter().any(|other| other.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = requested.is_empty() || ALL_SECTIONS.into_iter().any(is_requested);
    let text = |(name, fields): &(&str, String)| {
        fields.split_whitespace().fold(format!("# {name}\r\n"), |text, field| text + field + "\r\n")
    };
    let texts: Vec<_> =
        sections.iter().filter(|(name, _)| wants_all || is_requested(name)).map(text).collect();
    Frame::Verbatim(texts.join("\r\n").into())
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
        ("timeout", "0".to_owned()),
    ];
    let matching = settings
        .into_iter()
        .filter(|(name, _)| patterns.iter().any(|pattern| pattern.matches(name.as_bytes())));
    Frame::Map(matching.map(|(name, value)| (Frame::bulk(name), Frame::bulk(value))).collect())
}
