//! Accepts incoming connections. After the TLS handshake and the hello, a node's connection is installed in
//! its link, and a client's becomes a session.
//!
//! Invariant: concurrent handshakes are bounded. Above half of the limit, a dialler must first validate its
//! address (QUIC Retry). A failed handshake is counted, and logged with a rate limit. A rejected dialler
//! receives the reason.

use crate::connection::dial::Streams;
use crate::connection::handshake::{self, HelloError, failure_reason};
use crate::rejection::{Rejection, reason_of};
use crate::server::authorization::Remote;
use crate::server::peer::duplicates;
use crate::server::peer::install;
use crate::server::peer::retired;
use crate::server::session;
use crate::server::shared::NetworkState;
use crate::server::workers::WorkerAssignment;
use crate::tls::identity::Kind;
use crate::tls::verify::{identity_of, version_of};
use anser_proto::Version;
use anser_proto::hello::{Hello, Purpose};
use quinn::{Connecting, Connection, Incoming};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Most concurrent handshakes at one endpoint.
const HANDSHAKES_MAX: usize = 256;

/// Accepts connections at the main or the bulk endpoint until that endpoint is closed or its driver task
/// ends.
pub(crate) async fn accept(shared: Arc<NetworkState>, bulk: bool) {
    let _ended = shared.watchdog.ended.clone().drop_guard();
    let slots = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let bound = if bulk { &shared.bulk } else { &shared.main };
    while let Some(incoming) = bound.endpoint.accept().await {
        if shared.is_closing() {
            incoming.refuse();
            continue;
        }
        let is_busy = slots.available_permits() < HANDSHAKES_MAX / 2;
        if is_busy && !incoming.remote_address_validated() && incoming.may_retry() {
            let _ = incoming.retry();
            continue;
        }
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
            incoming.refuse();
            continue;
        };
        let shared = Arc::clone(&shared);
        let assignment = bound.workers.assign(&bound.runtime);
        tokio::spawn(async move { begin_handshake(shared, incoming, assignment, slot, bulk) });
    }
}

/// Creates a connection and its tasks on the assigned runtime. Runs on the endpoint's thread, because it
/// takes a lock that a busy endpoint holds nearly all the time.
fn begin_handshake(
    shared: Arc<NetworkState>,
    incoming: Incoming,
    assignment: WorkerAssignment,
    slot: OwnedSemaphorePermit,
    bulk: bool,
) {
    let address = incoming.remote_address();
    let runtime = assignment.runtime();
    let _inside = runtime.enter();
    let connecting = match incoming.accept() {
        Ok(connecting) => connecting,
        Err(error) => return report_rejection(&shared, address, reason_of(&error)),
    };
    runtime.spawn(async move {
        let admitted = admit(&shared, connecting, address, bulk);
        match tokio::time::timeout(shared.handshake_timeouts.accept(), admitted).await {
            Ok(Ok((connection, purpose @ (Purpose::Session | Purpose::Data)))) => {
                assignment.keep_while_open(connection, purpose);
            }
            // These are no load on a worker.
            Ok(Ok((_, Purpose::Control | Purpose::Bulk | Purpose::Backlog))) => {}
            Ok(Err(why)) => report_rejection(&shared, address, why),
            Err(_) => report_rejection(&shared, address, "handshake failed"),
        }
        drop(slot);
    });
}

fn report_rejection(shared: &NetworkState, address: SocketAddr, why: &'static str) {
    // A seed list may include the node itself, which is not worth a warning.
    if why != Rejection::Oneself.words()
        && let Some(suppressed) = shared.rejection_log.admit((address.ip(), why))
    {
        tracing::warn!(%address, reason = why, suppressed, "rejected an incoming connection");
    }
    shared.inbound.rejected(why);
}

/// Takes one connection through its handshake and installs it. The error is the reason for logs and metrics.
async fn admit(
    shared: &Arc<NetworkState>,
    connecting: Connecting,
    address: SocketAddr,
    bulk: bool,
) -> Result<(Connection, Purpose), &'static str> {
    let connection = connecting.await.map_err(|error| reason_of(&error))?;
    let refuse = |why: Rejection| {
        handshake::refuse(&connection, why);
        why.words()
    };
    let identity = identity_of(&connection).map_err(refuse)?;
    let version = version_of(&connection);
    if let Err(why) = shared.validator().check_version(&identity, version) {
        if version < Version::OLDEST && !bulk {
            retired::report(shared, address, version);
        }
        return Err(refuse(why));
    }
    let (send, mut recv) = connection.accept_bi().await.map_err(|error| reason_of(&error))?;
    let hello = match handshake::receive_hello(&mut recv).await {
        Ok(hello) => hello,
        Err(HelloError::Refused(why)) => return Err(refuse(why)),
        Err(HelloError::Lost) => return Err(failure_reason(&connection)),
    };
    shared.validator().check_dialler(&identity, &hello).map_err(refuse)?;
    let remote = Remote { identity, address };
    remote.admit(shared, &connection).map_err(refuse)?;
    let streams = Streams { send, recv };
    match (remote.identity.kind, hello.purpose) {
        (Kind::Node, Purpose::Bulk | Purpose::Backlog) if bulk => {
            admit_node(shared, &connection, streams, remote, &hello).await
        }
        (Kind::Node, Purpose::Control | Purpose::Data) if !bulk => {
            admit_node(shared, &connection, streams, remote, &hello).await
        }
        (Kind::Node | Kind::Client | Kind::Operator, Purpose::Session) if !bulk => {
            session::open(shared, &connection, streams, remote).await
        }
        (Kind::Node | Kind::Client | Kind::Operator, _) => Err(refuse(Rejection::BadHello)),
    }?;
    Ok((connection, hello.purpose))
}

/// Checks that the node is no duplicate, sends this node's hello, and installs the connection.
async fn admit_node(
    shared: &Arc<NetworkState>,
    connection: &Connection,
    mut streams: Streams,
    remote: Remote,
    hello: &Hello,
) -> Result<(), &'static str> {
    duplicates::admit(shared, connection, remote.address, &remote.identity, hello)
        .await
        .map_err(Rejection::words)?;
    if handshake::send_hello(&mut streams.send, &shared.hello(hello.purpose)).await.is_err() {
        return Err(failure_reason(connection));
    }
    let dialled_by = remote.identity.node;
    install::node(shared, connection.clone(), streams, remote, hello, dialled_by);
    Ok(())
}
