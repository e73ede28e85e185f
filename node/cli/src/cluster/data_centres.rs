//! The part of `anser cluster status` about data centres: replication lag, WAN traffic and votes.

use crate::output;
use anser_client::{DataCentre, WanLink};
use anser_node::config::ByteSize;
use serde::Serialize;

const HEADINGS: [&str; 8] = ["DC", "PEER", "LAG", "SENDING", "RECEIVING", "SENT", "RECEIVED", "REPORTING"];

/// One data centre in `cluster status --json`.
#[derive(Debug, Serialize)]
pub struct DataCentreJson {
    name: String,
    nodes: usize,
    voters: usize,
    reporting: usize,
    links: Vec<WanLinkJson>,
}

#[derive(Debug, Serialize)]
struct WanLinkJson {
    dc: String,
    lag_seconds: f64,
    sent_bytes: u64,
    received_bytes: u64,
    sent_bytes_per_second: u64,
    received_bytes_per_second: u64,
}

impl From<&DataCentre> for DataCentreJson {
    fn from(centre: &DataCentre) -> DataCentreJson {
        let link = |link: &WanLink| WanLinkJson {
            dc: link.peer.to_string(),
            lag_seconds: link.lag.as_secs_f64(),
            sent_bytes: link.sent_bytes,
            received_bytes: link.received_bytes,
            sent_bytes_per_second: link.sent_bytes_per_second,
            received_bytes_per_second: link.received_bytes_per_second,
        };
        let DataCentre { nodes, voters, reporting, .. } = *centre;
        let links = centre.links.iter().map(link).collect();
        DataCentreJson { name: centre.name.to_string(), nodes, voters, reporting, links }
    }
}

/// A table with one row per ordered pair of data centres, and a line on the votes. Nothing for a single data
/// centre.
pub(super) fn lines(centres: &[DataCentre]) -> Vec<String> {
    if centres.len() < 2 {
        return Vec::new();
    }
    let pairs = centres.iter().flat_map(|centre| centres.iter().map(move |peer| (centre, peer)));
    let rows = pairs.filter(|(centre, peer)| centre.name != peer.name).map(|(centre, peer)| {
        let link = centre.links.iter().find(|link| link.peer == peer.name);
        let figures = link.map_or_else(|| ["?"; 5].map(str::to_owned), figures);
        let names = [centre.name.to_string(), peer.name.to_string()];
        names.into_iter().chain(figures).chain([format!("{} of {}", centre.reporting, centre.nodes)])
    });
    let voters: Vec<_> = centres.iter().map(|centre| (centre.name.as_str(), centre.voters)).collect();
    vec![String::new(), output::table(&HEADINGS, rows), votes(&voters)]
}

fn figures(link: &WanLink) -> [String; 5] {
    [
        format!("{:.1}s", link.lag.as_secs_f64()),
        format!("{}/s", ByteSize(link.sent_bytes_per_second)),
        format!("{}/s", ByteSize(link.received_bytes_per_second)),
        ByteSize(link.sent_bytes).to_string(),
        ByteSize(link.received_bytes).to_string(),
    ]
}

/// Lists the voters per data centre, and names the data centres without which there is no majority.
fn votes(voters: &[(&str, usize)]) -> String {
    let total: usize = voters.iter().map(|(_, count)| count).sum();
    let counts: Vec<String> = voters.iter().map(|(dc, count)| format!("{count} in {dc}")).collect();
    let needed: Vec<&str> =
        voters.iter().filter(|(_, count)| 2 * count >= total).map(|(dc, _)| *dc).collect();
    let consequence = match needed.as_slice() {
        [] => "the ring can change while any one data centre is down".to_owned(),
        needed => format!("the ring cannot change while {} is down", needed.join(" or ")),
    };
    format!("voters: {}; {consequence}", counts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn votes_name_the_data_centres_that_a_majority_needs() {
        assert_eq!(
            votes(&[("a", 2), ("b", 3)]),
            "voters: 2 in a, 3 in b; the ring cannot change while b is down"
        );
        assert!(votes(&[("a", 3), ("b", 3)]).ends_with("cannot change while a or b is down"));
        assert!(
            votes(&[("a", 2), ("b", 2), ("c", 1)]).ends_with("can change while any one data centre is down")
        );
    }
}
