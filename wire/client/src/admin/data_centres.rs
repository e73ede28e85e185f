//! The status of each data centre: its votes, and its replication lag and traffic towards the other ones.
//!
//! Each node knows only its own figures, so the client asks every live member and combines the replies.

use super::survey;
use crate::client::Client;
use crate::ring::Ring;
use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::NodeId;
use anser_model::ring::DcName;
use anser_proto::Role;
use anser_proto::client::{ClientRequest, ClusterReply, Outcome, WanLinkReport};
use anser_proto::quorum::gossip::PeerState;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// One data centre. Returned by [`Client::data_centres`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DataCentre {
    /// Its name.
    pub name: DcName,
    /// The number of its members.
    pub nodes: usize,
    /// The number of its members that vote on ring changes.
    pub voters: usize,
    /// The number of its members that reported their links. The rest are down, or unreachable from this
    /// client.
    pub reporting: usize,
    /// Its links to the other data centres, sorted by name. Empty if no member reported.
    pub links: Vec<WanLink>,
}

/// A data centre's link to another one, combined over the members that reported. Bytes are those of whole IP
/// packets between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WanLink {
    /// The other data centre.
    pub peer: DcName,
    /// How far the slowest member is behind the other data centre.
    pub lag: Duration,
    /// Bytes sent since each member started.
    pub sent_bytes: u64,
    /// Bytes received since each member started.
    pub received_bytes: u64,
    /// The send rate over the last ten seconds.
    pub sent_bytes_per_second: u64,
    /// The receive rate over the last ten seconds.
    pub received_bytes_per_second: u64,
}

impl Client {
    /// Returns the data centres of `ring`, sorted by name. If there are several, asks each member that
    /// `cluster` does not list as dead for its links, and waits at most two seconds.
    pub async fn data_centres(&self, cluster: &ClusterReply, ring: &Ring) -> Vec<DataCentre> {
        let record = &ring.record;
        let mut centres = BTreeMap::new();
        for entry in &record.roster {
            let centre = centres.entry(&entry.dc).or_insert_with(|| DataCentre::new(entry.dc.clone()));
            centre.nodes += 1;
            centre.voters += usize::from(record.voters.iter().any(|voter| voter.node == entry.member.node));
        }
        if centres.len() > 1 {
            for (node, reports) in reports(&self.shared, cluster).await {
                if let Some(centre) = record.entry(&node).and_then(|entry| centres.get_mut(&entry.dc)) {
                    centre.add(reports);
                }
            }
        }
        centres.into_values().collect()
    }
}

impl DataCentre {
    fn new(name: DcName) -> DataCentre {
        DataCentre { name, nodes: 0, voters: 0, reporting: 0, links: Vec::new() }
    }

    /// Adds the reports of one member.
    fn add(&mut self, reports: Vec<WanLinkReport>) {
        self.reporting += 1;
        for report in reports {
            let at = self.links.partition_point(|link| link.peer < report.dc);
            if self.links.get(at).is_none_or(|link| link.peer != report.dc) {
                self.links.insert(at, WanLink::new(report.dc.clone()));
            }
            if let Some(link) = self.links.get_mut(at) {
                link.add(&report);
            }
        }
    }
}

impl WanLink {
    fn new(peer: DcName) -> WanLink {
        WanLink {
            peer,
            lag: Duration::ZERO,
            sent_bytes: 0,
            received_bytes: 0,
            sent_bytes_per_second: 0,
            received_bytes_per_second: 0,
        }
    }

    fn add(&mut self, report: &WanLinkReport) {
        self.lag = self.lag.max(Duration::from_millis(report.lag_ms));
        for (sum, part) in [
            (&mut self.sent_bytes, report.sent_bytes),
            (&mut self.received_bytes, report.received_bytes),
            (&mut self.sent_bytes_per_second, report.sent_bytes_per_second),
            (&mut self.received_bytes_per_second, report.received_bytes_per_second),
        ] {
            *sum = sum.saturating_add(part);
        }
    }
}

/// The reports of the members that reply.
async fn reports(shared: &Arc<ClientCore>, cluster: &ClusterReply) -> Vec<(NodeId, Vec<WanLinkReport>)> {
    let view = shared.view();
    let mut requests = JoinSet::new();
    let members = cluster.members.iter().filter(|member| member.state != PeerState::Dead);
    for peer in members.filter_map(|member| view.peer(&member.node)) {
        let shared = Arc::clone(shared);
        let peer = Arc::clone(peer);
        requests.spawn(async move { Some((peer.node, ask(&shared, &peer).await?)) });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

async fn ask(shared: &ClientCore, peer: &Arc<Peer>) -> Option<Vec<WanLinkReport>> {
    let peer = Some(Arc::clone(peer));
    let request = ClientRequest::DescribeWanLinks;
    match survey::ask(shared, peer, Role::Membership, request).await? {
        Outcome::WanLinks(reports) => Some(reports),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_summed_and_the_highest_lag_wins() {
        let report = |dc: &str, lag_ms| WanLinkReport {
            dc: DcName::new(dc).unwrap(),
            lag_ms,
            sent_bytes: 1,
            received_bytes: 2,
            sent_bytes_per_second: 3,
            received_bytes_per_second: 4,
        };
        let mut centre = DataCentre::new(DcName::new("a").unwrap());
        centre.add(vec![report("c", 700)]);
        centre.add(vec![report("b", 5), report("c", 300)]);
        let rows: Vec<_> = centre
            .links
            .iter()
            .map(|link| {
                let rates = (link.sent_bytes_per_second, link.received_bytes_per_second);
                (link.peer.as_str(), link.lag.as_millis(), link.sent_bytes, link.received_bytes, rates)
            })
            .collect();
        assert_eq!(rows, [("b", 5, 1, 2, (3, 4)), ("c", 700, 2, 4, (6, 8))]);
        assert_eq!(centre.reporting, 2);
    }
}
