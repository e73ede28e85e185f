//! Accepts and serves the API's connections.
//!
//! Invariant (I-256): the connections of all threads share one limit. Every stage of a connection has a time
//! limit: the TLS handshake, a request's head, its body, and each write of the response.

use super::buffers::Buffers;
use super::call::{HttpApi, HttpSession};
use super::config::ApiConfig;
use super::handover::{API_PATH_PREFIX, Handover};
use super::meter::{ApiMeter, UsageGuard};
use super::problem::{MEDIA_TYPE, Problem};
use super::{browsers, routes, stale_input, watches};
use crate::config::Config;
use crate::dealer::{Dealer, Dealt, ThreadLoad};
use crate::stalls::{Accepted, InputWatch, ListenQueue};
use crate::store::{OpenedConnection, Store};
use anser_quic::LogLimiter;
use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, header::CONNECTION};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use socket2::SockRef;
use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;
use tokio_util::sync::CancellationToken;

/// Log filters name this target.
const LOG_TARGET: &str = "anser_node::api::connections";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a client may accept no byte of a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which unread input is discarded. Closing at once would reset the connection, and a client
/// that is still sending a refused body would never see the reason.
const LINGER: Duration = Duration::from_secs(2);
/// When a node stops, a connection stays open for one more request within this time. A client that sends into
/// a closing connection cannot know the outcome of its write.
const CLOSING_GRACE: Duration = Duration::from_millis(250);
/// Largest request head. It has room for a percent-encoded key of the maximum length.
const HEAD_BYTES_MAX: usize = 64 << 10;

type Routes = TowerToHyperService<Router>;

/// The origin of the API's connections.
pub enum ConnectionSource {
    /// The API has its own address.
    Listener(std::net::TcpListener),
    /// It shares the console's address, whose listener hands its connections over.
    Console(mpsc::Receiver<Handover>),
}

/// The state that the API's threads share.
#[derive(Clone)]
pub struct SharedHttp {
    config: ApiConfig,
    buffers: Buffers,
    watched_keys: Buffers,
    meter: ApiMeter,
    dealer: Arc<Dealer<Admission>>,
}

/// A connection's place under the limit.
struct Admission {
    slot: UsageGuard,
    console: Option<Routes>,
}

/// Accepts the connections of all threads.
struct Acceptor {
    api: Rc<HttpApi>,
    dealer: Arc<Dealer<Admission>>,
    warnings: LogLimiter<()>,
}

impl SharedHttp {
    /// The state for `threads` threads, each of which must call [`serve`].
    pub fn new(config: ApiConfig, gateway: &Config, threads: usize) -> SharedHttp {
        SharedHttp {
            config,
            buffers: Buffers::new(gateway.buffer_bytes_max),
            watched_keys: Buffers::new(gateway.buffer_bytes_max),
            meter: ApiMeter::register(),
            dealer: Arc::new(Dealer::new(threads)),
        }
    }
}

/// Serves one thread's connections on its `LocalSet` until `stopping` is cancelled, and the running requests
/// are answered. The thread with the `source` accepts the connections of all threads.
pub async fn serve(
    shared: SharedHttp,
    source: Option<ConnectionSource>,
    store: Store,
    stopping: CancellationToken,
) {
    let SharedHttp { config, buffers, watched_keys, meter, dealer } = shared;
    let mut arrivals = dealer.arrivals(store.thread());
    let api = Rc::new(HttpApi { config, store, buffers, meter, watched_keys, stopping: stopping.clone() });
    let routes = Routes::new(routes::router());
    let mut tasks = JoinSet::new();
    if let Some(source) = source {
        let acceptor = Acceptor { api: Rc::clone(&api), dealer, warnings: LogLimiter::default() };
        tasks.spawn_local(acceptor.run(source));
    }
    while let Some(Dealt { accepted, ticket, load }) = stopping.run_until_cancelled(arrivals.next()).await {
        while tasks.try_join_next().is_some() {}
        let connection = Connection {
            api: Rc::clone(&api),
            routes: routes.clone(),
            console: ticket.console,
            is_closing: Cell::new(false),
            _slot: ticket.slot,
            _load: load,
        };
        tasks.spawn_local(connection.run(accepted));
    }
    drop(arrivals);
    while tasks.join_next().await.is_some() {}
}

impl Acceptor {
    async fn run(self, source: ConnectionSource) {
        if let Some(Err(error)) = self.api.stopping.run_until_cancelled(self.accept(source)).await {
            tracing::error!(target: LOG_TARGET, "cannot serve the HTTP API: {error}");
        }
    }

    async fn accept(&self, source: ConnectionSource) -> io::Result<()> {
        match source {
            ConnectionSource::Listener(listener) => {
                let listener = TcpListener::from_std(listener)?;
                let mut queue = ListenQueue::new(self.api.store.sockets().detector().clone());
                loop {
                    self.admit(queue.accept(&listener).await, None);
                }
            }
            ConnectionSource::Console(mut handovers) => {
                while let Some(Handover { socket, address, newer_than, console }) = handovers.recv().await {
                    if let Ok(socket) = TcpStream::from_std(socket) {
                        self.admit(Accepted { socket, address, newer_than }, Some(Routes::new(console)));
                    }
                }
                Ok(())
            }
        }
    }

    fn admit(&self, accepted: Accepted, console: Option<Routes>) {
        let limit = self.api.config.connections_max;
        let Some(slot) = self.api.meter.connections.take(limit) else {
            self.api.meter.rejected.increment(1);
            if let Some(suppressed) = self.warnings.admit(()) {
                tracing::warn!(
                    target: LOG_TARGET,
                    limit,
                    suppressed,
                    "rejected an HTTP client; raise [api] max_connections"
                );
            }
            if self.api.store.config().tls.is_none() {
                // A new socket has room for the response. If it has failed, nobody needs the response.
                let _ = SockRef::from(&accepted.socket).send(too_many_connections().as_bytes());
            }
            return;
        };
        self.dealer.deal(accepted, Admission { slot, console }, &self.api.store.peer_connections());
    }
}

fn too_many_connections() -> String {
    let problem = Problem::unavailable(
        "this node has too many connections; use another node, or raise `[api] max_connections`",
    );
    let body = serde_json::to_string(&problem).unwrap_or_default();
    format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: {MEDIA_TYPE}\r\ncontent-length: {}\r\n\
         retry-after: 1\r\nconnection: close\r\n\r\n{body}",
        body.len()
    )
}

struct Connection {
    api: Rc<HttpApi>,
    routes: Routes,
    /// The other routes of a shared address, which a client may request on the same connection.
    console: Option<Routes>,
    /// Set once its next response is the last.
    is_closing: Cell<bool>,
    _slot: UsageGuard,
    _load: ThreadLoad,
}

impl Connection {
    /// Failures are not logged: anyone who reaches the port could fill the log.
    async fn run(self, accepted: Accepted) {
        let stopping = &self.api.stopping;
        // Every poll locks a token, so connections on different threads must not share one.
        let departure = self.api.store.departure().child_token();
        // If this fails, so does the first read.
        let _ = accepted.socket.set_nodelay(true);
        let handshake = timeout(HANDSHAKE_TIMEOUT, self.api.store.accept(accepted));
        let Some(Ok(Ok(OpenedConnection { stream, input, caller }))) =
            stopping.run_until_cancelled(handshake).await
        else {
            return;
        };
        let session = HttpSession { api: Rc::clone(&self.api), caller };
        let mut stream = TimeoutWriter::new(stream);
        stream.set_timeout(Some(WRITE_TIMEOUT));
        let mut stream = pin!(stream);
        {
            let service = service_fn(|request| self.respond(&session, &input, request));
            let mut connection = pin!(
                http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(self.api.config.idle_timeout)
                    .max_buf_size(HEAD_BYTES_MAX)
                    // Otherwise hyper copies each body into a buffer of its own, which is not charged and
                    // never shrinks.
                    .writev(true)
                    .serve_connection(TokioIo::new(stream.as_mut()), service)
            );
            let served = departure.run_until_cancelled(connection.as_mut());
            if stopping.run_until_cancelled(served).await.flatten().is_none() {
                self.is_closing.set(true);
                if timeout(CLOSING_GRACE, connection.as_mut()).await.is_err() {
                    connection.as_mut().graceful_shutdown();
                    let _outcome = connection.await;
                }
            }
        }
        // hyper leaves a connection open after a timeout, and its client would send a request into the void.
        let _ = timeout(LINGER, stream.shutdown()).await;
        stopping
            .run_until_cancelled(timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())))
            .await;
    }

    async fn respond(
        &self,
        session: &HttpSession,
        input: &InputWatch,
        request: Request<Incoming>,
    ) -> Result<Response, Infallible> {
        let mut request = request.map(|body| stale_input::guard(body, input));
        if let Some(console) = self.console.as_ref()
            && !request.uri().path().starts_with(API_PATH_PREFIX)
        {
            return console.call(request).await;
        }
        let is_from_event_source = watches::is_from_event_source(&request);
        let mut response = match stale_input::check(input)
            .and_then(|()| browsers::check(&self.api.config.hosts, &request))
        {
            Ok(()) => {
                routes::attach(session, &mut request);
                self.routes.call(request).await?
            }
            Err(problem) => problem.into_response(),
        };
        if is_from_event_source {
            response = watches::invite_reconnection(response);
        }
        stale_input::close_if_stale(input, &mut response);
        if self.is_closing.get() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        browsers::protect(response.headers_mut());
        self.api.meter.count_response(response.status());
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::AllowedHosts;
    use crate::store::fake::{self, FakeNode};
    use tokio::io::AsyncReadExt;
    use tokio::task::spawn_local;

    async fn status(client: &mut TcpStream) -> [u8; 12] {
        let mut start = [0; 12];
        timeout(Duration::from_secs(60), client.read_exact(&mut start)).await.unwrap().unwrap();
        start
    }

    const REQUEST: &[u8] = b"GET /v1/none HTTP/1.1\r\nHost: localhost\r\n\r\n";

    async fn listen() -> (std::net::TcpListener, ApiConfig) {
        // Virtual time would skip ahead while the kernel delivers.
        tokio::time::resume();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap().into_std().unwrap();
        let address = listener.local_addr().unwrap();
        let config = ApiConfig {
            address,
            shares_console: false,
            connections_max: 2,
            hosts: AllowedHosts::new(address, &address.to_string().parse().unwrap(), None),
            idle_timeout: Duration::from_secs(60),
        };
        (listener, config)
    }

    async fn fill_two_threads(store: &Store, fake: &FakeNode) {
        let (listener, config) = listen().await;
        let address = config.address;
        let shared = SharedHttp::new(config, store.config(), 2);
        let stopping = CancellationToken::new();
        let source = Some(ConnectionSource::Listener(listener));
        let first = spawn_local(serve(shared.clone(), source, store.clone(), stopping.clone()));
        let second = spawn_local(serve(shared, None, fake.second_store(), stopping.clone()));
        let mut admitted = Vec::new();
        for _ in 0..2 {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(REQUEST).await.unwrap();
            assert_eq!(&status(&mut client).await, b"HTTP/1.1 404");
            admitted.push(client);
        }
        let mut excess = TcpStream::connect(address).await.unwrap();
        assert_eq!(&status(&mut excess).await, b"HTTP/1.1 503");
        stopping.cancel();
        first.await.unwrap();
        second.await.unwrap();
    }

    /// I-256: the HTTP connections of all threads share one limit.
    #[test]
    fn threads_share_the_limit_on_connections() {
        fake::run(|_| fake::done(), async |store, _, fake| fill_two_threads(store, fake).await);
    }

    async fn send_while_stopping(store: &Store) -> String {
        let (listener, config) = listen().await;
        let mut client = TcpStream::connect(config.address).await.unwrap();
        let stopping = CancellationToken::new();
        let shared = SharedHttp::new(config, store.config(), 1);
        spawn_local(serve(
            shared,
            Some(ConnectionSource::Listener(listener)),
            store.clone(),
            stopping.clone(),
        ));
        client.write_all(REQUEST).await.unwrap();
        status(&mut client).await;
        stopping.cancel();
        for _ in 0..3 {
            tokio::task::yield_now().await;
        }
        client.write_all(REQUEST).await.unwrap();
        let mut output = String::new();
        client.read_to_string(&mut output).await.unwrap();
        output
    }

    #[test]
    fn stopping_node_answers_one_more_request_of_an_open_connection() {
        fake::run(
            |_| fake::done(),
            async |store, _, _| {
                let output = send_while_stopping(store).await;
                assert!(output.contains("HTTP/1.1 404") && output.contains("connection: close"), "{output}");
            },
        );
    }
}
