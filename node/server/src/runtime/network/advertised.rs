//! The address that this node advertises to its peers. A host name is resolved again every minute, since it
//! may change, and every second after startup, when DNS may still have the previous process's address.
//!
//! Invariant: gossip carries IP addresses, so known peers stay reachable without DNS.

use crate::config::NodeConfig;
use crate::runtime::switchboard::Switchboard;
use anser_host::EffectSink as _;
use anser_machine::Fact;
use anser_model::NodeId;
use anser_quic::{HostPort, LogLimiter};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The interval between DNS lookups.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long after startup DNS may still return the addresses of restarted nodes' predecessors. Kubernetes
/// caches records for 30 s, and a cache on the host can double that.
pub(super) const DNS_LAG_MAX: Duration = Duration::from_secs(120);
/// The interval during that time, and while the name does not resolve.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Lookup timeouts: during startup, which waits for the result, and afterwards.
const STARTUP_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The `[listen] advertise` setting and its current IP address.
pub(crate) struct Advertised {
    place: HostPort,
    /// The listen address, used until a lookup succeeds.
    quic: SocketAddr,
    now: Mutex<SocketAddr>,
}

impl Advertised {
    /// Resolves the address at startup. A failure is only a warning, since existing members know the node's
    /// last address.
    pub(crate) async fn find(config: &NodeConfig) -> Advertised {
        let place = config.advertise.clone();
        let quic = config.quic;
        let advertised = Advertised { place, quic, now: Mutex::new(quic) };
        match advertised.look_up(STARTUP_LOOKUP_TIMEOUT).await {
            Ok(address) => advertised.set(address),
            Err(reason) => advertised.warn(&reason),
        }
        advertised
    }

    /// The current address; unspecified if none is known yet.
    pub(crate) fn now(&self) -> SocketAddr {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, address: SocketAddr) {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = address;
    }

    fn warn(&self, reason: &str) {
        tracing::warn!("[listen] advertise: {reason}; retrying, and advertising {} meanwhile", self.now());
    }

    async fn look_up(&self, within: Duration) -> Result<SocketAddr, String> {
        let found = self.place.resolve(within).await.map_err(|error| error.to_string())?;
        choose(&found, self.quic, self.now()).ok_or_else(|| {
            format!(
                "{} resolves to {found:?}, none of which reaches the listen address {}",
                self.place, self.quic
            )
        })
    }

    /// Tracks the host name's address and announces changes, until the task is aborted.
    pub(crate) async fn follow(self: Arc<Advertised>, me: NodeId, switchboard: Arc<Switchboard>) {
        if self.place.address().is_some() {
            return;
        }
        let warnings = LogLimiter::default();
        let mut failed = false;
        let started = Instant::now();
        loop {
            let missing = failed || self.now().ip().is_unspecified();
            tokio::time::sleep(lookup_interval(started.elapsed(), missing)).await;
            let found = self.look_up(LOOKUP_TIMEOUT).await;
            failed = found.is_err();
            match found {
                Ok(address) => {
                    warnings.reset();
                    if address != self.now() {
                        tracing::info!(
                            "{} now resolves to {address}; announcing it to the other nodes",
                            self.place
                        );
                        self.set(address);
                        switchboard.publish(Fact::PeerSeen { node: me, address });
                    }
                }
                Err(reason) if warnings.admit(()).is_some() => self.warn(&reason),
                Err(_) => {}
            }
        }
    }
}

fn lookup_interval(uptime: Duration, is_missing: bool) -> Duration {
    if is_missing || uptime < DNS_LAG_MAX { RETRY_INTERVAL } else { POLL_INTERVAL }
}

/// Chooses which of the resolved addresses to advertise, preferring the current one. Loopback addresses come
/// last: many systems resolve their own name to one, which other machines cannot reach.
fn choose(found: &[SocketAddr], quic: SocketAddr, now: SocketAddr) -> Option<SocketAddr> {
    let local = quic.ip().is_loopback() || quic.ip().is_unspecified();
    let usable = |address: &&SocketAddr| {
        (quic.is_ipv6() || address.is_ipv4()) && (local || !address.ip().is_loopback())
    };
    let usable: Vec<&SocketAddr> = found.iter().filter(usable).collect();
    let far = || usable.iter().find(|address| !address.ip().is_loopback());
    usable.iter().find(|address| ***address == now).or_else(far).or(usable.first()).map(|address| **address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_address_from_startup_is_not_kept_for_a_minute() {
        assert_eq!(lookup_interval(Duration::from_secs(30), false), RETRY_INTERVAL);
        assert_eq!(lookup_interval(DNS_LAG_MAX, false), POLL_INTERVAL);
        assert_eq!(lookup_interval(DNS_LAG_MAX, true), RETRY_INTERVAL);
    }

    #[test]
    fn chooses_an_address_that_peers_can_reach() {
        let all = |text: &str| -> Vec<SocketAddr> {
            text.split_whitespace().map(|one| one.parse().unwrap()).collect()
        };
        for (quic, now, found, chosen) in [
            ("10.0.0.1:1", "10.0.0.1:1", "10.0.0.1:1", "10.0.0.1:1"),
            ("0.0.0.0:1", "0.0.0.0:1", "127.0.1.1:1 10.0.0.1:1", "10.0.0.1:1"),
            ("0.0.0.0:1", "10.0.0.2:1", "10.0.0.1:1 10.0.0.2:1", "10.0.0.2:1"),
            ("0.0.0.0:1", "0.0.0.0:1", "[::1]:1 [fd00::1]:1 10.0.0.1:1", "10.0.0.1:1"),
            ("[::]:1", "[::]:1", "[::1]:1 [fd00::1]:1", "[fd00::1]:1"),
            ("0.0.0.0:1", "0.0.0.0:1", "127.0.0.1:1", "127.0.0.1:1"),
            ("127.0.0.1:1", "127.0.0.1:1", "[::1]:1 127.0.0.1:1", "127.0.0.1:1"),
            ("10.0.0.1:1", "10.0.0.1:1", "127.0.1.1:1", ""),
        ] {
            let quic = quic.parse().unwrap();
            let now = now.parse().unwrap();
            assert_eq!(choose(&all(found), quic, now), all(chosen).first().copied(), "{quic} {found}");
        }
    }
}
