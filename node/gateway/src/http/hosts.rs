//! Refuses requests for foreign host names, which is the defence against DNS rebinding.
//!
//! A web page can make its own name resolve to 127.0.0.1, and then read a loopback listener through its
//! visitor's browser. Such requests carry the page's name in `Host`. An IP address cannot be rebound, so any
//! is accepted. Deliberately absent: a check of the port, which tunnels change.

use anser_quic::HostPort;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// The names of the local machine, also from within its containers. None can be registered in the public DNS.
const LOCAL_NAMES: [&str; 6] = [
    "localhost",
    "*.localhost",
    "localhost.localdomain",
    "ip6-localhost",
    "host.docker.internal",
    "host.containers.internal",
];
pub(super) const HOST_REFUSAL: &str = "this node does not answer under this host name; use its IP address or localhost, or \
    add the name to [listen] http_hosts\n";

/// A host name, `*.DOMAIN` for all subdomains of a domain, or `*` for every name. It is held in lower case,
/// without a final dot.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct HostPattern(String);

impl TryFrom<String> for HostPattern {
    type Error = String;

    fn try_from(text: String) -> Result<HostPattern, String> {
        let pattern = normalized(&text);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
        if pattern == "*" || pattern.strip_prefix("*.").unwrap_or(&pattern).split('.').all(is_label) {
            return Ok(HostPattern(pattern));
        }
        Err(format!(
            "{text:?} is not a host name; write it without a scheme, port or path, like anser.example.com or \
             *.example.com"
        ))
    }
}

impl HostPattern {
    fn matches(&self, normalized_name: &str) -> bool {
        match self.0.strip_prefix('*') {
            Some(suffix) => normalized_name.ends_with(suffix),
            None => normalized_name == self.0,
        }
    }
}

/// The host names under which a listener answers. Clones are cheap.
#[derive(Clone, Debug)]
pub struct AllowedHosts(Arc<[HostPattern]>);

impl AllowedHosts {
    /// Without `configured` names, only a loopback listener is restricted, since the node cannot know the
    /// names of its other addresses.
    pub fn new(listener: SocketAddr, advertise: &HostPort, configured: Option<Vec<HostPattern>>) -> Self {
        if configured.is_none() && !listener.ip().to_canonical().is_loopback() {
            return AllowedHosts([HostPattern("*".to_owned())].into());
        }
        let advertise = advertise.to_string();
        let own = LOCAL_NAMES.into_iter().chain([without_port(&advertise)]);
        let own = own.map(|name| HostPattern(normalized(name)));
        AllowedHosts(own.chain(configured.unwrap_or_default()).collect())
    }

    /// Whether a value of the `Host` header is accepted. An empty one is, since no browser sends it.
    pub fn allows(&self, host: &str) -> bool {
        let name = normalized(without_port(host));
        name.is_empty() || is_ip_address(&name) || self.0.iter().any(|pattern| pattern.matches(&name))
    }

    /// Whether every host that a request names is accepted.
    pub(super) fn allows_request(&self, request: &Request) -> bool {
        let mut values = request.headers().get_all(header::HOST).into_iter();
        values.all(|value| self.allows(&String::from_utf8_lossy(value.as_bytes())))
            && request.uri().host().is_none_or(|host| self.allows(host))
    }

    /// Makes the routes that `router` has so far answer 403 to a request for any other host.
    pub fn protect(self, router: Router) -> Router {
        router.layer(from_fn_with_state(self, check))
    }
}

async fn check(State(hosts): State<AllowedHosts>, request: Request, next: Next) -> Response {
    // Not logged: any web page could fill the log.
    if hosts.allows_request(&request) {
        next.run(request).await
    } else {
        (StatusCode::FORBIDDEN, HOST_REFUSAL).into_response()
    }
}

fn normalized(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

fn without_port(host: &str) -> &str {
    let split = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    split.map_or(host, |(name, _)| name)
}

fn is_ip_address(name: &str) -> bool {
    match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => name.parse::<Ipv4Addr>().is_ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(listener: &str, configured: Option<&[&str]>) -> AllowedHosts {
        let pattern = |text: &&str| HostPattern::try_from((*text).to_owned()).unwrap();
        let configured = configured.map(|texts| texts.iter().map(pattern).collect());
        AllowedHosts::new(listener.parse().unwrap(), &"N1.shop.test:7400".parse().unwrap(), configured)
    }

    #[test]
    fn loopback_listener_accepts_only_addresses_and_its_own_names() {
        let accepted = "127.0.0.1:7401 127.0.0.1 10.0.0.1:9000 [::1]:7401 [::1] localhost:9000 LOCALHOST. \
            anser.localhost host.docker.internal:7401 n1.shop.test:7401";
        let refused = "other.example:7401 other.example localhost.other.example 127.0.0.1.other.example \
            notlocalhost localhost:1@other.example n2.shop.test [other.example]";
        for listener in ["127.0.0.1:7401", "127.0.0.2:80", "[::1]:7401", "[::ffff:127.0.0.1]:7401"] {
            let hosts = hosts(listener, None);
            accepted.split(' ').for_each(|host| assert!(hosts.allows(host), "{listener}: {host}"));
            refused.split(' ').for_each(|host| assert!(!hosts.allows(host), "{listener}: {host}"));
        }
    }

    #[test]
    fn configured_names_are_added_and_restrict_any_listener() {
        assert!(hosts("0.0.0.0:7401", None).allows("anser-0.anser.svc:7401"));
        for listener in ["127.0.0.1:7401", "0.0.0.0:7401"] {
            let listed = hosts(listener, Some(&["Proxy.example.", "*.shop.example"]));
            for host in ["proxy.example:443", "a.b.shop.example", "localhost", "10.0.0.1:7401"] {
                assert!(listed.allows(host), "{listener}: {host}");
            }
            for host in ["a.proxy.example", "shop.example", "workshop.example"] {
                assert!(!listed.allows(host), "{listener}: {host}");
            }
            assert!(!hosts(listener, Some(&[])).allows("other.example"));
            assert!(hosts(listener, Some(&["*"])).allows("other.example"));
        }
    }

    #[test]
    fn pattern_is_a_bare_name() {
        for text in
            ["", "http://a.example", "a.example:443", "a.example/", "*example", "a.*", ".example", "a b"]
        {
            assert!(HostPattern::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}
