//! A client's endpoint and its connections to nodes. Each connection multiplexes many concurrent calls.
//!
//! Invariant: a failed call reports whether the request may have left this process. Deliberately absent:
//! retries and node selection, which belong to the SDK.

use crate::client::calls::{CallEnding, CallError, Calls, OUTSTANDING_MAX};
use crate::connection::dial::{DialTarget, Dialled, dial};
use crate::connection::handshake::HelloValidator;
use crate::connection::resets::EndpointRole;
use crate::connection::settings::{self, ConnectionSide};
use crate::rejection::{CLOSE_SHUTDOWN, DialError};
use crate::stream::outbox::SessionOutbox;
use crate::stream::queue::SendQueue;
use crate::stream::reader::{self, PERMIT_BYTES};
use crate::stream::writer::Handler;
use crate::tls::credentials::Credentials;
use crate::tls::verify::{has_trusted_issuer, version_of};
use anser_model::NodeId;
use anser_proto::hello::{Hello, Purpose};
use anser_proto::{Body, Role, Tick, Version};
use quinn::{Connection, Endpoint};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Most queued bytes in each of a connection's two queues.
const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most large requests waiting for a stream.
const QUEUED_LARGE_MAX: usize = 256;
/// Most bytes of large replies being received on one connection.
const LARGE_REPLIES_BYTES_MAX: usize = 128 * 1024 * 1024;
/// A slow transfer may pause this long, but at most for one in [`STALL_PARTS`] of its call's time limit.
const STALL_MAX: Duration = Duration::from_secs(2);
const STALL_PARTS: u32 = 4;
/// How long `close` waits for the nodes to be notified. The notice leaves at once, and QUIC would stay for
/// three probe timeouts only to repeat it.
const CLOSE_MS: u64 = 80;
/// The round trips of a dial: one for TLS, and one for the hellos.
const DIAL_ROUND_TRIPS: u32 = 2;

/// One UDP socket per address family, shared by any number of connections. Cheap to clone.
///
/// The Tokio runtime in which the first connection is made drives the socket.
#[derive(Clone)]
pub struct ClientEndpoint(Arc<EndpointInner>);

struct EndpointInner {
    /// Used for new connections.
    credentials: Mutex<Credentials>,
    boot: u64,
    created: Instant,
    v4: Mutex<Option<Endpoint>>,
    v6: Mutex<Option<Endpoint>>,
}

/// A connection to one node. Cheap to clone; dropping the last clone closes it.
#[derive(Clone)]
pub struct ClientConnection(Arc<ConnectionInner>);

struct ConnectionInner {
    connection: Connection,
    calls: Arc<Calls>,
    credentials: Credentials,
    /// Why this side has closed the connection. QUIC keeps only the other side's reason.
    close_reason: Arc<OnceLock<&'static str>>,
}

impl ClientEndpoint {
    /// Creates an endpoint with a client's or operator's credentials. Sockets are opened on first use.
    pub fn new(credentials: Credentials) -> ClientEndpoint {
        ClientEndpoint(Arc::new(EndpointInner {
            credentials: Mutex::new(credentials),
            boot: fastrand::u64(..),
            created: Instant::now(),
            v4: Mutex::default(),
            v6: Mutex::default(),
        }))
    }

    /// Wraps an endpoint that is already open.
    #[cfg(test)]
    pub(crate) fn over(credentials: Credentials, boot: u64, endpoint: Endpoint) -> ClientEndpoint {
        ClientEndpoint(Arc::new(EndpointInner {
            credentials: Mutex::new(credentials),
            boot,
            created: Instant::now(),
            v4: Mutex::new(Some(endpoint)),
            v6: Mutex::default(),
        }))
    }

    /// The credentials that new connections use.
    pub fn credentials(&self) -> Credentials {
        self.0.credentials.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Uses `credentials` for new connections. Open connections are unaffected.
    pub fn renew(&self, credentials: Credentials) {
        *self.0.credentials.lock().unwrap_or_else(PoisonError::into_inner) = credentials;
    }

    /// Connects to a node. On success, both sides have accepted each other's certificate and hello.
    ///
    /// `timeout` limits the node's first answer. Once it has answered, the dial may take twice that time.
    pub async fn connect(
        &self,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<ClientConnection, DialError> {
        let socket = |why: String| DialError::Socket { address, why };
        let endpoint = self.endpoint(address).map_err(|error| socket(error.to_string()))?;
        let credentials = self.credentials();
        let config = settings::client_config(&credentials, ConnectionSide::ClientDials)
            .map_err(|error| socket(error.to_string()))?;
        let identity = credentials.identity();
        let hello = Hello {
            cluster_name: identity.cluster.clone(),
            cluster: None,
            member: None,
            boot: self.0.boot,
            purpose: Purpose::Session,
            bulk_port: None,
        };
        let validator = HelloValidator {
            cluster_name: &identity.cluster,
            cluster: None,
            me: identity.node,
            min_version: credentials.oldest_node_version(),
        };
        let target = DialTarget {
            address,
            expected: None,
            timeout: timeout.saturating_mul(DIAL_ROUND_TRIPS),
            answer_timeout: timeout,
        };
        let dialled = dial(&endpoint, config, target, &hello, validator).await?;
        Ok(ClientConnection::start(dialled, credentials.clone(), self.0.created))
    }

    /// Closes all connections, and waits briefly for the nodes to be notified.
    pub async fn close(&self) {
        let open =
            [&self.0.v4, &self.0.v6].map(|cell| cell.lock().unwrap_or_else(PoisonError::into_inner).take());
        for endpoint in open.into_iter().flatten() {
            endpoint.close(CLOSE_SHUTDOWN, b"the client is closing");
            let _ = tokio::time::timeout(Duration::from_millis(CLOSE_MS), endpoint.wait_idle()).await;
        }
    }

    /// The endpoint for the address family of `to`, opened on first use.
    fn endpoint(&self, to: SocketAddr) -> std::io::Result<Endpoint> {
        let (cell, from) = match to {
            SocketAddr::V4(_) => (&self.0.v4, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))),
            SocketAddr::V6(_) => (&self.0.v6, SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))),
        };
        let mut cell = cell.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(endpoint) = cell.as_ref() {
            return Ok(endpoint.clone());
        }
        // Not the boot ID of the hello, since each address family needs its own keys.
        let boot = fastrand::u64(..);
        let endpoint =
            settings::open_endpoint(from, &self.credentials(), EndpointRole::Client, boot, None, None)?;
        *cell = Some(endpoint.clone());
        Ok(endpoint)
    }
}

impl ClientConnection {
    fn start(dialled: Dialled, credentials: Credentials, created: Instant) -> ClientConnection {
        let me = credentials.identity().node;
        let Dialled { connection, streams, identity, hello: _ } = dialled;
        let queue = |messages_max| SendQueue::new(messages_max, QUEUED_BYTES_MAX);
        let outbox = SessionOutbox::new(queue(OUTSTANDING_MAX), queue(QUEUED_LARGE_MAX));
        let calls = Arc::new(Calls::new(me, identity.node, created, outbox));
        let handler = Arc::clone(&calls) as Arc<dyn Handler>;
        let [lane, large] = calls.outbox.writers(&handler);
        tokio::spawn(lane.run_lane(streams.send));
        tokio::spawn(large.run_streams(connection.clone()));
        tokio::spawn(reader::read_lane(streams.recv, connection.clone(), handler));
        tokio::spawn(watch(connection.clone(), Arc::clone(&calls)));
        ClientConnection(Arc::new(ConnectionInner {
            connection,
            calls,
            credentials,
            close_reason: Arc::default(),
        }))
    }

    /// Sends a request and waits up to `deadline` for its reply. Dropping the future abandons the call, but
    /// the request may still be executed.
    pub async fn call(&self, to: Role, body: Body, deadline: Duration) -> Result<Body, CallError> {
        self.call_while_progressing(to, body, deadline, deadline).await
    }

    /// Like [`ClientConnection::call`], but keeps waiting up to `limit` while a large message on this
    /// connection makes progress: the request, its reply, or a message ahead of them. A retry would send the
    /// same bytes over the same slow link again.
    pub async fn call_while_progressing(
        &self,
        to: Role,
        body: Body,
        deadline: Duration,
        limit: Duration,
    ) -> Result<Body, CallError> {
        let inner = &self.0;
        let now = inner.calls.now();
        let until = now.plus_us(u64::try_from(deadline.as_micros()).unwrap_or(u64::MAX));
        let queue = inner.calls.outbox.queue_for(&body);
        let mut call = inner.calls.register(body.is_wait())?;
        let envelope = inner.calls.envelope(call.seq, to, body, until);
        if queue.push(envelope, now).is_err() {
            return Err(CallError::Busy);
        }
        queue.wake();
        let mut wait = deadline;
        loop {
            match tokio::time::timeout(wait, &mut call.answer).await {
                Ok(Ok(CallEnding::Answered(body))) => return Ok(body),
                Ok(Ok(CallEnding::Unsent)) => return Err(CallError::NotSent),
                Ok(Ok(CallEnding::Lost) | Err(_)) => return Err(self.unanswered(call.seq, CallError::Lost)),
                Err(_) => wait = self.extension(now, deadline, limit),
            }
            if wait.is_zero() {
                return Err(self.unanswered(call.seq, CallError::TimedOut));
            }
        }
    }

    /// How much longer a call waits. The node's own deadline starts only when the whole request has arrived.
    fn extension(&self, started: Tick, deadline: Duration, limit: Duration) -> Duration {
        let calls = &self.0.calls;
        let Some(progress) = calls.last_progress().filter(|at| *at >= started) else { return Duration::ZERO };
        let elapsed = |since| Duration::from_micros(calls.now().since_us(since));
        let stall = deadline.max(STALL_MAX.min(limit / STALL_PARTS));
        stall.saturating_sub(elapsed(progress)).min(limit.saturating_sub(elapsed(started)))
    }

    /// The error for an unanswered call. Writers take no request after its deadline or after the connection
    /// is lost, so a request that is still queued will never be sent.
    fn unanswered(&self, seq: u64, otherwise: CallError) -> CallError {
        let SessionOutbox { lane, large, .. } = &self.0.calls.outbox;
        if seq > lane.taken().max(large.taken()) { CallError::NotSent } else { otherwise }
    }

    /// The node's ID, from its certificate.
    pub fn node(&self) -> NodeId {
        self.0.calls.node
    }

    /// The negotiated protocol version.
    pub fn version(&self) -> Version {
        version_of(&self.0.connection)
    }

    /// Whether a CA of these credentials issued the node's certificate.
    pub fn is_trusted_by(&self, credentials: &Credentials) -> bool {
        has_trusted_issuer(&self.0.connection, credentials)
    }

    /// Whether the connection was made with these credentials.
    pub fn uses(&self, credentials: &Credentials) -> bool {
        self.0.credentials.reveal() == credentials.reveal()
    }

    /// QUIC's estimate of the round-trip time. A closed connection keeps its last one.
    pub fn round_trip(&self) -> Duration {
        self.0.connection.rtt()
    }

    /// The least round-trip time on the current path. Unlike the estimate, it does not grow with the load.
    pub fn least_round_trip(&self) -> Duration {
        self.0.connection.min_rtt()
    }

    /// Returns the reason once the connection has closed. The future does not keep the connection open.
    pub fn closed(&self) -> impl Future<Output = String> + Send + use<> {
        let connection = self.0.connection.clone();
        let reason = Arc::clone(&self.0.close_reason);
        async move {
            let error = connection.closed().await;
            reason.get().map_or_else(|| error.to_string(), |reason| (*reason).to_owned())
        }
    }

    /// The node's address.
    pub fn address(&self) -> SocketAddr {
        self.0.connection.remote_address()
    }

    /// Whether the connection is closed, so that every further call fails.
    pub fn is_closed(&self) -> bool {
        self.0.connection.close_reason().is_some()
    }

    /// Whether the node asks for further calls on a new connection. It still answers those on this one.
    pub fn is_retiring(&self) -> bool {
        self.0.calls.is_retiring()
    }

    /// The number of calls that await a reply.
    pub fn outstanding(&self) -> usize {
        self.0.calls.outstanding()
    }

    /// Closes the connection, with a reason for [`ClientConnection::closed`].
    pub fn close_because(&self, reason: &'static str) {
        self.0.close_reason.get_or_init(|| reason);
        self.close();
    }

    /// Closes the connection. Outstanding calls fail.
    pub fn close(&self) {
        self.0.connection.close(CLOSE_SHUTDOWN, b"the client is closing");
    }
}

impl Drop for ConnectionInner {
    fn drop(&mut self) {
        self.calls.outbox.writer_state.stop();
        self.connection.close(CLOSE_SHUTDOWN, b"the client is closing");
    }
}

/// Receives large replies until the connection closes, then fails the outstanding calls.
async fn watch(connection: Connection, calls: Arc<Calls>) {
    let budget = Arc::new(Semaphore::new(LARGE_REPLIES_BYTES_MAX / PERMIT_BYTES));
    reader::read_large(&connection, Arc::clone(&calls) as Arc<dyn Handler>, &budget).await;
    let outbox = &calls.outbox;
    outbox.writer_state.stop();
    // The writers have stopped, so the requests that are still queued were not sent.
    calls.end([&outbox.lane, &outbox.large].into_iter().flat_map(|queue| queue.drain()).collect());
    outbox.wake_all();
}
