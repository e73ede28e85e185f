//! `anser cluster status`: lists the members as one node sees them, and the links between data centres.

use super::maintenance::ShownWindow;
use super::risks::Risks;
use super::status_json::StatusJson;
use super::{auto_join, data_centres, dead_members};
use crate::failure::Failure;
use crate::output::name_of;
use crate::{ClientArgs, output};
use anser_client::ring::Ring;
use anser_client::{Client, ClusterReply, Differences};

use anser_node::runtime::{MAJORITY_CLOCK, describe_clock_skew};

/// Arguments of `anser cluster status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
REPLICAS counts partition replicas over all keyspaces; keyspaces with the same replication setting
share replica sets and count once. Lines that begin with `blocked:` report why a topology change
cannot finish, or why a dead member is not replaced, and how to proceed. Further lines show partitions
that lack live replicas, damaged keys and what they wait for, quarantined directories, lost pages,
a paused tombstone GC, the age of the last scrub, live members that cannot connect to each other,
the auto-join policies, and the maintenance window.

Each dead member has a line that says since when it is down, when its replicas are re-replicated,
and which command starts that now. Commands accept a member's NODE, ADDRESS or ID.

With several data centres, a second table shows how far each is behind each PEER, and its traffic
with that PEER: over the last ten seconds, and since its nodes started. A data centre that is down,
or that holds the voting majority needlessly, has a line of its own.

Examples:
  anser cluster status
  anser cluster status --json | jq '.members[] | select(.state != \"alive\")'")]
pub struct StatusArgs {
    #[command(flatten)]
    client: ClientArgs,
}

impl StatusArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let describe = async |client: &Client| {
            let cluster = client.cluster().await?;
            let ring = client.ring().await.ok();
            let (risks, centres) = match &ring {
                Some(ring) => {
                    tokio::join!(Risks::find(client, &cluster, ring), client.data_centres(&cluster, ring))
                }
                None => (Risks::default(), Vec::new()),
            };
            // These are optional: the status is useful without them.
            let (differences, policies, window) =
                tokio::join!(client.differences(), client.join_policies(), client.maintenance(&cluster));
            let window = window.map(ShownWindow::of);
            Ok((cluster, differences.ok().flatten(), policies.ok(), window, ring, risks, centres))
        };
        let (cluster, differences, policies, window, ring, risks, centres) =
            self.client.run(describe).await.map_err(|failure| failure.at("cluster status"))?;
        if self.client.json {
            let status = StatusJson::of(&cluster, differences.as_ref(), ring.as_ref(), &risks, &centres);
            return output::json(&status.with_join_policies(policies).with_maintenance(window));
        }
        let notes = differences.iter().flat_map(|differences| notes(&cluster, differences));
        let notes = notes.chain(risks.dead_members.iter().flat_map(|dead| dead_members::lines(dead)));
        let notes = notes.chain(ring.iter().flat_map(rebalancing_notes)).chain(risks.ring_lines());
        let notes = notes.chain(risks.removal_lines());
        let notes = notes.chain(risks.reported().into_iter().flatten().map(|risk| risk.message));
        let notes = notes.chain(policies.iter().flat_map(auto_join::lines));
        let notes = notes.chain(window.iter().map(ShownWindow::line));
        let tables = core::iter::once(table(&cluster)).chain(data_centres::lines(&centres));
        output::line(&tables.chain(notes).collect::<Vec<_>>().join("\n"))
    }
}

/// One line per clock skew, and one for members that may run an older release.
fn notes(cluster: &ClusterReply, differences: &Differences) -> Vec<String> {
    let reference = if differences.clocks_agreed { MAJORITY_CLOCK } else { "another member's" };
    let clocks = differences.clocks_ahead_ms.iter();
    let mut notes: Vec<String> = clocks
        .map(|(node, ahead_ms)| describe_clock_skew(&name_of(cluster, node), *ahead_ms, reference))
        .collect();
    if !differences.old.is_empty() {
        let old: Vec<String> = differences.old.iter().map(|node| name_of(cluster, node)).collect();
        notes.push(format!(
            "not known to run the latest release: {}; the cluster keeps its current protocol version until \
             all members do",
            old.join(", ")
        ));
    }
    notes
}

/// Notes on the replica counts and on rebalancing.
fn rebalancing_notes(ring: &Ring) -> Vec<String> {
    let members = ring.members();
    let mut lines = Vec::new();
    if members.iter().any(|member| member.replicas != member.copies) {
        lines.push(
            "REPLICAS counts all keyspaces; `anser cluster ring` also shows the count for keyspace default"
                .to_owned(),
        );
    }
    if ring.moving() > 0 {
        lines.push(format!("{} partition replicas left to move", ring.moving()));
    }
    for member in members.iter().filter(|member| member.is_away) {
        let progress = match member.replicas {
            0 => "other nodes hold its replicas until it returns".to_owned(),
            left => format!("{left} of its replicas have not been re-replicated"),
        };
        lines.push(format!("{} is down and was replaced: {progress}", member.name));
    }
    lines
}

/// A summary line, followed by a table with one row per member.
fn table(cluster: &ClusterReply) -> String {
    let rows = cluster.members.iter().map(|member| {
        [
            member.name.to_string(),
            member.state.name().to_owned(),
            member.dc.to_string(),
            member.zone.to_string(),
            member.address.map_or_else(|| "?".to_owned(), |address| address.to_string()),
            member.weight.to_string(),
            member.replicas.to_string(),
            member.node.short(),
        ]
    });
    format!(
        "cluster {} ({}), ring version {}, {} partitions, as seen by {}\n{}",
        cluster.name,
        cluster.id.get(..8).unwrap_or(&cluster.id),
        cluster.step.0,
        cluster.partitions,
        name_of(cluster, &cluster.seen_by),
        output::table(&["NODE", "STATE", "DC", "ZONE", "ADDRESS", "WEIGHT", "REPLICAS", "ID"], rows),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_client::MemberView;
    use anser_model::ring::{DcName, NodeName, ZoneName};
    use anser_model::{NodeId, RingVersion};
    use anser_proto::quorum::gossip::PeerState;

    fn cluster() -> ClusterReply {
        let member = |name: &str, id: u8, state| MemberView {
            node: NodeId([id; 16]),
            name: NodeName::new(name).unwrap(),
            dc: DcName::new("dc1").unwrap(),
            zone: ZoneName::new("z").unwrap(),
            weight: 100,
            address: "127.0.0.1:7400".parse().ok(),
            state,
            incarnation: 1,
            replicas: 256,
        };
        ClusterReply {
            name: "dev".to_owned(),
            id: "0123456789abcdef".to_owned(),
            seen_by: NodeId([2; 16]),
            step: RingVersion(1),
            partitions: 256,
            members: vec![member("node-1", 1, PeerState::Dead), member("node-2", 2, PeerState::Alive)],
        }
    }

    #[test]
    fn the_table_is_aligned() {
        assert_eq!(
            table(&cluster()),
            "cluster dev (01234567), ring version 1, 256 partitions, as seen by node-2\n\
             NODE    STATE  DC   ZONE  ADDRESS         WEIGHT  REPLICAS  ID\n\
             node-1  dead   dc1  z     127.0.0.1:7400  100     256       01010101\n\
             node-2  alive  dc1  z     127.0.0.1:7400  100     256       02020202"
        );
    }

    #[test]
    fn json_includes_member_states() {
        let json =
            serde_json::to_value(StatusJson::of(&cluster(), None, None, &Risks::default(), &[])).unwrap();
        assert_eq!(json["step"], 1);
        assert_eq!(json["partitions"], 256);
        assert_eq!(json["members"][0]["state"], "dead");
        assert_eq!(json["members"][1]["name"], "node-2");
    }
}
