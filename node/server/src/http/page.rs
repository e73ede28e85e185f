//! The `/metrics` endpoint of a command that renders its own page, within the same bounds as a node's.

use super::connections;
use axum::Router;
use axum::http::header;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Serves the latest `page`, in Prometheus' text format, until the future is dropped.
pub async fn serve_metrics_page(mut listener: TcpListener, page: watch::Receiver<String>) {
    let latest = move || {
        let text = page.borrow().clone();
        std::future::ready(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
    };
    let router = Router::new().route("/metrics", axum::routing::get(latest));
    connections::accept(&mut listener, router, None).await;
}
