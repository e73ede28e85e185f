//! One run of `anser cluster reconcile`: observes the cluster, acts, and starts over after a temporary
//! failure.
//!
//! Invariant: a run never undoes a change that someone else made after it first saw the ring, so that two
//! runs with different lists cannot alternate.

use super::ReconcileArgs;
use super::difference::{AddressState, MemberDiff, MemberStatus, Only, has_no_cluster};
use super::report::{ReconcileReport, list};
use super::stragglers::Stragglers;
use super::survey::{NodeAnswers, NodeSurvey};
use crate::cluster::change::{self, ChangeRequest};
use crate::cluster::{failover_advice, init, plan, rebalance};
use crate::failure::{Failure, FailureKind};
use crate::output::{self, json::Explained, warnings};
use anser_client::ring::{NodeName, Ring};
use anser_client::{Client, ClusterReply, HostPort, HostProfile};
use anser_model::ring::DcName;
use anser_proto::quorum::gossip::PeerState;
use anser_quic::CallError;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// The delay after a temporary failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The interval between progress lines in a log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Whether a run changes the cluster, and whether it waits after a temporary failure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReconcileMode {
    /// It does both.
    Apply,
    /// It does neither.
    Preview,
    /// It only waits.
    Rehearse,
}

/// The state of a run.
pub(super) struct Reconciliation<'a> {
    args: &'a ReconcileArgs,
    mode: ReconcileMode,
    /// Sorted, so that concurrent initializations start with the same node, which accepts only one of them.
    listed: BTreeMap<NodeName, HostPort>,
    /// The operator's profile, with the listed addresses added.
    profile: HostProfile,
    survey: NodeSurvey,
    started: Instant,
    /// The difference when the ring was first seen, or none at all once that is committed.
    allowed: Option<MemberDiff>,
    /// A ring version that includes the nodes which joined ahead of others.
    early_step: u64,
    stragglers: Stragglers,
    /// The last temporary failure.
    obstacle: Option<Failure>,
    /// Whether a change may have been committed without a confirmation.
    is_uncertain: bool,
    report: ReconcileReport,
}

/// Why an attempt has ended early.
enum Stop {
    Retry(Failure),
    Fail(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        match failure.kind {
            FailureKind::Unavailable
            | FailureKind::Unknown
            | FailureKind::Conflict
            | FailureKind::Unreachable => Stop::Retry(failure),
            FailureKind::Missing
            | FailureKind::Usage
            | FailureKind::NotAllowed
            | FailureKind::Interrupted
            | FailureKind::Bug => Stop::Fail(failure),
        }
    }
}

impl<'a> Reconciliation<'a> {
    pub fn new(args: &'a ReconcileArgs, mode: ReconcileMode) -> Result<Reconciliation<'a>, Failure> {
        let listed = args.members.iter().map(|(name, host)| Ok((change::node(name)?, host.clone())));
        let listed: BTreeMap<_, _> = listed.collect::<Result<_, String>>().map_err(Failure::usage)?;
        let mut profile = args.client.operator_profile()?;
        let further: Vec<_> = listed.values().filter(|host| !profile.hosts.contains(host)).cloned().collect();
        profile.hosts.extend(further);
        let survey = NodeSurvey::new(&profile)?;
        let started = Instant::now();
        let report = ReconcileReport::default();
        Ok(Reconciliation {
            args,
            mode,
            listed,
            profile,
            survey,
            started,
            allowed: None,
            early_step: 0,
            stragglers: Stragglers::default(),
            obstacle: None,
            is_uncertain: false,
            report,
        })
    }

    /// Makes attempts until one succeeds, one fails permanently, or the time is up.
    pub async fn until_timeout(&mut self) -> Result<(), Failure> {
        if let Ok(result) = tokio::time::timeout(self.args.timeout, self.retry()).await {
            return result;
        }
        let (kind, why) = match self.obstacle.take() {
            Some(Failure { kind, line }) => (kind, line),
            None if self.allowed.is_none() => {
                (FailureKind::Unreachable, "no cluster has answered".to_owned())
            }
            None => {
                (FailureKind::Unavailable, "the ring has not settled; see `anser cluster ring`".to_owned())
            }
        };
        let kind = if self.may_have_changed() { FailureKind::Unknown } else { kind };
        let timeout = anser_node::duration::format(self.args.timeout);
        Err(Failure::new(kind, format!("timed out after {timeout}: {why}")))
    }

    /// The report, or the failure with the state in which it leaves the cluster.
    pub fn finish(self, result: Result<(), Failure>) -> Result<ReconcileReport, Failure> {
        match result {
            Ok(()) => Ok(ReconcileReport { seconds: self.started.elapsed().as_secs_f64(), ..self.report }),
            Err(failure) if self.may_have_changed() => {
                Err(failure.and("committed changes stay in effect, and running the command again resumes"))
            }
            Err(failure) => Err(failure),
        }
    }

    fn may_have_changed(&self) -> bool {
        self.mode == ReconcileMode::Apply && (self.is_uncertain || self.report.has_changes())
    }

    async fn retry(&mut self) -> Result<(), Failure> {
        loop {
            match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(Stop::Retry(failure)) if self.mode != ReconcileMode::Preview => {
                    if self.obstacle.as_ref() != Some(&failure) {
                        output::note(&format!("waiting: {failure}"));
                    }
                    self.obstacle = Some(failure);
                }
                Err(Stop::Retry(failure) | Stop::Fail(failure)) => return Err(failure),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn attempt(&mut self) -> Result<(), Stop> {
        let may_initialize = !self.args.no_init && self.args.only != Some(Only::Remove);
        let client = match Client::connect_to_hosts(self.profile.clone()).await.map_err(Failure::from) {
            Ok(client) => client,
            Err(failure)
                if failure.kind == FailureKind::Unreachable && may_initialize && self.allowed.is_none() =>
            {
                return self.initialize(failure).await;
            }
            Err(failure) => return Err(failure.into()),
        };
        let result = self.converge(&client).await;
        client.close().await;
        result
    }

    /// Initializes the cluster, if there certainly is none. `unreachable` is the failure to connect to it.
    async fn initialize(&mut self, unreachable: Failure) -> Result<(), Stop> {
        let answers = self.survey.describe(self.profile.hosts.iter().cloned()).await;
        let found = answers.values().map(|answer| match answer {
            Ok(node) if node.genesis.is_none() => AddressState::Empty,
            Ok(_) => AddressState::Clustered,
            Err(_) => AddressState::Nothing,
        });
        if !has_no_cluster(found) {
            let nodes = self.profile.hosts.iter().map(|host| (self.name_at(host), host));
            let silent = require(nodes, &answers).err();
            return Err(silent.map_or(unreachable, |failure| failure.at("no cluster found yet")).into());
        }
        require(self.listed.iter().map(|(name, host)| (Some(name), host)), &answers)?;
        if self.mode == ReconcileMode::Apply {
            let members = self.listed.iter().map(|(name, host)| (name.to_string(), host.clone())).collect();
            let was_uncertain = std::mem::replace(&mut self.is_uncertain, true);
            let ReconcileArgs { partitions, ignore_quarantine, .. } = *self.args;
            let options = init::InitOptions { partitions, ignore_quarantine };
            let result = init::initialize_with(&self.profile, members, options).await;
            let is_unanswered = result.as_ref().is_err_and(|error| error.is::<CallError>());
            self.is_uncertain = was_uncertain || is_unanswered;
            let record = result.map_err(Failure::from).map_err(|failure| match is_unanswered {
                true => Stop::Retry(failure),
                false => failure.into(),
            })?;
            failover_advice::print_for_new_cluster(record.roster.iter().map(|entry| &entry.dc));
        } else if !self.args.ignore_quarantine {
            for (name, host) in &self.listed {
                let paths = self.survey.quarantined(name, host).await?;
                init::quarantine::require_none(name, &paths).map_err(Failure::from)?;
            }
        }
        self.report.initialized = true;
        Ok(())
    }

    fn name_at(&self, host: &HostPort) -> Option<&NodeName> {
        self.listed.iter().find(|(_, listed)| *listed == host).map(|(name, _)| name)
    }

    /// Changes the members of an existing cluster, and waits for the result.
    async fn converge(&mut self, client: &Client) -> Result<(), Stop> {
        let (cluster, mut difference) = self.observe(client, self.early_step).await?;
        if self.mode != ReconcileMode::Apply {
            return self.preview(client, &cluster, difference).await;
        }
        let mut step = cluster.step.0;
        self.report.removed.extend(difference.leaving.iter().cloned());
        if !difference.keep.is_empty() {
            // A change of its own, since the removal could finish while other nodes are awaited.
            let requests: Vec<_> =
                difference.keep.iter().map(|name| ChangeRequest::Keep(name.clone().into())).collect();
            step = self.commit(client, &requests).await?;
            self.report.kept.extend(std::mem::take(&mut difference.keep));
        }
        self.allowed.iter_mut().for_each(|allowed| allowed.keep.clear());
        let requests = match self.requests(&cluster, &difference).await {
            Err(silence) if silence.kind == FailureKind::Unreachable && self.args.only == Some(Only::Add) => {
                return Err(Stop::Retry(self.join_early(client, silence).await));
            }
            requests => requests?,
        };
        if !requests.is_empty() {
            step = self.commit(client, &requests).await?;
            self.report.joined.extend(difference.join);
            self.report.removed.extend(difference.remove);
        }
        self.allowed = Some(MemberDiff::default());
        self.obstacle = None;
        if self.args.only == Some(Only::Remove) && self.report.removed.is_empty() {
            return Ok(());
        }
        let ring = rebalance::ring_from(client, step).await?;
        self.report.left = ring.moving();
        if self.args.no_wait || ring.is_settled() && ring.step() == cluster.step.0 {
            return Ok(());
        }
        let step = wait(client, &ring).await?;
        self.report.moved += std::mem::take(&mut self.report.left);
        // The ring also settles if someone else reverts the change.
        self.observe(client, step).await.map(drop)
    }

    /// Joins the new nodes that have waited long enough for the silent ones. Returns the reason to go on
    /// waiting. A refusal is not final, since the cluster may accept the complete change.
    async fn join_early(&mut self, client: &Client, silence: Failure) -> Failure {
        let names = self.stragglers.take_overdue(Instant::now());
        if names.is_empty() {
            return silence;
        }
        let hosts = names.iter().filter_map(|name| self.listed.get(name));
        let requests: Vec<_> = hosts.cloned().map(ChangeRequest::Join).collect();
        match self.commit(client, &requests).await {
            Ok(step) => self.early_step = step,
            Err(failure) => return silence.and(failure.at(format!("cannot join {}", list(&names)))),
        }
        output::note(&format!("joined {} ahead of the nodes that do not answer", list(&names)));
        self.allowed.iter_mut().for_each(|allowed| allowed.join.retain(|name| !names.contains(name)));
        self.report.joined.extend(names);
        silence
    }

    /// Compares the list with a ring of at least version `step`. Fails if this run may not close the gap.
    async fn observe(&mut self, client: &Client, step: u64) -> Result<(ClusterReply, MemberDiff), Stop> {
        let cluster = self.survey.newest(&self.profile, client.cluster().await.map_err(Failure::from)?).await;
        let ring = rebalance::ring_from(client, step.max(cluster.step.0)).await?;
        if self.args.partitions.is_some_and(|wanted| wanted != ring.partitions()) {
            let line =
                format!("the cluster has {} partitions; the number cannot be changed", ring.partitions());
            return Err(Failure::usage(line).into());
        }
        let members = ring.members().into_iter().map(|member| MemberStatus {
            is_alive: live_address(&cluster, &member.name).is_some(),
            is_leaving: member.is_leaving,
            name: member.name,
        });
        let listed: Vec<NodeName> = self.listed.keys().cloned().collect();
        let difference = MemberDiff::between(&listed, &members.collect::<Vec<_>>(), self.args.only);
        if !difference.is_within(self.allowed.get_or_insert_with(|| difference.clone())) {
            let line = "the members were changed concurrently, and differ from the list; check the list";
            return Err(Stop::Fail(Failure::new(FailureKind::Conflict, line)));
        }
        if !difference.remove.is_empty() && !self.args.allow_remove {
            return Err(Stop::Fail(Failure::usage(format!(
                "these members are not listed: {}; list them, or decommission them with --allow-remove",
                list(&difference.remove)
            ))));
        }
        // Someone else may have cancelled a removal that this run was only waiting for.
        self.report.removed.retain(|name| !difference.unlisted.contains(name));
        self.report.unlisted.clone_from(&difference.unlisted);
        Ok((cluster, difference))
    }

    /// The joins and removals. Fails unless all their nodes answer.
    async fn requests(
        &mut self,
        cluster: &ClusterReply,
        difference: &MemberDiff,
    ) -> Result<Vec<ChangeRequest>, Failure> {
        let with_host = |name| self.listed.get_key_value(name);
        let joining: Vec<_> = difference.join.iter().filter_map(with_host).collect();
        let down: Vec<_> = difference.down.iter().filter_map(with_host).collect();
        let leaving: Vec<_> =
            difference.remove.iter().map(|name| (name, live_address(cluster, name))).collect();
        let hosts = joining.iter().chain(&down).map(|(_, host)| (*host).clone());
        let answers =
            self.survey.describe(hosts.chain(leaving.iter().filter_map(|(_, at)| at.clone()))).await;
        let is_at = |name: &NodeName, host: &HostPort| {
            answers.get(host).is_some_and(|answer| answer.as_ref().is_ok_and(|node| node.name == *name))
        };
        let new_nodes = joining.iter().map(|(name, host)| {
            let description = answers.get(*host).and_then(|answer| answer.as_ref().ok());
            (*name, description.map(|node| &node.dc))
        });
        let has_members = |dc: &DcName| cluster.members.iter().any(|member| member.dc == *dc);
        self.stragglers.observe(new_nodes.collect(), has_members, Instant::now());
        require(joining.iter().map(|(name, host)| (Some(*name), *host)), &answers)?;
        if let Some((name, _)) =
            leaving.iter().find(|(name, at)| !at.as_ref().is_some_and(|at| is_at(name, at)))
        {
            return Err(Failure::new(
                FailureKind::Unavailable,
                format!(
                    "node {name} is down and cannot transfer its replicas; start it or, if it is permanently \
                     lost, check for data loss with `anser cluster plan remove-dead={name}` and run \
                     `anser cluster remove {name} --dead`"
                ),
            ));
        }
        // Joining a member again sends it the other members' addresses, which an interrupted run has not.
        let (isolated, down): (Vec<_>, Vec<_>) = down.into_iter().partition(|(name, host)| is_at(name, host));
        self.report.down = down.into_iter().map(|(name, _)| name.clone()).collect();
        let joins = joining.iter().chain(&isolated).map(|(_, host)| ChangeRequest::Join((*host).clone()));
        Ok(joins
            .chain(difference.remove.iter().map(|name| ChangeRequest::Remove(name.clone().into())))
            .collect())
    }

    /// Commits one ring change, and returns a ring version that includes it.
    async fn commit(&mut self, client: &Client, requests: &[ChangeRequest]) -> Result<u64, Failure> {
        let ReconcileArgs { fewer_replicas, pause, .. } = *self.args;
        let was_uncertain = std::mem::replace(&mut self.is_uncertain, true);
        let result = rebalance::change(client, &self.profile, requests, fewer_replicas, true, pause).await;
        self.is_uncertain =
            was_uncertain || result.as_ref().is_err_and(|failure| failure.kind == FailureKind::Unknown);
        let committed = result?;
        self.report.warnings.extend(committed.warnings);
        self.report.moved += committed.moved;
        Ok(committed.step)
    }

    async fn preview(
        &mut self,
        client: &Client,
        cluster: &ClusterReply,
        difference: MemberDiff,
    ) -> Result<(), Stop> {
        let mut requests: Vec<_> =
            difference.keep.iter().map(|name| ChangeRequest::Keep(name.clone().into())).collect();
        requests.extend(self.requests(cluster, &difference).await?);
        if !requests.is_empty() {
            let (planned, found) =
                plan::preview(client, &self.profile, &requests, self.args.fewer_replicas).await?;
            warnings::lines(&found).for_each(|line| output::note(&line));
            self.report.warnings = Explained::all(&found);
            self.report.left = planned.values().map(|member| member.takes).sum();
        }
        for name in difference.remove.iter().chain(&difference.leaving) {
            let Some(host) = live_address(cluster, name) else { continue };
            let paths = match self.survey.quarantined(name, &host).await {
                // A node that is already leaving may stop at any time.
                Err(_) if difference.leaving.contains(name) => continue,
                paths => paths?,
            };
            self.report.quarantined.insert(name.clone(), paths);
        }
        self.report.joined.extend(difference.join);
        self.report.kept.extend(difference.keep);
        self.report.removed.extend(difference.remove.into_iter().chain(difference.leaving));
        Ok(())
    }
}

/// The address of a member, unless gossip reports it as dead.
fn live_address(cluster: &ClusterReply, name: &NodeName) -> Option<HostPort> {
    let member = cluster.members.iter().find(|member| member.name == *name)?;
    if member.state == PeerState::Dead {
        return None;
    }
    member.address.map(HostPort::from)
}

/// Checks that a node has answered at each address, with the expected name if there is one.
fn require<'a>(
    nodes: impl Iterator<Item = (Option<&'a NodeName>, &'a HostPort)>,
    answers: &NodeAnswers,
) -> Result<(), Failure> {
    let mut silent = Vec::new();
    for (name, host) in nodes {
        match (answers.get(host), name) {
            (Some(Ok(node)), Some(name)) if node.name != *name => {
                return Err(Failure::usage(format!("{host} is node {}, not {name}", node.name)));
            }
            (Some(Err(failure)), _) if failure.kind != FailureKind::Unreachable => {
                return Err(failure.clone().at(host));
            }
            (Some(Err(failure)), Some(name)) => silent.push(format!("node {name} ({failure})")),
            (Some(Err(failure)), None) => silent.push(format!("{host} of the profile ({failure})")),
            (Some(Ok(_)) | None, _) => {}
        }
    }
    match silent.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(FailureKind::Unreachable, format!("cannot reach {}", list(&silent)))),
    }
}

/// Waits until the ring has settled, and returns its version. Without a terminal, logs the progress.
async fn wait(client: &Client, from: &Ring) -> Result<u64, Failure> {
    let ring_version = Cell::new(from.step());
    let logged = Cell::new(None::<Instant>);
    let left = |ring: &Ring| {
        ring_version.set(ring.step());
        let left = (!ring.is_settled()).then(|| ring.moving())?;
        if !std::io::stderr().is_terminal() && logged.get().is_none_or(|at| at.elapsed() > PROGRESS_INTERVAL)
        {
            output::note(&format!("rebalancing: {left} partition replicas have yet to move"));
            logged.set(Some(Instant::now()));
        }
        Some(left)
    };
    rebalance::wait(client, from.step(), from.moving(), left).await?;
    Ok(ring_version.get())
}
