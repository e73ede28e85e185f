//! The startup sequence of a node whose store is open, and its shutdown.
//!
//! Invariants: no component serves before its dependencies have started. Shutdown takes at most ten seconds:
//! it refuses new requests, answers those in flight, then syncs the disk.

use super::gateway::Gateway;
use super::opening::OpenedNode;
use super::{data_directory, sinks, spawn};
use crate::config::NodeConfig;
use crate::disk::{self, Disk};
use crate::runtime::actors::budget;
use crate::runtime::actors::clock::NodeClock;
use crate::runtime::actors::threads::Arbiters;
use crate::runtime::monitors::keyspace_limits::KeyspaceLimitMonitor;
use crate::runtime::monitors::{
    client_expiry, config_drift, disk_hang, disk_space, partial_cuts, quarantine, removed_peers,
    stalled_rebuild, stuck_actors, upgrade, usage_reports, wan_traffic,
};
use crate::runtime::network::{certificates, enrolment, seeds, udp_buffers};
use crate::runtime::status::console::ClusterOverview;
use crate::runtime::status::levels::LevelCheck;
use crate::runtime::status::view::NodeView;
use crate::runtime::switchboard::Switchboard;
use crate::{http, metrics};
use anser_host::ActorWatchdog;
use anser_model::Member;
use anser_model::ring::NodeName;
use anser_quic::{Credentials, InboundSink, Limits, NetworkConfig, NodeNetwork};
use anyhow::{Context, Result, anyhow};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// The time for in-flight requests to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(2500);
/// The time for which a drained node still refuses requests. It exceeds a round trip between data centres.
const LINGER: Duration = Duration::from_millis(300);
/// The time for the rest of the shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The components of a running node, which must be stopped in order.
pub(crate) struct Node {
    pub(crate) switchboard: Arc<Switchboard>,
    view: Arc<NodeView>,
    pub(crate) disk: Disk,
    arbiters: Arbiters,
    pub(crate) network: Arc<NodeNetwork>,
    gateway: Option<Gateway>,
    watchdog: Option<ActorWatchdog>,
    /// The background tasks that monitor disk space, peers, DNS and certificates.
    monitors: JoinSet<()>,
    samples: JoinHandle<()>,
    pages: JoinHandle<()>,
}

impl Node {
    /// Starts a node whose store is open.
    pub(super) async fn start(config: NodeConfig, opened: OpenedNode) -> Result<Node> {
        let OpenedNode {
            certificates,
            credentials,
            own,
            page,
            switchboard,
            threads,
            mut gateway,
            probes,
            directory,
        } = opened;
        let identity = credentials.identity().clone();
        let names = spawn::Names { cluster: identity.cluster.clone(), node: NodeName::new(&identity.name)? };
        let clock = switchboard.clock().clone();
        let disk = directory.disk;
        let member = Member { node: identity.node, folder: directory.directory };
        switchboard.meter().set_shards(directory.shards);
        switchboard.set_disk(disk.handle());
        let arbiters = Arbiters::start(threads, directory.shards);
        let network = start_network(&config, &credentials, member, clock, &switchboard, &arbiters).await?;
        switchboard.peers().set_network(network.handle());
        switchboard.set_actors(spawn::start(
            &config,
            &names,
            member,
            directory.required_version,
            &own,
            &arbiters,
            &switchboard,
        ));
        let watchdog = start_watchdogs(&config, &disk, &switchboard)?;
        let quarantined = watch::Sender::new(disk::quarantined_directories(&config.data_dir));
        let view = Arc::new(NodeView {
            me: identity.node,
            name: identity.name.clone(),
            address: own.clone(),
            switchboard: switchboard.clone(),
            disk_timeout: config.timers.disk_timeout,
            draining: AtomicBool::new(false),
            quarantined: quarantined.subscribe(),
            overview: ClusterOverview::default(),
            levels: LevelCheck::default(),
        });
        let shared_api = gateway.as_mut().and_then(|gateway| gateway.shared_api.take());
        let gateway = gateway.map(|gateway| gateway.serve(view.clone())).transpose()?;
        let listener = probes.stop().await?;
        let samples = tokio::spawn(metrics::run_upkeep(page.clone(), metrics::UPKEEP_INTERVAL));
        let hosts = config.http_hosts.clone();
        let pages = tokio::spawn(http::serve(listener, hosts, view.clone(), page.clone(), shared_api));
        tracing::info!(
            node = identity.name, id = %identity.node, directory = %member.folder, quic = %config.quic,
            http = %config.http, request_threads = config.request_threads.size(), "node started"
        );
        udp_buffers::warn_if_capped();
        if let Some(warning) = budget::value_size_warning(config.memory_bytes, config.max_value_bytes) {
            tracing::warn!("{warning}");
        }
        let reserve = data_directory::reserve(&config, directory.shards);
        ::metrics::gauge!("anser_disk_reserve_bytes").set(reserve as f64);
        ::metrics::gauge!("anser_memory_target_bytes").set(config.memory_bytes as f64);
        let mut monitors = JoinSet::new();
        let limits = KeyspaceLimitMonitor::new(config.keyspace_margin);
        let dir = config.data_dir.clone();
        monitors.spawn_local(disk_space::watch(dir, reserve, limits, disk.handle(), switchboard.clone()));
        monitors.spawn_local(quarantine::watch(config.data_dir.clone(), quarantined, switchboard.clone()));
        monitors.spawn_local(stalled_rebuild::watch(switchboard.clone()));
        monitors.spawn_local(config_drift::watch(config.clone(), switchboard.clone()));
        monitors.spawn_local(client_expiry::watch(switchboard.clone()));
        monitors.spawn_local(upgrade::watch(switchboard.clone()));
        monitors.spawn_local(usage_reports::watch(config.clone(), page, switchboard.clone()));
        monitors.spawn_local(wan_traffic::watch(switchboard.clone(), network.handle()));
        monitors.spawn_local(removed_peers::watch(switchboard.clone(), network.handle()));
        monitors.spawn_local(partial_cuts::watch(switchboard.clone(), network.handle()));
        monitors.spawn_local(own.clone().follow(identity.node, switchboard.clone()));
        monitors.spawn_local(seeds::dial(config.seeds.clone(), own, switchboard.clone(), network.handle()));
        monitors.spawn_local(enrolment::keep_renewed(config.clone(), switchboard.clone()));
        monitors.spawn_local(certificates::watch(config, certificates, credentials, switchboard.clone()));
        Ok(Node { switchboard, view, disk, arbiters, network, gateway, watchdog, monitors, samples, pages })
    }

    /// Drains requests, stops the actors and syncs the disk. HTTP stops last, so that it can report the
    /// shutdown.
    pub(crate) async fn stop(mut self) -> Result<()> {
        self.view.draining.store(true, Ordering::Relaxed);
        self.monitors.abort_all();
        drain(&self.switchboard, self.gateway).await;
        let closing = async {
            self.network.close().await;
            drop(self.watchdog);
            for handle in self.switchboard.actors().iter().flat_map(|actors| actors.all()) {
                handle.stop();
            }
            let closed = tokio::task::spawn_blocking(move || self.disk.close()).await;
            self.samples.abort();
            self.pages.abort();
            closed.context("closing the disk")
        };
        let closed = tokio::time::timeout(STOP_TIMEOUT, closing).await;
        self.arbiters.stop();
        let late = || {
            anyhow!(
                "shutdown did not finish within {} s; all acknowledged writes are on disk",
                STOP_TIMEOUT.as_secs()
            )
        };
        closed.unwrap_or_else(|_| Err(late()))
    }

    /// Stops without waiting for the SDK's clients, whose runtime may be blocked by the node's owner. The
    /// tasks of this thread end with its runtime.
    pub(super) async fn abort(mut self) {
        self.monitors.abort_all();
        if let Some(gateway) = self.gateway {
            gateway.stop().await;
        }
        // The network thread notifies the clients while the disk closes.
        drop(self.network);
        for handle in self.switchboard.actors().iter().flat_map(|actors| actors.all()) {
            handle.stop();
        }
        self.disk.close();
        self.arbiters.stop();
    }
}

/// Starts the threads that end the process if the disk or an actor hangs. An embedded node has none.
fn start_watchdogs(
    config: &NodeConfig,
    disk: &Disk,
    switchboard: &Switchboard,
) -> Result<Option<ActorWatchdog>> {
    if config.is_embedded {
        return Ok(None);
    }
    disk_hang::watch(disk.handle(), config.timers.disk_timeout)
        .context("cannot start the disk watchdog thread")?;
    stuck_actors::watch(switchboard).map(Some)
}

/// Starts QUIC on the network thread, with its connections on the request threads.
async fn start_network(
    config: &NodeConfig,
    credentials: &Credentials,
    member: Member,
    clock: NodeClock,
    switchboard: &Arc<Switchboard>,
    arbiters: &Arbiters,
) -> Result<Arc<NodeNetwork>> {
    let wanted = NetworkConfig {
        credentials: credentials.clone(),
        quic: config.quic,
        bulk: config.bulk,
        member,
        cluster: switchboard.peers().cluster(),
        boot: spawn::random_u64(),
        clock: Arc::new(move || clock.tick()),
        limits: Limits {
            session_requests_max: config.max_inflight,
            backlog_bytes_max: budget::backlog_bytes_max(config.memory_bytes),
            bulk_bytes_max: budget::bulk_bytes_max(config.memory_bytes),
            bulk_receive_bytes_max: budget::bulk_bytes_max(config.memory_bytes),
            ..Limits::default()
        },
    };
    let inbound: Arc<dyn InboundSink> = sinks::of(config, switchboard);
    let workers = arbiters.request_runtimes().await?;
    let started =
        arbiters.on_network(async move { NodeNetwork::start_with_workers(wanted, inbound, workers) }).await?;
    Ok(Arc::new(started?))
}

/// Refuses new requests, and waits for those in flight to be answered.
async fn drain(switchboard: &Switchboard, gateway: Option<Gateway>) {
    // First, since a running Redis command may need several requests.
    if let Some(gateway) = gateway {
        gateway.stop().await;
    }
    let Some(actors) = switchboard.actors() else { return };
    // The coordinators share their admission control, so one handle closes and counts for all.
    let coordinators = actors.coordinators.first();
    coordinators.refuse_requests();
    let answered = async {
        while coordinators.requests() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    if tokio::time::timeout(DRAIN_TIMEOUT, answered).await.is_err() {
        tracing::warn!(requests = coordinators.requests(), "shutting down with unanswered requests");
    }
    // The last replies invite further updates. Those fail over if they are refused, but end as unknown if
    // they meet a closed connection.
    tokio::time::sleep(LINGER).await;
}
