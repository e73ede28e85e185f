//! Runs rounds among many nodes, without a network.

use super::collector::DETAILED_MEMBERS_MAX;
use super::*;
use anser_model::KeyspaceId;
use anser_proto::usage::{KeyspaceUsage, LatencyBuckets};

/// The requests of each node.
const RATE: u64 = 100;

struct Nodes {
    all: BTreeMap<NodeId, ClusterUsage>,
    /// The nodes that gossip does not report as dead. Those missing from `all` are dead nevertheless.
    candidates: Vec<NodeId>,
    now: Tick,
}

fn node(number: u128) -> NodeId {
    NodeId(number.to_be_bytes())
}

impl Nodes {
    fn new(count: u128) -> Nodes {
        let candidates: Vec<NodeId> = (0..count).map(node).collect();
        let all = candidates.iter().map(|node| (*node, ClusterUsage::default())).collect();
        Nodes { all, candidates, now: Tick(0) }
    }

    /// Returns the messages that were sent.
    fn round(&mut self) -> Vec<SyncReply> {
        self.now = self.now.plus_ms(ROUND_MS);
        let mut report = UsageReport::default();
        report.activity.latency[0][0] = RATE;
        report.keyspaces.push(KeyspaceUsage { keyspace: KeyspaceId(1), bytes: 7, requests: RATE });
        let mut sent =
            self.send(|usage| usage.report(self.now, report.clone(), self.candidates.iter().copied()));
        sent.extend(self.send(|usage| usage.summarize(self.now)));
        self.all.values().for_each(|usage| usage.end_round(self.now));
        sent
    }

    fn send(&self, step: impl Fn(&ClusterUsage) -> Vec<(NodeId, SyncReply)>) -> Vec<SyncReply> {
        let mut sent = Vec::new();
        for (from, usage) in &self.all {
            for (to, notice) in step(usage) {
                if let Some(receiver) = self.all.get(&to) {
                    receiver.on_notice(self.now, *from, notice.clone());
                }
                sent.push(notice);
            }
        }
        sent
    }

    fn watch(&self, number: u128) -> UsageView {
        self.all[&node(number)].watch(self.now)
    }

    fn history(&self, number: u128) -> Vec<u64> {
        self.watch(number).history.points(self.now).map(|point| point.requests / RATE).collect()
    }
}

fn detailed(sent: &[SyncReply]) -> usize {
    sent.iter().filter(|notice| matches!(notice, SyncReply::UsageSummary(it) if it.details.is_some())).count()
}

#[test]
fn cost_is_linear_even_if_every_console_is_open() {
    let mut nodes = Nodes::new(1000);
    let sent = nodes.round();
    assert_eq!(sent.len(), 2 * COLLECTORS * 1000);
    assert_eq!(detailed(&sent), 0);

    assert_eq!(nodes.history(999), [1000]);
    assert_eq!(detailed(&nodes.round()), COLLECTORS);
    let details = nodes.watch(999).summary.unwrap().details.clone().unwrap();
    assert_eq!(details.members.len(), 1000);
    assert_eq!(
        details.keyspaces,
        [KeyspaceUsage { keyspace: KeyspaceId(1), bytes: 7000, requests: 1000 * RATE }]
    );

    (0..1000).for_each(|number| _ = nodes.watch(number));
    let sent = nodes.round();
    assert_eq!(sent.len(), 2 * COLLECTORS * 1000);
    assert_eq!(detailed(&sent), COLLECTORS * DETAILED_MEMBERS_MAX);
    nodes.now = nodes.now.plus_ms(WATCHED_MS);
    assert_eq!(detailed(&nodes.round()), 0);
}

#[test]
fn death_of_a_collector_leaves_no_gap_and_keeps_its_past_requests() {
    let mut nodes = Nodes::new(5);
    nodes.round();
    nodes.all.remove(&node(0));
    nodes.round();
    nodes.round();
    nodes.candidates.remove(0);
    nodes.round();
    assert_eq!(nodes.history(4), [5, 5, 4, 4]);
    assert_eq!(nodes.watch(4).summary.unwrap().details.as_ref().unwrap().members.len(), 4);
}

#[test]
fn node_without_an_answer_shows_no_figures() {
    let mut nodes = Nodes::new(3);
    nodes.round();
    nodes.all.retain(|id, _| *id == node(2));
    nodes.round();
    nodes.round();
    let unasked = SyncReply::UsageSummary(Box::default());
    nodes.all[&node(2)].on_notice(nodes.now, node(7), unasked);
    assert_eq!(nodes.watch(2).summary, None);
    assert_eq!(nodes.history(2), [3, 3]);
}

#[test]
fn history_keeps_one_hour() {
    let mut nodes = Nodes::new(1);
    for _ in 0..1000 {
        nodes.round();
    }
    assert_eq!(nodes.watch(0).history.points(Tick(0)).count(), 720);
    nodes.now = nodes.now.plus_ms(1_800_001);
    assert_eq!(nodes.history(0).len(), 360);
}

#[test]
fn quantiles_interpolate_within_their_bucket() {
    let mut buckets = LatencyBuckets::default();
    assert_eq!(activity::quantile_us(&buckets, 0.5), None);
    // From 0.5 to 1 ms, and above 10 s.
    buckets[4] = 80;
    buckets[17] = 20;
    assert_eq!(activity::quantile_us(&buckets, 0.4), Some(750));
    assert_eq!(activity::quantile_us(&buckets, 0.99), Some(10_000_000));
}
