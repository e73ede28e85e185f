//! Replication lag and traffic towards each other data centre, derived from the figures per peer.
//!
//! Invariant: a data centre's byte counts never decrease, even when one of its members is removed.

use anser_machine::Peers;
use anser_model::NodeId;
use anser_model::ring::{DcName, Record};
use anser_proto::client::WanLinkReport;
use anser_proto::quorum::gossip::PeerState;
use anser_quic::ByteCounts;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// How often the byte counts are sampled.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Rates are averages over this many samples: ten seconds, which is one interval of anti-entropy.
const SAMPLES_MAX: usize = 11;

/// The sampled byte counts.
#[derive(Debug, Default)]
pub(super) struct WanTraffic {
    /// Each member's counts at the last sample.
    peers: BTreeMap<NodeId, ByteCounts>,
    /// Each data centre's latest totals, oldest first.
    samples: BTreeMap<DcName, VecDeque<(Instant, ByteCounts)>>,
}

impl WanTraffic {
    /// Adds the members' traffic since the last sample to their data centres.
    pub(super) fn sample(&mut self, now: Instant, record: &Record, peers: &BTreeMap<NodeId, ByteCounts>) {
        let before = std::mem::take(&mut self.peers);
        let mut totals = BTreeMap::new();
        for entry in &record.roster {
            let node = entry.member.node;
            let [old, new] = [&before, peers].map(|counts| counts.get(&node).copied().unwrap_or_default());
            let total = totals.entry(&entry.dc).or_insert_with(|| self.total(&entry.dc));
            total.sent += new.sent.saturating_sub(old.sent);
            total.received += new.received.saturating_sub(old.received);
            self.peers.insert(node, new);
        }
        self.samples.retain(|dc, _| totals.contains_key(dc));
        for (dc, total) in totals {
            let samples = self.samples.entry(dc.clone()).or_default();
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back((now, total));
        }
    }

    /// The report on one data centre.
    pub(super) fn report(&self, dc: &DcName, lag_ms: u64) -> WanLinkReport {
        let total = self.total(dc);
        let per_second = self.per_second(dc).unwrap_or_default();
        WanLinkReport {
            dc: dc.clone(),
            lag_ms,
            sent_bytes: total.sent,
            received_bytes: total.received,
            sent_bytes_per_second: per_second.sent,
            received_bytes_per_second: per_second.received,
        }
    }

    fn total(&self, dc: &DcName) -> ByteCounts {
        self.samples.get(dc).and_then(VecDeque::back).map(|(_, total)| *total).unwrap_or_default()
    }

    /// `None` until there are two samples.
    fn per_second(&self, dc: &DcName) -> Option<ByteCounts> {
        let samples = self.samples.get(dc)?;
        let (from, first) = samples.front()?;
        let (to, last) = samples.back()?;
        let ms = u64::try_from(to.duration_since(*from).as_millis()).ok()?;
        let rate = |bytes: u64| bytes.saturating_mul(1000).checked_div(ms);
        Some(ByteCounts {
            sent: rate(last.sent - first.sent)?,
            received: rate(last.received - first.received)?,
        })
    }
}

/// The lag behind a data centre: the highest lag behind any of its members.
///
/// Members that are down count only once they are at least half of the data centre. Until then the live ones
/// normally hold its writes, and one failed machine would look like a failed link.
pub(super) fn lag_ms(record: &Record, peers: &Peers, dc: &DcName, lag_ms: impl Fn(&NodeId) -> u64) -> u64 {
    let members = || record.roster.iter().filter(|entry| entry.dc == *dc).map(|entry| &entry.member.node);
    let is_down = |node: &NodeId| peers.get(node).is_none_or(|peer| peer.state == PeerState::Dead);
    let is_site_down = 2 * members().filter(|node| is_down(node)).count() >= members().count();
    members().filter(|node| is_site_down || !is_down(node)).map(lag_ms).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::PeerView;
    use anser_model::ring::{ClusterSpec, MemberState, NodeName, RosterEntry, Weight, ZoneName};
    use anser_model::{ClusterId, DirectoryId, Member};

    fn node(id: u8) -> NodeId {
        NodeId([id; 16])
    }

    fn dc(name: &str) -> DcName {
        DcName::new(name).unwrap()
    }

    /// Node 1 is in dc1, and the rest are in dc2.
    fn record(nodes: &[u8]) -> Record {
        let entry = |id: &u8| RosterEntry {
            member: Member { node: node(*id), folder: DirectoryId([*id; 16]) },
            name: NodeName::new(format!("n{id}")).unwrap(),
            dc: dc(if *id == 1 { "dc1" } else { "dc2" }),
            zone: ZoneName::new("z").unwrap(),
            weight: Weight::default(),
            state: MemberState::Serving,
        };
        let cluster = ClusterId([1; 16]);
        let cluster_name = "test".to_owned();
        let roster = nodes.iter().map(entry).collect();
        Record::genesis(ClusterSpec {
            cluster,
            cluster_name,
            roster,
            partitions: 16,
            seed: 1,
            mac_key: [1; 32],
        })
        .unwrap()
    }

    #[test]
    fn totals_outlive_a_removed_member_and_rates_are_recent() {
        let mut traffic = WanTraffic::default();
        let started = Instant::now();
        let mut sample = |seconds: u64, members: &[u8], sent: [u64; 2]| {
            let counts = sent.map(|sent| ByteCounts { sent, received: 2 * sent });
            let peers = [node(2), node(3)].into_iter().zip(counts).collect();
            traffic.sample(started + Duration::from_secs(seconds), &record(members), &peers);
            let report = traffic.report(&dc("dc2"), 0);
            assert_eq!(report.received_bytes, 2 * report.sent_bytes);
            assert_eq!(report.received_bytes_per_second / 2, report.sent_bytes_per_second);
            (report.sent_bytes, report.sent_bytes_per_second)
        };
        assert_eq!(sample(0, &[1, 2, 3], [10, 20]), (30, 0));
        assert_eq!(sample(1, &[1, 2, 3], [110, 220]), (330, 300));
        assert_eq!(sample(2, &[1, 2], [210, 999]), (430, 200));
        let idle: Vec<_> = (3..=12).map(|seconds| sample(seconds, &[1, 2], [210, 999])).collect();
        assert_eq!(idle[8..], [(430, 10), (430, 0)]);
        assert_eq!(sample(13, &[1], [210, 999]), (0, 0), "a removed data centre is forgotten");
    }

    #[test]
    fn members_that_are_down_count_once_they_are_half_of_their_data_centre() {
        let lag = |down: &[u8]| {
            let state = |id| if down.contains(&id) { PeerState::Dead } else { PeerState::Alive };
            let view =
                |id| PeerView { address: "127.0.0.1:1".parse().unwrap(), state: state(id), incarnation: 1 };
            let peers = (2..=4).map(|id| (node(id), view(id))).collect();
            lag_ms(&record(&[1, 2, 3, 4]), &peers, &dc("dc2"), |node| u64::from(node.0[0]) * 100)
        };
        assert_eq!([lag(&[]), lag(&[4]), lag(&[3, 4]), lag(&[2, 3, 4])], [400, 300, 400, 400]);
    }
}
