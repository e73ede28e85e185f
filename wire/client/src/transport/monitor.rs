//! A background task that refreshes the ring and the keyspace modes, samples the nodes' clocks, and probes
//! failed nodes, so that no operation has to pay for them.

use crate::transport::attempt;
use crate::transport::bootstrap;
use crate::transport::clock::sample_of;
use crate::transport::listing;
use crate::transport::modes;
use crate::transport::peer::Peer;
use crate::transport::probes::NodeProbes;
use crate::transport::routing::route;
use crate::transport::routing::view::View;
use crate::transport::shared::ClientCore;
use crate::transport::witnesses;
use anser_proto::client::{ClientRequest, Outcome, RingReply};
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Body, Role};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The interval between refreshes of the ring while the client is in use.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The same interval while a node is unreachable, since it may have moved or been removed.
const REFRESH_UNREACHABLE_INTERVAL: Duration = Duration::from_secs(1);
/// The same interval once the view is known to be outdated.
const REFRESH_OUTDATED_INTERVAL: Duration = Duration::from_millis(500);
/// The least interval between probes of a failed node.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of a request for the ring.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);

/// Spawns the task. It ends soon after the last clone of the client is dropped.
pub(crate) fn spawn(shared: &Arc<ClientCore>) {
    let wake_monitor = Arc::clone(&shared.wake_monitor);
    let shared = Arc::downgrade(shared);
    tokio::spawn(async move {
        let mut refreshed = Instant::now();
        if let Some(shared) = shared.upgrade()
            && let Some(peer) = shared.view().peers.iter().find(|peer| peer.is_connected())
        {
            learn_modes(&shared, peer).await;
        }
        let mut probes = NodeProbes::default();
        let mut pause = REFRESH_INTERVAL;
        loop {
            if pause > PROBE_INTERVAL {
                let _woken = tokio::time::timeout(pause, wake_monitor.notified()).await;
            } else {
                tokio::time::sleep(pause).await;
            }
            match tick(&shared, &mut refreshed, &mut probes).await {
                Some(next) => pause = next,
                None => return,
            }
        }
    });
}

/// Schedules a refresh of the view, which may list removed nodes or lack new ones. A refresh also samples the
/// nodes' clocks.
pub(crate) fn refresh_soon(shared: &ClientCore) {
    shared.used.store(true, Ordering::Relaxed);
    shared.outdated.store(true, Ordering::Relaxed);
    shared.wake_monitor.notify_one();
}

/// Probes the failed nodes, and refreshes the view if that is due. Returns the pause before the next round,
/// or `None` if the client was dropped.
async fn tick(
    shared: &Weak<ClientCore>,
    refreshed: &mut Instant,
    probes: &mut NodeProbes,
) -> Option<Duration> {
    let shared = shared.upgrade()?;
    relist(&shared);
    probes.start(&shared);
    let view = shared.view();
    let is_any_unreachable = view.peers.iter().any(|peer| peer.is_unreachable());
    let every = if shared.outdated.load(Ordering::Relaxed) {
        REFRESH_OUTDATED_INTERVAL
    } else if is_any_unreachable {
        REFRESH_UNREACHABLE_INTERVAL
    } else {
        REFRESH_INTERVAL
    };
    // The correction of an idle client must not outlast the error of its clock.
    let is_needed = shared.used.load(Ordering::Relaxed) || is_any_unreachable || shared.clock.is_corrected();
    // A node cannot refuse a request for the ring, and those of a thousand clients take much of a small
    // node's time. The routine ones can wait, since replies reveal a new ring version.
    let is_routine = every == REFRESH_INTERVAL && !shared.clock.is_unconfirmed();
    let is_deferred = is_routine && view.peers.iter().any(|peer| peer.is_overloaded());
    if refreshed.elapsed() >= every && is_needed && !is_deferred {
        shared.used.store(false, Ordering::Relaxed);
        shared.outdated.store(false, Ordering::Relaxed);
        *refreshed = Instant::now();
        refresh(&shared, &view).await;
    }
    let is_outdated = shared.outdated.load(Ordering::Relaxed);
    let is_waiting = is_outdated || view.peers.iter().any(|peer| peer.needs_probe());
    Some(if is_waiting { PROBE_INTERVAL } else { REFRESH_INTERVAL })
}

/// Requests the ring from the members or, if none is reachable, from the profile's hosts, which are resolved
/// again.
async fn refresh(shared: &ClientCore, view: &View) {
    let mut is_any_slow = false;
    for peer in route::any_order(view, &mut shared.random()) {
        // Timeouts at several nodes suggest an overload, to which further requests would add.
        if is_any_slow && peer.needs_probe() {
            continue;
        }
        let body = Body::Client(ClientRequest::DescribeRing);
        let sent_ms = shared.clock.local_ms();
        let (answer, clock) =
            attempt::classify(peer.call(&shared.endpoint, Role::Membership, body, REQUEST_TIMEOUT).await);
        let sample = sample_of(sent_ms, clock, shared.clock.local_ms());
        is_any_slow |= answer == Attempt::TIMED_OUT && peer.is_connected();
        if let Attempt::Done(Outcome::Ring(ring)) = answer {
            update(shared, view, ring);
            if let Some(sample) = sample {
                witnesses::check_clock(shared, peer.node, sample).await;
            }
            learn_modes(shared, &peer).await;
            return;
        }
    }
    // More handshakes would make an overloaded node slower still. A dead node's connection soon times out.
    if is_any_slow {
        return;
    }
    let timeout = listing::timeout(view);
    for host in &shared.hosts {
        for address in host.resolve(timeout).await.unwrap_or_default() {
            // The dials of that peer will reveal when any node answers at its address.
            if view.peers.iter().any(|peer| peer.address == address && peer.is_backing_off()) {
                continue;
            }
            if let Ok(found) = bootstrap::fetch_ring(&shared.endpoint, address, timeout).await {
                update(shared, view, found.ring);
                shared.view().adopt(found.connection);
                relist(shared);
                return;
            }
        }
    }
}

/// Routes requests to the members that were found at listed addresses. Only this task replaces the view.
fn relist(shared: &ClientCore) {
    if let Some(view) = shared.view().relisted() {
        shared.set_view(view);
    }
}

/// Adds the modes that a node knows to the view. Missing ones are requested again at the next refresh.
async fn learn_modes(shared: &ClientCore, peer: &Arc<Peer>) {
    let view = shared.view();
    if modes::may_lack_modes(&view.record)
        && let Some(record) = modes::with_modes(shared, peer, view.record.clone(), REQUEST_TIMEOUT).await
    {
        let mut view = View::clone(&view);
        view.record = record;
        view.has_modes = true;
        shared.set_view(view);
    }
}

/// Replaces the view if `ring` is newer. An undecodable reply is ignored until the next refresh.
fn update(shared: &ClientCore, view: &View, ring: RingReply) {
    if let Ok(Some(newer)) = View::update(Some(view), ring) {
        newer.check_home();
        shared.set_view(newer);
    }
}
