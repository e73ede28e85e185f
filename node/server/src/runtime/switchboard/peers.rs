//! Tracks the latest facts about the cluster, passes peer addresses to the network, and logs changes.

use crate::runtime::events::log_events;
use crate::runtime::facts::Facts;
use crate::runtime::messages;
use anser_machine::{DirectoryTrust, Fact, Peers};
use anser_model::NodeId;
use anser_proto::{Envelope, Version};
use anser_quic::{ClusterCell, Identity, LogLimiter, NetworkHandle};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;
use tokio::sync::Notify;

/// Maximum number of names remembered from certificates.
const NAMES_MAX: usize = 256;

/// The latest facts, and the network handle that they configure.
#[derive(Default)]
pub(crate) struct NetworkFacts {
    network: OnceLock<NetworkHandle>,
    cluster: Arc<ClusterCell>,
    facts: Mutex<Facts>,
    /// Notified when the data directory is stale and may be quarantined.
    replaceable: Notify,
    /// Limits the warnings about nodes that have a member's name but another key.
    namesakes: LogLimiter<NodeId>,
}

impl NetworkFacts {
    /// The cluster ID and protocol version, shared with the network.
    pub(crate) fn cluster(&self) -> Arc<ClusterCell> {
        self.cluster.clone()
    }

    pub(crate) fn set_network(&self, network: NetworkHandle) {
        self.network.get_or_init(|| network);
    }

    /// `None` until the network has started.
    pub(crate) fn network(&self) -> Option<&NetworkHandle> {
        self.network.get()
    }

    /// Sends messages to other nodes and client sessions.
    pub(crate) fn send(&self, batch: Vec<Envelope>) {
        if let Some(network) = self.network.get() {
            network.send(batch);
        }
    }

    /// Applies a fact.
    pub(crate) fn on_fact(&self, fact: &Fact) {
        let mut facts = self.lock();
        match fact {
            Fact::RingAdopted(record) => {
                self.cluster.set(record.cluster);
                log_events(facts.record.as_deref(), record);
                messages::log_members(facts.record.as_deref(), record);
                facts.peer_versions.retain(|node, _| !record.has_removed(node));
                facts.record = Some(record.clone());
                facts.track_dead_members(Instant::now());
            }
            Fact::PeersChanged(peers) => {
                self.update_addresses(&facts, peers);
                messages::log_liveness(&facts, peers);
                facts.peers = peers.clone();
                facts.track_dead_members(Instant::now());
            }
            Fact::HealingHeld(held) => facts.held_healing = held.clone(),
            Fact::RemovalsHeld(held) => {
                messages::log_held_removals(&facts, held);
                facts.held_removals = held.clone();
            }
            Fact::JoinAnswered(status) => {
                status.iter().copied().for_each(messages::log_join_status);
                facts.join_status = *status;
            }
            Fact::EntryHeld => note_held_entry(&mut facts),
            Fact::StutteringChanged(nodes) => {
                messages::log_stuttering(&facts, nodes);
                facts.stuttering = nodes.clone();
            }
            Fact::ShardChanged { shard, serving } => {
                facts.serving.insert(*shard, *serving);
            }
            Fact::ReplicasChanged { shard, copies } => {
                messages::log_rebuild(&mut facts, *shard, copies);
                messages::log_holes(*shard, facts.copies.get(shard).map(AsRef::as_ref), copies);
                facts.copies.insert(*shard, copies.clone());
                let waits = facts.copies.values().any(|copies| copies.waiting > 0);
                if waits {
                    facts.waiting_since.get_or_insert_with(Instant::now);
                } else {
                    facts.waiting_since = None;
                }
            }
            Fact::DirectoryChecked(trust) => {
                facts.directory = Some(*trust);
                messages::log_directory_status(*trust);
                if *trust == (DirectoryTrust::Stale { replaceable: true }) {
                    self.replaceable.notify_one();
                }
            }
            Fact::DiskSpaceChanged(space) => facts.space = *space,
            Fact::ClocksCompared(clocks) => {
                messages::log_clock_skew(&facts, clocks);
                facts.clocks = clocks.clone();
            }
            Fact::TombstoneGcPaused(pause) => facts.gc_pause = pause.clone(),
            Fact::ConditionsChanged(conditions) => facts.conditions = conditions.clone(),
            Fact::RisksChanged(reports) => facts.risks = reports.clone(),
            Fact::UnreachableChanged(nodes) => facts.unreachable = nodes.clone(),
            Fact::CutsChanged(reports) => facts.cuts = reports.clone(),
            Fact::DamageChanged(reports) => facts.damage = reports.clone(),
            Fact::PeerProtocol { node, version } => {
                facts.peer_versions.insert(*node, *version);
            }
            Fact::ReportedProtocol(version) => self.raise_protocol_version(*version),
            Fact::ClusterProtocol(version) => {
                self.raise_protocol_version(*version);
                facts.cluster_version = Some(*version);
                tracing::info!(%version, "all members support this protocol version; older releases can no longer open the data directory");
            }
            _ => {}
        }
    }

    /// Tells the network and the gateway. The stored version may be older than a reported one.
    fn raise_protocol_version(&self, version: Version) {
        self.cluster.set_protocol_version(version.max(self.cluster.protocol_version()));
    }

    /// Passes the addresses that differ from the known ones to the network.
    fn update_addresses(&self, known: &Facts, peers: &Peers) {
        let Some(network) = self.network.get() else { return };
        for (node, peer) in peers.iter() {
            if known.peers.get(node).is_none_or(|before| before.address != peer.address) {
                network.set_address(*node, peer.address);
            }
        }
    }

    /// Records a node that presented its certificate, and warns if it has a member's name but another key.
    /// The key is the identity, so that is a different node.
    pub(crate) fn meet(&self, identity: &Identity, address: SocketAddr, is_in_cluster: bool) {
        let mut facts = self.lock();
        if facts.certificate_names.len() < NAMES_MAX {
            facts.certificate_names.insert(identity.node, identity.name.clone());
        }
        let Some(record) = &facts.record else {
            if is_in_cluster {
                facts.clustered_peer = Some(identity.name.clone());
            }
            return;
        };
        let is_namesake = record.entry(&identity.node).is_none()
            && record.roster.iter().any(|entry| entry.name.as_str() == identity.name);
        if is_namesake && self.namesakes.admit(identity.node).is_some() {
            tracing::warn!(
                "the node at {address} is named {0} but has a different key than member {0}, so it is not treated as that member. \
                 Nodes are identified by key: start it with the original {0}.key",
                identity.name
            );
        }
    }

    pub(crate) fn set_certificate_warnings(&self, warnings: Arc<[String]>) {
        self.lock().certificate_warnings = warnings;
    }

    /// Completes when the data directory is found stale and may be quarantined.
    pub(crate) async fn directory_is_replaceable(&self) {
        self.replaceable.notified().await;
    }

    /// A snapshot of the latest facts.
    pub(crate) fn facts(&self) -> Facts {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the network has irrecoverably stopped receiving.
    pub(crate) fn is_unresponsive(&self) -> bool {
        self.network.get().is_some_and(NetworkHandle::is_unresponsive)
    }
}

/// Records a sign of a member with a retired release, and warns when that starts to keep this node out.
fn note_held_entry(facts: &mut Facts) {
    if facts.record.is_none() && !facts.is_entry_held() {
        tracing::warn!("{}", messages::HELD_ENTRY_REASON);
    }
    facts.entry_held_at = Some(Instant::now());
}
