//! The settings of the gateway, which serves Redis clients and the HTTP API.
//!
//! Invariant: a listener beyond loopback has TLS, and therefore requires a login.

use super::raw::{ChannelsSetting, Conditional, Multi};
use super::{NodeConfig, locate, raw, sentinel};
use crate::duration::{self, OrOff};
use anser_gateway::config::{self as gateway, TlsFiles};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The bounds on the buffers of all connections. The minimum lets one connection reach its own limit.
const BUFFER_BYTES_MIN: u64 = 96 << 20;
const BUFFER_BYTES_MAX: u64 = 4 << 30;
/// A replica needs about this multiple of a draft's size in memory (I-432).
const MEMORY_PER_DRAFT_BYTE: u64 = 12;
/// Every node allows the drafts that 0.6.0 does, with room for the error of the gateway's estimate.
const DRAFT_BYTES_MIN: u64 = 24 << 20;
/// The bounds on `[redis] max_wait`. Below the minimum, commands would fail on a healthy cluster.
const WAIT_MIN: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The bounds on `[redis] idle_timeout`. `CONFIG GET timeout` reports it in seconds.
const IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

fn channel_scope(setting: ChannelsSetting) -> gateway::ChannelScope {
    match setting {
        ChannelsSetting::Keyspace => gateway::ChannelScope::Keyspace,
        ChannelsSetting::Shared => gateway::ChannelScope::Shared,
    }
}

/// Validates the settings of a gateway. Its limits follow from those of the `node`.
pub(super) fn validate(
    redis_address: Option<SocketAddr>,
    sentinel_address: Option<SocketAddr>,
    raw: raw::Redis,
    node: &NodeConfig,
    directory: &Path,
) -> Result<gateway::Config, String> {
    if sentinel_address.is_some() && redis_address.is_none() {
        return Err(
            "[listen] sentinel: a Sentinel names the Redis port, so set [listen] redis too".to_owned()
        );
    }
    let located = |key: &str, path: Option<PathBuf>| {
        path.map(|path| locate(directory, &path).map_err(|why| format!("[redis] {key}: {why}"))).transpose()
    };
    let tls = match (located("cert", raw.cert)?, located("key", raw.key)?) {
        (Some(cert), Some(key)) => Some(TlsFiles { ca: node.ca.clone(), cert, key }),
        (Some(_), None) => return Err("[redis] key is missing; TLS needs both cert and key".to_owned()),
        (None, Some(_)) => return Err("[redis] cert is missing; TLS needs both cert and key".to_owned()),
        (None, None) => None,
    };
    let usual = gateway::Config::default();
    let buffer_bytes = (node.memory_bytes / 8).clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
    let draft_bytes = (node.memory_bytes / MEMORY_PER_DRAFT_BYTE).max(DRAFT_BYTES_MIN);
    let mut sentinel =
        sentinel::validate(raw.sentinel_name, raw.advertise.clone(), redis_address, &node.advertise)?;
    if let Some(listen) = sentinel_address {
        let api_address = node.api.as_ref().map(|api| api.address);
        sentinel::check_overlap(
            listen,
            [("redis", redis_address), ("http", Some(node.http)), ("api", api_address)],
        )?;
        sentinel.port =
            Some(sentinel::validate_port(listen, raw.sentinel_advertise, raw.advertise, &node.advertise)?);
    }
    let config = gateway::Config {
        redis_address,
        sentinel,
        api_address: node.api.as_ref().map(|api| api.address),
        keyspaces: raw.keyspaces.unwrap_or(usual.keyspaces),
        is_development: raw.development.unwrap_or(usual.is_development),
        development_linearizable: raw.development_linearizable.unwrap_or_default(),
        multi: raw.multi.map_or(usual.multi, |multi| match multi {
            Multi::Auto => gateway::Multi::Auto,
            Multi::PerKey => gateway::Multi::PerKey,
            Multi::Atomic => gateway::Multi::Atomic,
        }),
        conditional: raw.conditional.map_or(usual.conditional, |conditional| match conditional {
            Conditional::Refuse => gateway::Conditional::Refuse,
            Conditional::BestEffort => gateway::Conditional::BestEffort,
        }),
        channels: raw.channels.map_or(usual.channels, channel_scope),
        flush: raw.flush.unwrap_or(usual.flush),
        password_file: located("password_file", raw.password_file)?,
        tls,
        connections_max: raw.max_connections.map_or(usual.connections_max, |count| count.get()),
        idle_timeout: raw.idle_timeout.map_or(Ok(usual.idle_timeout), validate_idle_timeout)?,
        buffer_bytes_max: usize::try_from(buffer_bytes).unwrap_or(usize::MAX),
        draft_bytes_max: usize::try_from(draft_bytes).unwrap_or(usize::MAX),
        value_bytes_max: node.max_value_bytes,
        // The other half stays free for native clients, and for requests that other nodes forward.
        requests_max: (node.max_inflight / 2).clamp(1, usual.requests_max),
        wait_max: raw.max_wait.map_or(Ok(usual.wait_max), validate_wait)?,
        request_timeout: node.timers.request_timeout.unwrap_or(usual.request_timeout),
    };
    if config.keyspaces.is_empty() {
        return Err("[redis] keyspaces: the list is empty; name the keyspace of index 0".to_owned());
    }
    check_exposure("redis", config.redis_address, &config)?;
    check_exposure("sentinel", sentinel_address, &config)?;
    check_exposure("api", config.api_address, &config)?;
    Ok(config)
}

/// Checks the listener with this key in `[listen]`, if other machines can reach it.
fn check_exposure(key: &str, address: Option<SocketAddr>, config: &gateway::Config) -> Result<(), String> {
    let Some(address) = address.filter(|address| !address.ip().to_canonical().is_loopback()) else {
        return Ok(());
    };
    if config.tls.is_none() {
        return Err(format!(
            "[listen] {key}: other machines can reach {address}, so it requires TLS; set [redis] cert and key, \
             or listen on 127.0.0.1"
        ));
    }
    if config.is_development {
        return Err(format!("[redis] development: allowed only on a loopback address, unlike {address}"));
    }
    Ok(())
}

fn validate_idle_timeout(OrOff(timeout): OrOff) -> Result<Option<Duration>, String> {
    if timeout.is_none_or(|timeout| (IDLE_TIMEOUT_MIN..=IDLE_TIMEOUT_MAX).contains(&timeout)) {
        return Ok(timeout);
    }
    let [min, max] = [IDLE_TIMEOUT_MIN, IDLE_TIMEOUT_MAX].map(duration::format);
    Err(format!("[redis] idle_timeout: expected \"off\", or a duration from {min} to {max}"))
}

fn validate_wait(OrOff(wait): OrOff) -> Result<Duration, String> {
    wait.filter(|wait| (WAIT_MIN..=WAIT_MAX).contains(wait)).ok_or_else(|| {
        let [min, max] = [WAIT_MIN, WAIT_MAX].map(duration::format);
        format!("[redis] max_wait: expected a duration from {min} to {max}")
    })
}
