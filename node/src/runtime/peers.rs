//! The book of peers: takes in what is new of them, tells the network and the log, and has it ready for the pages.

use super::known::Known;
use super::news;
use super::saying::Saying;
use anser_machine::{DirectoryTrust, Fact, RoomLevel};
use anser_model::NodeId;
use anser_proto::Envelope;
use anser_quic::{ClusterCell, Identity, NetworkHandle};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;
use tokio::sync::Notify;

/// Names remembered of nodes that the ring does not name.
const STRANGERS_MAX: usize = 256;

/// The newest facts, and the network that follows them.
#[derive(Default)]
pub(super) struct PeerBook {
    network: OnceLock<NetworkHandle>,
    cluster: Arc<ClusterCell>,
    known: Mutex<Known>,
    /// The folder is an old copy, and may be set aside.
    replaceable: Notify,
    /// Since when nodes come with a member's name and another key.
    namesakes: Mutex<BTreeMap<NodeId, (Instant, Saying)>>,
}

impl PeerBook {
    /// The cluster's id, shared with the network.
    pub(super) fn cluster(&self) -> Arc<ClusterCell> {
        self.cluster.clone()
    }

    /// Puts the network in place.
    pub(super) fn set_network(&self, network: NetworkHandle) {
        self.network.get_or_init(|| network);
    }

    /// The network, once it is in place.
    pub(super) fn network(&self) -> Option<&NetworkHandle> {
        self.network.get()
    }

    /// Sends messages to other nodes and to sessions.
    pub(super) fn send(&self, batch: Vec<Envelope>) {
        if let Some(network) = self.network.get() {
            network.send(batch);
        }
    }

    /// Follows a fact.
    pub(super) fn note(&self, fact: &Fact) {
        let mut known = self.lock();
        match fact {
            Fact::RingAdopted(record) => {
                self.cluster.set(record.cluster);
                known.record = Some(record.clone());
            }
            Fact::PeersChanged(peers) => {
                if let Some(network) = self.network.get() {
                    for (node, peer) in peers.iter() {
                        if known.peers.get(node).is_none_or(|before| before.address != peer.address) {
                            network.set_address(*node, peer.address);
                        }
                    }
                }
                news::tell_states(&known, peers);
                known.peers = peers.clone();
            }
            Fact::ShardChanged { shard, serving } => {
                known.serving.insert(*shard, *serving);
            }
            Fact::CopiesChanged { shard, copies } => {
                news::tell_progress(*shard, known.copies.get(shard).map(AsRef::as_ref), copies);
                known.copies.insert(*shard, copies.clone());
                let waits = known.copies.values().any(|copies| copies.waiting > 0);
                known.waiting_since = known.waiting_since.or_else(|| Some(Instant::now())).filter(|_| waits);
            }
            Fact::DirectoryJudged(trust) => {
                known.directory = Some(*trust);
                news::tell_directory(*trust);
                if *trust == (DirectoryTrust::Old { replaceable: true }) {
                    self.replaceable.notify_one();
                }
            }
            Fact::RoomChanged(room) => known.lacks_room = room.level != RoomLevel::Enough,
            Fact::ClocksCompared(clocks) => {
                news::tell_clocks(&known, clocks);
                known.clocks = clocks.clone();
            }
            Fact::ForgettingWaits(nodes) => known.forgetting_waits = nodes.clone(),
            Fact::PeerSpeaks { node, version } => {
                known.peers_speak.insert(*node, *version);
            }
            Fact::ClusterSpeaks(version) => {
                self.cluster.set_speaks(*version);
                known.cluster_speaks = Some(*version);
                tracing::info!(%version, "every member speaks this version of the protocol: no older build can open the data folder");
            }
            Fact::TablesChanged { .. }
            | Fact::RootsChanged { .. }
            | Fact::HintsChanged { .. }
            | Fact::LossAccepted(_)
            | Fact::LogGrown { .. }
            | Fact::PeerSeen { .. } => {}
        }
    }

    /// A node showed its certificate. One that has a member's name and another key is another node, whatever its operator thinks.
    pub(super) fn meet(&self, identity: &Identity, address: SocketAddr, is_founded: bool) {
        let mut known = self.lock();
        if known.strangers.len() < STRANGERS_MAX {
            known.strangers.insert(identity.node, identity.name.clone());
        }
        let Some(record) = &known.record else {
            known.founded = Some(identity.name.clone()).filter(|_| is_founded).or(known.founded.take());
            return;
        };
        let is_namesake = record.entry(&identity.node).is_none()
            && record.roster.iter().any(|entry| entry.name.as_str() == identity.name);
        if is_namesake && self.is_news(identity.node) {
            tracing::warn!(
                "a node at {address} has the name {0} and another key than the member {0}: it is not taken for it. A node is its \
                 key: start it with the {0}.key that it had",
                identity.name
            );
        }
    }

    /// Whether it is to be said now that such a node came.
    fn is_news(&self, namesake: NodeId) -> bool {
        let mut namesakes = self.namesakes.lock().unwrap_or_else(PoisonError::into_inner);
        if namesakes.len() >= STRANGERS_MAX && !namesakes.contains_key(&namesake) {
            namesakes.clear();
        }
        let now = Instant::now();
        let (since, saying) = namesakes.entry(namesake).or_insert_with(|| (now, Saying::default()));
        saying.is_due(*since, now)
    }

    /// Ends when the data folder turns out to be an old copy that may be set aside.
    pub(super) async fn directory_is_replaceable(&self) {
        self.replaceable.notified().await;
    }

    /// The newest facts.
    pub(super) fn known(&self) -> Known {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the node hears nothing any more, and can't mend that.
    pub(super) fn is_deaf(&self) -> bool {
        self.network.get().is_some_and(NetworkHandle::is_deaf)
    }
}
