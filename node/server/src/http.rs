//! The HTTP endpoints for operators: the console, metrics, liveness, readiness, and cluster and actor status.
//!
//! They listen on 127.0.0.1 by default. Deliberately absent: requests that change the node, except with the
//! `faults` feature.

mod connections;
mod console;
mod issuer;
mod page;
mod probe;

pub(crate) use connections::SharedApi;
pub(crate) use console::series::latency;
pub use issuer::serve_issuer_metrics;
pub use page::serve_metrics_page;
pub use probe::{get, get_within, status_of};

use anser_gateway::http::AllowedHosts;
use anyhow::Context;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get as on_get;
use axum::{Json, Router};
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::net::TcpListener;

const NO_DATA_API: &str = "this is the console's port; the data API has the address in `[listen] api`\n";

/// A check that waits for other nodes.
pub type PendingCheck<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>>;

/// The node state behind the endpoints. A failed check returns its reason.
pub trait StatusSource: Send + Sync + 'static {
    /// Checks that the process can make progress.
    fn live(&self) -> Result<(), String>;
    /// Checks that the node answers requests.
    fn serves(&self) -> Result<(), String>;
    /// Checks that the node and all its replicas serve, so that another node may be stopped.
    fn ready(&self) -> Result<(), String>;
    /// Checks that the node reaches a local quorum of replicas for some partition. It passes in a data centre
    /// with fewer than `min_nodes` nodes that hold replicas.
    fn reaches_quorum(&self, min_nodes: usize) -> Result<(), String>;
    /// Checks that the node can meet the default read level for some partition of some keyspace.
    fn meets_levels(&self) -> Result<(), String>;
    /// Checks that the node would take no quorum with it if it stopped now.
    fn safe_to_stop(&self) -> PendingCheck<'_>;
    /// Checks that the node is ready and holds its replicas.
    fn settled(&self) -> Result<(), String>;
    /// Details for `/ready`, such as rebuild progress and quarantined directories.
    fn notes(&self) -> Value;
    /// The members and their states, the ring version and the partition count.
    fn cluster(&self) -> Value;
    /// The status of every actor.
    fn actors(&self) -> Value;
    /// The node's and the cluster's state for the console. It may take long on a large ring.
    fn console(&self) -> Value;
    /// Makes an actor panic at its next step. Returns whether the actor exists.
    #[cfg(feature = "faults")]
    fn inject_panic(&self, actor: &str, slot: u32) -> bool;
    /// Adds `delay_ms` to every disk read, write and sync.
    #[cfg(feature = "faults")]
    fn slow_disk(&self, delay_ms: u64);
    /// Updates the gauges that are computed at scrape time.
    fn refresh_metrics(&self);
    /// Records the series that are labelled with a member, data centre or keyspace; see
    /// [`crate::metrics::snapshot`].
    fn record_ring_metrics(&self);
}

#[derive(Clone)]
struct Pages {
    view: Arc<dyn StatusSource>,
    metrics: PrometheusHandle,
}

/// Opens the HTTP port.
pub(crate) async fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    let bound = TcpListener::bind(address).await;
    bound.with_context(|| format!("cannot listen on {address}/tcp (HTTP); is the port in use?"))
}

/// Why a live node has not started its actors yet.
pub(crate) struct NotStarted {
    pub(crate) reason: String,
    /// The `notes` of `/ready`.
    pub(crate) notes: Value,
}

/// Serves only the probes, for a live node whose actors cannot start yet, until the future is dropped.
///
/// Every other request gets status 503. Not 404, since the data API may share the address, and that status
/// would report a key as absent.
pub(crate) async fn serve_probes(
    listener: &mut TcpListener,
    state: impl Fn() -> NotStarted + Clone + Send + Sync + 'static,
) {
    let live = async || Json(json!({ "ok": true }));
    let ready = {
        let state = state.clone();
        move || {
            let NotStarted { reason, notes } = state();
            std::future::ready(unavailable(
                json!({ "ok": false, "serves": false, "reason": reason, "notes": notes }),
            ))
        }
    };
    let other = move || {
        let problem = json!({ "title": "Service Unavailable", "status": 503, "detail": state().reason });
        let headers = [(header::CONTENT_TYPE, "application/problem+json"), (header::RETRY_AFTER, "1")];
        std::future::ready((StatusCode::SERVICE_UNAVAILABLE, headers, problem.to_string()))
    };
    let probes = Router::new()
        .route("/live", on_get(live))
        .route("/ready", on_get(ready.clone()))
        .route("/settled", on_get(ready.clone()))
        .route("/safe-to-stop", on_get(ready))
        .fallback(other);
    connections::accept(listener, probes, None).await;
}

/// Serves the endpoints until the task is aborted.
pub(crate) async fn serve(
    mut listener: TcpListener,
    hosts: AllowedHosts,
    view: Arc<dyn StatusSource>,
    metrics: PrometheusHandle,
    api: Option<SharedApi>,
) {
    let router = Router::new()
        .route("/metrics", on_get(metrics_page))
        .route("/v1/{*path}", axum::routing::any(async || (StatusCode::NOT_FOUND, NO_DATA_API)))
        .route("/api/v1/cluster", on_get(async |pages: State<Pages>| Json(pages.view.cluster())))
        .route("/api/v1/actors", on_get(async |pages: State<Pages>| Json(pages.view.actors())));
    #[cfg(feature = "faults")]
    let router = router
        .route("/faults/panic/{actor}/{slot}", axum::routing::post(panic_page))
        .route("/faults/slow-disk/{delay_ms}", axum::routing::post(slow_disk_page));
    let console = console::router(Arc::clone(&view), metrics.clone());
    let pages = Pages { view, metrics };
    let router = hosts.protect(router.with_state(pages.clone()).merge(console));
    // A probe may send any `Host`, and a refusal would restart the node or take it out of service.
    let probes = Router::new()
        .route("/live", on_get(async |pages: State<Pages>| verdict(pages.view.live())))
        .route("/ready", on_get(ready_page))
        .route("/settled", on_get(async |pages: State<Pages>| verdict(pages.view.settled())))
        .route("/safe-to-stop", on_get(safe_to_stop_page));
    connections::accept(&mut listener, router.merge(probes.with_state(pages)), api).await;
}

async fn metrics_page(State(pages): State<Pages>) -> Response {
    pages.view.refresh_metrics();
    let ring = crate::metrics::snapshot(|| pages.view.record_ring_metrics());
    let page = pages.metrics.render() + &ring + &crate::metrics::process::render();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], page).into_response()
}

/// Makes an actor panic at its next step.
#[cfg(feature = "faults")]
async fn panic_page(
    State(pages): State<Pages>,
    axum::extract::Path((actor, slot)): axum::extract::Path<(String, u32)>,
) -> StatusCode {
    if pages.view.inject_panic(&actor, slot) { StatusCode::NO_CONTENT } else { StatusCode::NOT_FOUND }
}

/// Sets the injected disk delay; 0 removes it.
#[cfg(feature = "faults")]
async fn slow_disk_page(
    State(pages): State<Pages>,
    axum::extract::Path(delay_ms): axum::extract::Path<u64>,
) -> StatusCode {
    pages.view.slow_disk(delay_ms);
    StatusCode::NO_CONTENT
}

async fn ready_page(State(pages): State<Pages>, uri: Uri) -> Response {
    let notes = pages.view.notes();
    let Ok(min_nodes) = parameter(&uri, "min_nodes").map_or(Ok(0), str::parse) else {
        let body = json!({ "ok": false, "reason": "min_nodes must be a number, such as 3" });
        return (StatusCode::BAD_REQUEST, Json(body)).into_response();
    };
    let mut check = pages.view.ready();
    if check.is_ok() && parameter(&uri, "quorum").is_some() {
        check = pages.view.reaches_quorum(min_nodes);
    }
    if check.is_ok() && parameter(&uri, "levels").is_some() {
        check = pages.view.meets_levels();
    }
    match check {
        Ok(()) => Json(json!({ "ok": true, "serves": true, "notes": notes })).into_response(),
        Err(reason) => {
            let serves = pages.view.serves().is_ok();
            unavailable(json!({ "ok": false, "serves": serves, "reason": reason, "notes": notes }))
        }
    }
}

/// The warnings do not affect the verdict, but some concern the node's next start.
async fn safe_to_stop_page(State(pages): State<Pages>) -> Response {
    if let Err(reason) = pages.view.safe_to_stop().await {
        return verdict(Err(reason));
    }
    let notes = pages.view.notes();
    Json(json!({ "ok": true, "notes": { "warnings": notes.get("warnings") } })).into_response()
}

/// The value of a query parameter. It is empty if the parameter has only a name.
fn parameter<'a>(uri: &'a Uri, wanted: &str) -> Option<&'a str> {
    let mut parameters = uri.query()?.split('&').map(|text| text.split_once('=').unwrap_or((text, "")));
    parameters.find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

fn verdict(check: Result<(), String>) -> Response {
    match check {
        Ok(()) => Json(json!({ "ok": true })).into_response(),
        Err(reason) => unavailable(json!({ "ok": false, "reason": reason })),
    }
}

fn unavailable(body: Value) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, Json(body)).into_response()
}
