//! Installs an established connection between nodes in its link, and runs its readers and writers until it
//! closes.
//!
//! Invariant: a replaced connection is still read for a while, so that no message on it is lost, unless the
//! peer has restarted. On both sides the hello stream continues as a lane.
//!
//! Frames need no boot ID, because only the two processes that made a connection have its keys. Messages that
//! are still queued when a peer restarts go to its new process, which validates them itself.

use crate::connection::dial::{Dialled, Streams};
use crate::rejection::CLOSE_REPLACED;
use crate::server::authorization::Remote;
use crate::server::peer::handler::{PeerHandler, read_datagrams};
use crate::server::shared::NetworkState;
use crate::server::shared::link::{ActiveConnection, Installed, Link};
use crate::server::shared::peer::Peer;
use crate::server::stats::Traffic;
use crate::stream::reader;
use crate::stream::writer::{Handler, QueueWriter, WriterState};
use crate::tls::verify::version_of;
use anser_model::NodeId;
use anser_proto::hello::{Hello, Purpose};
use quinn::{Connection, RecvStream, SendStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Lanes opened on a data connection in addition to the hello stream.
const EXTRA_DATA_LANES: usize = 1;
/// How long a replaced connection is still read.
const LINGER_MS: u64 = 2000;

/// Installs a connection that this node dialled.
pub(crate) fn dialled(shared: &Arc<NetworkState>, purpose: Purpose, dialled: Dialled) {
    let Dialled { connection, streams, identity, hello } = dialled;
    debug_assert_eq!(hello.purpose, purpose);
    // Only the dialler of a connection can change its address.
    let remote = Remote { identity, address: connection.remote_address() };
    node(shared, connection, streams, remote, &hello, shared.me);
}

/// Installs a connection with a node, whichever side dialled it.
pub(crate) fn node(
    shared: &Arc<NetworkState>,
    connection: Connection,
    streams: Streams,
    remote: Remote,
    hello: &Hello,
    dialled_by: NodeId,
) {
    let node = remote.identity.node;
    let peer = shared.peer_or_new(node);
    peer.suggest_address(remote.address);
    if let Some(bulk_port) = hello.bulk_port {
        peer.set_bulk_port(bulk_port);
    }
    let link = match hello.purpose {
        Purpose::Control => Arc::clone(&peer.control),
        Purpose::Data => Arc::clone(&peer.data),
        Purpose::Bulk => Arc::clone(&peer.bulk),
        Purpose::Backlog => Arc::clone(&peer.backlog),
        Purpose::Session => return,
    };
    let writer_state = Arc::new(WriterState::default());
    let active = ActiveConnection {
        connection: connection.clone(),
        writer_state: Arc::clone(&writer_state),
        dialled_by,
        boot: hello.boot,
        since: Instant::now(),
    };
    if link.purpose == Purpose::Control {
        shared.inbound.peer_authenticated(&remote.identity, remote.address, hello);
        shared.inbound.peer_discovered(node, remote.address, version_of(&connection), hello);
    }
    let handler = Arc::new(PeerHandler {
        shared: Arc::clone(shared),
        peer: Arc::clone(&peer),
        remote,
        traffic: traffic(link.purpose),
        version: version_of(&connection),
    });
    match link.install(active, shared.me, node) {
        Installed::Redundant => {
            writer_state.stop();
            tokio::spawn(close_later(connection.clone()));
        }
        Installed::Active { before, restarted } => {
            let was_up = before.is_some();
            if let Some(before) = before {
                retire(&link, before, restarted);
            }
            let writer = QueueWriter {
                handler: Arc::clone(&handler) as _,
                queue: Arc::clone(&link.queue),
                state: writer_state,
            };
            spawn_writers(shared, &link, &connection, streams.send, writer);
            if link.purpose == Purpose::Control && !was_up {
                shared.inbound.peer_up(node, connection.rtt());
                warm_up(shared, &peer);
            }
        }
    }
    tokio::spawn(read(Arc::clone(shared), peer, link, connection, streams.recv, handler));
}

fn traffic(purpose: Purpose) -> Traffic {
    match purpose {
        Purpose::Control => Traffic::Control,
        Purpose::Data => Traffic::Data,
        Purpose::Bulk => Traffic::Bulk,
        Purpose::Backlog => Traffic::Backlog,
        Purpose::Session => Traffic::Session,
    }
}

/// Prepares the other links of a peer that has come up: its data connection will be needed, and its bulk port
/// is now known.
fn warm_up(shared: &Arc<NetworkState>, peer: &Arc<Peer>) {
    // Only one side dials in advance. The other dials if it has a message to send first.
    if shared.me < peer.node {
        peer.data.wanted.store(true, Ordering::Release);
    }
    for link in [&peer.data, &peer.bulk, &peer.backlog] {
        link.reset_backoff();
        if link.wanted.load(Ordering::Acquire) || !link.queue.is_empty() {
            shared.wake_or_dial(peer, link);
        }
    }
}

/// Stops the writers of a replaced connection, and closes it.
fn retire(link: &Link, before: ActiveConnection, restarted: bool) {
    before.writer_state.stop();
    link.queue.wake_all();
    if restarted {
        before.connection.close(CLOSE_REPLACED, b"the node has restarted");
    } else {
        tokio::spawn(close_later(before.connection));
    }
}

async fn close_later(connection: Connection) {
    let _ = tokio::time::timeout(Duration::from_millis(LINGER_MS), connection.closed()).await;
    connection.close(CLOSE_REPLACED, b"replaced by another connection");
}

/// Runs `writer` on each of a connection's lanes, or for its large messages or backlog.
fn spawn_writers(
    shared: &NetworkState,
    link: &Link,
    connection: &Connection,
    hello_stream: SendStream,
    writer: QueueWriter,
) {
    if link.purpose == Purpose::Bulk {
        shared.writers.spawn(writer.run_streams(connection.clone()));
        return;
    }
    if link.purpose == Purpose::Backlog {
        shared.writers.spawn(writer.run_backlog(connection.clone()));
        return;
    }
    let extra = if link.purpose == Purpose::Data { EXTRA_DATA_LANES } else { 0 };
    for _ in 0..extra {
        let writer = writer.clone();
        let connection = connection.clone();
        shared.writers.spawn(async move {
            if let Ok(stream) = connection.open_uni().await {
                writer.run_lane(stream).await;
            }
        });
    }
    shared.writers.spawn(writer.run_lane(hello_stream));
}

/// Reads a connection until it closes, then uninstalls it.
async fn read(
    shared: Arc<NetworkState>,
    peer: Arc<Peer>,
    link: Arc<Link>,
    connection: Connection,
    hello_stream: RecvStream,
    handler: Arc<PeerHandler>,
) {
    let _tracked = shared.stats.peers.track(peer.node, &connection);
    let dyn_handler = || Arc::clone(&handler) as Arc<dyn Handler>;
    if matches!(link.purpose, Purpose::Bulk | Purpose::Backlog) {
        drop(hello_stream);
        reader::read_large(&connection, dyn_handler(), &shared.node_budget).await;
    } else {
        tokio::spawn(reader::read_lane(hello_stream, connection.clone(), dyn_handler()));
        if link.purpose == Purpose::Control {
            tokio::spawn(read_datagrams(connection.clone(), Arc::clone(&handler)));
        }
        while let Ok(stream) = connection.accept_uni().await {
            tokio::spawn(reader::read_lane(stream, connection.clone(), dyn_handler()));
        }
    }
    if let Some(reason) = connection.close_reason() {
        tracing::debug!(peer = %peer.node.short(), purpose = ?link.purpose, %reason, "peer connection closed");
    }
    on_closed(&shared, &peer, &link, &connection);
}

/// Uninstalls a closed connection, and redials if messages are queued.
fn on_closed(shared: &Arc<NetworkState>, peer: &Arc<Peer>, link: &Arc<Link>, connection: &Connection) {
    if !link.uninstall(connection) {
        return;
    }
    link.queue.wake_all();
    if link.purpose == Purpose::Control {
        shared.inbound.peer_down(peer.node);
    }
    if !link.queue.is_empty() {
        shared.wake_or_dial(peer, link);
    }
}
