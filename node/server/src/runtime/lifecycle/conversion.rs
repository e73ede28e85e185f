//! Holds a node with a data directory of formats 6 to 11 until its [`RollCall`] ends, then converts it.
//!
//! Invariant: meanwhile only the network and the HTTP probes run. The node refuses all requests and changes
//! no file, so the previous release can take over again.

use super::data_directory;
use super::spawn::random_u64;
use super::systemd;
use crate::config::NodeConfig;
use crate::disk::{OpenError, RetiredDirectory};
use crate::http;
use crate::runtime::actors::clock::NodeClock;
use anser_membership::RollCall;
use anser_model::{NodeId, RingVersion};
use anser_proto::hello::Hello;
use anser_proto::quorum::gossip::Gossip;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};
use anser_quic::{
    ClusterCell, Credentials, HostPort, Identity, InboundOrigin, InboundSink, Limits, LogLimiter,
    NetworkConfig, NetworkHandle, NodeNetwork,
};
use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;

/// The interval between polls of the members.
const POLL_INTERVAL_MS: u64 = 500;
/// The interval between dials of a seed, and the timeout of its DNS lookup.
const SEED_INTERVAL: Duration = Duration::from_secs(2);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const UNREADABLE: &str = "cannot read the members from the data directory of an older release; \
    nothing changed; if the disk is full, free some space; if the directory is corrupt, save its data with \
    `anser store salvage` and move it away, and the node rebuilds; see deploy/docs/upgrade.md";
/// The remedies for a roll call that no upgrade of a member can end.
const ENDLESS_WAIT: &str = "If a member is lost for good, save its disk with `anser store salvage`, and \
    start this release with its key, its certificate and an empty data directory. If its key is lost too, \
    reinstall the previous release, and run `anser cluster remove NAME --dead`. If `anser cluster status` \
    no longer lists this node, it was removed: stop it";

/// Converts the data directory if it has a retired format, and returns whether it had. Waits for as long as a
/// member may run a retired release.
pub(super) async fn convert_if_retired(config: &NodeConfig, credentials: Credentials) -> Result<bool> {
    let me = credentials.identity().node;
    let directory = match RetiredDirectory::find(&config.data_dir, me) {
        Ok(Some(directory)) => directory,
        Ok(None) => return Ok(false),
        Err(error @ OpenError::Corrupt { .. }) => return Err(error).context(UNREADABLE),
        Err(error) => return Err(error.into()),
    };
    let reserve_bytes = data_directory::reserve(config, directory.shards());
    // The members count this node as upgraded once it connects, so it must be able to convert by then.
    directory.check_space(reserve_bytes)?;
    let [ring, peers] = directory.membership_slots().context(UNREADABLE)?;
    let roll_call = RollCall::new(me, ring.as_deref(), peers.as_deref()).context(UNREADABLE)?;
    let mut listener = http::bind(config.http).await?;
    let clock = NodeClock::new();
    let now: anser_quic::TickSource = Arc::new(move || clock.tick());
    let wanted = NetworkConfig {
        credentials,
        quic: config.quic,
        bulk: config.bulk,
        member: directory.member(),
        cluster: Arc::new(ClusterCell::new(roll_call.cluster)),
        boot: random_u64(),
        clock: now.clone(),
        limits: Limits::default(),
    };
    let addresses = roll_call.addresses.clone();
    let node = Arc::new(WaitingNode { roll_call: Mutex::new(roll_call), network: OnceLock::new() });
    let network = NodeNetwork::start(wanted, node.clone())?;
    let handle = node.network.get_or_init(|| network.handle());
    for (peer, address) in addresses {
        handle.set_address(peer, address);
    }
    // Dropping the set aborts its tasks.
    let mut tasks = JoinSet::new();
    let probed = node.clone();
    let state = move || http::NotStarted { reason: probed.reason(), notes: serde_json::json!({}) };
    tasks.spawn(async move { http::serve_probes(&mut listener, state).await });
    for seed in &config.seeds {
        tasks.spawn(dial_seed(seed.clone(), handle.clone()));
    }
    // The wait ends only when the operator has gone on to restart the other nodes.
    systemd::report_started("waiting for the other members to be upgraded");
    let warnings = LogLimiter::default();
    while !node.roll_call().missing().is_empty() {
        if warnings.admit(()).is_some() {
            tracing::warn!("{}", node.reason());
        }
        let polls = node.roll_call().members().map(|member| poll(me, member, now())).collect();
        handle.send(polls);
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
    // The disk may have filled up during the wait.
    directory.check_space(reserve_bytes)?;
    directory.convert(ring.is_none())?;
    tracing::info!("no known member runs a release before 0.6.0; converted the data directory");
    network.close().await;
    Ok(true)
}

/// Asks a member for its cluster protocol version and its ring version, and so makes the network dial it.
fn poll(me: NodeId, member: NodeId, now: Tick) -> Envelope {
    let membership = |node| Address { node, role: Role::Membership, slot: 0 };
    Envelope {
        from: membership(me),
        to: membership(member),
        op: OpId { generation: 0, seq: 0 },
        // This node offers no record.
        ring_version: RingVersion(0),
        deadline: now.plus_ms(POLL_INTERVAL_MS),
        body: Body::Gossip(Gossip::QueryClock),
    }
}

/// Dials until the task is aborted. The members' saved addresses may all be outdated.
async fn dial_seed(seed: HostPort, network: NetworkHandle) {
    let warnings = LogLimiter::default();
    loop {
        match seed.resolve(LOOKUP_TIMEOUT).await {
            Ok(addresses) => addresses.into_iter().for_each(|address| network.dial_seed(address)),
            Err(error) if warnings.admit(()).is_some() => tracing::warn!("[cluster] seeds: {error}"),
            Err(_) => {}
        }
        tokio::time::sleep(SEED_INTERVAL).await;
    }
}

/// Passes the network's events to the roll call.
struct WaitingNode {
    roll_call: Mutex<RollCall>,
    network: OnceLock<NetworkHandle>,
}

impl WaitingNode {
    fn roll_call(&self) -> MutexGuard<'_, RollCall> {
        self.roll_call.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why the node does not serve.
    fn reason(&self) -> String {
        let missing = self.roll_call().missing().join(", ");
        if missing.is_empty() {
            return "converting the data directory".to_owned();
        }
        format!(
            "the data directory has the format of a release before 0.6.0, and stays unchanged until every \
             member runs 0.6.0 or later; waiting for {missing}; upgrade or start them and any member that \
             joined while this node was down, which their /ready or `anser cluster status` names, or \
             reinstall the previous release on this node. {ENDLESS_WAIT}"
        )
    }
}

impl InboundSink for WaitingNode {
    fn is_member(&self, node: &NodeId) -> bool {
        self.roll_call().members().any(|member| member == *node)
    }

    fn deliver(&self, _from: InboundOrigin, batch: Vec<Envelope>) {
        for envelope in batch {
            self.roll_call().on_message(envelope.from.node, envelope.ring_version, &envelope.body);
            let mut refusal = envelope.refusal(Refusal::NotServing);
            if matches!(envelope.body, Body::Gossip(Gossip::QueryClock)) {
                // Only another roll call reads this. A reply would make running nodes pull the record.
                refusal.ring_version = self.roll_call().ring_version;
            } else if !envelope.body.is_request() {
                continue;
            }
            if let Some(network) = self.network.get() {
                network.send(vec![refusal]);
            }
        }
    }

    fn peer_up(&self, node: NodeId, _rtt: Duration) {
        self.roll_call().on_connected(node);
    }

    fn peer_down(&self, node: NodeId) {
        self.roll_call().on_disconnected(node);
    }

    fn peer_discovered(&self, node: NodeId, address: SocketAddr, _version: Version, _hello: &Hello) {
        if let Some(network) = self.network.get() {
            network.set_address(node, address);
        }
    }

    fn session_opened(&self, _session: u32, _identity: &Identity) {}

    fn session_closed(&self, _session: u32) {}

    fn rejected(&self, _why: &'static str) {}
}
