//! Measures this node's usage, and runs the rounds of [`crate::runtime::usage`].
//!
//! Invariant: it only reads the counters that the metrics have, so a request costs nothing more. No message
//! is sent until every member can decode it.

use crate::config::NodeConfig;
use crate::disk::Space;
use crate::http;
use crate::runtime::facts::Facts;
use crate::runtime::switchboard::Switchboard;
use crate::runtime::usage::{ROUND_MS, activity};
use anser_model::{KeyspaceId, NodeId};
use anser_proto::quorum::sync::SyncReply;
use anser_proto::usage::{Activity, KeyspaceUsage, MemberUsage, UsageReport};
use anser_proto::{Address, Body, Capability, Envelope, OpId, Role};
use metrics_exporter_prometheus::PrometheusHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The time for a report or a summary to arrive. A later one counts in the next round.
const TRANSIT: Duration = Duration::from_secs(1);

/// Runs until the task is aborted.
pub(crate) async fn watch(config: NodeConfig, page: PrometheusHandle, switchboard: Arc<Switchboard>) {
    let clock = switchboard.clock();
    let usage = switchboard.usage();
    let mut sampler = UsageSampler::new(config, page);
    loop {
        // Rounds begin together on all members, which keeps the figures recent. The sums do not depend on it.
        sleep(Duration::from_millis(ROUND_MS - clock.now().wall_ms % ROUND_MS)).await;
        let facts = switchboard.peers().facts();
        let report = sampler.sample(&switchboard, &facts);
        let candidates = collector_candidates(switchboard.me(), &facts);
        send(&switchboard, usage.report(clock.tick(), report, candidates.into_iter()));
        sleep(TRANSIT).await;
        send(&switchboard, usage.summarize(clock.tick()));
        sleep(TRANSIT).await;
        usage.end_round(clock.tick());
    }
}

/// Whether the members exchange their usage. Before that, a member may run the previous release, or return to
/// it.
pub(crate) fn is_exchanged(facts: &Facts) -> bool {
    facts.cluster_version.is_some_and(|version| version.supports(Capability::UsageReports))
}

/// The members to which this node can report, in the roster's order.
fn collector_candidates(me: NodeId, facts: &Facts) -> Vec<NodeId> {
    match &facts.record {
        Some(record) if is_exchanged(facts) => {
            let members = record.roster.iter().map(|entry| entry.member.node);
            members.filter(|node| *node == me || facts.is_reachable(node)).collect()
        }
        _ => vec![me],
    }
}

fn send(switchboard: &Switchboard, notices: Vec<(NodeId, SyncReply)>) {
    let me = switchboard.me();
    let now = switchboard.clock().tick();
    let ring_version =
        switchboard.peers().facts().record.map(|record| record.ring_version).unwrap_or_default();
    let syncer_of = |node| Address { node, role: Role::Syncer, slot: 0 };
    let mut batch = Vec::new();
    for (node, notice) in notices {
        if node == me {
            switchboard.usage().on_notice(now, me, notice);
            continue;
        }
        batch.push(Envelope {
            from: syncer_of(me),
            to: syncer_of(node),
            op: OpId { generation: 0, seq: 0 },
            ring_version,
            deadline: now.plus_ms(ROUND_MS),
            body: Body::Synced(notice),
        });
    }
    switchboard.peers().send(batch);
}

/// The node's counts since its start.
#[derive(Default)]
struct UsageCounters {
    requests: u64,
    activity: Activity,
    by_keyspace: BTreeMap<KeyspaceId, u64>,
    cpu_seconds: Option<f64>,
}

/// Turns the growth of the counters into rates.
struct UsageSampler {
    config: NodeConfig,
    page: PrometheusHandle,
    cores: u32,
    previous: UsageCounters,
    sampled_at: Instant,
}

impl UsageSampler {
    fn new(config: NodeConfig, page: PrometheusHandle) -> UsageSampler {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        UsageSampler {
            config,
            page,
            cores: u32::try_from(cores).unwrap_or(u32::MAX),
            previous: UsageCounters::default(),
            sampled_at: Instant::now(),
        }
    }

    fn sample(&mut self, switchboard: &Switchboard, facts: &Facts) -> UsageReport {
        let meter = switchboard.meter();
        let sizes = facts.record.as_ref().map(|record| meter.keyspace_bytes(record)).unwrap_or_default();
        let process = anser_gateway::platform::usage();
        let (requests, errors) = meter.requests_and_errors();
        // An idle node does not render its metrics.
        let is_idle = requests == self.previous.requests;
        let latency =
            if is_idle { self.previous.activity.latency } else { http::latency(&self.page.render()) };
        let current = UsageCounters {
            requests,
            activity: Activity { latency, errors },
            by_keyspace: sizes
                .iter()
                .map(|(keyspace, _)| (keyspace.id, meter.requests_to(keyspace.id)))
                .collect(),
            cpu_seconds: process.as_ref().map(|process| process.user_seconds + process.system_seconds),
        };
        // The first round may begin at once, and its rates would be those of a moment.
        let seconds = self.sampled_at.elapsed().max(TRANSIT).as_secs_f64();
        let growth = UsageGrowth { previous: &self.previous, current: &current, seconds };
        let activity = growth.activity();
        let keyspaces = sizes.iter().map(|(keyspace, bytes)| KeyspaceUsage {
            keyspace: keyspace.id,
            bytes: *bytes,
            requests: growth.requests_to(keyspace.id),
        });
        let keyspaces = keyspaces.filter(|one| one.bytes > 0 || one.requests > 0).collect();
        let space = Space::of(&self.config.data_dir).ok();
        let member = MemberUsage {
            release: release(),
            requests: activity::total(&activity::of_all_operations(&activity)),
            errors: activity.errors,
            cpu_millicores: growth.cpu_millicores(),
            cores: self.cores,
            resident_bytes: process.map(|process| process.resident_kib << 10),
            memory_target_bytes: self.config.memory_bytes,
            stored_bytes: sizes.iter().map(|(_, bytes)| bytes).sum(),
            disk_free_bytes: space.map_or(0, |space| space.free_bytes),
            disk_size_bytes: space.map_or(0, |space| space.used_bytes.saturating_add(space.free_bytes)),
        };
        self.previous = current;
        self.sampled_at = Instant::now();
        UsageReport { activity, member, keyspaces, is_watched: false }
    }
}

/// The counters at both ends of an interval.
struct UsageGrowth<'a> {
    previous: &'a UsageCounters,
    current: &'a UsageCounters,
    seconds: f64,
}

impl UsageGrowth<'_> {
    fn per_hour(&self, previous: u64, current: u64) -> u64 {
        (current.saturating_sub(previous) as f64 * activity::SECONDS_PER_HOUR / self.seconds).round() as u64
    }

    fn activity(&self) -> Activity {
        let previous = &self.previous.activity;
        let mut rates = self.current.activity.clone();
        for (rate, previous) in rates.latency.iter_mut().flatten().zip(previous.latency.iter().flatten()) {
            *rate = self.per_hour(*previous, *rate);
        }
        rates.errors = self.per_hour(previous.errors, rates.errors);
        rates
    }

    fn requests_to(&self, keyspace: KeyspaceId) -> u64 {
        let count = |counters: &UsageCounters| counters.by_keyspace.get(&keyspace).copied().unwrap_or(0);
        self.per_hour(count(self.previous), count(self.current))
    }

    fn cpu_millicores(&self) -> Option<u32> {
        Some(((self.current.cpu_seconds? - self.previous.cpu_seconds?) * 1e3 / self.seconds) as u32)
    }
}

fn release() -> [u16; 3] {
    [env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR"), env!("CARGO_PKG_VERSION_PATCH")]
        .map(|number| number.parse().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::{
        ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName,
    };
    use anser_model::{ClusterId, DirectoryId, Member};
    use anser_proto::Version;

    #[test]
    fn nothing_is_sent_while_a_member_may_run_the_previous_release() {
        let node = |number: u8| NodeId([number; 16]);
        let entry = |number| RosterEntry {
            member: Member { node: node(number), folder: DirectoryId([number; 16]) },
            name: NodeName::new(format!("n{number}")).unwrap(),
            dc: DcName::new("dc1").unwrap(),
            zone: ZoneName::new("a").unwrap(),
            weight: Weight::default(),
            state: MemberState::Serving,
        };
        let spec = ClusterSpec {
            cluster: ClusterId([7; 16]),
            cluster_name: "test".into(),
            roster: (1..=3).map(entry).collect(),
            partitions: 4,
            seed: 1,
            mac_key: [0; 32],
        };
        let alive = anser_machine::PeerView {
            address: ([127, 0, 0, 1], 7400).into(),
            state: anser_proto::quorum::gossip::PeerState::Alive,
            incarnation: 1,
        };
        let mut facts = Facts {
            record: Some(Arc::new(Record::genesis(spec).unwrap())),
            peers: Arc::new([(node(2), alive)].into()),
            ..Facts::default()
        };
        for version in [None, Some(Version::SIX)] {
            facts.cluster_version = version;
            assert_eq!(collector_candidates(node(3), &facts), [node(3)]);
        }
        facts.cluster_version = Some(Version::SEVEN);
        assert_eq!(collector_candidates(node(3), &facts), [node(2), node(3)]);
    }
}
