//! `anser init`: initializes a cluster by sending its first ring record, the genesis, to every initial
//! member.
//!
//! Invariant: a cluster has exactly one genesis. An interrupted run can be repeated: if any node already
//! holds a genesis, the rest receive the same one, and a node of another cluster refuses it.
//!
//! Nodes do not initialize a cluster by themselves, since they might form two. Nor can the genesis be created
//! offline: it names the data directories, which nodes create on their first start.

pub(super) mod quarantine;

use super::failover_advice;
use crate::failure::{Failure, FailureKind};
use crate::{output, parse};
use anser_client::HostProfile;
use anser_model::NodeId;
use anser_model::ring::{NodeName, Record};
use anser_node::genesis::new_genesis;
use anser_proto::admin::{AdminReply, AdminRequest, Departure, NodeDescription};
use anser_proto::{Body, Refusal, Role};
use anser_quic::{
    BadHostPort, ClientConnection, ClientEndpoint, Credentials, DialError, HostPort, Identity, Kind,
    Rejection,
};
use anyhow::{Context, Result, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Default number of partitions, which is enough for 40 nodes per data centre.
pub const PARTITIONS_DEFAULT: u16 = 1024;
/// Timeout of one DNS lookup, connection attempt or request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a node that does not answer, since it may be about to start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for a node that is opening its store, which takes minutes for 100 GB.
const OPENING_TIMEOUT: Duration = Duration::from_secs(3600);
/// Delay between connection attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Arguments of `anser init`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The nodes must be running; the command waits while one opens its store. An interrupted run can safely be repeated.

Examples:
  anser init --profile operator.toml --seeds 10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400
  anser init --profile operator.toml \\
    --member n1=10.0.0.1:7400 --member n2=10.0.0.2:7400 --member n3=10.0.0.3:7400")]
pub struct InitArgs {
    /// Name and QUIC address of an initial member, as NODE=HOST:PORT; repeat for each node
    #[arg(long = "member", value_name = "NODE=ADDRESS", value_parser = parse_member)]
    #[arg(required_unless_present = "seeds")]
    pub members: Vec<(String, HostPort)>,
    /// Instead of --member, take every node at these addresses, whatever its name; a host name stands for
    /// all its addresses
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', conflicts_with = "members")]
    pub seeds: Vec<HostPort>,
    /// Number of partitions: a power of two, at least 25 per node at a data centre's largest size; cannot
    /// be changed later [default: 1024]
    #[arg(long)]
    pub partitions: Option<u16>,
    /// Start an empty cluster even if a node has a quarantined data directory, which is kept
    #[arg(long)]
    pub ignore_quarantine: bool,
    /// Connection profile with an operator certificate
    #[arg(long, env = "ANSER_PROFILE", value_parser = parse::path())]
    pub profile: std::path::PathBuf,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

/// The options of an initialization, as in [`InitArgs`].
#[derive(Clone, Copy, Debug)]
pub struct InitOptions {
    pub partitions: Option<u16>,
    pub ignore_quarantine: bool,
}

/// Parses `NODE=HOST:PORT`.
pub fn parse_member(text: &str) -> Result<(String, HostPort), String> {
    let (name, address) = text.split_once('=').ok_or("expected NODE=HOST:PORT")?;
    NodeName::new(name).map_err(|error| error.to_string())?;
    let address =
        address.parse().map_err(|error: BadHostPort| format!("{error}; expected NODE=HOST:PORT"))?;
    Ok((name.to_owned(), address))
}

/// Refuses a list of members that has a name twice.
pub fn check_distinct(members: &[(String, HostPort)]) -> Result<()> {
    let mut names = BTreeSet::new();
    if let Some((name, _)) = members.iter().find(|(name, _)| !names.insert(name)) {
        bail!("node {name} is listed twice; list each member once");
    }
    Ok(())
}

pub async fn run(args: InitArgs) -> Result<()> {
    let members =
        if args.seeds.is_empty() { args.members } else { discover(&args.profile, &args.seeds).await? };
    let options = InitOptions { partitions: args.partitions, ignore_quarantine: args.ignore_quarantine };
    let record = initialize(&args.profile, members, options).await?;
    if args.json {
        let members: Vec<_> = record.roster.iter().map(|entry| entry.name.as_str()).collect();
        let document = serde_json::json!({
            "cluster": record.cluster_name, "id": record.cluster.to_string(), "step": record.ring_version.0,
            "partitions": record.partitions, "members": members,
        });
        output::json(&document)?;
    } else {
        output::line(&format!(
            "initialized cluster {} ({}) with {} nodes and {} partitions",
            record.cluster_name,
            record.cluster,
            record.roster.len(),
            record.partitions
        ))?;
    }
    failover_advice::print_for_new_cluster(record.roster.iter().map(|entry| &entry.dc));
    Ok(())
}

/// Asks the nodes at these addresses for their names.
async fn discover(profile: &Path, seeds: &[HostPort]) -> Result<Vec<(String, HostPort)>> {
    let profile = HostProfile::from_file(profile).map_err(Failure::from)?;
    let credentials = Credentials::load(&profile.ca, &profile.cert, &profile.key)?;
    check_operator(credentials.identity())?;
    let endpoint = ClientEndpoint::new(credentials);
    let mut members = BTreeMap::new();
    for seed in seeds {
        let found = seed.resolve(REQUEST_TIMEOUT).await;
        let mut addresses = found.map_err(|error| Failure::new(FailureKind::Unreachable, error))?;
        // A name with both kinds of address lists each node twice, and most nodes listen on IPv4 alone.
        if addresses.iter().any(SocketAddr::is_ipv4) {
            addresses.retain(SocketAddr::is_ipv4);
        }
        for host in addresses.into_iter().map(HostPort::from) {
            let (_, description) = describe(&endpoint, "a node", &host).await?;
            members.insert(description.member, (description.name.to_string(), host));
        }
    }
    Ok(members.into_values().collect())
}

/// A connected initial member.
struct InitialMember {
    connection: ClientConnection,
    description: NodeDescription,
}

impl InitialMember {
    /// Whether to send the genesis to this node. A node whose data directory is not the one in the genesis
    /// has lost the later ring records too, and must learn them from its peers instead.
    fn needs_genesis(&self, genesis: &Record) -> bool {
        let member = self.description.member;
        self.description.genesis.is_none()
            && genesis.entry(&member.node).is_some_and(|entry| entry.member == member)
    }
}

/// Initializes a cluster of these members, or completes an interrupted initialization.
pub async fn initialize(
    profile: &Path,
    members: Vec<(String, HostPort)>,
    options: InitOptions,
) -> Result<Record> {
    check_distinct(&members)?;
    initialize_with(&HostProfile::from_file(profile).map_err(Failure::from)?, members, options).await
}

/// Like [`initialize`], with a loaded profile and distinct members.
pub(super) async fn initialize_with(
    profile: &HostProfile,
    members: Vec<(String, HostPort)>,
    InitOptions { partitions, ignore_quarantine }: InitOptions,
) -> Result<Record> {
    let credentials = Credentials::load(&profile.ca, &profile.cert, &profile.key)?;
    check_operator(credentials.identity())?;
    let cluster_name = credentials.identity().cluster.clone();
    let endpoint = ClientEndpoint::new(credentials);
    let mut initial_members = Vec::new();
    for (name, address) in members {
        initial_members.push(connect_member(&endpoint, name, address).await?);
    }
    let genesis = match existing_genesis(&initial_members)? {
        Some(genesis) => genesis,
        None => {
            let descriptions = initial_members.iter().map(|initial| &initial.description);
            new_genesis(cluster_name, descriptions, partitions.unwrap_or(PARTITIONS_DEFAULT))?
        }
    };
    if partitions.is_some_and(|wanted| wanted != genesis.partitions) {
        bail!(
            "these nodes already form a cluster with {} partitions; the number cannot be changed",
            genesis.partitions
        );
    }
    check_members(&genesis, &initial_members)?;
    let addresses: Vec<(NodeId, SocketAddr)> = initial_members
        .iter()
        .map(|initial| (initial.description.member.node, initial.description.address))
        .collect();
    initial_members.retain(|initial| initial.needs_genesis(&genesis));
    if !ignore_quarantine {
        // All nodes are asked first, so that a refusal leaves none of them initialized.
        for initial in &initial_members {
            let name = &initial.description.name;
            let paths = quarantine::list(&initial.connection, name).await?;
            quarantine::require_none(name, &paths)?;
        }
    }
    for initial in &initial_members {
        let record = genesis.encode();
        let addresses = addresses.clone();
        let request = if ignore_quarantine {
            AdminRequest::InitBesideQuarantine { record, addresses }
        } else {
            AdminRequest::InitCluster { record, addresses }
        };
        let name = &initial.description.name;
        let reply = admin_request(&initial.connection, &format!("node {name}"), request).await?;
        ensure!(reply != AdminReply::AlreadyInitialized, "node {name} already belongs to another cluster");
        ensure!(
            reply == AdminReply::Initialized,
            "node {name} rejected the initial ring record; check that all nodes run the same version"
        );
    }
    Ok(genesis)
}

/// Requires an operator certificate. Nodes check this too, but their refusal of a node certificate is less
/// clear.
pub(crate) fn check_operator(identity: &Identity) -> Result<()> {
    if identity.kind == Kind::Operator {
        return Ok(());
    }
    let line = format!(
        "the profile has the certificate of {} {}; an operator certificate is required (`anser certs \
         operator NAME`)",
        identity.kind, identity.name
    );
    Err(Failure::new(FailureKind::NotAllowed, line).into())
}

/// Connects to an initial member and checks its name.
async fn connect_member(endpoint: &ClientEndpoint, name: String, host: HostPort) -> Result<InitialMember> {
    let (connection, description) = describe(endpoint, &format!("node {name}"), &host).await?;
    if description.name.as_str() != name {
        bail!("{host} is node {}, not {name}", description.name);
    }
    Ok(InitialMember { connection, description })
}

/// Connects to a node, which may still be starting, and fetches its description.
pub(crate) async fn describe(
    endpoint: &ClientEndpoint,
    label: &str,
    host: &HostPort,
) -> Result<(ClientConnection, NodeDescription)> {
    let connection = connect_once_started(endpoint, label, host).await?;
    let AdminReply::Node(mut description) =
        admin_request(&connection, label, AdminRequest::DescribeNode).await?
    else {
        bail!("{label} sent an unexpected reply; check that all nodes run the same version");
    };
    if description.address.ip().is_unspecified() {
        // The node does not know its own address yet.
        description.address = connection.address();
    }
    Ok((connection, *description))
}

/// Dials until the node accepts. Each refusal shows that it runs, and so restarts the wait for an answer.
async fn connect_once_started(
    endpoint: &ClientEndpoint,
    label: &str,
    host: &HostPort,
) -> Result<ClientConnection, Failure> {
    let started = Instant::now();
    let mut last_refusal = None;
    loop {
        let DialFailure { failure, is_starting } = match dial(endpoint, host).await {
            Ok(connection) => return Ok(connection),
            Err(failed) => failed,
        };
        if is_starting && last_refusal.replace(Instant::now()).is_none() {
            output::note(&format!(
                "waiting for {label} at {host}, which accepts no connections yet; see its /ready"
            ));
        }
        let is_late = last_refusal.unwrap_or(started).elapsed() > STARTUP_TIMEOUT
            || started.elapsed() > OPENING_TIMEOUT;
        if is_late || failure.kind != FailureKind::Unreachable {
            return Err(failure.at(format_args!("cannot reach {label} at {host}")));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Why no address of a host has accepted a connection.
struct DialFailure {
    failure: Failure,
    /// Whether a node runs there, and may accept connections later.
    is_starting: bool,
}

/// Dials all addresses of a host concurrently and returns the first connection. If all fail, a rejection is
/// reported in preference to a timeout.
pub(crate) async fn connect(endpoint: &ClientEndpoint, host: &HostPort) -> Result<ClientConnection, Failure> {
    dial(endpoint, host).await.map_err(|failed| failed.failure)
}

async fn dial(endpoint: &ClientEndpoint, host: &HostPort) -> Result<ClientConnection, DialFailure> {
    let failed = |failure| DialFailure { failure, is_starting: false };
    let found = host.resolve(REQUEST_TIMEOUT).await;
    let mut dials = JoinSet::new();
    for address in found.map_err(|error| failed(Failure::new(FailureKind::Unreachable, error)))? {
        let endpoint = endpoint.clone();
        dials.spawn(async move { endpoint.connect(address, REQUEST_TIMEOUT).await });
    }
    let mut failure = Failure::new(FailureKind::Unreachable, "the host name has no address");
    let mut is_starting = false;
    while let Some(dialled) = dials.join_next().await {
        let dialled = dialled.map_err(|error| failed(Failure::bug(error)))?;
        is_starting |= matches!(dialled, Err(DialError::NotAccepting { .. }));
        let next = match dialled {
            Ok(connection) => return Ok(connection),
            Err(error) => failure_of(&error),
        };
        if failure.kind == FailureKind::Unreachable || next.kind != FailureKind::Unreachable {
            failure = next;
        }
    }
    Err(DialFailure { failure, is_starting })
}

/// Classifies a failed dial. Only an unreachable node is dialled again.
fn failure_of(error: &DialError) -> Failure {
    match error {
        DialError::RefusedByPeer { address, why: Rejection::BadHello } => Failure::usage(format_args!(
            "{address} does not accept clients; use the node's [listen] quic address"
        )),
        DialError::RetiredRelease { .. } => Failure::new(FailureKind::Unavailable, error),
        _ if error.is_not_allowed() => Failure::new(FailureKind::NotAllowed, error),
        _ => Failure::new(FailureKind::Unreachable, error),
    }
}

/// Sends an admin request. `label` names the node in error messages.
///
/// A node accepts connections just before it has loaded its membership state, and refuses requests until
/// then. Such a refusal has no effect, so the request is repeated.
pub(crate) async fn admin_request(
    connection: &ClientConnection,
    label: &str,
    request: AdminRequest,
) -> Result<AdminReply> {
    let started = Instant::now();
    let reply = loop {
        let call = connection.call(Role::Membership, Body::Admin(request.clone()), REQUEST_TIMEOUT);
        let reply = call.await.with_context(|| format!("{label} did not answer"))?;
        let is_temporary = matches!(reply, Body::Refused(Refusal::NotServing | Refusal::Busy));
        if !is_temporary || started.elapsed() > REQUEST_TIMEOUT {
            break reply;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };
    match reply {
        Body::AdminReply(reply) => Ok(reply),
        Body::Refused(Refusal::NotAllowed) => {
            let line = format!(
                "{label} allows only operators to do this; use a profile with an operator certificate"
            );
            Err(Failure::new(FailureKind::NotAllowed, line).into())
        }
        Body::Refused(Refusal::NotServing | Refusal::Busy) => {
            let address = connection.address();
            let question = Body::Admin(AdminRequest::DescribeDeparture);
            let departure = connection.call(Role::Membership, question, REQUEST_TIMEOUT).await;
            // A node that is starting refuses this question too. One that has withdrawn has no cluster.
            if matches!(reply, Body::Refused(Refusal::NotServing))
                && let Ok(Body::AdminReply(AdminReply::Departure(departure))) = departure
                && matches!(departure, Departure::Removed | Departure::NoCluster)
            {
                bail!(
                    "{label} at {address} has withdrawn with `anser leave`, or was removed; omit it, or \
                     give it a new key and an empty data directory"
                );
            }
            bail!("{label} at {address} does not serve requests yet; see its /ready, and try again")
        }
        other => bail!("{label} sent an unexpected reply: {}", other.name()),
    }
}

/// Checks that the genesis lists exactly these nodes. Data directories may differ: such a node is rebuilt.
fn check_members(genesis: &Record, initial_members: &[InitialMember]) -> Result<()> {
    let given: BTreeSet<NodeId> =
        initial_members.iter().map(|initial| initial.description.member.node).collect();
    let named: BTreeSet<NodeId> = genesis.roster.iter().map(|entry| entry.member.node).collect();
    if named != given {
        let members: Vec<&str> = genesis.roster.iter().map(|entry| entry.name.as_str()).collect();
        bail!(
            "these nodes already form a cluster with the members {}; list exactly those",
            members.join(", ")
        );
    }
    Ok(())
}

/// The genesis that any of the nodes already holds. Fails if they hold those of different clusters.
fn existing_genesis(initial_members: &[InitialMember]) -> Result<Option<Record>> {
    let mut genesis: Option<Record> = None;
    for initial in initial_members {
        let Some(bytes) = &initial.description.genesis else { continue };
        let name = &initial.description.name;
        let record =
            Record::decode(bytes).with_context(|| format!("invalid ring record from node {name}"))?;
        match &genesis {
            Some(other) if other.cluster != record.cluster => {
                bail!("node {name} belongs to a different cluster than the nodes listed before it")
            }
            Some(_) | None => genesis = Some(record),
        }
    }
    Ok(genesis)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::exit_code;
    use anser_proto::Version;

    #[test]
    fn every_failed_dial_has_its_exit_status() {
        let address = SocketAddr::from(([127, 0, 0, 1], 7400));
        for (error, expected) in [
            (DialError::RefusedByPeer { address, why: Rejection::BadHello }, 2),
            (DialError::RetiredRelease { address, version: Version::FOUR }, 3),
            (DialError::RefusedByUs { address, why: Rejection::OtherAuthority }, 6),
            (DialError::TimedOut { address }, 7),
        ] {
            assert_eq!(exit_code(&failure_of(&error)), expected, "{error}");
        }
    }
}
