//! Serves the operator's console: the files in `node/console`, and the state document that they poll.
//!
//! Invariant: the document is built at most once per [`STATE_LIFETIME`] and by one thread at a time, however
//! many browsers poll. Deliberately absent: waiting for other nodes, so the console also works during a
//! network partition.

pub(super) mod series;

use super::StatusSource;
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// How long a state document is reused.
const STATE_LIFETIME: Duration = Duration::from_secs(1);

/// Allows only the console's own files. Trusted Types make the browser refuse to parse any string as HTML.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! asset {
    ($name:literal, $media_type:expr) => {
        (concat!("/console/", $name), $media_type, include_str!(concat!("../../../console/", $name)))
    };
}

/// The path, media type and content of each file.
const ASSETS: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../../../console/index.html")),
    asset!("style.css", "text/css; charset=utf-8"),
    asset!("tables.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("main.js", SCRIPT),
    asset!("dom.js", SCRIPT),
    asset!("format.js", SCRIPT),
    asset!("overview.js", SCRIPT),
    asset!("ring.js", SCRIPT),
    asset!("tables.js", SCRIPT),
    asset!("traffic.js", SCRIPT),
];

struct Console {
    view: Arc<dyn StatusSource>,
    metrics: PrometheusHandle,
    started: Instant,
    /// The latest document, and when it was finished.
    latest: Option<(Instant, Bytes)>,
}

/// The console's routes.
pub(super) fn router(view: Arc<dyn StatusSource>, metrics: PrometheusHandle) -> Router {
    let console = Console { view, metrics, started: Instant::now(), latest: None };
    let router = Router::new().route("/console/state", get(state_page));
    let router = ASSETS.iter().fold(router, |router, &(path, media_type, content)| {
        router.route(path, get(move || async move { respond(media_type, content) }))
    });
    router.with_state(Arc::new(Mutex::new(console)))
}

async fn state_page(State(console): State<Arc<Mutex<Console>>>) -> Response {
    // The blocking task owns the lock, so a closed connection cannot let a second build start. It keeps a
    // large ring from delaying the health checks, which share this thread.
    let mut console = console.lock_owned().await;
    match tokio::task::spawn_blocking(move || console.state()).await {
        Ok(state) => respond("application/json", state),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

impl Console {
    fn state(&mut self) -> Bytes {
        if let Some((_, state)) = self.latest.as_ref().filter(|(at, _)| at.elapsed() < STATE_LIFETIME) {
            return state.clone();
        }
        self.view.refresh_metrics();
        let page = self.metrics.render();
        let state = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "uptime_seconds": self.started.elapsed().as_secs_f64(),
            "not_ready": self.view.ready().err(),
            "serves": self.view.serves().is_ok(),
            "totals": series::totals(&page),
            "refusals": series::refusals(&page),
            "actors": self.view.actors(),
            "view": self.view.console(),
        });
        let state = Bytes::from(state.to_string());
        self.latest = Some((Instant::now(), state.clone()));
        state
    }
}

fn respond(media_type: &'static str, body: impl IntoResponse) -> Response {
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, body).into_response()
}
