//! The membership machine: loads the slots, and routes each event to the component that handles it.
//!
//! A component borrows the components that it needs, and returns results for this module to pass on.
//! After every event, [`Components::reconcile`] starts whatever work the new state requires.
//!
//! Invariant: nothing is gossiped before this node's incarnation is durable.

mod acceptance;
mod gossip;
mod initialization;
mod requests;
mod throttle;

use crate::application::Application;
use crate::clock_skew::ClockSkew;
use crate::config::MemberConfig;
use crate::consensus::{Adoption, Consensus, RingProposer};
use crate::context::{Context, LocalMember, ReplyTo, Timer};
use crate::peer_store::PeerStore;
use crate::protocol_version::ProtocolVersions;
use crate::slots::{self, PeersSlot};
use crate::stale_directory::{OwnDirectory, PeerDirectories};
use crate::stutter::Stutter;
use crate::swim::Swim;
use crate::topology::{LocalShards, Topology};
use acceptance::HeldAcceptance;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{DirectoryTrust, DiskRequest, Event, Fact, Feedback, Machine, Now, Outbox, SlotName};
use anser_model::{DirectoryId, NodeId};
use anser_proto::{Body, Envelope, Refusal, Tick};
use bytes::Bytes;
use core::net::SocketAddr;
use initialization::HeldInit;
use throttle::{Need, RefreshThrottle};

const SLOTS: [SlotName; 3] = [SlotName::Ring, SlotName::Incarnation, SlotName::Peers];

/// The state machine of a node's membership actor: failure detection, gossip and consensus on the ring.
#[derive(Debug)]
pub struct Membership {
    local: LocalMember,
    components: Components,
}

/// Separate from [`LocalMember`], so that the components can be borrowed while a [`Context`] borrows the
/// node.
#[derive(Debug)]
struct Components {
    startup: Startup,
    swim: Swim,
    consensus: Consensus,
    topology: Topology,
    application: Application,
    shards: LocalShards,
    own_directory: OwnDirectory,
    peer_directories: PeerDirectories,
    peer_store: PeerStore,
    versions: ProtocolVersions,
    clock_skew: ClockSkew,
    stutter: Stutter,
    throttle: RefreshThrottle,
    /// The members' addresses from cluster initialization, held until the genesis record is adopted.
    genesis_addresses: Vec<(NodeId, SocketAddr)>,
    held_init: Option<HeldInit>,
    held_acceptance: Option<HeldAcceptance>,
}

#[derive(Debug, PartialEq)]
enum Startup {
    NotStarted,
    /// Holds the slots that have been read; `None` for a slot that was never saved.
    Loading(BTreeMap<SlotName, Option<Bytes>>),
    Loaded,
    /// The ring slot is unreadable. The node stays silent, because continuing could make it forget its
    /// cluster.
    Failed,
}

impl Membership {
    /// Creates the machine. Its first timeout loads the saved state.
    pub fn new(config: MemberConfig) -> Membership {
        let components = Components {
            startup: Startup::NotStarted,
            swim: Swim::new(config.member.node),
            consensus: Consensus::default(),
            topology: Topology::default(),
            application: Application::default(),
            shards: LocalShards::default(),
            own_directory: OwnDirectory::new(config.member.folder, config.shards),
            peer_directories: PeerDirectories::default(),
            peer_store: PeerStore::default(),
            versions: ProtocolVersions::new(config.cluster_version),
            clock_skew: ClockSkew::default(),
            stutter: Stutter::default(),
            throttle: RefreshThrottle::default(),
            genesis_addresses: Vec::new(),
            held_init: None,
            held_acceptance: None,
        };
        Membership { local: LocalMember::new(config), components }
    }

    /// The data directory and log record count that this node has durably recorded for a peer.
    pub fn durable_mark(&self, node: &NodeId) -> Option<(DirectoryId, u64)> {
        self.components.peer_directories.durable(node).map(|history| (history.directory, history.records))
    }
}

impl Machine for Membership {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        let components = &mut self.components;
        let correction = components.clock_skew.current().correction;
        let cx = &mut Context::new(now, correction, components.own_directory.mark(), &mut self.local, out);
        components.detect_pause(cx);
        components.check_clock(cx);
        match event {
            Event::Message(envelope) => components.on_message(cx, envelope),
            Event::Own(feedback) => components.on_feedback(cx, feedback),
            Event::Fact(fact) => components.on_fact(cx, fact),
        }
        components.reconcile(cx);
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let is_new = self.components.startup == Startup::NotStarted;
        if is_new { Some((Tick(0), "start")) } else { self.components.next_timer() }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        let components = &mut self.components;
        let correction = components.clock_skew.current().correction;
        let cx = &mut Context::new(now, correction, components.own_directory.mark(), &mut self.local, out);
        if components.startup == Startup::NotStarted {
            components.startup = Startup::Loading(BTreeMap::new());
            SLOTS.into_iter().for_each(|slot| cx.out.disk(DiskRequest::Load { slot }));
        } else if components.is_active() {
            components.detect_pause(cx);
            if components.next_timer().is_some_and(|(due, _)| due <= cx.now) {
                components.check_clock(cx);
            }
            components.on_timeout(cx);
            components.reconcile(cx);
        }
    }
}

impl Components {
    /// Whether this node may gossip: its incarnation is durable, and it has not been removed.
    fn is_active(&self) -> bool {
        self.swim.incarnation() > 0 && !self.consensus.is_removed()
    }

    fn proposer(&mut self) -> RingProposer<'_> {
        self.consensus.proposer(self.swim.peers(), &self.peer_directories, &mut self.topology)
    }

    fn on_message(&mut self, cx: &mut Context, envelope: Envelope) {
        let Envelope { from: address, op, ring_version, deadline, body, .. } = envelope;
        let from = ReplyTo { address, op, deadline, ring_version };
        match body {
            Body::Gossip(gossip) if self.is_active() => self.on_gossip(cx, from, gossip),
            Body::Admin(request) => self.on_admin_request(cx, from, request),
            Body::Client(request) => self.on_client_request(cx, from, &request),
            body if body.is_request() => cx.refuse(from, Refusal::NotAllowed),
            // An inactive node drops gossip, and this actor expects no replies. A probe that could not be
            // sent simply times out.
            _ => {}
        }
    }

    fn on_fact(&mut self, cx: &mut Context, fact: Fact) {
        match fact {
            Fact::PeerSeen { node, address } if node == cx.me() => self.swim.set_address(cx, address),
            Fact::PeerSeen { node, address } => self.on_peer_address(cx, node, address),
            Fact::PeerProtocol { node, version } => {
                let can_poll = self.versions.on_handshake(cx, self.swim.peers(), node, version);
                if self.is_active() {
                    self.clock_skew.poll(cx, can_poll.then_some(node));
                    Consensus::notify_if_removed(cx, node);
                }
            }
            Fact::ClusterProtocol(version) => self.versions.restore(version),
            Fact::ClocksCompared(clocks) => self.clock_skew.restore(clocks),
            Fact::StutteringChanged(nodes) => self.stutter.on_published(&nodes),
            Fact::ConditionsChanged(conditions) => self.topology.on_conditions(&conditions),
            Fact::RisksChanged(reports) => self.topology.on_risks(&reports),
            Fact::HealingHeld(held) => self.topology.on_held_healing(held),
            Fact::RemovalsHeld(held) => self.topology.on_held_removals(held),
            Fact::HandedOff(asked_at) => self.topology.on_handed_off(cx, cx.local.config.member, asked_at),
            Fact::LogGrown { shard, records } => self.own_directory.on_log_length(shard, records),
            Fact::TablesChanged { shard, tables, .. } => {
                self.shards.on_stored_bytes(shard, tables.iter().map(|table| table.data_bytes).sum());
            }
            Fact::HintsChanged { shard, trees, ring_version } => {
                self.shards.on_hints(shard, !trees.is_empty(), ring_version)
            }
            Fact::ReplicasChanged { shard, copies } => {
                self.own_directory.on_rebuilding(shard, copies.joining.len() + copies.hole_partitions.len());
                self.shards.on_replicas(shard, copies);
                self.confirm_acceptance(cx);
            }
            Fact::QuarantineChanged(paths) => cx.local.config.quarantined = paths.to_vec(),
            // Published by this actor, or irrelevant to it.
            Fact::RingAdopted(_)
            | Fact::ReportedProtocol(_)
            | Fact::DirectoryChecked(_)
            | Fact::JoinAnswered(_)
            | Fact::EntryHeld
            | Fact::PeersChanged(_)
            | Fact::ShardChanged { .. }
            | Fact::RootsChanged { .. }
            | Fact::TombstoneGcPaused(_)
            | Fact::HintsRuledOut(_)
            | Fact::BacklogArriving(_)
            | Fact::ScrubChanged(_)
            | Fact::LostPageRead(_)
            | Fact::ExpiringClientsChanged(_)
            | Fact::CertificatesChecked(_)
            | Fact::UnreachableChanged(_)
            | Fact::CutsChanged(_)
            | Fact::KeyspaceLimitsReached(_)
            | Fact::FullKeyspacesChanged(_)
            | Fact::DamageChanged(_)
            | Fact::LossAccepted(_)
            | Fact::DiskSpaceChanged(_) => {}
        }
    }

    fn on_feedback(&mut self, cx: &mut Context, feedback: Feedback) {
        match feedback {
            Feedback::Loaded { slot, bytes } => self.on_loaded(cx, slot, bytes),
            Feedback::Saved { slot: SlotName::Incarnation } => self.on_incarnation_saved(cx),
            Feedback::Saved { slot: SlotName::Ring } => {
                if let Some(adoption) = self.consensus.on_saved(cx) {
                    self.on_adopted(cx, adoption);
                }
                self.confirm_genesis(cx);
            }
            Feedback::Saved { slot: SlotName::Peers } => {
                self.peer_store.on_saved(&mut self.peer_directories);
                self.confirm_genesis(cx);
            }
            Feedback::FormatUpgraded(version) => {
                self.versions.on_saved(cx, version);
                self.consensus.on_version_saved(cx);
            }
            Feedback::DiskFailed => {
                cx.local.disk_failed = true;
                self.consensus.on_disk_failed(cx);
            }
            // Only shards and the compactor receive these.
            Feedback::Saved { slot: SlotName::ReplicaStatus | SlotName::Scrub }
            | Feedback::ReadOnly
            | Feedback::Durable { .. }
            | Feedback::RecoveredTables { .. }
            | Feedback::RecoveredLog { .. }
            | Feedback::Fetched { .. }
            | Feedback::KeyHashes { .. }
            | Feedback::FetchFailed { .. }
            | Feedback::BlockUnreadable { .. }
            | Feedback::TableGone { .. }
            | Feedback::Flushed { .. }
            | Feedback::TablesReplaced { .. }
            | Feedback::GroupCorrupt { .. }
            | Feedback::GroupUnreadable { .. }
            | Feedback::GroupRepaired { .. }
            | Feedback::Wiped { .. }
            | Feedback::TreesDropped { .. }
            | Feedback::Scrubbed { .. }
            | Feedback::Compacted { .. } => {}
        }
    }

    /// Restores the components once all slots have been read.
    fn on_loaded(&mut self, cx: &mut Context, slot: SlotName, bytes: Option<Bytes>) {
        let Startup::Loading(loaded) = &mut self.startup else { return };
        loaded.insert(slot, bytes);
        let [Some(ring), Some(incarnation), Some(peers)] = SLOTS.map(|slot| loaded.get(&slot).cloned())
        else {
            return;
        };
        let Ok(record) = self.consensus.restore(ring.as_deref()) else {
            self.startup = Startup::Failed;
            return;
        };
        self.startup = Startup::Loaded;
        cx.out.publish(Fact::ClusterProtocol(self.versions.cluster()));
        if let Some(record) = record {
            cx.adopt(record);
        }
        if self.consensus.is_removed() {
            cx.out.publish(Fact::DirectoryChecked(DirectoryTrust::Removed));
        }
        // Corruption of the other slots is tolerable. Rumours of a higher incarnation are refuted, addresses
        // are learnt again, and other members can still recognize a peer's stale directory.
        let peers: PeersSlot = peers.and_then(|bytes| slots::decode(&bytes).ok()).unwrap_or_default();
        self.peer_directories = PeerDirectories::restored(peers.directories);
        self.swim.restore(cx, incarnation.and_then(|bytes| slots::decode(&bytes).ok()), &peers.addresses);
    }

    /// Announces a durable incarnation. The first one activates the node.
    fn on_incarnation_saved(&mut self, cx: &mut Context) {
        let was_active = self.is_active();
        if !self.swim.on_incarnation_saved(cx.me()) {
            return;
        }
        if !was_active {
            self.swim.start(cx);
            self.own_directory.start_check(cx.now);
            self.clock_skew.poll(cx, self.versions.poll_burst(cx, self.swim.peers()));
        }
        self.swim.send_refutations(cx);
    }

    /// Drops the state of former members, and spreads the news of an adopted record.
    fn on_adopted(&mut self, cx: &mut Context, adoption: Adoption) {
        self.swim.retain_members(cx);
        self.peer_directories.retain(|node| cx.is_member(node));
        self.swim.learn_addresses(cx, &core::mem::take(&mut self.genesis_addresses));
        match adoption {
            _ if !self.is_active() => {}
            Adoption { is_first: true, .. } => self.swim.announce(cx.now),
            // The ping carries the new ring version, and so acknowledges the record.
            Adoption { source: Some(source), .. } => self.swim.ping(cx, source),
            Adoption { source: None, .. } => {}
        }
        // In a new cluster, the record may create a keyspace before the next poll would reveal the version.
        if self.is_active() && self.versions.cluster() < cx.local.config.protocol {
            self.clock_skew.poll(cx, adoption.source);
        }
        // A first record is not news: it comes from an operator who sends it to all, or was pulled.
        if self.is_active() && !adoption.is_first {
            self.consensus.broadcast_record(cx, self.swim.peers(), adoption.source.is_none());
        }
        self.proposer().propose(cx);
    }

    /// Handles an address from a connection or an operator, and contacts the peer if the address is new.
    fn on_peer_address(&mut self, cx: &mut Context, node: NodeId, address: SocketAddr) {
        if self.startup == Startup::Loaded && self.swim.learn_address(cx, node, address) && self.is_active() {
            self.swim.ping(cx, node);
        }
    }

    /// Initialization is complete once both the record and the members' addresses are durable.
    fn confirm_genesis(&mut self, cx: &mut Context) {
        if !self.peer_store.is_saving() {
            self.consensus.confirm_genesis(cx);
        }
    }

    fn next_timer(&self) -> Option<Timer> {
        if !self.is_active() {
            return None;
        }
        let timers = [
            self.swim.next_timer(),
            self.peer_store.next_timer(),
            self.own_directory.next_timer(),
            self.versions.next_timer(),
            self.consensus.next_timer(),
            self.topology.next_timer(),
            self.application.next_timer(),
            self.stutter.next_timer(),
            self.throttle.next_timer(),
            self.held_init.as_ref().map(HeldInit::timer),
        ];
        timers.into_iter().flatten().min_by_key(|(at, _)| *at)
    }

    fn detect_pause(&mut self, cx: &Context) {
        if let Some((due, _)) = self.next_timer() {
            self.swim.detect_pause(cx, due);
        }
    }

    /// Needs no timer of its own, since the probe timer always runs.
    fn check_clock(&mut self, cx: &mut Context) {
        if self.is_active() && self.clock_skew.check_system_clock(cx) {
            self.clock_skew.poll(cx, self.versions.poll_burst(cx, self.swim.peers()));
        }
    }

    /// The timers of `topology`, and the deadlines of checks and confirmations, need only
    /// [`Self::reconcile`].
    fn on_timeout(&mut self, cx: &mut Context) {
        if let Some((due, _)) = self.swim.next_timer() {
            self.stutter.measure_if_late(due, cx.now);
        }
        self.stutter.on_timeout(cx, self.swim.peers());
        self.consensus.on_timeout(cx);
        self.application.on_timeout(cx, &self.versions);
        self.swim.on_timeout(cx);
        if self.own_directory.on_timeout(cx.now) {
            self.swim.ping_burst(cx, |node| !self.own_directory.has_answered(node));
        }
        self.clock_skew.poll(cx, self.versions.on_timeout(cx.now, self.swim.peers()));
        self.proposer().on_timeout(cx);
        self.peer_store.on_timeout(cx, &mut self.swim, &mut self.peer_directories);
    }

    /// The need for the parts of [`Self::reconcile`] that visit every member.
    fn need_to_review(&self, cx: &Context) -> Need {
        let peers = self.swim.peers();
        let may_upgrade = self.versions.cluster() < cx.local.config.protocol;
        if peers.has_unpublished_addresses() || self.own_directory.is_urgent(cx.now) {
            Need::Now
        } else if peers.has_changed() || self.own_directory.needs_evaluation() || may_upgrade {
            Need::Soon
        } else {
            Need::Nothing
        }
    }

    /// Starts the saves, proposals and reports that the current state requires, and publishes changes.
    fn reconcile(&mut self, cx: &mut Context) {
        if self.startup != Startup::Loaded || self.consensus.is_removed() {
            return;
        }
        if !cx.local.disk_failed
            && let Some(incarnation) = self.swim.incarnation_to_save()
        {
            cx.save(SlotName::Incarnation, slots::encode(&incarnation));
        }
        self.review_held_init(cx);
        let may_review = self.throttle.admit(cx.now, self.swim.peers().len(), self.need_to_review(cx));
        self.own_directory.update(cx, self.swim.peers(), may_review);
        if may_review {
            self.versions.try_upgrade(cx);
        }
        if self.own_directory.is_complete() {
            self.proposer().rejoin(cx);
        }
        for node in self.consensus.confirm_changes(cx, self.swim.peers()) {
            self.swim.ping(cx, node);
        }
        let snapshot = if may_review { self.swim.take_snapshot() } else { None };
        if snapshot.is_some() {
            self.topology.on_peers_changed();
        }
        self.topology.review(cx, self.swim.peers());
        if self.topology.report(cx, self.swim.peers(), &self.shards) {
            self.proposer().propose(cx);
            self.topology.defer_proposal(cx);
        }
        if let Some(peers) = snapshot {
            cx.out.publish(Fact::PeersChanged(peers.into()));
        }
        self.stutter.publish(cx);
        if self.is_active() {
            self.clock_skew.start(cx);
            self.proposer().call_election(cx);
            self.swim.schedule_gossip(cx.now);
            self.application.schedule(cx, &self.versions);
            self.peer_store.schedule(cx, &self.swim, &self.peer_directories);
            if self.application.withdrawal.is_complete() {
                self.consensus.withdraw(cx);
            }
        }
    }
}

/// Access to internals for the crate's tests.
#[cfg(test)]
mod inspect {
    impl super::Membership {
        pub(crate) fn swim(&self) -> &crate::swim::Swim {
            &self.components.swim
        }

        pub(crate) fn ring_version(&self) -> anser_model::RingVersion {
            self.local.ring_version()
        }

        pub(crate) fn is_active(&self) -> bool {
            self.components.is_active()
        }
    }
}
