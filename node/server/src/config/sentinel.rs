//! The name and the address with which the gateway answers the clients of Redis Sentinel.

use anser_gateway::config::{SentinelConfig, SentinelPortConfig};
use anser_proto::gateway::RedisAddress;
use anser_quic::HostPort;
use std::net::SocketAddr;

const NAME_BYTES_MAX: usize = 128;

/// Validates `[redis] sentinel_name` and `[redis] advertise`. `node` is the value of `[listen] advertise`.
pub(super) fn validate(
    name: Option<String>,
    advertise: Option<HostPort>,
    listener: Option<SocketAddr>,
    node: &HostPort,
) -> Result<SentinelConfig, String> {
    let usual = SentinelConfig::default();
    let name = name.unwrap_or(usual.name);
    // Events separate their fields with spaces.
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "[redis] sentinel_name: expected 1 to {NAME_BYTES_MAX} printable ASCII characters, without spaces"
        ));
    }
    let address = match (advertise, listener) {
        (Some(advertise), _) => configured("advertise", &advertise)?,
        (None, Some(listener)) => reachable(listener, node),
        (None, None) => usual.address,
    };
    let is_shared = may_share(&address, node);
    Ok(SentinelConfig { name, address, is_shared, port: None })
}

/// Validates `[redis] sentinel_advertise`, whose host defaults to that of `[redis] advertise`.
pub(super) fn validate_port(
    listen: SocketAddr,
    advertise: Option<HostPort>,
    redis_advertise: Option<HostPort>,
    node: &HostPort,
) -> Result<SentinelPortConfig, String> {
    if let Some(problem) = port_problem("sentinel_advertise", advertise.as_ref()) {
        return Err(problem);
    }
    let address = match (advertise, redis_advertise) {
        (Some(advertise), _) => configured("sentinel_advertise", &advertise)?,
        (None, Some(redis)) => RedisAddress { port: listen.port(), ..split(&redis) },
        (None, None) => reachable(listen, node),
    };
    Ok(SentinelPortConfig { listen, shared: may_share(&address, node).then_some(address) })
}

/// Fails if another listener of the node has the Sentinel port. Binding would not tell, since that port opens
/// last.
pub(super) fn check_overlap(
    listen: SocketAddr,
    others: [(&str, Option<SocketAddr>); 3],
) -> Result<(), String> {
    for (key, other) in others {
        let Some(other) = other else { continue };
        let shares_host =
            other.ip() == listen.ip() || other.ip().is_unspecified() || listen.ip().is_unspecified();
        if shares_host && other.port() == listen.port() {
            return Err(format!("[listen] sentinel: [listen] {key} has the same port; choose another one"));
        }
    }
    Ok(())
}

/// The message for an address in `[redis]` with port 0.
pub(super) fn port_problem(key: &str, advertise: Option<&HostPort>) -> Option<String> {
    let port = split(advertise?).port;
    (port == 0)
        .then(|| format!("[redis] {key}: clients cannot connect to port 0; set the port that they use"))
}

/// The address with this key in `[redis]`.
fn configured(key: &str, advertise: &HostPort) -> Result<RedisAddress, String> {
    if advertise.address().is_some_and(|address| address.ip().is_unspecified()) {
        return Err(format!(
            "[redis] {key}: clients cannot connect to {advertise}; set it to this machine's address"
        ));
    }
    Ok(split(advertise))
}

/// The address at which clients reach a listener.
fn reachable(listener: SocketAddr, node: &HostPort) -> RedisAddress {
    if listener.ip().is_unspecified() {
        return RedisAddress { port: listener.port(), ..split(node) };
    }
    split(&listener.into())
}

fn may_share(address: &RedisAddress, node: &HostPort) -> bool {
    !is_loopback(address) || is_loopback(&split(node))
}

fn split(place: &HostPort) -> RedisAddress {
    if let Some(address) = place.address() {
        return RedisAddress { host: address.ip().to_string(), port: address.port() };
    }
    let text = place.to_string();
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    RedisAddress { host: host.to_owned(), port: port.parse().unwrap_or_default() }
}

fn is_loopback(address: &RedisAddress) -> bool {
    address.host == "localhost" || address.host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(name: &str, advertise: &str, listener: &str, node: &str) -> Result<SentinelConfig, String> {
        validate(Some(name.to_owned()), advertise.parse().ok(), listener.parse().ok(), &node.parse().unwrap())
    }

    #[test]
    fn address_is_the_setting_or_else_one_that_clients_can_reach() {
        for (advertise, listener, node, expected) in [
            ("redis.example:16379", "0.0.0.0:6379", "10.0.0.1:7400", "redis.example 16379 true"),
            ("", "0.0.0.0:6379", "n1.example:7400", "n1.example 6379 true"),
            ("", "[::]:6379", "[fd00::1]:7400", "fd00::1 6379 true"),
            ("", "10.9.0.1:6379", "10.0.0.1:7400", "10.9.0.1 6379 true"),
            ("", "127.0.0.1:6379", "127.0.0.1:7400", "127.0.0.1 6379 true"),
            ("", "127.0.0.1:6379", "10.0.0.1:7400", "127.0.0.1 6379 false"),
        ] {
            let SentinelConfig { address, is_shared, .. } =
                settings("jobs", advertise, listener, node).unwrap();
            assert_eq!(format!("{} {} {is_shared}", address.host, address.port), expected);
        }
    }

    #[test]
    fn sentinel_port_is_shared_under_an_address_that_clients_can_reach() {
        let node = "10.0.0.1:7400".parse().unwrap();
        for (listen, advertise, redis, expected) in [
            ("0.0.0.0:26379", "a.example:1", "b.example:2", Some("a.example 1")),
            ("0.0.0.0:26379", "", "b.example:2", Some("b.example 26379")),
            ("0.0.0.0:26379", "", "", Some("10.0.0.1 26379")),
            ("127.0.0.1:26379", "", "", None),
        ] {
            let port =
                validate_port(listen.parse().unwrap(), advertise.parse().ok(), redis.parse().ok(), &node);
            let shared = port.unwrap().shared.map(|address| format!("{} {}", address.host, address.port));
            assert_eq!(shared.as_deref(), expected);
        }
    }

    #[test]
    fn unusable_names_and_addresses_are_rejected() {
        for (name, advertise, key) in [
            ("", "", "sentinel_name"),
            ("my master", "", "sentinel_name"),
            ("jobs", "0.0.0.0:6379", "advertise"),
        ] {
            let error = settings(name, advertise, "127.0.0.1:6379", "127.0.0.1:7400").unwrap_err();
            assert!(error.starts_with(&format!("[redis] {key}:")), "{error}");
        }
    }
}
