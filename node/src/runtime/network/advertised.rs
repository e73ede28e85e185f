//! The address that this node advertises to its peers. A host name is resolved again every minute, since it
//! may change.
//!
//! Invariant: gossip carries IP addresses, so known peers stay reachable without DNS.

use crate::config::Config;
use crate::runtime::switchboard::Switchboard;
use anser_host::EffectSink as _;
use anser_machine::Fact;
use anser_model::NodeId;
use anser_quic::{HostPort, LogLimiter};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The interval between DNS lookups.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while the name does not resolve.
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
    pub(crate) async fn find(config: &Config) -> Advertised {
        let (place, quic) = (config.advertise.clone(), config.quic);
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
        let (warnings, mut failed) = (LogLimiter::default(), false);
        loop {
            let missing = failed || self.now().ip().is_unspecified();
            tokio::time::sleep(if missing { RETRY_INTERVAL } else { POLL_INTERVAL }).await;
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
            let (quic, now) = (quic.parse().unwrap(), now.parse().unwrap());
            assert_eq!(choose(&all(found), quic, now), all(chosen).first().copied(), "{quic} {found}");
        }
    }
}
