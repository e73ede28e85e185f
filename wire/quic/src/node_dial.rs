//! A node's dials: for a link until it has a connection or nobody needs one, and to seeds.
//!
//! Keeps: each link has at most one dial at a time, with growing, jittered waits between failures. Deliberately absent: giving
//! up a dial because the other end's came first; both complete, and `Link::install` keeps one.

use crate::dial::{Dialled, Target, dial};
use crate::duplicates;
use crate::install;
use crate::link::{BACKOFF_MIN_MS, Link};
use crate::peer::Peer;
use crate::rejection::{ConnectError, Rejection};
use crate::settings::{self, End};
use crate::shared::Shared;
use anser_model::NodeId;
use anser_proto::hello::Purpose;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long one dial between nodes may take, hello included.
const DIAL_MS: u64 = 1500;

/// Dials for a link until it is connected or nothing needs it. The caller has set `link.dialling`.
pub(crate) fn connect(shared: &Arc<Shared>, peer: &Arc<Peer>, link: &Arc<Link>) {
    let task = keep_dialling(Arc::clone(shared), Arc::clone(peer), Arc::clone(link));
    shared.half(link.purpose).runtime.spawn(task);
}

async fn keep_dialling(shared: Arc<Shared>, peer: Arc<Peer>, link: Arc<Link>) {
    loop {
        while link_needs(&shared, &link) {
            let changed = link.changed.notified();
            let wait = link.wait();
            if !wait.is_zero() && tokio::time::timeout(wait, changed).await.is_ok() {
                continue;
            }
            if link_needs(&shared, &link) {
                dial_link(&shared, &peer, &link).await;
            }
        }
        link.dialling.store(false, Ordering::Release);
        // Something may have been queued between the look and the store.
        if !link_needs(&shared, &link) || link.dialling.swap(true, Ordering::AcqRel) {
            return;
        }
    }
}

fn link_needs(shared: &Shared, link: &Link) -> bool {
    let needed = link.wanted.load(Ordering::Acquire) || !link.queue.is_empty();
    needed && !link.is_connected() && !shared.is_closing()
}

async fn dial_link(shared: &Arc<Shared>, peer: &Arc<Peer>, link: &Arc<Link>) {
    link.wanted.store(false, Ordering::Release);
    if link.purpose != Purpose::Control && !peer.control.is_connected() {
        // A peer is up by its control connection, and the port of its bulk endpoint comes with the hello there.
        peer.control.wanted.store(true, Ordering::Release);
        shared.poke(peer, &peer.control);
    }
    let Some(address) = peer.address(link.purpose) else {
        link.changed_or(Duration::from_millis(BACKOFF_MIN_MS)).await;
        return;
    };
    let dialled = tokio::select! {
        dialled = dial_node(shared, link.purpose, address, Some(peer.node)) => dialled,
        () = moved(peer, link, address) => {
            link.wanted.store(true, Ordering::Release);
            return;
        }
    };
    match dialled {
        Ok(dialled) => install::dialled(shared, link.purpose, dialled),
        Err(error) => {
            link.note_failure();
            tell(shared, address, &error);
        }
    }
}

/// Dials for a link that is connected, whose connection gives way to the new one. If there is none, it stays.
pub(crate) async fn replace(shared: &Arc<Shared>, peer: &Arc<Peer>, link: &Arc<Link>) {
    let Some(address) = peer.address(link.purpose) else { return };
    let (shared, node, purpose) = (Arc::clone(shared), peer.node, link.purpose);
    let runtime = shared.half(purpose).runtime.clone();
    let dialled = runtime.spawn(async move {
        match dial_node(&shared, purpose, address, Some(node)).await {
            Ok(dialled) => install::dialled(&shared, purpose, dialled),
            Err(error) => tell(&shared, address, &error),
        }
    });
    let _ended = dialled.await;
}

/// Waits until a peer is to be dialled elsewhere.
async fn moved(peer: &Peer, link: &Link, address: SocketAddr) {
    loop {
        let changed = link.changed.notified();
        if peer.address(link.purpose) != Some(address) {
            return;
        }
        changed.await;
    }
}

/// Dials a node that nobody has named yet.
pub(crate) async fn dial_seed(shared: Arc<Shared>, address: SocketAddr) {
    match dial_node(&shared, Purpose::Control, address, None).await {
        Ok(dialled) => install::dialled(&shared, Purpose::Control, dialled),
        Err(error) => tell(&shared, address, &error),
    }
}

async fn dial_node(
    shared: &Arc<Shared>,
    purpose: Purpose,
    address: SocketAddr,
    expected: Option<NodeId>,
) -> Result<Dialled, ConnectError> {
    if shared.fence.reported_by().is_some() {
        return Err(ConnectError::Socket { address, why: "this process is a duplicate".to_owned() });
    }
    let target = Target { address, expected, timeout: Duration::from_millis(DIAL_MS) };
    let endpoint = &shared.half(purpose).endpoint;
    let mut config = shared.trust().dialler.clone();
    if purpose == Purpose::Bulk {
        config.transport_config(settings::transport(End::NodeDialsBulk));
    }
    let dialled = dial(endpoint, config, target, &shared.hello(purpose), shared.judge()).await;
    if let Err(ConnectError::RefusedByPeer { why: Rejection::DuplicateNode, .. }) = dialled {
        duplicates::on_refused(shared, address);
    }
    let dialled = dialled?;
    let admitted = duplicates::admit(shared, &dialled.connection, &dialled.identity, &dialled.hello).await;
    admitted.map(|()| dialled).map_err(|why| ConnectError::RefusedByUs { address, why })
}

fn tell(shared: &Shared, address: SocketAddr, error: &ConnectError) {
    match error.rejection() {
        // A seed list may name its reader.
        Some(Rejection::Oneself) => {}
        Some(why) => {
            if let Some(unsaid) = shared.rejection_log.admit((address.ip(), why.words())) {
                tracing::warn!(%error, unsaid, "dialled in vain");
            }
            shared.inbound.rejected(why.words());
        }
        None => tracing::debug!(%error, "dialled in vain"),
    }
}
