//! `anser cluster auto-join`: sets, ends and shows the policies under which nodes join by themselves.

use crate::failure::Failure;
use crate::ring_error::explain;
use crate::{ClientArgs, output};
use anser_client::keyspaces::DcName;
use anser_client::ring::{JoinPolicy, JoinPolicyChange, NamePattern};
use anser_client::{Client, HostProfile};
use serde::Serialize;
use std::collections::BTreeMap;
use std::num::NonZeroU16;

/// The policy of each data centre that has one.
pub(super) type Policies = BTreeMap<DcName, JoinPolicy>;

/// Arguments of `anser cluster auto-join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A node that starts with an empty data directory, [cluster] seeds and a matching certificate then joins
without an operator, and receives data. Choose a pattern that no certificate in other hands matches.
Each data centre has its own policy, and none by default. Without options, the command shows the policies.

Examples:
  anser cluster auto-join --dc dc1 --names 'auto-*' --max-nodes 12
  anser cluster auto-join --off --dc dc1    omit --dc for all data centres")]
#[command(group = clap::ArgGroup::new("action").args(["names", "off"]))]
pub struct AutoJoinArgs {
    /// The data centre, which must have members
    #[arg(long, value_name = "DC", value_parser = |text: &str| DcName::new(text), requires = "action")]
    dc: Option<DcName>,
    /// The names that may join; * stands for any characters
    #[arg(long, value_name = "PATTERN", requires_all = ["dc", "max_nodes"])]
    names: Option<NamePattern>,
    /// Admit no node while the data centre has this many members, apart from dead ones
    #[arg(long, value_name = "N", requires = "names", conflicts_with = "off")]
    max_nodes: Option<NonZeroU16>,
    /// End automatic joining; the members stay
    #[arg(long)]
    off: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The result, as printed with `--json`.
#[derive(Debug, Serialize)]
struct AutoJoinJson {
    auto_join: Policies,
}

impl AutoJoinArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let policies = match self.change() {
            Some(change) => {
                let commit = async |client: &Client, _: &HostProfile| commit(client, change).await;
                self.client.run_as_operator(commit).await
            }
            None => self.client.run(async |client| explain(client, client.join_policies().await).await).await,
        };
        let policies = policies.map_err(|failure| failure.at("cluster auto-join"))?;
        if self.client.json {
            return output::json(&AutoJoinJson { auto_join: policies });
        }
        if policies.is_empty() {
            return output::line("auto-join is off: only an operator adds nodes");
        }
        output::line(&lines(&policies).collect::<Vec<_>>().join("\n"))
    }

    fn change(&self) -> Option<JoinPolicyChange> {
        let dc = self.dc.clone();
        if self.off {
            return Some(dc.map_or(JoinPolicyChange::ClearAll, JoinPolicyChange::Clear));
        }
        Some(JoinPolicyChange::Set(dc?, JoinPolicy::new(self.names.clone()?, self.max_nodes?)))
    }
}

/// Commits the change, and returns the resulting policies.
async fn commit(client: &Client, change: JoinPolicyChange) -> Result<Policies, Failure> {
    // Read first, since the node that answers afterwards may not have the change yet.
    let mut policies = explain(client, client.join_policies().await).await?;
    explain(client, client.change_join_policy(change.clone()).await).await?;
    match change {
        JoinPolicyChange::Set(dc, policy) => {
            if policy.names.as_str().bytes().all(|byte| byte == b'*') {
                output::note(
                    "warning: every node certificate of the cluster's CA may now join, and read all data",
                );
            }
            policies.insert(dc, policy);
        }
        JoinPolicyChange::Clear(dc) => _ = policies.remove(&dc),
        _ => policies.clear(),
    }
    Ok(policies)
}

/// One line per policy.
pub(super) fn lines(policies: &Policies) -> impl Iterator<Item = String> {
    policies.iter().map(|(dc, JoinPolicy { names, max_nodes, .. })| {
        format!("auto-join: nodes named {names} may join {dc}, up to {max_nodes} members")
    })
}
