//! The Redis gateway: connections, authentication, pipelines and transactions.

pub mod auth;
pub mod config;
pub mod keyspace;
pub mod metrics;
pub mod store;
pub mod tls;
mod watched_files;

/// Serves the listener until `shutdown` completes.
pub async fn serve(
    _listener: std::net::TcpListener,
    _store: store::Store,
    shutdown: impl Future<Output = ()>,
) {
    shutdown.await;
}
