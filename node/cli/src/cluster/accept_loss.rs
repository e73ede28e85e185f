//! `cluster accept-loss`: where too many copies of the same keys were lost at once, they wait for each other. An operator goes on with what is
//! left.

use super::change;
use super::status::name_of;
use crate::failure::Failure;
use crate::output::json::Explained;
use crate::output::warnings::{self, PauseArgs};
use crate::{ClientArgs, keyspace, output};
use anser_client::ring::{NodeName, Warning};
use anser_client::{Client, ClusterReply, Losses};
use anser_model::NodeId;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// `anser cluster accept-loss`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A copy that was lost is refilled from all others, so that nothing is missing. Copies that were lost together wait for each other, and
that of a keyspace with one replica can't be refilled at all.
First bring back what can be brought back: a node that is away, a folder that was set aside.
Nodes that never come back are removed by `anser cluster remove NODE --dead`. That takes most of the nodes that decide on members; where these
are gone too, name all that are gone here. They must be switched off: if one comes back, what it took since is lost.
A keyspace that is replicated only to data centres whose nodes are all given up is dropped.

Examples:
  anser cluster accept-loss                          list such partitions, and who still has a whole copy
  anser cluster accept-loss --yes                    go on with these: what only the lost copies held is gone
  anser cluster accept-loss --yes --without n3 n4    go on without these nodes, for ever")]
pub struct AcceptLossArgs {
    /// Go on without what was lost
    #[arg(long)]
    yes: bool,
    /// Give up these nodes, which never come back
    #[arg(long, value_name = "NODE", num_args = 1.., value_parser = change::node)]
    without: Vec<NodeName>,
    /// Print a JSON document
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// `accept-loss --json`.
#[derive(Debug, Serialize)]
struct LossesJson {
    /// Partitions that wait, by the nodes that have a whole copy.
    waiting: Vec<Left>,
    /// Keyspaces with one replica, which was lost.
    gone: Vec<GoneJson>,
    away: Vec<String>,
    /// Nodes that never come back, as was said.
    given_up: Vec<String>,
    /// Nodes of the older release, which can't tell what they hold.
    old: Vec<String>,
    votes_lost: bool,
    accepted: bool,
    /// The keyspaces that lose their last replicas with the nodes in `given_up`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Explained<Warning>>,
}

/// Partitions of which the same is left.
#[derive(Debug, Serialize)]
struct Left {
    whole: Vec<String>,
    partitions: usize,
}

/// Partitions of a keyspace of which nobody has a copy.
#[derive(Debug, Serialize)]
struct GoneJson {
    keyspace: String,
    partitions: usize,
}

impl AcceptLossArgs {
    /// Runs it.
    pub async fn run(self) -> Result<(), Failure> {
        let what = async |client: &Client| {
            let cluster = client.cluster().await?;
            let given_up = given_up(&cluster, &self.without)?;
            let losses = match client.losses_without(&given_up).await {
                Ok(losses) => losses,
                Err(error) => return Err(keyspace::failure(client, error).await),
            };
            check_given_up(&cluster, &losses, &given_up)?;
            let accepts = self.yes && !losses.is_empty();
            if accepts {
                check_left(&cluster, &losses)?;
                PauseArgs::SKIP.warn(&losses.warnings).await;
                if let Err(error) = client.accept_losses(&losses).await {
                    return Err(keyspace::failure(client, error).await);
                }
            }
            Ok((cluster, losses, accepts))
        };
        let done = self.client.with_operators(what).await;
        let (cluster, losses, accepted) = done.map_err(|failure| failure.at("cluster accept-loss"))?;
        let shown = LossesJson {
            waiting: left(&cluster, &losses),
            gone: gone(&losses),
            away: names(&cluster, &losses.away),
            given_up: names(&cluster, &losses.given_up),
            old: names(&cluster, &losses.old),
            votes_lost: losses.votes_lost,
            accepted,
            warnings: Explained::all(&losses.warnings),
        };
        if self.json {
            return output::json(&shown);
        }
        if !accepted {
            warnings::lines(&losses.warnings).try_for_each(|line| output::line(&line))?;
        }
        output::line(&words(&shown))
    }
}

/// The nodes of these names.
fn given_up(cluster: &ClusterReply, named: &[NodeName]) -> Result<BTreeSet<NodeId>, Failure> {
    let node = |name: &NodeName| {
        let member = cluster.members.iter().find(|member| member.name == *name);
        member.map(|member| member.node).ok_or_else(|| Failure::usage(format!("there is no node {name}")))
    };
    named.iter().map(node).collect()
}

/// Whether these can be given up: none of them answers, and nobody else can remove them.
fn check_given_up(
    cluster: &ClusterReply,
    losses: &Losses,
    given_up: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    if let Some(up) = given_up.iter().find(|node| !losses.given_up.contains(node)) {
        let name = name_of(cluster, up);
        return Err(Failure::usage(format!("node {name} is up: stop it first, or go on with it")));
    }
    if given_up.is_empty() || losses.votes_lost || !losses.away.is_empty() || !losses.old.is_empty() {
        return Ok(());
    }
    let removals =
        names(cluster, given_up).into_iter().map(|name| format!("`anser cluster remove {name} --dead`"));
    Err(Failure::usage(format!(
        "the others can decide on this by themselves: {}",
        removals.collect::<Vec<_>>().join(", ")
    )))
}

/// Whether nobody else may hold what is missing.
fn check_left(cluster: &ClusterReply, losses: &Losses) -> Result<(), Failure> {
    let [away, old] = [&losses.away, &losses.old].map(|nodes| names(cluster, nodes));
    if !away.is_empty() {
        let all = [names(cluster, &losses.given_up), away.clone()].concat();
        let line = format!("{} may hold what is missing: {}", away.join(", "), start_or_give_up(&all));
        return Err(Failure::usage(line));
    }
    if !old.is_empty() {
        let old = old.join(", ");
        let line =
            format!("{old} run a build before this one, and can't tell what they hold: replace them first");
        return Err(Failure::usage(line));
    }
    Ok(())
}

fn start_or_give_up(gone: &[String]) -> String {
    format!(
        "start what is away; if it never comes back, and is switched off: anser cluster accept-loss --yes --without {}",
        gone.join(" ")
    )
}

fn names(cluster: &ClusterReply, nodes: &BTreeSet<NodeId>) -> Vec<String> {
    let mut names: Vec<String> = nodes.iter().map(|node| name_of(cluster, node)).collect();
    names.sort();
    names
}

fn left(cluster: &ClusterReply, losses: &Losses) -> Vec<Left> {
    let mut by_whole: BTreeMap<Vec<String>, usize> = BTreeMap::new();
    for whole in losses.waiting.values() {
        *by_whole.entry(names(cluster, whole)).or_default() += 1;
    }
    by_whole.into_iter().map(|(whole, partitions)| Left { whole, partitions }).collect()
}

fn gone(losses: &Losses) -> Vec<GoneJson> {
    let gone = losses.gone.iter();
    gone.map(|(name, lost)| GoneJson { keyspace: name.to_string(), partitions: lost.len() }).collect()
}

fn words(shown: &LossesJson) -> String {
    let LossesJson { waiting, gone, away, given_up, old, votes_lost, accepted, .. } = shown;
    let mut lines: Vec<String> = Vec::new();
    for Left { whole, partitions } in waiting {
        lines.push(match whole.as_slice() {
            [] => {
                format!("{partitions} partitions are lost in at least one keyspace: nobody has a whole copy")
            }
            whole => {
                let whole = whole.join(", ");
                format!("{partitions} partitions wait for each other's lost copies: whole on {whole}")
            }
        });
    }
    for GoneJson { keyspace, partitions } in gone {
        lines.push(format!(
            "{partitions} partitions of keyspace {keyspace} are lost: it has one replica, so nobody has another copy"
        ));
    }
    if *votes_lost {
        lines.push(
            "the majority of the nodes that decide on changes is gone, or lost its votes with its folders"
                .to_owned(),
        );
    }
    if !given_up.is_empty() {
        lines.push(format!("given up for ever: {}", given_up.join(", ")));
    }
    if !away.is_empty() {
        lines.push(format!("away, and may hold what is missing: {}", away.join(", ")));
    }
    if !old.is_empty() {
        lines.push(format!("of a build before this one, which can't tell what it holds: {}", old.join(", ")));
    }
    lines.push(match (lines.is_empty(), accepted) {
        (true, _) => "no copies are lost or wait for each other".to_owned(),
        (false, true) => {
            "accepted: the lost copies are refilled from what is left, or empty where nothing is, and answer then".to_owned()
        }
        (false, false) if away.is_empty() && !old.is_empty() => {
            "replace what runs an older build first".to_owned()
        }
        (false, false) if away.is_empty() && given_up.is_empty() => {
            "to go on with what is left: anser cluster accept-loss --yes".to_owned()
        }
        (false, false) if away.is_empty() => {
            format!("to go on with what is left: anser cluster accept-loss --yes --without {}", given_up.join(" "))
        }
        (false, false) => start_or_give_up(&[given_up.as_slice(), away].concat()),
    });
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_an_older_build_are_not_called_away() {
        let old = vec!["n1".to_owned()];
        let (waiting, gone, away, given_up) = (vec![], vec![], vec![], vec![]);
        let said = words(&LossesJson {
            waiting,
            gone,
            away,
            given_up,
            old,
            votes_lost: false,
            accepted: false,
            warnings: vec![],
        });
        assert!(said.contains("older build") && said.contains(": n1\n") && !said.contains("away"), "{said}");
    }
}
