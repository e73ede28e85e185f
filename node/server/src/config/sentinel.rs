//! The name and the address with which the gateway answers the clients of Redis Sentinel.

use anser_gateway::config::SentinelConfig;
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
        (Some(advertise), _) if advertise.address().is_some_and(|address| address.ip().is_unspecified()) => {
            return Err(format!(
                "[redis] advertise: clients cannot connect to {advertise}; set it to this machine's address"
            ));
        }
        (Some(advertise), _) => split(&advertise),
        (None, Some(listener)) if listener.ip().is_unspecified() => {
            RedisAddress { port: listener.port(), ..split(node) }
        }
        (None, Some(listener)) => split(&listener.into()),
        (None, None) => usual.address,
    };
    let is_shared = !is_loopback(&address) || is_loopback(&split(node));
    Ok(SentinelConfig { name, address, is_shared })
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
