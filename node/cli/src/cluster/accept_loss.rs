//! `anser cluster accept-loss`: lists partitions that cannot be rebuilt, and resumes service with the
//! surviving data.
//!
//! A lost replica is rebuilt from all other replicas. If several replicas of a partition are lost together,
//! their rebuilds wait for each other until an operator accepts the loss.

use super::member_ref::MemberRef;
use crate::failure::Failure;
use crate::output::json::Explained;
use crate::output::name_of;
use crate::output::warnings::{self, PauseArgs};
use crate::ring_error::explain;
use crate::{ClientArgs, damage, output};
use anser_client::ring::{NodeName, Warning};
use anser_client::{Client, ClusterReply, KeyspaceName, Losses};
use anser_model::NodeId;
use anser_proto::quorum::gossip::PeerState;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long the holes get to close after an accepted loss, before the open ones are reported.
const CLOSE_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const STALE_WARNING: &str = "warning: lost keys resume with their newest readable version: values may be \
                             stale, and deleted keys may return";

/// Arguments of `anser cluster accept-loss`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A lost replica is rebuilt from all other replicas, so that no acknowledged write is missed. Replicas
that were lost together block each other's rebuild, and a keyspace with one replica cannot be rebuilt.
The keys of a corrupt block or log record count as lost too. Everything that is still readable is
kept, even older versions of those keys: values may be stale, and deleted keys may return.

Try recovery first: start any nodes that are down, and restore quarantined data directories,
or save their data with `anser store salvage`.

Remove permanently lost nodes with `anser cluster remove NODE --dead`, which loses any writes that only
they have. That needs a majority of the voters. Without one, name all lost nodes with --without. They
must stay switched off: if one returns, the writes that it accepts are lost. A keyspace is dropped if
it is replicated only to data centres whose nodes are all abandoned.

Accepting a loss voids the guarantees of linearizable keyspaces for the affected partitions. Stop the
applications that rely on their locks, revisions or counters first.

Examples:
  anser cluster accept-loss                          list affected partitions and intact replicas
  anser cluster accept-loss --yes                    resume; data only on lost replicas is gone
  anser cluster accept-loss --yes --without n3 n4    resume, and abandon n3 and n4 permanently")]
pub struct AcceptLossArgs {
    /// Accept the data loss and resume service; without this flag nothing is changed
    #[arg(long)]
    yes: bool,
    /// Permanently abandon these nodes, given by name, ID or address
    #[arg(long, value_name = "NODE", num_args = 1..)]
    without: Vec<MemberRef>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Output of `accept-loss --json`.
#[derive(Debug, Default, Serialize)]
struct LossesJson {
    /// Partitions whose rebuild is blocked, grouped by the nodes that have an intact replica.
    waiting: Vec<BlockedJson>,
    /// Keyspaces whose only replica was lost or is damaged.
    gone: Vec<GoneJson>,
    away: Vec<String>,
    /// The nodes that the operator abandons with `--without`.
    given_up: Vec<String>,
    /// Always empty; part of the released JSON.
    old: Vec<String>,
    votes_lost: bool,
    accepted: bool,
    /// The keyspaces that lose their last replicas, or their guarantees, with the nodes in `given_up`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Explained<Warning>>,
    /// The linearizable keyspaces whose guarantees the loss voids, in the partitions of `waiting` and `gone`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    linearizable: Vec<String>,
    /// The members that have open holes when the command ends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    damaged: Vec<String>,
}

/// The number of blocked partitions whose intact replicas are on the nodes in `whole`.
#[derive(Debug, Serialize)]
struct BlockedJson {
    whole: Vec<String>,
    partitions: usize,
}

/// The number of partitions of a keyspace that have no replica left.
#[derive(Debug, Serialize)]
struct GoneJson {
    keyspace: String,
    partitions: usize,
}

impl AcceptLossArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let action = async |client: &Client, _: &_| {
            let cluster = client.cluster().await?;
            let given_up = given_up(&cluster, &self.without)?;
            for member in cluster.members.iter().filter(|member| given_up.contains(&member.node)) {
                check_not_hidden(&member.name, member.state, client.address_of(member).is_some())?;
            }
            let losses = explain(client, client.losses_without(&given_up).await).await?;
            check_abandoned(&cluster, &losses, &given_up)?;
            let voided = voided(&losses, &explain(client, client.linearizable_keyspaces().await).await?);
            let accepts = self.yes && !losses.is_empty();
            if accepts {
                check_all_members_reported(&cluster, &losses)?;
                PauseArgs::SKIP.warn(&losses.warnings).await;
                data_warnings(&losses, &voided).iter().for_each(|line| output::note(line));
                explain(client, client.accept_losses(&losses).await).await?;
            }
            let wait = if accepts { CLOSE_WAIT } else { Duration::ZERO };
            let damaged = Box::pin(still_damaged(client, wait)).await;
            Ok((cluster, losses, voided, accepts, damaged))
        };
        let done = self.client.run_as_operator(action).await;
        let (cluster, losses, voided, accepted, damaged) =
            done.map_err(|failure| failure.at("cluster accept-loss"))?;
        let report = LossesJson {
            waiting: blocked(&cluster, &losses),
            gone: gone(&losses),
            away: names(&cluster, &losses.away),
            given_up: names(&cluster, &losses.given_up),
            old: names(&cluster, &losses.old),
            votes_lost: losses.votes_lost,
            accepted,
            warnings: Explained::all(&losses.warnings),
            linearizable: voided,
            damaged,
        };
        if self.client.json {
            return output::json(&report);
        }
        if !accepted {
            let of_data = data_warnings(&losses, &report.linearizable);
            warnings::lines(&losses.warnings).chain(of_data).try_for_each(|line| output::line(&line))?;
        }
        output::line(&text(&report))
    }
}

/// Waits for all holes to close, and returns the members that still have some.
async fn still_damaged(client: &Client, wait: Duration) -> Vec<String> {
    let started = Instant::now();
    let mut members = Vec::new();
    loop {
        if let Some(reported) = damage::members_with_holes(client).await {
            members = reported;
        }
        if members.is_empty() || started.elapsed() >= wait {
            return members;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The linearizable keyspaces that the losses affect. A blocked rebuild affects every keyspace, because
/// accepting it restricts the sources of the whole partition.
fn voided(losses: &Losses, linearizable: &[KeyspaceName]) -> Vec<String> {
    let is_affected = |name: &&KeyspaceName| !losses.waiting.is_empty() || losses.gone.contains_key(name);
    linearizable.iter().filter(is_affected).map(KeyspaceName::to_string).collect()
}

/// What accepting the losses does to the data, and to the `voided` keyspaces.
fn data_warnings(losses: &Losses, voided: &[String]) -> Vec<String> {
    let mut lines: Vec<String> = voided.iter().map(|keyspace| voided_warning(keyspace)).collect();
    if !losses.waiting.is_empty() || !losses.gone.is_empty() {
        lines.push(STALE_WARNING.to_owned());
    }
    lines
}

fn voided_warning(keyspace: &str) -> String {
    format!(
        "warning: accepting the loss voids the guarantees of linearizable keyspace {keyspace} in the affected \
         partitions: acknowledged writes may be undone, and a lock may be granted twice"
    )
}

/// Resolves the members given with `--without`.
fn given_up(cluster: &ClusterReply, named: &[MemberRef]) -> Result<BTreeSet<NodeId>, Failure> {
    let node = |given: &MemberRef| {
        let name = given.resolve(&cluster.members)?;
        let member = cluster.members.iter().find(|member| member.name == name);
        member.map(|member| member.node).ok_or_else(|| Failure::usage(format!("there is no node {name}")))
    };
    named.iter().map(node).collect()
}

/// Refuses to abandon a live node that is silent only because the profile does not let the client dial it.
fn check_not_hidden(name: &NodeName, state: PeerState, is_diallable: bool) -> Result<(), Failure> {
    if is_diallable || state != PeerState::Alive {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "node {name} is reported as up, but this client has no address for it; list it in the profile, \
         or stop it and wait until `anser cluster status` shows it as down"
    )))
}

/// Refuses to abandon a node that is up, or nodes that the remaining voters can remove in the normal way.
fn check_abandoned(
    cluster: &ClusterReply,
    losses: &Losses,
    given_up: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    if let Some(up) = given_up.iter().find(|node| !losses.given_up.contains(node)) {
        let name = name_of(cluster, up);
        return Err(Failure::usage(format!("node {name} is up; stop it first, or do not abandon it")));
    }
    if given_up.is_empty() || losses.votes_lost || !losses.away.is_empty() {
        return Ok(());
    }
    let removals =
        names(cluster, given_up).into_iter().map(|name| format!("`anser cluster remove {name} --dead`"));
    Err(Failure::usage(format!(
        "the remaining voters can still remove these nodes; that loses any writes that only they have; run {}",
        removals.collect::<Vec<_>>().join(", ")
    )))
}

/// Refuses to accept a loss while a node that is down may hold the missing data.
fn check_all_members_reported(cluster: &ClusterReply, losses: &Losses) -> Result<(), Failure> {
    let away = names(cluster, &losses.away);
    if !away.is_empty() {
        let all = [names(cluster, &losses.given_up), away.clone()].concat();
        let line =
            format!("{} may hold the missing data; {}", away.join(", "), start_or_abandon_advice(&all));
        return Err(Failure::usage(line));
    }
    Ok(())
}

fn start_or_abandon_advice(gone: &[String]) -> String {
    format!(
        "start the nodes that are down; if they are permanently lost and switched off, run: anser cluster \
         accept-loss --yes --without {}",
        gone.join(" ")
    )
}

fn names(cluster: &ClusterReply, nodes: &BTreeSet<NodeId>) -> Vec<String> {
    let mut names: Vec<String> = nodes.iter().map(|node| name_of(cluster, node)).collect();
    names.sort();
    names
}

fn blocked(cluster: &ClusterReply, losses: &Losses) -> Vec<BlockedJson> {
    let mut by_intact_nodes: BTreeMap<Vec<String>, usize> = BTreeMap::new();
    for whole in losses.waiting.values() {
        *by_intact_nodes.entry(names(cluster, whole)).or_default() += 1;
    }
    by_intact_nodes.into_iter().map(|(whole, partitions)| BlockedJson { whole, partitions }).collect()
}

fn gone(losses: &Losses) -> Vec<GoneJson> {
    let gone = losses.gone.iter();
    gone.map(|(name, lost)| GoneJson { keyspace: name.to_string(), partitions: lost.len() }).collect()
}

fn text(report: &LossesJson) -> String {
    let LossesJson { waiting, gone, away, given_up, votes_lost, accepted, .. } = report;
    let mut lines: Vec<String> = Vec::new();
    for BlockedJson { whole, partitions } in waiting {
        lines.push(match whole.as_slice() {
            [] => {
                format!("{partitions} partitions have no intact replica in at least one keyspace")
            }
            whole => {
                let whole = whole.join(", ");
                format!("{partitions} partitions lost too many replicas to rebuild; intact on {whole}")
            }
        });
    }
    for GoneJson { keyspace, partitions } in gone {
        lines.push(format!(
            "{partitions} partitions of keyspace {keyspace} have lost data: the keyspace has only one replica"
        ));
    }
    if *votes_lost {
        lines.push("a majority of the voters is down or has lost its data directory".to_owned());
    }
    if !given_up.is_empty() {
        let action = if *accepted { "abandoned" } else { "would be abandoned" };
        lines.push(format!("{action} permanently: {}", given_up.join(", ")));
    }
    if !away.is_empty() {
        lines.push(format!("down, and may hold the missing data: {}", away.join(", ")));
    }
    let awaits_consent = !accepted && !lines.is_empty();
    lines.push(match (lines.is_empty(), accepted) {
        (true, _) => "no replicas are lost or blocked from rebuilding".to_owned(),
        (false, true) => {
            "loss accepted: lost replicas will serve again once rebuilt from the surviving data, or empty \
             if none survives"
                .to_owned()
        }
        (false, false) if away.is_empty() && given_up.is_empty() => {
            "to resume with the surviving data, run: anser cluster accept-loss --yes".to_owned()
        }
        (false, false) if away.is_empty() => {
            format!(
                "to resume with the surviving data, run: anser cluster accept-loss --yes --without {}",
                given_up.join(" ")
            )
        }
        (false, false) => start_or_abandon_advice(&[given_up.as_slice(), away].concat()),
    });
    if !report.damaged.is_empty() && !awaits_consent {
        lines.push(format!(
            "damaged keys remain on {}; their repair is still running, or they were found in the last \
             seconds; watch `anser cluster status`, and run the command again if the status asks for it",
            report.damaged.join(", ")
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_node_outside_the_profile_is_not_abandoned() {
        let name = NodeName::new("n2").unwrap();
        assert!(check_not_hidden(&name, PeerState::Alive, false).is_err());
        assert!(check_not_hidden(&name, PeerState::Dead, false).is_ok());
        assert!(check_not_hidden(&name, PeerState::Alive, true).is_ok());
    }

    #[test]
    fn holes_that_remain_open_are_reported() {
        let report = LossesJson { accepted: true, votes_lost: true, ..LossesJson::default() };
        assert!(!text(&report).contains("remain"));
        let report = LossesJson { damaged: vec!["n2".to_owned()], ..report };
        assert!(text(&report).contains("damaged keys remain on n2"));
        let preview = LossesJson { accepted: false, ..report };
        assert!(text(&preview).ends_with("accept-loss --yes"));
    }
}
