//! The settings of the HTTP data API. Its TLS and passwords are those of the gateway.
//!
//! Invariant: only a development cluster on loopback serves it on the console's address. Operators put
//! tunnels and proxies in front of the console, and rely on it being read-only.

use super::raw::{ApiListener, Raw};
use crate::duration::{self, OrOff};
use anser_gateway::http::{AllowedHosts, ApiConfig, HostPattern};
use anser_quic::HostPort;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

const CONNECTIONS_DEFAULT: usize = 8192;
const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// The keys of the file that concern the API.
pub(super) struct ApiSettings {
    listener: ApiListener,
    hosts: Option<Vec<HostPattern>>,
    connections_max: usize,
    idle_timeout: Option<OrOff>,
    is_development: bool,
}

impl ApiSettings {
    pub fn of(raw: &Raw) -> ApiSettings {
        ApiSettings {
            listener: raw.listen.api.unwrap_or(ApiListener::Off),
            hosts: raw.listen.http_hosts.clone(),
            connections_max: raw.api.max_connections.map_or(CONNECTIONS_DEFAULT, NonZeroUsize::get),
            idle_timeout: raw.api.idle_timeout,
            is_development: raw.redis.development == Some(true),
        }
    }

    /// Returns `None` if the API is off.
    pub fn validate(
        self,
        console: SocketAddr,
        advertise: &HostPort,
        warnings: &mut Vec<String>,
    ) -> Result<Option<ApiConfig>, String> {
        let idle_timeout = self.idle_timeout.map_or(Ok(IDLE_TIMEOUT_DEFAULT), validate_idle_timeout)?;
        let address = match self.listener {
            ApiListener::Off => return Ok(None),
            ApiListener::Own(address) if address == console => {
                return Err(format!(
                    "[listen] api: {address} is the address of [listen] http, which must stay read-only; choose another port"
                ));
            }
            ApiListener::Own(address) => address,
            ApiListener::Http if self.is_development && console.ip().to_canonical().is_loopback() => console,
            // Not an error, since the environment may move the console of a development cluster.
            ApiListener::Http => {
                warnings.push("the HTTP API is off: only a development cluster on loopback serves it on [listen] http; \
                     set [listen] api to an address".to_owned());
                return Ok(None);
            }
        };
        let hosts = AllowedHosts::new(address, advertise, self.hosts);
        Ok(Some(ApiConfig {
            address,
            shares_console: address == console,
            hosts,
            connections_max: self.connections_max,
            idle_timeout,
        }))
    }
}

fn validate_idle_timeout(OrOff(timeout): OrOff) -> Result<Duration, String> {
    timeout.filter(|timeout| (IDLE_TIMEOUT_MIN..=IDLE_TIMEOUT_MAX).contains(timeout)).ok_or_else(|| {
        let [min, max] = [IDLE_TIMEOUT_MIN, IDLE_TIMEOUT_MAX].map(duration::format);
        format!("[api] idle_timeout: expected a duration from {min} to {max}")
    })
}
