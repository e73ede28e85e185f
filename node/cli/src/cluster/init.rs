//! `anser init`: creates a cluster, once.
//!
//! Keeps: a cluster has one genesis. A run that ended halfway is taken up where it was: the genesis that some node holds
//! already is the one that the others get, and one that holds another cluster's refuses. (Not by the nodes alone, since they
//! might found two clusters; not offline, since the genesis names data folders, which nodes make at their first start.)

use crate::failure::{Failure, FailureKind};
use crate::{output, parse};
use anser_model::ring::{Founding, MemberState, NodeName, Record, RosterEntry};
use anser_model::{ClusterId, NodeId};
use anser_proto::admin::{AdminReply, AdminRequest, NodeDescription};
use anser_proto::{Body, Role};
use anser_quic::{
    BadHostPort, ClientConnection, ClientEndpoint, ConnectError, Credentials, HostPort, Identity, Kind,
    Rejection,
};
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// How many partitions a cluster has unless said.
pub const PARTITIONS_DEFAULT: u16 = 256;
/// How long a node gets to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long a node that is still starting is waited for.
const CONNECT_WITHIN: Duration = Duration::from_secs(20);
/// Between two tries to connect.
const TRY_EVERY: Duration = Duration::from_millis(100);

/// What `anser init` is told.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  anser init --profile operator.toml --member n1=10.0.0.1:7400 --member n2=10.0.0.2:7400 --member n3=10.0.0.3:7400

The nodes must run. A run that ended halfway can be run again.")]
pub struct InitArgs {
    /// A founding member: its name and the host and port that it listens on; give each
    #[arg(long = "member", value_name = "NODE=ADDRESS", required = true, value_parser = parse_member)]
    pub members: Vec<(String, HostPort)>,
    /// How many partitions: a power of two, fixed for ever; about 100 for each node that the cluster may grow to [default: 256]
    #[arg(long)]
    pub partitions: Option<u16>,
    /// A profile with an operator's certificate
    #[arg(long, env = "ANSER_PROFILE", value_parser = parse::path())]
    pub profile: std::path::PathBuf,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

fn parse_member(text: &str) -> Result<(String, HostPort), String> {
    let (name, address) = text.split_once('=').ok_or("write it as NODE=HOST:PORT")?;
    NodeName::new(name).map_err(|error| error.to_string())?;
    let address =
        address.parse().map_err(|error: BadHostPort| format!("{error}; write it as NODE=HOST:PORT"))?;
    Ok((name.to_owned(), address))
}

/// Runs the command.
pub async fn run(args: InitArgs) -> Result<()> {
    let record = found(&args.profile, args.members, args.partitions).await?;
    if args.json {
        let members: Vec<_> = record.roster.iter().map(|entry| entry.name.as_str()).collect();
        let document = serde_json::json!({
            "cluster": record.cluster_name, "id": record.cluster.to_string(), "step": record.step.0,
            "partitions": record.partitions, "members": members,
        });
        output::json(&document)?;
    } else {
        output::line(&format!(
            "cluster {} ({}) of {} nodes and {} partitions is founded",
            record.cluster_name,
            record.cluster,
            record.roster.len(),
            record.partitions
        ))?;
    }
    Ok(())
}

/// One founding member, connected.
struct Founder {
    name: String,
    connection: ClientConnection,
    description: NodeDescription,
}

impl Founder {
    /// Whether it is still to hear of the genesis. Not if its data folder is another one than that names: it knew what was decided since,
    /// has lost it, and asks the others.
    fn is_to_found(&self, genesis: &Record) -> bool {
        let member = self.description.member;
        self.description.genesis.is_none()
            && genesis.entry(&member.node).is_some_and(|entry| entry.member == member)
    }
}

/// Founds a cluster of these members, or completes its founding.
pub async fn found(
    profile: &Path,
    members: Vec<(String, HostPort)>,
    partitions: Option<u16>,
) -> Result<Record> {
    let mut names = BTreeSet::new();
    if let Some((name, _)) = members.iter().find(|(name, _)| !names.insert(name)) {
        bail!("node {name} is named twice; name each founding member once");
    }
    let profile = crate::profile::read(profile)?;
    let credentials = Credentials::load(&profile.ca, &profile.cert, &profile.key)?;
    check_operator(credentials.identity())?;
    let cluster_name = credentials.identity().cluster.clone();
    let endpoint = ClientEndpoint::new(credentials);
    let mut founders = Vec::new();
    for (name, address) in members {
        founders.push(meet(&endpoint, name, address).await?);
    }
    let genesis = match held(&founders)? {
        Some(genesis) => genesis,
        None => new_genesis(cluster_name, &founders, partitions.unwrap_or(PARTITIONS_DEFAULT))?,
    };
    if partitions.is_some_and(|wanted| wanted != genesis.partitions) {
        bail!(
            "these nodes are in a cluster already, of {} partitions, which are fixed for ever",
            genesis.partitions
        );
    }
    check_members(&genesis, &founders)?;
    let addresses: Vec<(NodeId, SocketAddr)> = founders
        .iter()
        .map(|founder| (founder.description.member.node, founder.description.address))
        .collect();
    for founder in founders.iter().filter(|founder| founder.is_to_found(&genesis)) {
        let request = AdminRequest::FoundCluster { record: genesis.encode(), addresses: addresses.clone() };
        match ask(&founder.connection, &format!("node {}", founder.name), request).await? {
            AdminReply::Founded => {}
            AdminReply::AlreadyFounded => bail!("node {} is in another cluster already", founder.name),
            AdminReply::BadGenesis
            | AdminReply::Node(_)
            | AdminReply::Changed { .. }
            | AdminReply::NotChanged(_)
            | AdminReply::Copies(_)
            | AdminReply::Met
            | AdminReply::Access(_)
            | AdminReply::Stored { .. }
            | AdminReply::LossAccepted => {
                bail!(
                    "node {} does not accept the genesis record; do all nodes run the same version?",
                    founder.name
                )
            }
        }
    }
    Ok(genesis)
}

/// Only operators found clusters. The nodes know, too; what they say to a node's certificate is less clear.
pub(crate) fn check_operator(identity: &Identity) -> Result<()> {
    if identity.kind == Kind::Operator {
        return Ok(());
    }
    let line = format!(
        "the profile has the certificate of {} {}; use an operator's, as `anser certs operator NAME` makes it",
        identity.kind, identity.name
    );
    Err(Failure::new(FailureKind::NotAllowed, line).into())
}

/// A founding member.
async fn meet(endpoint: &ClientEndpoint, name: String, host: HostPort) -> Result<Founder> {
    let (connection, description) = describe(endpoint, &format!("node {name}"), &host).await?;
    if description.name.as_str() != name {
        bail!("{host} is node {}, not {name}", description.name);
    }
    Ok(Founder { name, connection, description })
}

/// Connects to a node, which may still be starting, and has it describe itself.
pub(crate) async fn describe(
    endpoint: &ClientEndpoint,
    whom: &str,
    host: &HostPort,
) -> Result<(ClientConnection, NodeDescription)> {
    let deadline = Instant::now() + CONNECT_WITHIN;
    let connection = loop {
        match connect(endpoint, host).await {
            Ok(connection) => break connection,
            Err(error) if error.kind != FailureKind::Unreachable || Instant::now() > deadline => {
                return Err(error.at(format_args!("cannot reach {whom} at {host}")).into());
            }
            Err(_) => tokio::time::sleep(TRY_EVERY).await,
        }
    };
    match ask(&connection, whom, AdminRequest::DescribeNode).await? {
        AdminReply::Node(mut description) => {
            if description.address.ip().is_unspecified() {
                // It does not know its own address yet.
                description.address = connection.address();
            }
            Ok((connection, *description))
        }
        AdminReply::Founded
        | AdminReply::AlreadyFounded
        | AdminReply::BadGenesis
        | AdminReply::Changed { .. }
        | AdminReply::NotChanged(_)
        | AdminReply::Copies(_)
        | AdminReply::Met
        | AdminReply::Access(_)
        | AdminReply::Stored { .. }
        | AdminReply::LossAccepted => {
            bail!("{whom} answered out of turn; do all nodes run the same version?")
        }
    }
}

/// Dials every address that a host has now, and takes the first connection. If there is none, why: a refusal says most.
async fn connect(endpoint: &ClientEndpoint, host: &HostPort) -> Result<ClientConnection, Failure> {
    let found = host.resolve(ANSWER_WITHIN).await;
    let mut dials = JoinSet::new();
    for address in found.map_err(|error| Failure::new(FailureKind::Unreachable, error))? {
        let endpoint = endpoint.clone();
        dials.spawn(async move { endpoint.connect(address, ANSWER_WITHIN).await });
    }
    let mut failure = Failure::new(FailureKind::Unreachable, "it has no address");
    while let Some(dialled) = dials.join_next().await {
        match dialled.map_err(Failure::bug)? {
            Ok(connection) => return Ok(connection),
            Err(ConnectError::RefusedByPeer { address, why: Rejection::BadHello }) => {
                failure = Failure::usage(format_args!(
                    "{address} is no address for clients; give the one of its [listen] quic"
                ));
            }
            Err(error) if error.is_not_allowed() => failure = Failure::new(FailureKind::NotAllowed, error),
            Err(_) if failure.kind != FailureKind::Unreachable => {}
            Err(error) => failure = Failure::new(FailureKind::Unreachable, error),
        }
    }
    Err(failure)
}

/// `whom` is for errors.
pub(crate) async fn ask(
    connection: &ClientConnection,
    whom: &str,
    request: AdminRequest,
) -> Result<AdminReply> {
    let reply = connection
        .call(Role::Membership, Body::Admin(request), ANSWER_WITHIN)
        .await
        .with_context(|| format!("{whom} did not answer"))?;
    match reply {
        Body::AdminReply(reply) => Ok(reply),
        Body::Refused(anser_proto::Refusal::NotAllowed) => {
            let line =
                format!("{whom} allows this to operators only; use a profile with an operator's certificate");
            Err(Failure::new(FailureKind::NotAllowed, line).into())
        }
        other => bail!("{whom} answered with {}", other.name()),
    }
}

/// Whether a genesis is of exactly these nodes. One with another data folder than it names is refilled.
fn check_members(genesis: &Record, founders: &[Founder]) -> Result<()> {
    let given: BTreeSet<NodeId> = founders.iter().map(|founder| founder.description.member.node).collect();
    let named: BTreeSet<NodeId> = genesis.roster.iter().map(|entry| entry.member.node).collect();
    if named != given {
        let members: Vec<&str> = genesis.roster.iter().map(|entry| entry.name.as_str()).collect();
        bail!(
            "these nodes are in a cluster already, whose members are {}; name exactly these",
            members.join(", ")
        );
    }
    Ok(())
}

/// The genesis that founders hold already, if any does; all that hold one must hold the same.
fn held(founders: &[Founder]) -> Result<Option<Record>> {
    let mut found: Option<Record> = None;
    for founder in founders {
        let Some(bytes) = &founder.description.genesis else { continue };
        let record = Record::decode(bytes).with_context(|| format!("node {}'s ring record", founder.name))?;
        match &found {
            Some(other) if other.cluster != record.cluster => {
                bail!("node {} is in another cluster than the ones before it", founder.name)
            }
            Some(_) | None => found = Some(record),
        }
    }
    Ok(found)
}

fn new_genesis(cluster_name: String, founders: &[Founder], partitions: u16) -> Result<Record> {
    let mut roster: Vec<RosterEntry> = founders
        .iter()
        .map(|founder| RosterEntry {
            member: founder.description.member,
            name: founder.description.name.clone(),
            dc: founder.description.dc.clone(),
            zone: founder.description.zone.clone(),
            weight: founder.description.weight,
            state: MemberState::Member,
        })
        .collect();
    roster.sort_by_key(|entry| entry.member);
    let mut id = [0; 16];
    let mut seed = [0; 8];
    let mut mac_key = [0; 32];
    for random in [&mut id[..], &mut seed[..], &mut mac_key[..]] {
        getrandom::fill(random).context("the system gives no randomness")?;
    }
    let founding = Founding {
        cluster: ClusterId(id),
        cluster_name,
        roster,
        partitions,
        seed: u64::from_le_bytes(seed),
        mac_key,
    };
    Ok(Record::genesis(founding)?)
}
