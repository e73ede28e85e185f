//! The settings of the HTTP data API. Its TLS and passwords are those of the gateway.
//!
//! Invariant: only a development cluster on loopback serves it on the console's address. Operators put
//! tunnels and proxies in front of the console, and rely on it being read-only.

use super::raw::{ApiListener, Raw};
use anser_gateway::http::{AllowedHosts, ApiConfig, HostPattern};
use anser_quic::HostPort;
use std::net::SocketAddr;
use std::num::NonZeroUsize;

const CONNECTIONS_DEFAULT: usize = 8192;

/// The keys of the file that concern the API.
pub(super) struct ApiSettings {
    listener: ApiListener,
    hosts: Option<Vec<HostPattern>>,
    connections_max: usize,
    is_development: bool,
}

impl ApiSettings {
    pub fn of(raw: &Raw) -> ApiSettings {
        ApiSettings {
            listener: raw.listen.api.unwrap_or(ApiListener::Off),
            hosts: raw.listen.http_hosts.clone(),
            connections_max: raw.api.max_connections.map_or(CONNECTIONS_DEFAULT, NonZeroUsize::get),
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
        }))
    }
}
