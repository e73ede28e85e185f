//! Accepts the connections of the Redis and Sentinel ports, up to their common limit.
//!
//! Invariant: every accepted connection counts towards the limit until its socket is closed, also during its
//! TLS handshake and on the way to its thread. Only the first thread accepts, so the limit is exact.

use crate::dealer::{Arrivals, Dealer, Dealt};
use crate::metrics::{CloseReason, Metrics};
use crate::redis::connection::{LOGIN_TIMEOUT, RedisConnection};
use crate::redis::sentinel_listener::SentinelListener;
use crate::redis::session::clients::{ClientInfo, Clients};
use crate::redis::session::pubsub::{self, PubSub};
use crate::redis::session::{
    PortKind, RedisService, Session, SharedService, announcements, peer_requests, sentinel, workers,
};
use crate::stalls::{Accepted, ListenQueue};
use crate::store::{OpenedConnection, SharedStore, Store};
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Log filters name this target.
const LOG_TARGET: &str = "anser_gateway::listener";
/// The time for running commands to be answered at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(2200);
/// The part of that time in which the commands run, and the gateway asks for the results of those in doubt.
/// In the rest, it reports the remaining ones as unknown.
const ASKING_TIMEOUT: Duration = Duration::from_secs(2);
/// The idle time after which TCP checks that the client's machine still exists.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// The interval at which idle connections check that their login is still valid.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// The state of the Redis gateway that all threads of a node share. Clones share it.
#[derive(Clone)]
pub struct SharedRedis {
    service: SharedService,
    dealer: Arc<Dealer<Registration>>,
}

impl SharedRedis {
    /// Each of the `threads` must then call [`serve`].
    pub fn new(store: &SharedStore, threads: usize) -> SharedRedis {
        SharedRedis { service: SharedService::new(store.config()), dealer: Arc::new(Dealer::new(threads)) }
    }
}

/// Serves one thread's connections on the current `LocalSet` until `shutdown` completes. It then starts no
/// further command, and returns when the running ones are answered, or after 2.2 s.
///
/// The first thread has the `listener`. All threads must shut down together.
pub async fn serve(
    shared: SharedRedis,
    listener: Option<std::net::TcpListener>,
    store: Store,
    shutdown: impl Future<Output = ()>,
) {
    let arrivals = shared.dealer.arrivals(store.thread());
    let service = Rc::new(shared.service.with_store(store));
    let mut background = JoinSet::new();
    if service.store.is_first() {
        background.spawn_local(peer_requests::serve(service.clone()));
        background.spawn_local(sentinel::monitor::run(service.clone()));
        background.spawn_local(workers::await_first_quorum(service.clone()));
        background.spawn_local(announcements::run(service.clone()));
        background.spawn_local(pubsub::collect(service.clone()));
    }
    let stopped = async {
        match listener {
            Some(listener) => listen(&service, listener, &shared.dealer, shutdown).await,
            None => shutdown.await,
        }
    };
    run_connections(&service, arrivals, stopped).await;
}

/// Starts the connections that are dealt to this thread until `stopped` completes, and then drains them.
async fn run_connections(
    service: &Rc<RedisService>,
    mut arrivals: Arrivals<Registration>,
    stopped: impl Future<Output = ()>,
) {
    let mut tasks = JoinSet::new();
    let mut stopped = pin!(stopped);
    loop {
        tokio::select! {
            dealt = arrivals.next() => drop(tasks.spawn_local(run(service.clone(), dealt))),
            Some(_) = tasks.join_next() => {}
            () = &mut stopped => break,
        }
    }
    drop(arrivals);
    drain(&service.clients, &mut tasks).await;
    service.store.flush_confirmations().await;
}

/// Waits for the dismissed connections to answer their running commands.
pub(super) async fn drain(clients: &Clients, tasks: &mut JoinSet<()>) {
    let mut join_all = async || while tasks.join_next().await.is_some() {};
    if timeout(ASKING_TIMEOUT, join_all()).await.is_ok() {
        return;
    }
    clients.give_up();
    if timeout(DRAIN_TIMEOUT - ASKING_TIMEOUT, join_all()).await.is_err() {
        let connections = tasks.len();
        tracing::warn!(target: LOG_TARGET, connections, "closing Redis connections with unanswered commands");
    }
}

/// Deals new connections to the threads until `shutdown` completes. It then closes the ports, and dismisses
/// the connections of all threads.
async fn listen(
    service: &Rc<RedisService>,
    listener: std::net::TcpListener,
    dealer: &Dealer<Registration>,
    shutdown: impl Future<Output = ()>,
) {
    let mut listener = match listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener)) {
        Ok(listener) => Some(listener),
        Err(error) => return tracing::error!(target: LOG_TARGET, "cannot serve Redis clients: {error}"),
    };
    let mut queue = ListenQueue::new(service.store.sockets().detector().clone());
    let mut sentinel_listener = SentinelListener::new(service.clone());
    let metrics = Arc::new(service.store.metrics().clone());
    let mut shutdown = pin!(shutdown);
    let mut login_checks = interval(LOGIN_CHECK_INTERVAL);
    login_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut departure = service.store.departure();
    loop {
        let (accepted, port) = tokio::select! {
            accepted = accept(&mut queue, listener.as_ref()) => (accepted, PortKind::Redis),
            accepted = sentinel_listener.accept() => (accepted, PortKind::Sentinel),
            _ = login_checks.tick() => {
                service.clients.wake_all();
                // Of two threads that set the gauge at once, the one with the older value may have won.
                metrics.buffer_bytes(service.clients.bytes());
                continue;
            }
            () = departure.cancelled() => {
                departure = service.store.departure();
                service.clients.dismiss();
                continue;
            }
            // A refused connection sends every library to its next Sentinel. No reply does.
            () = service.store.removed(), if listener.is_some() => {
                tracing::info!(target: LOG_TARGET, "Redis port closed, since this node has left its cluster");
                listener = None;
                continue;
            }
            () = &mut shutdown => break,
        };
        let limit = service.store.config().connections_max;
        if service.clients.count() < limit {
            let registration = Registration::new(service, metrics.clone(), accepted.address, port);
            dealer.deal(accepted, registration, &service.store.peer_connections());
            continue;
        }
        service.store.metrics().connection_rejected();
        if let Some(suppressed) = service.warnings.admit("limit") {
            tracing::warn!(target: LOG_TARGET, limit, suppressed, "rejected a Redis client: too many connections");
        }
        // A new socket has room for the error. If it has failed, nobody needs the error.
        let _ = SockRef::from(&accepted.socket).send(TOO_MANY_CLIENTS);
    }
    drop(listener);
    drop(sentinel_listener);
    service.clients.stop();
}

/// Waits for the next connection, which never comes if the port is closed.
async fn accept(queue: &mut ListenQueue, listener: Option<&TcpListener>) -> Accepted {
    match listener {
        Some(listener) => queue.accept(listener).await,
        None => std::future::pending().await,
    }
}

async fn run(service: Rc<RedisService>, dealt: Dealt<Registration>) {
    let Dealt { accepted, ticket: mut registration, load: _load } = dealt;
    let client = registration.client.clone();
    // If these fail, so does the first read.
    let _ = accepted.socket.set_nodelay(true);
    let _ = SockRef::from(&accepted.socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
    registration.reason = match timeout(LOGIN_TIMEOUT, service.store.accept(accepted)).await {
        Ok(Ok(OpenedConnection { stream, input, caller })) => {
            let session = Session::new(service, client, caller).on_port(registration.port);
            RedisConnection::new(session, stream, input).run().await
        }
        Ok(Err(_)) | Err(_) => CloseReason::Handshake,
    };
}

/// Removes a connection from the list of clients however it ends, even before it reaches its thread.
struct Registration {
    clients: Arc<Clients>,
    pubsub: Arc<PubSub>,
    metrics: Arc<Metrics>,
    client: Arc<ClientInfo>,
    port: PortKind,
    reason: CloseReason,
}

impl Registration {
    fn new(
        service: &RedisService,
        metrics: Arc<Metrics>,
        address: SocketAddr,
        port: PortKind,
    ) -> Registration {
        metrics.connection_opened();
        Registration {
            clients: service.clients.clone(),
            pubsub: service.pubsub.clone(),
            metrics,
            client: service.clients.add(address),
            port,
            reason: CloseReason::Shutdown,
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.pubsub.unsubscribe_all(&self.client);
        self.clients.remove(&self.client);
        self.metrics.connection_closed(self.reason);
        self.metrics.buffer_bytes(self.clients.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::store::fake;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpStream;
    use tokio_util::sync::CancellationToken;

    async fn ask(stream: &mut BufReader<TcpStream>, input: &str) -> String {
        stream.write_all(input.as_bytes()).await.unwrap();
        let mut line = String::new();
        timeout(Duration::from_secs(30), stream.read_line(&mut line)).await.unwrap().unwrap();
        line
    }

    #[test]
    fn connection_limit_and_shutdown_cover_all_threads() {
        let config = Config { connections_max: 2, ..fake::config() };
        fake::run_with(
            config,
            |_| None,
            async |store, _, fake| {
                // Virtual time would run ahead of real sockets.
                tokio::time::resume();
                fake.join(fake::record());
                let service = SharedService::new(store.config());
                let shared = SharedRedis { service, dealer: Arc::new(Dealer::new(2)) };
                let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
                let address = listener.local_addr().unwrap();
                let connect = async || BufReader::new(TcpStream::connect(address).await.unwrap());
                let stopping = CancellationToken::new();
                let clients = async {
                    let mut first = connect().await;
                    assert_eq!(ask(&mut first, "CLIENT ID\n").await, ":1\r\n");
                    let mut second = connect().await;
                    assert_eq!(ask(&mut second, "CLIENT ID\n").await, ":2\r\n");
                    assert_eq!(ask(&mut connect().await, "").await.as_bytes(), TOO_MANY_CLIENTS);
                    stopping.cancel();
                    assert_eq!(ask(&mut first, "").await, "");
                    assert_eq!(ask(&mut second, "").await, "");
                };
                tokio::join!(
                    serve(shared.clone(), Some(listener), store.clone(), stopping.cancelled()),
                    serve(shared.clone(), None, fake.second_store(), stopping.cancelled()),
                    clients,
                );
            },
        );
    }
}
