//! The switchboard, which routes messages and disk requests among the actors, the disk and the network.
//!
//! | caller | trait | input | destination |
//! |---|---|---|---|
//! | actors | [`EffectSink`] | their machines' effects | actors, disk, network, Redis gateway |
//! | disk | [`FeedbackSink`] | replies | the requesting actor |
//! | network, Redis gateway | [`InboundSink`] | messages and connection events | actors |
//!
//! Invariant: after startup, no call blocks. Deliberately absent: protocol decisions based on a message's
//! content.

mod answers;
mod authorizer;
pub(super) mod certificate_state;
pub(super) mod peers;
mod probes;
mod renewals;

use super::actors::clock::NodeClock;
use super::actors::registry::ActorRegistry;
use super::dead_members::Observer;
use super::usage::ClusterUsage;
use crate::disk::{DiskHandle, FeedbackSink};
use crate::metrics::{NodeMeter, TimelineMeter};
use anser_gateway::stalls::StallDetector;
use anser_gateway::store::Mailboxes;
use anser_host::EffectSink;
use anser_machine::{Count, DirectoryTrust, DiskClient, DiskRequest, Fact, Feedback, Now};
use anser_model::NodeId;
use anser_model::ring::MemberState;
use anser_proto::access::Denial;
use anser_proto::admin::AdminRequest;
use anser_proto::client::ClientRequest;
use anser_proto::hello::Hello;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::replicate::ReplicaRequest;
use anser_proto::risk::DeadMember;
use anser_proto::{Body, Envelope, Refusal, Role, Version, take_messages};
use anser_quic::{
    ClientCertificates, Identity, InboundOrigin, InboundSink, Rejection, RequestSampler, thread_of_session,
};
use authorizer::Authorizer;
use certificate_state::CertificateState;
use peers::NetworkFacts;
use probes::LivenessProbes;
use renewals::Renewals;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ptr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// After a stall, the coordinator takes no write from the network for this long. Those that waited in the
/// socket, and the retransmissions of those that found it full, arrive meanwhile.
const REFUSAL_AFTER_STALL_MS: u64 = 1000;

/// The router shared by all threads of a node.
pub(crate) struct Switchboard {
    me: NodeId,
    clock: NodeClock,
    stalls: Arc<StallDetector>,
    disk: OnceLock<DiskHandle>,
    actors: OnceLock<ActorRegistry>,
    peers: NetworkFacts,
    authorizer: Authorizer,
    certificates: CertificateState,
    renewals: Renewals,
    probes: LivenessProbes,
    meter: NodeMeter,
    usage: ClusterUsage,
    timelines: TimelineMeter,
    sampler: Arc<RequestSampler>,
    /// `None` if the Redis gateway is off.
    gateway: Option<Arc<Mailboxes>>,
    /// The setting `[cluster] replace_after`.
    replace_after: Option<Duration>,
}

impl Switchboard {
    /// Creates an unconnected switchboard. Calls that need the disk or the actors block until those are set
    /// during startup.
    pub(crate) fn new(
        me: NodeId,
        clock: NodeClock,
        stalls: Arc<StallDetector>,
        gateway: Option<Arc<Mailboxes>>,
        replace_after: Option<Duration>,
    ) -> Switchboard {
        let tls = gateway.as_ref().map(|mailboxes| Arc::clone(&mailboxes.tls)).unwrap_or_default();
        let sampler = gateway.as_ref().map(|mailboxes| Arc::clone(&mailboxes.sampler)).unwrap_or_default();
        Switchboard {
            me,
            clock,
            stalls,
            disk: OnceLock::new(),
            actors: OnceLock::new(),
            peers: NetworkFacts::default(),
            authorizer: Authorizer::new(),
            certificates: CertificateState::new(tls),
            renewals: Renewals::default(),
            probes: LivenessProbes::default(),
            meter: NodeMeter::new(me),
            usage: ClusterUsage::default(),
            timelines: TimelineMeter::new(),
            sampler,
            gateway,
            replace_after,
        }
    }

    pub(crate) fn clock(&self) -> &NodeClock {
        &self.clock
    }

    pub(crate) fn certificates(&self) -> &CertificateState {
        &self.certificates
    }

    pub(crate) fn stalls(&self) -> &Arc<StallDetector> {
        &self.stalls
    }

    pub(crate) fn meter(&self) -> &NodeMeter {
        &self.meter
    }

    pub(crate) fn usage(&self) -> &ClusterUsage {
        &self.usage
    }

    /// The age of the oldest disk call that has not returned.
    pub(crate) fn oldest_disk_call_age(&self) -> Duration {
        self.disk.get().map_or(Duration::ZERO, DiskHandle::oldest_call_age)
    }

    /// The disk, once the data directory is open.
    pub(crate) fn opened_disk(&self) -> Option<&DiskHandle> {
        self.disk.get()
    }

    pub(crate) fn set_disk(&self, disk: DiskHandle) {
        self.disk.get_or_init(|| disk);
    }

    /// Adds `delay_ms` to every disk operation.
    #[cfg(feature = "faults")]
    pub(crate) fn slow_disk(&self, delay_ms: u64) {
        self.disk.wait().slow_down(delay_ms);
    }

    pub(crate) fn set_actors(&self, actors: ActorRegistry) {
        self.actors.get_or_init(|| actors);
    }

    /// `None` until the actors have started.
    pub(crate) fn actors(&self) -> Option<&ActorRegistry> {
        self.actors.get()
    }

    pub(crate) fn me(&self) -> NodeId {
        self.me
    }

    pub(crate) fn peers(&self) -> &NetworkFacts {
        &self.peers
    }

    pub(crate) fn renewals(&self) -> &Renewals {
        &self.renewals
    }

    /// The other members that prove to be alive after this call began.
    pub(crate) async fn probe_members(&self) -> BTreeSet<NodeId> {
        self.probes.run(self.me, &self.peers, &self.clock).await
    }

    /// Why this process serves nothing, if it is a duplicate of a running node.
    pub(crate) fn fenced(&self) -> Option<String> {
        self.peers.network()?.fenced()
    }

    /// Whether a message is for another node or for a client's connection.
    fn goes_out(&self, Envelope { to, .. }: &Envelope) -> bool {
        to.node != self.me
            || (to.role == Role::Session && (self.gateway.is_none() || thread_of_session(to.slot).is_none()))
    }

    /// Passes messages to the gateway, the local actors and the network. `has_remote` tells whether other
    /// batches of the same drain go to the network.
    fn route(&self, mut batch: Vec<Envelope>, has_remote: bool) {
        self.sampler.on_routed(self.me, &batch);
        self.deliver_to_gateway(&mut batch);
        let elsewhere = take_messages(&mut batch, |envelope| self.goes_out(envelope));
        self.deliver_here(batch, has_remote || !elsewhere.is_empty());
        if !elsewhere.is_empty() {
            self.peers.send(elsewhere);
        }
    }

    /// Delivers local messages, in one batch per actor, and refuses those without a recipient.
    ///
    /// If `has_remote`, remote messages are being sent too. A replica then defers its batch until they have
    /// left, so that all nodes work in parallel.
    fn deliver_here(&self, mut batch: Vec<Envelope>, has_remote: bool) {
        let actors = self.actors.wait();
        let way = |envelope: &Envelope| actors.find(envelope.to.role, envelope.to.slot);
        while let Some(first) = batch.first() {
            let handle = way(first);
            let is_other =
                |envelope: &Envelope| way(envelope).map(ptr::from_ref) != handle.map(ptr::from_ref);
            let others = take_messages(&mut batch, is_other);
            match handle {
                Some(handle) if has_remote && handle.role() == Role::Replica => handle.deliver_later(batch),
                Some(handle) if handle.role() == Role::Coordinator => actors.coordinators.deliver(batch),
                Some(handle) => handle.deliver(batch),
                None => self.refuse(batch),
            }
            batch = others;
        }
    }

    /// The dead members, sorted by name.
    pub(crate) fn dead_members(&self) -> Vec<DeadMember> {
        let observer = Observer {
            me: self.me,
            now: Instant::now(),
            wall_ms: self.clock.now().wall_ms,
            replace_after: self.replace_after,
        };
        observer.dead_members(&self.peers.facts())
    }

    /// Removes the messages for the node's monitoring from a peer's batch, and records them.
    fn deliver_to_monitoring(&self, batch: &mut Vec<Envelope>) {
        let is_taken = |envelope: &mut Envelope| match envelope.body {
            Body::Synced(SyncReply::UsageReport(_) | SyncReply::UsageSummary(_)) => true,
            _ => probes::is_reply(envelope),
        };
        for envelope in batch.extract_if(.., is_taken) {
            match envelope.body {
                Body::Synced(notice) => self.usage.on_notice(self.clock.tick(), envelope.from.node, notice),
                _ => self.probes.on_reply(&envelope),
            }
        }
    }

    /// Moves the replies to the gateway from `batch` into its mailboxes, with one wake-up per thread.
    fn deliver_to_gateway(&self, batch: &mut Vec<Envelope>) {
        let Some(gateway) = &self.gateway else { return };
        let thread_of = |Envelope { to, .. }: &Envelope| {
            thread_of_session(to.slot).filter(|_| to.role == Role::Session && to.node == self.me)
        };
        while let Some(thread) = batch.iter().find_map(thread_of) {
            let replies = take_messages(batch, |envelope| thread_of(envelope) == Some(thread));
            if let Some(mailbox) = gateway.get(thread) {
                mailbox.push(replies);
            }
        }
    }

    /// Moves the requests of other members' gateways from `batch` to this node's, or refuses them.
    fn offer_to_gateway(&self, batch: &mut Vec<Envelope>) {
        let is_request = |envelope: &Envelope| matches!(envelope.body, Body::Gateway(_));
        if batch.iter().any(is_request) {
            let requests = batch.extract_if(.., |envelope| is_request(envelope));
            let refused = requests.filter_map(|request| match &self.gateway {
                Some(gateway) => gateway.offer(request),
                None => Some(request),
            });
            self.refuse(refused.collect());
        }
    }

    /// Answers requests that no actor of this node will serve.
    fn refuse(&self, batch: Vec<Envelope>) {
        let requests = batch.iter().filter(|envelope| envelope.body.is_request());
        let refused: Vec<Envelope> = requests.map(|request| request.refusal(Refusal::NotServing)).collect();
        if !refused.is_empty() {
            self.send(refused);
        }
    }
}

/// Whether a message is a client's write, or one that another coordinator has forwarded.
fn starts_a_write(body: &Body) -> bool {
    match body {
        Body::Client(ClientRequest::Put(_)) | Body::ForwardPut(_) | Body::ForwardUpdate(_) => true,
        Body::Replicate(ReplicaRequest::MintRemote { .. }) => true,
        Body::Client(ClientRequest::Execute(execute))
        | Body::ForwardExecute(execute)
        | Body::Detour(execute) => !execute.request.is_read(),
        _ => false,
    }
}

impl EffectSink for Switchboard {
    fn send(&self, batch: Vec<Envelope>) {
        self.route(batch, false);
    }

    fn send_batches(&self, mut batches: Vec<Vec<Envelope>>) {
        let goes_out = |batch: &Vec<Envelope>| batch.first().is_some_and(|first| self.goes_out(first));
        let has_remote = batches.iter().any(goes_out);
        for local in batches.extract_if(.., |batch| !goes_out(batch)) {
            self.route(local, has_remote);
        }
        batches.into_iter().for_each(|batch| self.route(batch, true));
    }

    fn disk(&self, role: Role, slot: u32, generation: u32, batch: Vec<DiskRequest>) {
        let client = match role {
            Role::Replica => DiskClient::Shard(slot),
            Role::Compactor => DiskClient::Compactor,
            Role::Membership | Role::Coordinator | Role::Hints | Role::Syncer | Role::Session => {
                DiskClient::Control
            }
        };
        self.disk.wait().submit(client, generation, batch);
    }

    fn fetch_inline(&self, request: &DiskRequest) -> Option<Feedback> {
        self.disk.get()?.fetch_inline(request)
    }

    fn publish(&self, fact: Fact) {
        if let Fact::ClocksCompared(clocks) = &fact {
            self.clock.correct(clocks.correction);
        }
        self.authorizer.on_fact(&fact);
        if let Fact::RingAdopted(record) = &fact {
            self.sampler.set_record(Arc::clone(record));
            self.actors.wait().coordinators.set_record(Arc::clone(record));
        }
        if let (Some(gateway), Fact::RingAdopted(record)) = (&self.gateway, &fact) {
            gateway.set_record(Arc::clone(record));
            let own_entry = record.entry(&self.me());
            gateway.set_leaving(own_entry.is_some_and(|entry| entry.state == MemberState::Leaving));
        }
        self.meter.on_fact(&fact);
        self.peers.on_fact(&fact);
        if let (Some(gateway), Fact::DirectoryChecked(DirectoryTrust::Removed)) = (&self.gateway, &fact) {
            gateway.set_removed();
        }
        for handle in self.actors.wait().all() {
            handle.publish_fact(fact.clone());
        }
    }

    fn count(&self, count: Count) {
        let Count::Timeline(timeline) = count else { return self.meter.count(count) };
        let keyspace = timeline.keyspace;
        let keyspace_name = || self.meter.keyspace_name(keyspace?);
        self.timelines.record(*timeline, self.clock.tick(), self.disk.wait(), keyspace_name);
    }

    fn now(&self) -> Now {
        self.clock.now()
    }

    fn system_now(&self) -> Now {
        self.clock.system_now()
    }
}

impl FeedbackSink for Switchboard {
    fn feed(&self, client: DiskClient, generation: u32, batch: Vec<Feedback>) {
        let actors = self.actors.wait();
        let handle = match client {
            DiskClient::Shard(shard) => {
                usize::try_from(shard).ok().and_then(|shard| actors.replicas.get(shard))
            }
            DiskClient::Control => Some(&actors.membership),
            DiskClient::Compactor => Some(&actors.compactor),
        };
        if let Some(handle) = handle {
            handle.feed(generation, batch);
        }
    }
}

impl InboundSink for Switchboard {
    fn authorize(&self, sender: &Identity, envelope: &Envelope) -> Result<(), Denial> {
        self.authorizer.authorize(sender, envelope)
    }

    fn authorizes_all(&self, sender: &Identity, batch: &[Envelope]) -> bool {
        self.authorizer.authorizes_all(sender, batch)
    }

    fn is_revoked(&self, identity: &Identity) -> bool {
        self.authorizer.is_revoked(identity)
    }

    fn is_member(&self, node: &NodeId) -> bool {
        self.authorizer.is_member(node)
    }

    fn is_remote(&self, node: &NodeId) -> bool {
        self.authorizer.are_remote([&self.me, node])
    }

    fn backlog_arriving(&self, is_arriving: bool) {
        self.publish(Fact::BacklogArriving(is_arriving));
    }

    fn denied(&self, reason: &'static str) {
        authorizer::count_denial(reason);
    }

    fn deliver(&self, from: InboundOrigin, mut batch: Vec<Envelope>) {
        if self.fenced().is_some() {
            // A duplicate may hold a stale copy of the original's data. It only identifies itself, so that
            // `join` can name it.
            let is_refused = |envelope: &mut Envelope| {
                envelope.body.is_request() && envelope.body != Body::Admin(AdminRequest::DescribeNode)
            };
            self.refuse(batch.extract_if(.., is_refused).collect());
        }
        // The gateway finds its own stale input.
        let is_gateway = matches!(from, InboundOrigin::Session(slot) if thread_of_session(slot).is_some());
        if !is_gateway && self.stalls.has_ended_within_ms(REFUSAL_AFTER_STALL_MS) {
            self.refuse(batch.extract_if(.., |envelope| starts_a_write(&envelope.body)).collect());
        }
        if matches!(from, InboundOrigin::Node(_)) {
            self.offer_to_gateway(&mut batch);
            self.deliver_to_monitoring(&mut batch);
        }
        for envelope in &mut batch {
            self.answer_from_meter(envelope);
            self.answer_about_certificate(envelope);
        }
        // Use `send`, because the network's own refusals may be addressed to a client session.
        self.send(batch);
    }

    fn peer_up(&self, node: NodeId, rtt: Duration) {
        self.certificates.on_handshake();
        tracing::info!(
            peer = self.peers.facts().name_of(&node),
            rtt_ms = rtt.as_secs_f64() * 1e3,
            "connected to a peer"
        );
    }

    fn peer_down(&self, node: NodeId) {
        tracing::info!(peer = self.peers.facts().name_of(&node), "lost the connection to a peer");
    }

    fn peer_authenticated(&self, identity: &Identity, address: SocketAddr, hello: &Hello) {
        self.peers.meet(identity, address, hello.cluster.is_some());
    }

    fn peer_discovered(&self, node: NodeId, address: SocketAddr, version: Version, _hello: &Hello) {
        self.publish(Fact::PeerProtocol { node, version });
        self.publish(Fact::PeerSeen { node, address });
    }

    fn session_opened(&self, session: u32, identity: &Identity) {
        self.certificates.on_handshake();
        tracing::debug!(session, kind = identity.kind.name(), name = identity.name, "session opened");
    }

    fn client_certificates(&self) -> Option<&ClientCertificates> {
        Some(&self.certificates.tls.clients)
    }

    fn sampler(&self) -> Option<Arc<RequestSampler>> {
        Some(Arc::clone(&self.sampler))
    }

    fn session_closed(&self, session: u32) {
        tracing::debug!(session, "session closed");
    }

    fn rejected(&self, reason: &'static str) {
        metrics::counter!("anser_wire_rejected_total", "reason" => reason).increment(1);
        // The membership actor never hears of a node that the network has refused.
        if reason == Rejection::OtherProtocol.words() {
            self.peers.on_fact(&Fact::EntryHeld);
        }
    }
}
