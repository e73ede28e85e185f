//! Turns the machines' counts and facts into Prometheus series. Metric handles are looked up once, not per
//! request.

use super::channels::ChannelMeter;
use super::collections::CollectionMeter;
use super::gc_pause::GcPauseAge;
use super::keyspace_sizes::KeyspaceSizeMeter;
use super::members;
use super::pins::PinLog;
use super::rebalancing::{Rebalancing, RebalancingProgress};
use super::refusals::RefusalLog;
use super::registers::RegisterMeter;
use super::replication_lag::ReplicationLag;
use super::requests::{AnsweredRequest, RequestMeter};
use super::risks::{self, RiskMeter};
use super::updates::UpdateMeter;
use super::wan::{self, WanTraffic};
use anser_machine::{Count, Fact, Op, OutcomeKind, Peers, TicketEnd};
use anser_model::ring::{Keyspace, Move, Record};
use anser_model::{KeyspaceId, NodeId};
use anser_proto::client::{Failure, Outcome, WanLinkReport};
use anser_proto::keyspace_limit::KeyspaceSize;
use anser_quic::{ByteCounts, Rejection};
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// The metrics that a node's machines report.
pub struct NodeMeter {
    requests: RequestMeter,
    request_seconds: [Histogram; Op::ALL.len()],
    shortfalls: [Counter; Op::ALL.len()],
    siblings: Histogram,
    extra_requests: [Counter; 2],
    read_repairs: Counter,
    relay_bypasses: Counter,
    relay_refusals: Counter,
    feed_resyncs: Counter,
    tickets: [Counter; TicketEnd::ALL.len()],
    registers: RegisterMeter,
    updates: UpdateMeter,
    channels: ChannelMeter,
    collections: CollectionMeter,
    pins: PinLog,
    refusals: RefusalLog,
    retries_known: Counter,
    body_clashes: Counter,
    value_reads_avoided: Counter,
    bloom: [Counter; 2],
    cache: [Counter; 2],
    compactions: Counter,
    compaction_bytes: Counter,
    sync_rounds: Counter,
    sync_keys: Counter,
    sync_bytes: Counter,
    hints_delivered: Counter,
    shards: OnceLock<Shards>,
    pub(crate) keyspace_sizes: KeyspaceSizeMeter,
    cluster: Mutex<ClusterState>,
    wan_traffic: Mutex<WanTraffic>,
    risks: Mutex<RiskMeter>,
    me: NodeId,
}

/// Gauges with one series per shard.
struct Shards {
    memtable_bytes: Vec<Gauge>,
    tree_bytes: Vec<Gauge>,
    index_bytes: Vec<Gauge>,
    tombstones: Vec<Gauge>,
    oldest_tombstones: Vec<Gauge>,
    tables: Vec<Gauge>,
    table_bytes: Vec<Gauge>,
    stubs: Vec<Gauge>,
    expired_bytes: Vec<Gauge>,
}

/// The latest cluster state, from which the per-member series are computed.
#[derive(Clone, Default)]
struct ClusterState {
    lags: BTreeMap<NodeId, ReplicationLag>,
    hints_pending: BTreeMap<NodeId, u64>,
    record: Option<Arc<Record>>,
    peers: Arc<Peers>,
    /// The time of the last anti-entropy comparison with each partner; initially, the time it became one.
    compared: BTreeMap<NodeId, Instant>,
    rebalancing: Rebalancing,
    gc_pause: GcPauseAge,
}

/// The state of hinted handoff and anti-entropy between this node and one peer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerRepair {
    pub(crate) hints: u64,
    pub(crate) lag_seconds: f64,
    pub(crate) since_comparison: Option<Duration>,
}

impl NodeMeter {
    /// Registers the metrics of node `me`.
    pub fn new(me: NodeId) -> NodeMeter {
        let by_op = |name: &'static str| Op::ALL.map(|op| counter!(name, "op" => op.name()));
        let meter = NodeMeter {
            requests: RequestMeter::default(),
            request_seconds: Op::ALL.map(|op| histogram!("anser_request_seconds", "op" => op.name())),
            shortfalls: by_op("anser_quorum_shortfalls_total"),
            siblings: histogram!("anser_siblings"),
            extra_requests: ["pace", "hedge"]
                .map(|reason| counter!("anser_extra_requests_total", "reason" => reason)),
            relay_refusals: counter!("anser_relay_refusals_total"),
            feed_resyncs: counter!("anser_feed_resyncs_total"),
            tickets: TicketEnd::ALL.map(|end| counter!("anser_watch_tickets_total", "end" => end.name())),
            relay_bypasses: counter!("anser_relay_bypasses_total"),
            read_repairs: counter!("anser_read_repairs_total"),
            registers: RegisterMeter::new(),
            updates: UpdateMeter::new(),
            channels: ChannelMeter::new(),
            collections: CollectionMeter::new(),
            pins: PinLog::default(),
            refusals: RefusalLog::default(),
            retries_known: counter!("anser_retries_known_total"),
            body_clashes: counter!("anser_body_clashes_total"),
            value_reads_avoided: counter!("anser_value_reads_avoided_total"),
            bloom: ["maybe", "ruled_out"].map(|result| counter!("anser_bloom_total", "result" => result)),
            cache: ["miss", "hit"].map(|result| counter!("anser_cache_total", "result" => result)),
            compactions: counter!("anser_compactions_total"),
            compaction_bytes: counter!("anser_compaction_bytes_total"),
            sync_rounds: counter!("anser_sync_rounds_total"),
            sync_keys: counter!("anser_sync_keys_repaired_total"),
            sync_bytes: counter!("anser_sync_bytes_total"),
            hints_delivered: counter!("anser_hints_delivered_total"),
            shards: OnceLock::new(),
            keyspace_sizes: KeyspaceSizeMeter::default(),
            cluster: Mutex::default(),
            wan_traffic: Mutex::default(),
            risks: Mutex::new(RiskMeter::new()),
            me,
        };
        gauge!("anser_ring_step").set(0.0);
        GcPauseAge::default().record(Instant::now());
        for name in [
            "anser_user_bytes_total",
            "anser_volume_rewrite_bytes_total",
            "anser_parity_restores_total",
            "anser_damaged_volumes_total",
            "anser_scrub_bytes_total",
            "anser_log_bytes_total",
            "anser_flushes_total",
            "anser_flush_bytes_total",
        ] {
            counter!(name).absolute(0);
        }
        for reason in Rejection::ALL.map(Rejection::words).into_iter().chain(["handshake failed"]) {
            counter!("anser_wire_rejected_total", "reason" => reason).absolute(0);
        }
        for outcome in ["done", "given_up"] {
            counter!("anser_ring_moves_total", "outcome" => outcome).absolute(0);
        }
        for state in ["serving", "joining", "starting"] {
            gauge!("anser_partitions", "state" => state).set(0.0);
        }
        meter
    }

    /// Registers the per-shard gauges.
    pub fn set_shards(&self, shards: u32) {
        let each = |name: &'static str| {
            (0..shards).map(|shard| gauge!(name, "shard" => shard.to_string())).collect()
        };
        self.shards.get_or_init(|| Shards {
            memtable_bytes: each("anser_memtable_bytes"),
            tree_bytes: each("anser_tree_bytes"),
            index_bytes: each("anser_index_bytes"),
            tombstones: each("anser_tombstones"),
            oldest_tombstones: each("anser_oldest_tombstone_timestamp_seconds"),
            tables: each("anser_sstables"),
            table_bytes: each("anser_table_bytes"),
            stubs: each("anser_stubs"),
            expired_bytes: each("anser_expired_bytes"),
        });
    }

    fn set_shard_gauge(&self, shard: u32, gauges: impl Fn(&Shards) -> &Vec<Gauge>, value: u64) {
        let gauge = self.shards.get().and_then(|shards| gauges(shards).get(usize::try_from(shard).ok()?));
        if let Some(gauge) = gauge {
            gauge.set(value as f64);
        }
    }

    /// Keeps request counters for exactly the keyspaces of the record.
    fn track_keyspaces(&self, record: &Record) {
        let ids: Vec<KeyspaceId> = record.keyspaces.iter().map(|keyspace| keyspace.id).collect();
        self.requests.track(&ids);
    }

    fn request(&self, request: AnsweredRequest, us: u64) {
        self.requests.count(request);
        if let Some(seconds) = self.request_seconds.get(request.op as usize) {
            seconds.record(us as f64 / 1e6);
        }
    }

    /// Records a count from a machine.
    pub fn count(&self, count: Count) {
        match count {
            Count::Request { op, keyspace, outcome, us, request_bytes, reply_bytes } => {
                self.request(AnsweredRequest { op, keyspace, outcome, request_bytes, reply_bytes }, us)
            }
            Count::QuorumShortfall(op) => {
                self.shortfalls.get(op as usize).into_iter().for_each(|counter| counter.increment(1))
            }
            Count::Siblings(versions) => self.siblings.record(f64::from(versions)),
            Count::ExtraRequest { hedge } => pick(&self.extra_requests, hedge).increment(1),
            Count::RelayBypassed => self.relay_bypasses.increment(1),
            Count::RelayRefused => self.relay_refusals.increment(1),
            Count::FeedResync => self.feed_resyncs.increment(1),
            Count::Ticket(end) => {
                self.tickets.get(end as usize).into_iter().for_each(|ended| ended.increment(1))
            }
            Count::ReadRepair => self.read_repairs.increment(1),
            Count::Register(count) => self.registers.count(count),
            Count::Update(count) => self.updates.count(count),
            Count::Channel(count) => self.channels.count(count),
            Count::LargeCollection(collection) => {
                self.collections.warn(&collection, || self.keyspace_name(collection.keyspace))
            }
            // The switchboard passes it to the `TimelineMeter`.
            Count::Timeline(_) => {}
            Count::PinEnded { shard, cause } => self.pins.on_ended(shard, cause),
            Count::MemberRefused(refusal) => self.refusals.warn(&refusal),
            Count::RetryKnown => self.retries_known.increment(1),
            Count::ValueReadAvoided => self.value_reads_avoided.increment(1),
            Count::BodyClash => self.body_clashes.increment(1),
            Count::Bloom { ruled_out } => pick(&self.bloom, ruled_out).increment(1),
            Count::Cache { hit } => pick(&self.cache, hit).increment(1),
            Count::MemtableBytes { shard, bytes } => {
                self.set_shard_gauge(shard, |shards| &shards.memtable_bytes, bytes);
            }
            Count::TreeBytes { shard, bytes } => {
                self.set_shard_gauge(shard, |shards| &shards.tree_bytes, bytes)
            }
            Count::Tombstones { shard, keys } => {
                self.set_shard_gauge(shard, |shards| &shards.tombstones, keys)
            }
            Count::IndexBytes { shard, bytes } => {
                self.set_shard_gauge(shard, |shards| &shards.index_bytes, bytes)
            }
            Count::ReplicasCompared { with } => {
                self.sync_rounds.increment(1);
                self.cluster().compared.entry(with).and_modify(|at| *at = Instant::now());
            }
            Count::ReplicaRepaired { keys, bytes } => {
                self.sync_keys.increment(keys);
                self.sync_bytes.increment(bytes);
            }
            Count::HintsPending { target, copies } => {
                self.cluster().hints_pending.insert(target, copies);
            }
            Count::ReplicationLag { peer, ms } => self.report_lag(peer, ms),
            Count::HintsDelivered { keys } => self.hints_delivered.increment(keys),
            Count::Compacted { bytes } => {
                self.compactions.increment(1);
                self.compaction_bytes.increment(bytes);
            }
            Count::Tables { shard, tables } => self.set_shard_gauge(shard, |shards| &shards.tables, tables),
            Count::TableBytes { shard, bytes } => {
                self.set_shard_gauge(shard, |shards| &shards.table_bytes, bytes)
            }
            Count::KeyspaceBytes { shard, bytes } => self.keyspace_sizes.set(shard, bytes),
            Count::Expired { shard, stubs, bytes } => {
                self.set_shard_gauge(shard, |shards| &shards.stubs, stubs);
                self.set_shard_gauge(shard, |shards| &shards.expired_bytes, bytes);
            }
        }
    }

    pub(crate) fn keyspace_name(&self, keyspace: KeyspaceId) -> Option<String> {
        Some(self.cluster().record.as_ref()?.keyspace_by_id(keyspace)?.name.to_string())
    }

    fn report_lag(&self, peer: NodeId, ms: u64) {
        let ClusterState { record, lags, compared, .. } = &mut *self.cluster();
        let entry = record.as_ref().and_then(|record| record.entry(&peer));
        if let Some(entry) = entry
            && compared.contains_key(&peer)
        {
            lags.entry(peer).or_default().report(entry.name.as_str(), ms);
        }
    }

    /// Records the series labelled with a keyspace, member or data centre, inside a [`super::snapshot`].
    /// `address` is this node's advertised address.
    pub fn record_ring_series(&self, address: SocketAddr) {
        // A copy, so that actors do not wait for the scrape.
        let cluster = self.cluster().clone();
        self.requests.of_keyspace(None).record("unknown");
        let Some(record) = &cluster.record else { return };
        for (keyspace, bytes) in self.keyspace_bytes(record) {
            self.requests.of_keyspace(Some(keyspace.id)).record(keyspace.name.as_str());
            self.keyspace_sizes.record(keyspace, bytes);
        }
        for entry in record.roster.iter().filter(|entry| entry.member.node != self.me) {
            let pending = cluster.hints_pending.get(&entry.member.node).copied().unwrap_or(0);
            gauge!("anser_hints_pending", "target" => entry.name.to_string()).set(pending as f64);
            let lag = cluster.lags.get(&entry.member.node).map_or(0.0, ReplicationLag::seconds);
            gauge!("anser_replication_lag_seconds", "peer" => entry.name.to_string()).set(lag);
        }
        members::record_counts(self.me, record, &cluster.peers);
        members::record_addresses(self.me, address, record, &cluster.peers);
        self.record_wan_links(record);
    }

    /// The state of repair with each member.
    pub(crate) fn peer_repairs(&self) -> BTreeMap<NodeId, PeerRepair> {
        let cluster = self.cluster().clone();
        let repair = |node: NodeId| PeerRepair {
            hints: cluster.hints_pending.get(&node).copied().unwrap_or(0),
            lag_seconds: cluster.lags.get(&node).map_or(0.0, ReplicationLag::seconds),
            since_comparison: cluster.compared.get(&node).map(Instant::elapsed),
        };
        let roster = cluster.record.iter().flat_map(|record| &record.roster);
        roster.map(|entry| (entry.member.node, repair(entry.member.node))).collect()
    }

    /// `None` unless replicas are left to move.
    pub(crate) fn rebalancing(&self) -> Option<RebalancingProgress> {
        self.cluster().rebalancing.progress(Instant::now())
    }

    /// The number of requests to one keyspace.
    pub(crate) fn requests_to(&self, keyspace: KeyspaceId) -> u64 {
        self.requests.of_keyspace(Some(keyspace)).total()
    }

    /// The numbers of all requests, and of those that were refused or ended as unknown. They fall when a
    /// keyspace is dropped.
    pub(crate) fn requests_and_errors(&self) -> (u64, u64) {
        let counts = self.requests.of_all_keyspaces();
        (
            counts.total(),
            counts.with_outcome(OutcomeKind::Refused) + counts.with_outcome(OutcomeKind::Unknown),
        )
    }

    /// The reply to a client that asks for the keyspaces' sizes.
    pub(crate) fn describe_keyspace_sizes(&self) -> Outcome {
        let Some(record) = self.cluster().record.clone() else { return Outcome::Failed(Failure::NotReady) };
        let size = |(keyspace, bytes): (&Keyspace, u64)| KeyspaceSize {
            name: keyspace.name.clone(),
            bytes,
            reached: self.keyspace_sizes.reached(keyspace.id),
        };
        Outcome::KeyspaceSizes(self.keyspace_bytes(&record).into_iter().map(size).collect())
    }

    /// Each keyspace of the record, with its estimated size on this node.
    pub(crate) fn keyspace_bytes<'a>(&self, record: &'a Record) -> Vec<(&'a Keyspace, u64)> {
        let sums = self.keyspace_sizes.sums();
        record.keyspaces.iter().map(|one| (one, sums.get(&one.id).copied().unwrap_or(0))).collect()
    }

    /// Samples the network's byte counts per peer.
    pub fn sample_traffic(&self, peers: &BTreeMap<NodeId, ByteCounts>) {
        let Some(record) = self.cluster().record.clone() else { return };
        self.wan_traffic().sample(Instant::now(), &record, peers);
    }

    /// The lag and traffic towards each other data centre, sorted by name.
    pub fn wan_links(&self) -> Vec<WanLinkReport> {
        let ClusterState { record, peers, lags, .. } = self.cluster().clone();
        let Some(record) = record else { return Vec::new() };
        let mut dcs: BTreeSet<_> = record.roster.iter().map(|entry| &entry.dc).collect();
        dcs.retain(|dc| record.entry(&self.me).is_some_and(|own| own.dc != **dc));
        let behind_peer = |node: &NodeId| lags.get(node).map_or(0, ReplicationLag::ms);
        let traffic = self.wan_traffic();
        dcs.into_iter().map(|dc| traffic.report(dc, wan::lag_ms(&record, &peers, dc, behind_peer))).collect()
    }

    fn record_wan_links(&self, record: &Record) {
        let Some(own) = record.entry(&self.me) else { return };
        for link in self.wan_links() {
            let ends = [("local_dc", own.dc.to_string()), ("dc", link.dc.to_string())];
            gauge!("anser_wan_lag_seconds", &ends).set(link.lag_ms as f64 / 1e3);
            for (direction, bytes) in [("sent", link.sent_bytes), ("received", link.received_bytes)] {
                let labels = [ends.as_slice(), &[("direction", direction.to_owned())]].concat();
                counter!("anser_wan_bytes_total", &labels).absolute(bytes);
            }
        }
    }

    fn wan_traffic(&self) -> MutexGuard<'_, WanTraffic> {
        self.wan_traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster(&self) -> MutexGuard<'_, ClusterState> {
        self.cluster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Clears the view of the cluster. A removed node hears from no member, so its last view would keep
    /// alerts firing.
    pub(crate) fn forget_cluster(&self) {
        *self.cluster() = ClusterState::default();
        gauge!("anser_ring_moves").set(0.0);
        risks::clear_held_members();
    }

    /// Updates the gauges that grow with time.
    pub fn refresh(&self) {
        let cluster = self.cluster();
        let current = cluster.compared.iter().filter(|(node, _)| cluster.peers.contains_key(node));
        let oldest = current.map(|(_, at)| at.elapsed()).max().unwrap_or_default();
        gauge!("anser_sync_oldest_seconds").set(oldest.as_secs_f64());
        cluster.gc_pause.record(Instant::now());
    }

    /// Updates the ages of scrubs. `now_ms` is the node's Unix time.
    pub(crate) fn refresh_risks(&self, now_ms: u64) {
        self.risks().refresh(now_ms);
    }

    fn risks(&self) -> MutexGuard<'_, RiskMeter> {
        self.risks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the ring, peer and risk metrics from a fact.
    pub fn on_fact(&self, fact: &Fact) {
        self.risks().on_fact(fact);
        let mut cluster = self.cluster();
        match fact {
            Fact::RingAdopted(record) => {
                gauge!("anser_ring_step").set(record.ring_version.0 as f64);
                let moves_left = record.moves_left();
                gauge!("anser_ring_moves").set(moves_left as f64);
                cluster.rebalancing.observe(Instant::now(), moves_left);
                if let Some(before) = &cluster.record {
                    self.count_moves(before, record);
                }
                self.track_keyspaces(record);
                let partners = anser_syncer::partners(record, self.me);
                cluster.lags.retain(|node, _| partners.contains(node));
                let since = |node| (node, cluster.compared.get(&node).copied().unwrap_or_else(Instant::now));
                cluster.compared = partners.into_iter().map(since).collect();
                cluster.hints_pending.retain(|node, _| record.entry(node).is_some());
                cluster.record = Some(record.clone());
            }
            Fact::PeersChanged(peers) => cluster.peers = peers.clone(),
            Fact::RootsChanged { shard, dead_from_ms, .. } => {
                let seconds = dead_from_ms.unwrap_or_default() / 1000;
                self.set_shard_gauge(*shard, |shards| &shards.oldest_tombstones, seconds)
            }
            Fact::TombstoneGcPaused(pause) => cluster.gc_pause.observe(Instant::now(), pause.as_deref()),
            _ => {}
        }
    }

    /// Counts this node's replica moves that were completed or aborted between two ring records: incoming
    /// ones, and outgoing ones without a successor.
    fn count_moves(&self, before: &Record, record: &Record) {
        let is_own = |one: &&Move| one.joins.or(one.leaves).is_some_and(|member| member.node == self.me);
        for one in before.moves.iter().filter(is_own) {
            if record.move_in_flight(&one.profile, one.partition) == Some(one) {
                continue;
            }
            // A keyspace gets another profile when its replication starts or finishes changing.
            let moved = before.keyspaces.iter().find(|keyspace| keyspace.replicas == one.profile);
            let moved = moved.and_then(|keyspace| record.keyspace_by_id(keyspace.id));
            let renamed = if record.placement.has(&one.profile) { None } else { moved };
            let profile = renamed.map_or(&one.profile, |keyspace| &keyspace.replicas);
            let mut set = record.placement.replicas(profile, one.partition);
            let is_done = set.any(|member| member.node == self.me) == one.joins.is_some();
            let outcome = if is_done { "done" } else { "given_up" };
            counter!("anser_ring_moves_total", "outcome" => outcome).increment(1);
        }
    }
}

fn pick(pair: &[Counter; 2], second: bool) -> &Counter {
    let [no, yes] = pair;
    if second { yes } else { no }
}
