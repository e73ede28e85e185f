//! Logs a client's events, and prints its metrics in the format of Prometheus.
//!
//! Start a cluster with `anser dev`, then run in the same directory:
//!
//! ```sh
//! cargo run -p anser-client --features metrics --example monitoring
//! ```
//!
//! Kill a node meanwhile, to see the client disconnect and connect again.

use anser_client::{Client, ClientEvent, ClientEvents};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder};
use std::error::Error;
use std::time::Duration;

const LATENCY_BUCKETS_SECONDS: [f64; 6] = [0.001, 0.005, 0.025, 0.1, 0.5, 2.5];
const VISITS: u32 = 100;
const VISIT_INTERVAL: Duration = Duration::from_millis(100);

/// Without buckets, the exporter would report quantiles, which cannot be combined across processes.
pub fn exporter() -> Result<PrometheusBuilder, BuildError> {
    let latency = Matcher::Full("anser_sdk_request_seconds".to_owned());
    PrometheusBuilder::new().set_buckets_for_metric(latency, &LATENCY_BUCKETS_SECONDS)
}

/// Passes a line for each event to `log`, until the client is dropped.
pub async fn log_events(mut events: ClientEvents, log: impl Fn(String)) {
    while let Some(event) = events.recv().await {
        let level = match event {
            ClientEvent::Disconnected { .. }
            | ClientEvent::FailedOver { .. }
            | ClientEvent::UnknownDataCentre { .. } => "WARN",
            _ => "INFO",
        };
        log(format!("{level} {event}"));
    }
}

/// The application's requests need no code for their metrics.
pub async fn visit(db: &Client) -> anser_client::Result<Option<String>> {
    let pages = db.keyspace("default").text();
    pages.put("last-page", "/pricing").await?;
    pages.get("last-page").await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    // Before connecting, so that every series starts at 0.
    let page = exporter()?.install_recorder()?;
    let db = anser_client::connect().await?;
    tokio::spawn(log_events(db.events(), |line| eprintln!("{line}")));
    for _ in 0..VISITS {
        if let Err(error) = visit(&db).await {
            eprintln!("ERROR {error}");
        }
        tokio::time::sleep(VISIT_INTERVAL).await;
    }
    print!("{}", page.render());
    Ok(())
}
