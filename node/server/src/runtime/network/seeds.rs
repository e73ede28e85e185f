//! Dials the seed nodes periodically, resolving their names each time.
//!
//! Invariant: a name that does not resolve is only a warning, and delays no other seed.

use super::advertised::{Advertised, DNS_LAG_MAX};
use crate::runtime::switchboard::Switchboard;
use anser_machine::Peers;
use anser_proto::quorum::gossip::PeerState;
use anser_quic::{HostPort, LogLimiter, NetworkHandle};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The dial interval while the node [searches](is_searching) for peers.
const DIAL_EVERY: Duration = Duration::from_secs(1);
/// Otherwise, seeds are dialled once in this many intervals. A seed may be the only link to the other half
/// of a split cluster.
const IDLE_DIAL_FACTOR: u64 = 30;
/// The DNS lookup timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Dials until the task is aborted.
pub(crate) async fn dial(
    seeds: Vec<HostPort>,
    own: Arc<Advertised>,
    switchboard: Arc<Switchboard>,
    network: NetworkHandle,
) {
    // Dropping the set aborts its tasks.
    let mut dials = JoinSet::new();
    for seed in seeds {
        dials.spawn_local(dial_one(seed, own.clone(), switchboard.clone(), network.clone()));
    }
    while dials.join_next().await.is_some() {}
}

async fn dial_one(
    seed: HostPort,
    own: Arc<Advertised>,
    switchboard: Arc<Switchboard>,
    network: NetworkHandle,
) {
    let mut every = tokio::time::interval(DIAL_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let warnings = LogLimiter::default();
    let started = Instant::now();
    for round in 0_u64.. {
        every.tick().await;
        let peers = switchboard.peers().facts().peers;
        let is_due = round.is_multiple_of(IDLE_DIAL_FACTOR);
        if !is_due && !is_searching(&peers, started.elapsed()) {
            continue;
        }
        match seed.resolve(LOOKUP_TIMEOUT).await {
            Ok(addresses) => {
                warnings.reset();
                addresses
                    .into_iter()
                    .filter(|address| *address != own.now() && (is_due || !is_alive_at(&peers, *address)))
                    .for_each(|address| network.dial_seed(address));
            }
            Err(error) if warnings.admit(()).is_some() => {
                tracing::warn!("[cluster] seeds: {error}; using the other seeds and retrying this one");
            }
            Err(_) => {}
        }
    }
}

/// Whether the node knows no peer, or has just started and misses one. If all nodes restart with new
/// addresses, only the seeds' names connect them, and those may resolve late.
fn is_searching(peers: &Peers, uptime: Duration) -> bool {
    peers.is_empty() || uptime < DNS_LAG_MAX && peers.values().any(|peer| peer.state != PeerState::Alive)
}

fn is_alive_at(peers: &Peers, address: SocketAddr) -> bool {
    peers.values().any(|peer| peer.address == address && peer.state == PeerState::Alive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::PeerView;
    use anser_model::NodeId;

    #[test]
    fn restarted_node_searches_for_peers_whose_saved_addresses_are_stale() {
        let address = SocketAddr::from(([127, 0, 0, 1], 7400));
        let one = |state| Peers::from([(NodeId([1; 16]), PeerView { address, state, incarnation: 1 })]);
        let alive = one(PeerState::Alive);
        let dead = one(PeerState::Dead);
        assert!(is_searching(&dead, Duration::ZERO) && !is_searching(&alive, Duration::ZERO));
        assert!(is_searching(&Peers::new(), DNS_LAG_MAX) && !is_searching(&dead, DNS_LAG_MAX));
        assert!(is_alive_at(&alive, address) && !is_alive_at(&dead, address));
    }
}
