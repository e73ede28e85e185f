//! Dials the seed nodes periodically, resolving their names each time.
//!
//! Invariant: a name that does not resolve is only a warning, and delays no other seed.

use super::advertised::Advertised;
use crate::runtime::switchboard::Switchboard;
use anser_quic::{HostPort, LogLimiter, NetworkHandle};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The dial interval while no peer is known.
const DIAL_EVERY: Duration = Duration::from_secs(1);
/// With peers, seeds are dialled once in this many intervals. A seed may be the only link to the other half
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
    for round in 0_u64.. {
        every.tick().await;
        let alone = switchboard.peers().facts().peers.is_empty();
        if !alone && !round.is_multiple_of(IDLE_DIAL_FACTOR) {
            continue;
        }
        match seed.resolve(LOOKUP_TIMEOUT).await {
            Ok(addresses) => {
                warnings.reset();
                addresses
                    .into_iter()
                    .filter(|address| *address != own.now())
                    .for_each(|address| network.dial_seed(address));
            }
            Err(error) if warnings.admit(()).is_some() => {
                tracing::warn!("[cluster] seeds: {error}; using the other seeds and retrying this one");
            }
            Err(_) => {}
        }
    }
}
