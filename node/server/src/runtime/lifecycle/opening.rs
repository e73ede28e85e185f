//! The first phase of startup: opens the store, which can take minutes, and meanwhile tells clients so.
//!
//! Invariant: no port accepts a connection and then stays silent. The probes report the progress, Redis
//! clients get `LOADING`, and the API's own port and QUIC refuse connections.

use super::data_directory;
use super::gateway::{BoundGateway, Loading};
use super::kept_certificates::KeptCertificates;
use super::spawn::random_u64;
use crate::config::NodeConfig;
use crate::disk::{OpenProgress, OpenStage, OpenedDirectory};
use crate::http::{self, NotStarted};
use crate::metrics;
use crate::runtime::actors::clock::NodeClock;
use crate::runtime::actors::threads::ServingThreads;
use crate::runtime::network::advertised::Advertised;
use crate::runtime::network::certificates::check_name;
use crate::runtime::switchboard::Switchboard;
use anser_gateway::tls::AdoptedTls;
use anser_quic::{CredentialFiles, Credentials, Placeholder};
use anyhow::{Context, Result};
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The time after which QUIC connections are refused. During a quick start, diallers are better served by
/// silence: they repeat their first packet sooner than they would dial again.
const REFUSE_AFTER: Duration = Duration::from_secs(2);

/// A node whose store is open, and whose actors have not started.
pub(super) struct OpenedNode {
    pub(super) certificates: CredentialFiles,
    pub(super) credentials: Credentials,
    pub(super) own: Arc<Advertised>,
    pub(super) page: PrometheusHandle,
    pub(super) switchboard: Arc<Switchboard>,
    pub(super) threads: ServingThreads,
    pub(super) gateway: Option<Loading>,
    pub(super) probes: StartupProbes,
    pub(super) directory: OpenedDirectory,
}

/// Opens the ports, and then the store. If the future is dropped, the process must exit: the store goes on
/// opening, and survives that like a crash.
pub(super) async fn open(
    config: &NodeConfig,
    commit: &'static str,
    kept: KeptCertificates,
) -> Result<OpenedNode> {
    let KeptCertificates { credentials, listener_files } = kept;
    let certificates =
        CredentialFiles::since([config.ca.clone(), config.cert.clone(), config.key.clone()], &credentials);
    let identity = credentials.identity();
    check_name(config, identity)?;
    let progress = Arc::new(OpenProgress::default());
    let probes = StartupProbes::start(http::bind(config.http).await?, progress.clone());
    let own = Arc::new(Advertised::find(config).await);
    let page = if config.is_embedded { metrics::empty_page() } else { metrics::install(commit)? };
    let adopted = AdoptedTls { roots: Some(credentials.roots()), listener_files };
    let gateway = BoundGateway::open(config, &identity.cluster, adopted)?;
    let mailboxes = gateway.as_ref().map(BoundGateway::mailboxes);
    let clock = NodeClock::new();
    let stalls = clock.watch_for_stalls().context("cannot start the heartbeat thread")?;
    let switchboard =
        Arc::new(Switchboard::new(identity.node, clock, stalls, mailboxes, config.replace_after));
    let threads = ServingThreads::start(config.request_threads);
    let gateway = match gateway {
        Some(gateway) => Some(gateway.start(switchboard.clone(), threads.requests()).await?),
        None => None,
    };
    let directory = open_store(config, &credentials, switchboard.clone(), progress).await?;
    Ok(OpenedNode { certificates, credentials, own, page, switchboard, threads, gateway, probes, directory })
}

/// Opens the store on a thread of its own. Not `spawn_blocking`, since the runtime would wait for it at exit.
async fn open_store(
    config: &NodeConfig,
    credentials: &Credentials,
    switchboard: Arc<Switchboard>,
    progress: Arc<OpenProgress>,
) -> Result<OpenedDirectory> {
    let (done, mut result) = oneshot::channel();
    let wanted = config.clone();
    let open = move || {
        // Without a receiver, the process is exiting.
        let _ = done.send(data_directory::open(&wanted, switchboard.me(), &switchboard, progress));
    };
    std::thread::Builder::new().name("opening".to_owned()).spawn(open).context("cannot start a thread")?;
    let opened = match tokio::time::timeout(REFUSE_AFTER, &mut result).await {
        Ok(opened) => opened,
        Err(_) => {
            // If the port is in use, the start of the network reports that.
            let _placeholder = Placeholder::start(config.quic, credentials, random_u64());
            result.await
        }
    };
    opened.context("the thread that opens the store has panicked")?
}

/// The task that answers at the HTTP port until the node has started.
pub(super) struct StartupProbes {
    stopping: CancellationToken,
    task: JoinHandle<TcpListener>,
}

impl StartupProbes {
    fn start(mut listener: TcpListener, progress: Arc<OpenProgress>) -> StartupProbes {
        let started = Instant::now();
        let state = move || describe(progress.stage(), started.elapsed());
        let stopping = CancellationToken::new();
        let stopped = stopping.clone();
        let task = tokio::spawn(async move {
            stopped.run_until_cancelled(http::serve_probes(&mut listener, state)).await;
            listener
        });
        StartupProbes { stopping, task }
    }

    /// Returns the listener, with the connections that it has not accepted yet.
    pub(super) async fn stop(self) -> Result<TcpListener> {
        self.stopping.cancel();
        self.task.await.context("the HTTP task has exited during startup")
    }
}

fn describe(stage: OpenStage, elapsed: Duration) -> NotStarted {
    let seconds = elapsed.as_secs();
    let (activity, opening) = match stage {
        OpenStage::Directory => {
            ("preparing the data directory".to_owned(), json!({ "stage": "directory", "seconds": seconds }))
        }
        OpenStage::Databases { store_bytes } => (
            format!(
                "reading the data written since the previous start ({} MiB outside volumes)",
                store_bytes >> 20
            ),
            json!({ "stage": "databases", "seconds": seconds, "store_bytes": store_bytes }),
        ),
        OpenStage::CommitLog { read, segments } => (
            format!("replaying the commit log ({read} of {segments} segments)"),
            json!({ "stage": "commit_log", "seconds": seconds, "segments_read": read, "segments": segments }),
        ),
    };
    NotStarted {
        reason: format!("this node is opening its store: {activity}"),
        notes: json!({ "opening": opening }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_is_reported_by_its_segments() {
        let state = describe(OpenStage::CommitLog { read: 3, segments: 8 }, Duration::from_millis(61_500));
        assert_eq!(
            state.reason,
            "this node is opening its store: replaying the commit log (3 of 8 segments)"
        );
        let opening = json!({ "stage": "commit_log", "seconds": 61, "segments_read": 3, "segments": 8 });
        assert_eq!(state.notes["opening"], opening);
    }
}
