//! Accepts and serves the API's connections.
//!
//! Invariant: connections are bounded in number, and every stage of one has a time limit: the TLS handshake,
//! a request's head, its body, and each write of the response.

use super::buffers::Buffers;
use super::call::{HttpApi, HttpSession};
use super::config::ApiConfig;
use super::handover::{API_PATH_PREFIX, Handover};
use super::meter::{ApiMeter, UsageGuard};
use super::problem::{MEDIA_TYPE, Problem};
use super::{browsers, routes, stale_input, watches};
use crate::stalls::{Accepted, InputWatch, ListenQueue};
use crate::store::{OpenedConnection, Store};
use anser_quic::LogLimiter;
use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use socket2::SockRef;
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::rc::Rc;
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

struct Server {
    api: Rc<HttpApi>,
    routes: Routes,
    connections: JoinSet<()>,
    warnings: LogLimiter<()>,
}

/// Serves on the gateway's `LocalSet` until `stopping` is cancelled, and the running requests are answered.
pub async fn serve(source: ConnectionSource, config: ApiConfig, store: Store, stopping: CancellationToken) {
    let buffers = Buffers::new(store.config().buffer_bytes_max);
    let watched_keys = Buffers::new(store.config().buffer_bytes_max);
    let mut server = Server {
        api: Rc::new(HttpApi {
            config,
            store,
            buffers,
            meter: ApiMeter::register(),
            watched_keys,
            stopping: stopping.clone(),
        }),
        routes: Routes::new(routes::router()),
        connections: JoinSet::new(),
        warnings: LogLimiter::default(),
    };
    if let Some(Err(error)) = stopping.run_until_cancelled(server.accept(source)).await {
        tracing::error!(target: LOG_TARGET, "cannot serve the HTTP API: {error}");
    }
    while server.connections.join_next().await.is_some() {}
}

impl Server {
    async fn accept(&mut self, source: ConnectionSource) -> io::Result<()> {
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

    fn admit(&mut self, accepted: Accepted, console: Option<Routes>) {
        while self.connections.try_join_next().is_some() {}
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
        let connection =
            Connection { api: Rc::clone(&self.api), routes: self.routes.clone(), console, _slot: slot };
        self.connections.spawn_local(connection.run(accepted));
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
    _slot: UsageGuard,
}

impl Connection {
    /// Failures are not logged: anyone who reaches the port could fill the log.
    async fn run(self, accepted: Accepted) {
        let stopping = &self.api.stopping;
        let departure = self.api.store.departure();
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
                connection.as_mut().graceful_shutdown();
                let _outcome = connection.await;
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
        browsers::protect(response.headers_mut());
        self.api.meter.count_response(response.status());
        Ok(response)
    }
}
