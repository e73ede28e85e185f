//! Dials peers and seeds. A link is redialled until it is connected or no longer needed.
//!
//! Invariant: each link has at most one dial task, which backs off exponentially with jitter. Deliberately
//! absent: aborting a dial because the peer's dial finished first. Both complete, and `Link::install` keeps
//! one.

use crate::connection::dial::{DialTarget, Dialled, dial};
use crate::connection::settings::{self, ConnectionSide, NODE_IDLE_MS};
use crate::rejection::{DialError, Rejection};
use crate::server::peer::duplicates;
use crate::server::peer::install;
use crate::server::peer::retired;
use crate::server::shared::NetworkState;
use crate::server::shared::link::{BACKOFF_MIN_MS, Link};
use crate::server::shared::peer::Peer;
use anser_model::NodeId;
use anser_proto::hello::Purpose;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The longest wait for a node's first answer. A connection would not survive a longer silence either, and
/// the growing pauses between a dial's packets would delay the recovery from a network partition.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(NODE_IDLE_MS as u64);

/// Spawns the dial task of a link. The caller has set `link.dialling`.
pub(crate) fn connect(shared: &Arc<NetworkState>, peer: &Arc<Peer>, link: &Arc<Link>) {
    spawn_dial(shared, link, keep_dialling(Arc::clone(shared), Arc::clone(peer), Arc::clone(link)));
}

/// Runs a dial on the runtime that is to serve its connection: a worker, if the link carries requests.
fn spawn_dial(
    shared: &NetworkState,
    link: &Arc<Link>,
    dial: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let bound = shared.endpoint_for(link.purpose);
    if link.purpose != Purpose::Data {
        return bound.runtime.spawn(dial);
    }
    let assignment = bound.workers.assign(&bound.runtime);
    let link = Arc::clone(link);
    let me = shared.me;
    assignment.runtime().spawn(async move {
        dial.await;
        if let Some(active) = link.active().filter(|active| active.dialled_by == me) {
            assignment.keep_while_open(active.connection, Purpose::Data);
        }
    })
}

async fn keep_dialling(shared: Arc<NetworkState>, peer: Arc<Peer>, link: Arc<Link>) {
    loop {
        while needs_dial(&shared, &link) {
            let changed = link.changed.notified();
            let wait = link.wait();
            if !wait.is_zero() && tokio::time::timeout(wait, changed).await.is_ok() {
                continue;
            }
            if needs_dial(&shared, &link) {
                dial_link(&shared, &peer, &link).await;
            }
        }
        link.dialling.store(false, Ordering::Release);
        // A message may have been queued between the last check and the store.
        if !needs_dial(&shared, &link) || link.dialling.swap(true, Ordering::AcqRel) {
            return;
        }
    }
}

fn needs_dial(shared: &NetworkState, link: &Link) -> bool {
    let needed = link.wanted.load(Ordering::Acquire) || !link.queue.is_empty();
    needed && !link.is_connected() && !shared.is_closing()
}

async fn dial_link(shared: &Arc<NetworkState>, peer: &Arc<Peer>, link: &Arc<Link>) {
    link.wanted.store(false, Ordering::Release);
    if link.purpose != Purpose::Control && !peer.control.is_connected() {
        // The control connection determines whether the peer is up, and its hello carries the bulk port.
        peer.control.wanted.store(true, Ordering::Release);
        shared.wake_or_dial(peer, &peer.control);
    }
    let Some(address) = peer.address(link.purpose) else {
        link.changed_or(Duration::from_millis(BACKOFF_MIN_MS)).await;
        return;
    };
    let dialled = tokio::select! {
        dialled = dial_node(shared, link.purpose, address, Some(peer.node)) => dialled,
        () = address_changed(peer, link, address) => {
            link.wanted.store(true, Ordering::Release);
            return;
        }
    };
    if dialled.is_err() {
        link.note_failure();
    }
    finish(shared, link.purpose, address, dialled);
}

/// Replaces a link's connection with a new one. The old connection stays if the dial fails.
pub(crate) async fn replace(shared: &Arc<NetworkState>, peer: &Arc<Peer>, link: &Arc<Link>) {
    let Some(address) = peer.address(link.purpose) else { return };
    let network = Arc::clone(shared);
    let node = peer.node;
    let purpose = link.purpose;
    let dialled = spawn_dial(shared, link, async move {
        let dialled = dial_node(&network, purpose, address, Some(node)).await;
        finish(&network, purpose, address, dialled);
    });
    let _ended = dialled.await;
}

/// Completes when the peer's address is no longer `address`.
async fn address_changed(peer: &Peer, link: &Link, address: SocketAddr) {
    loop {
        let changed = link.changed.notified();
        if peer.address(link.purpose) != Some(address) {
            return;
        }
        changed.await;
    }
}

/// Dials a node whose ID is unknown.
pub(crate) async fn dial_seed(shared: Arc<NetworkState>, address: SocketAddr) {
    let dialled = dial_node(&shared, Purpose::Control, address, None).await;
    finish(&shared, Purpose::Control, address, dialled);
}

async fn dial_node(
    shared: &Arc<NetworkState>,
    purpose: Purpose,
    address: SocketAddr,
    expected: Option<NodeId>,
) -> Result<Dialled, DialError> {
    if shared.fence.reported_by().is_some() {
        return Err(DialError::Socket { address, why: "this process is a duplicate".to_owned() });
    }
    let timeout = shared.handshake_timeouts.dial();
    let target = DialTarget { address, expected, timeout, answer_timeout: ANSWER_TIMEOUT };
    let endpoint = &shared.endpoint_for(purpose).endpoint;
    let mut config = shared.tls().dialler.clone();
    let is_bulk = matches!(purpose, Purpose::Bulk | Purpose::Backlog);
    let side = if is_bulk { ConnectionSide::NodeDialsBulk } else { ConnectionSide::NodeDials };
    config.transport_config(settings::transport_among(side, shared.peer_count()));
    let started = Instant::now();
    let dialled = dial(endpoint, config, target, &shared.hello(purpose), shared.validator()).await;
    if matches!(dialled, Ok(_) | Err(DialError::TimedOut { .. })) {
        shared.handshake_timeouts.record(started.elapsed());
    }
    if let Err(DialError::RefusedByPeer { why: Rejection::DuplicateNode, .. }) = dialled {
        duplicates::on_refused(shared, address);
    }
    let dialled = dialled?;
    let admitted =
        duplicates::admit(shared, &dialled.connection, address, &dialled.identity, &dialled.hello).await;
    admitted.map(|()| dialled).map_err(|why| DialError::RefusedByUs { address, why })
}

/// Installs the new connection, or reports the failure.
fn finish(
    shared: &Arc<NetworkState>,
    purpose: Purpose,
    address: SocketAddr,
    dialled: Result<Dialled, DialError>,
) {
    let error = match dialled {
        Ok(dialled) => return install::dialled(shared, purpose, dialled),
        Err(error) => error,
    };
    if let DialError::RetiredRelease { version, .. } = error
        && purpose == Purpose::Control
    {
        retired::report(shared, address, version);
    }
    match error.rejection() {
        // A seed list may include the node itself.
        Some(Rejection::Oneself) => {}
        Some(why) => {
            if let Some(suppressed) = shared.rejection_log.admit((address.ip(), why.words())) {
                tracing::warn!(%error, suppressed, "cannot connect to a peer");
            }
            shared.inbound.rejected(why.words());
        }
        None => tracing::debug!(%error, "cannot connect to a peer"),
    }
}
