//! `anser leave`: decommissions the local node with its own certificate, and waits until it has left.
//!
//! Invariant: without `--no-wait`, success means that the node holds no data that the cluster needs, and
//! never will (I-218). The command talks only to that node, since no other accepts its certificate from a
//! command.

use crate::failure::{Failure, FailureKind};
use crate::health::reachable;
use crate::output::{self, progress};
use crate::parse;
use anser_client::RingError;
use anser_model::RingVersion;
use anser_model::ring::{Change, ChangeError, ChangeId, MemberChange, MemberChanges, NodeName};
use anser_node::config::NodeConfig;
use anser_proto::admin::{AdminReply, AdminRequest, Departure, NotChanged};
use anser_proto::{Body, Refusal, Role};
use anser_quic::{ClientConnection, ClientEndpoint, Credentials, DialError, Rejection};
use serde::Serialize;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The timeout of a connection attempt, and of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to retry while the node does not answer, or cannot have the change decided.
const RETRY_FOR: Duration = Duration::from_secs(30);
/// Interval at which the node is polled for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// While no replica moves, the causes are printed after this long.
const DIAGNOSE_AFTER: Duration = Duration::from_secs(5);

/// Arguments of `anser leave`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Run it on the node's machine, for example in the termination hook of an autoscaling group. It needs no
operator certificate. The node must be running: it transfers its replicas, and then leaves the cluster
permanently. Interrupting the command does not stop that, and running it again resumes the wait.
A node that has not joined yet withdraws, and can then never join.

Example:
  anser leave --config /etc/anser/node.toml

Exit status: 0 the node has left or is in no cluster, 3 it cannot leave now, for example because too few
nodes would remain for the replication factor, 4 unknown, 5 an operator has kept it, 7 it did not answer.")]
pub struct LeaveArgs {
    /// The node's configuration file
    #[arg(long, value_name = "FILE", default_value = "/etc/anser/node.toml", value_parser = parse::path())]
    config: PathBuf,
    /// Return once the change is committed, without waiting for the replicas to move
    #[arg(long)]
    no_wait: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// Where the command leaves the node.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    NoCluster,
    Leaving,
    Removed,
}

/// The result, as printed with `--json`.
#[derive(Debug, Serialize)]
struct LeaveJson {
    node: NodeName,
    state: State,
    seconds: f64,
}

impl LeaveArgs {
    pub async fn run(self) -> Result<(), Failure> {
        self.leave().await.map_err(|failure| failure.at("leave"))
    }

    async fn leave(&self) -> Result<(), Failure> {
        let config = NodeConfig::load(&self.config).map_err(Failure::usage)?;
        // Not a success, because the node would still join once its issuer answers.
        if config.token_file.is_some() && matches!(config.cert.try_exists(), Ok(false)) {
            let line = "the node has no certificate from its issuer yet, so it cannot withdraw, and may join \
                        once it has one; a node that awaits its first certificate holds no data, and \
                        stopping it is safe";
            return Err(Failure::usage(line));
        }
        let credentials = Credentials::load(&config.ca, &config.cert, &config.key).map_err(Failure::usage)?;
        let name = NodeName::new(&credentials.identity().name).map_err(Failure::usage)?;
        let started = Instant::now();
        let endpoint = ClientEndpoint::new(credentials);
        let mut node = LocalNode { name, address: reachable(config.quic), endpoint, connection: None };
        let state = node.decommission(self.no_wait).await;
        node.endpoint.close().await;
        let result = LeaveJson { node: node.name, state: state?, seconds: started.elapsed().as_secs_f64() };
        if self.json {
            return output::json(&result);
        }
        let name = result.node;
        output::line(&match result.state {
            State::NoCluster => format!("node {name} is in no cluster and holds no data; it may be stopped"),
            State::Leaving => format!("node {name} is leaving; run `anser leave` again to wait for it"),
            State::Removed => format!("node {name} has left the cluster; it may be stopped"),
        })
    }
}

/// The node on this machine.
struct LocalNode {
    name: NodeName,
    address: SocketAddr,
    endpoint: ClientEndpoint,
    connection: Option<ClientConnection>,
}

impl LocalNode {
    async fn decommission(&mut self, no_wait: bool) -> Result<State, Failure> {
        let mut departure = self.departure().await?;
        if departure == Departure::NoCluster {
            departure = self.withdraw().await?;
        }
        let committed_at = match departure {
            Departure::NoCluster => return Ok(State::NoCluster),
            Departure::Removed => return Ok(State::Removed),
            Departure::Leaving { .. } => RingVersion(0),
            Departure::Staying { .. } => self.commit().await?,
        };
        if no_wait { Ok(State::Leaving) } else { self.wait(committed_at).await }
    }

    /// Has a node without a ring record give up joining. Returns `NoCluster` if it has stayed out, or the
    /// state of a node whose admission came first.
    async fn withdraw(&mut self) -> Result<Departure, Failure> {
        let started = Instant::now();
        loop {
            // The request is repeated, because a node that restarts forgets an unfinished withdrawal.
            match self.ask_departure(&AdminRequest::Withdraw).await? {
                Departure::NoCluster => {}
                Departure::Removed => return Ok(Departure::NoCluster),
                admitted @ (Departure::Staying { .. } | Departure::Leaving { .. }) => return Ok(admitted),
            }
            if started.elapsed() >= RETRY_FOR {
                let line = "unknown: the cluster may still admit the node; check that the node reaches a \
                            majority of the voters, and run this command again";
                return Err(Failure::new(FailureKind::Unknown, line));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Has the removal decided, and returns a ring version that includes it.
    async fn commit(&mut self) -> Result<RingVersion, Failure> {
        let changes = vec![(self.name.clone(), MemberChange::Remove)];
        // No plan can be outdated: the proposer checks the replication factor against the preceding record.
        let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: false });
        let request = AdminRequest::ChangeRing { id: ChangeId(fastrand::u64(..)), change };
        let started = Instant::now();
        let mut is_pending = false;
        loop {
            let failure = match self.ask(&request).await? {
                AdminReply::Changed { ring_version } => return Ok(ring_version),
                AdminReply::NotChanged(NotChanged::Refused(error)) => return Err(refusal(&error)),
                AdminReply::NotChanged(NotChanged::NoMajority { alive, voters }) if !is_pending => {
                    Failure::new(FailureKind::Unavailable, RingError::Unavailable { alive, voters })
                }
                _ => {
                    is_pending = true;
                    let line = "unknown: the node may or may not be leaving; run this command again";
                    Failure::new(FailureKind::Unknown, line)
                }
            };
            if started.elapsed() >= RETRY_FOR {
                return Err(failure);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Shows the progress until the node is removed. It was leaving at ring version `committed_at`.
    async fn wait(&mut self, committed_at: RingVersion) -> Result<State, Failure> {
        let mut bar = None;
        let mut last = u64::MAX;
        let mut moved_at = Instant::now();
        let mut reported = Vec::new();
        let result = loop {
            match self.departure().await {
                Ok(Departure::Removed) => break Ok(State::Removed),
                Ok(Departure::Staying { ring_version }) if ring_version >= committed_at => {
                    let line = "the node stays a member, because an operator has reverted its removal";
                    break Err(Failure::new(FailureKind::Conflict, line));
                }
                Ok(Departure::Staying { .. } | Departure::NoCluster) => {}
                Ok(Departure::Leaving { replicas, blockers }) => {
                    let bar = bar.get_or_insert_with(|| progress::bar("leaving", Some(replicas), false));
                    bar.set_position(bar.length().unwrap_or(0).saturating_sub(replicas));
                    if replicas != last {
                        last = replicas;
                        moved_at = Instant::now();
                    } else if moved_at.elapsed() > DIAGNOSE_AFTER && blockers != reported {
                        bar.suspend(|| {
                            blockers.iter().for_each(|line| output::note(&format!("blocked: {line}")))
                        });
                        reported = blockers;
                    }
                }
                Err(failure) => {
                    break Err(failure.and("its removal is committed, and continues while it runs"));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        bar.iter().for_each(|bar| bar.finish_and_clear());
        result
    }

    async fn departure(&mut self) -> Result<Departure, Failure> {
        self.ask_departure(&AdminRequest::DescribeDeparture).await
    }

    async fn ask_departure(&mut self, request: &AdminRequest) -> Result<Departure, Failure> {
        match self.ask(request).await? {
            AdminReply::Departure(departure) => Ok(departure),
            other => Err(Failure::bug(format!("the node sent an unexpected reply: {other:?}"))),
        }
    }

    /// Repeats a request until the node answers, since it may be starting or restarting.
    async fn ask(&mut self, request: &AdminRequest) -> Result<AdminReply, Failure> {
        let started = Instant::now();
        loop {
            match self.ask_once(request).await {
                Err(failure) if failure.kind == FailureKind::Unreachable && started.elapsed() < RETRY_FOR => {
                    self.connection = None;
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    async fn ask_once(&mut self, request: &AdminRequest) -> Result<AdminReply, Failure> {
        let connection = match self.connection.clone() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        self.connection = Some(connection.clone());
        match connection.call(Role::Membership, Body::Admin(request.clone()), REQUEST_TIMEOUT).await {
            Ok(Body::AdminReply(reply)) => Ok(reply),
            Ok(Body::Refused(Refusal::NotAllowed)) => {
                let line = format!("the certificate is not that of member {}; nothing changed", self.name);
                Err(Failure::new(FailureKind::NotAllowed, line))
            }
            Ok(Body::Refused(Refusal::DiskFailed)) => Err(self.unreachable("its disk has failed")),
            Ok(_) => Err(self.unreachable("it is not serving")),
            Err(error) => Err(self.unreachable(error)),
        }
    }

    async fn connect(&self) -> Result<ClientConnection, Failure> {
        let address = self.address;
        match self.endpoint.connect(address, REQUEST_TIMEOUT).await {
            Ok(connection) => Ok(connection),
            Err(DialError::RefusedByPeer { why: Rejection::BadHello, .. }) => {
                let line = format!(
                    "the node at {address} has another key; give its own --config, or \
                     use `anser cluster remove`"
                );
                Err(Failure::new(FailureKind::NotAllowed, line))
            }
            Err(
                error @ (DialError::RefusedByPeer { .. }
                | DialError::RefusedByUs { .. }
                | DialError::RetiredRelease { .. }),
            ) => Err(Failure::new(FailureKind::NotAllowed, error)),
            Err(error) => Err(self.unreachable(error)),
        }
    }

    fn unreachable(&self, why: impl std::fmt::Display) -> Failure {
        let LocalNode { name, address, .. } = self;
        let line = format!("node {name} did not answer at {address}: {why}; it must be running to leave");
        Failure::new(FailureKind::Unreachable, line)
    }
}

/// The failure for a refused removal. It may succeed later, when other nodes have joined.
fn refusal(error: &ChangeError) -> Failure {
    let line = match error {
        ChangeError::FewerReplicas { dc, left, replicas } => format!(
            "data centre {dc} would have {left} nodes for {replicas} replicas of each key; nothing changed; \
             try again once another node has joined"
        ),
        other => format!("{other}; the node stays a member"),
    };
    Failure::new(FailureKind::Unavailable, line)
}
