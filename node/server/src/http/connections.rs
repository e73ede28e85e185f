//! Accepts HTTP connections within fixed bounds.
//!
//! Invariant: HTTP holds a bounded number of file descriptors, so it cannot starve the store. At the cap the
//! oldest connection is closed instead of refusing the newest, so that idle connections cannot lock out
//! health probes.

use anser_gateway::http::{Handover, is_for_api};
use anser_gateway::stalls::{Accepted, ListenQueue};
use axum::Router;
use axum::serve::Listener;
use futures_util::FutureExt;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

const CONNECTIONS_MAX: usize = 128;
/// Time for a client to send its request head.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Lifetime of a connection. It carries one request, so this also ends clients that never read the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest request head.
const BUFFER_BYTES_MAX: usize = 64 * 1024;

/// The destination of the data API's connections.
pub(crate) struct SharedApi {
    pub(crate) handovers: mpsc::Sender<Handover>,
    pub(crate) queue: ListenQueue,
}

/// Serves until the task is aborted. The connections of the data API go to `api`, if it shares the address.
pub(super) async fn accept(listener: &mut TcpListener, router: Router, mut api: Option<SharedApi>) {
    let mut open: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let connection = match &mut api {
            Some(api) => {
                route(api.queue.accept(listener).await, router.clone(), api.handovers.clone()).left_future()
            }
            // axum's `accept` pauses and retries after errors.
            None => serve(Listener::accept(listener).await.0, router.clone()).right_future(),
        };
        if api.is_some() && open.len() >= CONNECTIONS_MAX {
            // A burst of the API's connections must be handed over before it counts against this limit.
            tokio::task::yield_now().await;
        }
        open.retain(|connection| !connection.is_finished());
        if open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
            // The descriptor is released only once the task has been dropped.
            let _cancelled = oldest.await;
        }
        open.push_back(tokio::spawn(connection));
    }
}

/// Hands a connection over if its first request is for the data API, and otherwise serves it.
async fn route(accepted: Accepted, router: Router, api: mpsc::Sender<Handover>) {
    let Accepted { socket, address, newer_than } = accepted;
    let Ok(Ok(is_for_api)) = tokio::time::timeout(REQUEST_TIMEOUT, is_for_api(&socket)).await else { return };
    if !is_for_api {
        return serve(socket, router).await;
    }
    if let Ok(socket) = socket.into_std() {
        // It fails only while the node stops.
        let _sent = api.send(Handover { socket, address, newer_than, console: router }).await;
    }
}

async fn serve(stream: TcpStream, router: Router) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .keep_alive(false)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    // Failures are not logged: anyone who reaches the port could fill the log.
    let _outcome = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
}
