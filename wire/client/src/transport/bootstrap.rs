//! Makes the first connection. Resolves and dials the profile's hosts concurrently, until one returns the
//! ring.
//!
//! The first host has a short head start, so that connecting to a healthy nearby cluster costs one handshake.

use crate::error::{ConnectError, HostError, Tried};
use crate::options::{TIMEOUT_DEFAULT, TIMEOUT_MAX};
use crate::transport::attempt;
use crate::transport::clock::{sample_of, system_ms};
use crate::transport::home::{self, Awaited, ListedAddress};
use crate::transport::peer::{Peer, PeerContext};
use crate::transport::routing::view::View;
use crate::transport::settings::{ClientSettings, Tls};
use anser_model::NodeId;
use anser_model::ring::DcName;
use anser_proto::client::{ClientRequest, Failure, Outcome, RingReply};
use anser_proto::drivers::client_clock::ClockSample;
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Body, Role};
use anser_quic::{
    ClientConnection, ClientEndpoint, CredentialFiles, Credentials, DialError, HostPort, Rejection,
    RoutingOptions, Unresolved,
};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The head start of the first host, and the interval between later waves of dials.
const WAVE_INTERVAL: Duration = Duration::from_millis(20);
/// Most dials that start in one wave.
const WAVE_DIALS_MAX: usize = 32;
/// The addresses of the first host that get the head start. A name often has an IPv4 and an IPv6 address, of
/// which only one works.
const ADDRESS_FAMILIES: usize = 2;
/// How long the other hosts wait for the lookup of the first, whose address selects the home data centre.
const FIRST_LOOKUP_WAIT: Duration = Duration::from_millis(150);
/// How long further replies are awaited after the first, beyond the time that the first has taken.
const NEAR_ADDRESS_WAIT: Duration = Duration::from_millis(100);
const HOST_WAIT: Duration = Duration::from_secs(1);
/// The least timeout of each step: DNS lookup, dial, and request for the ring.
pub(crate) const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The least time limit of the three steps together. A slow path thus works with the default timeout, which
/// some calls and commands cannot change.
const ALL_STEPS_TIMEOUT: Duration = ADDRESS_TIMEOUT.saturating_mul(3);
/// The interval between requests to a node that is not ready or is overloaded.
const NOT_READY_RETRY: Duration = Duration::from_millis(100);

/// The result of a successful bootstrap.
pub(crate) struct Bootstrap {
    pub endpoint: ClientEndpoint,
    /// The files that the credentials were loaded from, if any.
    pub files: Option<CredentialFiles>,
    pub view: View,
    /// The node that returned the ring, and the sample of its clock.
    pub node: NodeId,
    pub sample: Option<ClockSample>,
}

/// The node that has replied at an address.
#[derive(Clone, Copy)]
struct Responder {
    node: NodeId,
    round_trip: Duration,
}

/// The result of one bootstrap task.
enum Event {
    /// A DNS lookup finished for the host with this index in the profile.
    Resolved(usize, Result<Vec<SocketAddr>, Unresolved>),
    /// A request for the ring finished.
    Replied(SocketAddr, Box<Result<RingResponse, AddressError>>),
}

/// The lookups and dials of one bootstrap.
struct Race {
    endpoint: ClientEndpoint,
    tasks: JoinSet<Event>,
    started: Instant,
    timeout: Duration,
    /// The addresses of each host, in the profile's order; `None` during its lookup.
    resolved: Vec<Option<Vec<SocketAddr>>>,
    /// The addresses whose dials have ended; `None` after a failure.
    ended: BTreeMap<SocketAddr, Option<Responder>>,
    /// The addresses that wait for a wave.
    queued: VecDeque<SocketAddr>,
    dialled: Vec<SocketAddr>,
    next_wave: Instant,
}

/// Connects to the first address that returns the ring.
pub(crate) async fn connect(settings: &ClientSettings) -> Result<Bootstrap, HostError> {
    let ClientSettings { hosts, tls, routing, timeout } = settings;
    if hosts.is_empty() {
        return Err(HostError::new(ConnectError::NoAddress));
    }
    let (files, credentials) = match tls {
        Tls::Files { ca, cert, key } => (
            Some(CredentialFiles::new(ca.clone(), cert.clone(), key.clone())),
            Credentials::load(ca, cert, key),
        ),
        Tls::Pem { ca, cert, key } => (None, Credentials::from_pem(ca, cert, key)),
    };
    let credentials =
        credentials.map_err(|error| HostError::new(ConnectError::Credentials(error.to_string())))?;
    let endpoint = ClientEndpoint::new(credentials);
    let mut race = Race::start(
        endpoint.clone(),
        hosts,
        timeout.unwrap_or(TIMEOUT_DEFAULT).clamp(ADDRESS_TIMEOUT, TIMEOUT_MAX),
    );
    let mut tried = Vec::new();
    let mut unresolved = Vec::new();
    let mut refused = None;
    while let Some(event) = race.next().await {
        match event {
            Event::Resolved(index, addresses) => {
                race.add(index, addresses.map_err(|error| unresolved.push(error)).unwrap_or_default());
            }
            Event::Replied(address, found) => {
                match (*found).and_then(|found| first_view(address, found, routing)) {
                    Ok(FirstView { view, node, sample }) => {
                        check_local_dc(&view, routing)?;
                        let view = race.complete(view, routing).await;
                        view.check_home();
                        race.finish(&view);
                        return Ok(Bootstrap { endpoint, files, view, node, sample });
                    }
                    Err(AddressError { why, not_allowed }) => {
                        refused = refused.or_else(|| not_allowed.then(|| why.clone()));
                        tried.push(Tried { address, why });
                    }
                }
            }
        }
    }
    let position = |tried: &Tried| hosts.iter().position(|host| host.address() == Some(tried.address));
    tried.sort_by_key(|tried| (position(tried), tried.address));
    unresolved.sort_by_key(|name| hosts.iter().position(|host| *host == name.place));
    let error = match refused {
        Some(why) => ConnectError::NotAllowed { why, tried },
        None => ConnectError::Unreachable { tried },
    };
    Err(HostError { error, unresolved })
}

impl Race {
    /// Starts the lookups of all hosts.
    fn start(endpoint: ClientEndpoint, hosts: &[HostPort], timeout: Duration) -> Race {
        let mut tasks = JoinSet::new();
        for (index, host) in hosts.iter().cloned().enumerate() {
            tasks.spawn(async move { Event::Resolved(index, host.resolve(timeout).await) });
        }
        let next_wave = Instant::now() + FIRST_LOOKUP_WAIT;
        Race {
            endpoint,
            tasks,
            started: Instant::now(),
            timeout,
            resolved: vec![None; hosts.len()],
            ended: BTreeMap::new(),
            queued: VecDeque::new(),
            dialled: Vec::new(),
            next_wave,
        }
    }

    /// Queues the addresses of the host with this index. Those with the head start are dialled immediately.
    fn add(&mut self, index: usize, addresses: Vec<SocketAddr>) {
        if index == 0 {
            self.next_wave = Instant::now() + WAVE_INTERVAL;
        }
        for (nth, address) in addresses.iter().enumerate() {
            if index == 0 && nth < ADDRESS_FAMILIES {
                self.dial(*address);
            } else if !self.is_listed(*address) {
                self.queued.push_back(*address);
            }
        }
        if let Some(slot) = self.resolved.get_mut(index) {
            *slot = Some(addresses);
        }
    }

    fn deadline(&self) -> Instant {
        self.started + self.timeout.max(ALL_STEPS_TIMEOUT)
    }

    fn is_listed(&self, address: SocketAddr) -> bool {
        self.resolved.iter().flatten().any(|addresses| addresses.contains(&address))
    }

    fn dial(&mut self, address: SocketAddr) {
        if !self.dialled.contains(&address) {
            self.dialled.push(address);
            let endpoint = self.endpoint.clone();
            let timeout = time_left(self.timeout, self.started);
            let deadline = self.deadline();
            self.tasks.spawn(async move {
                let found = fetch_ring_until(&endpoint, address, timeout, deadline).await;
                Event::Replied(address, Box::new(found))
            });
        }
    }

    /// Returns the next result, and starts the waves that are due meanwhile. `None` once all have failed.
    async fn next(&mut self) -> Option<Event> {
        loop {
            let joined = if self.queued.is_empty() {
                Some(self.tasks.join_next().await?)
            } else {
                tokio::time::timeout_at(self.next_wave, self.tasks.join_next()).await.ok().flatten()
            };
            match joined {
                Some(Ok(event)) => {
                    if let Event::Replied(address, found) = &event {
                        self.ended.insert(*address, (**found).as_ref().ok().map(RingResponse::responder));
                    }
                    return Some(event);
                }
                // A task panicked; another address may still succeed.
                Some(Err(_)) => {}
                None => {
                    let wave: Vec<_> = self.queued.drain(..self.queued.len().min(WAVE_DIALS_MAX)).collect();
                    wave.into_iter().for_each(|address| self.dial(address));
                    self.next_wave = Instant::now() + WAVE_INTERVAL;
                }
            }
        }
    }

    /// Gives the first view its home and its listed members. Waits briefly for replies that could change
    /// them.
    async fn complete(&mut self, mut view: View, routing: &RoutingOptions) -> View {
        // The time by which a dial that starts now would end, if it were as fast as the first.
        let expected = Instant::now() + self.started.elapsed().min(ADDRESS_TIMEOUT);
        loop {
            let (home, awaited) = self.choose_home(&view, routing);
            view.home = home;
            let wait = match awaited {
                Awaited::Nothing if routing.discover => break,
                // Without discovery, the replies also reveal which members the client can use.
                Awaited::Nothing | Awaited::NearAddress => NEAR_ADDRESS_WAIT,
                Awaited::Host => HOST_WAIT,
            };
            let event = tokio::time::timeout_at((expected + wait).min(self.deadline()), self.next()).await;
            match event {
                Ok(Some(Event::Resolved(index, addresses))) => self.add(index, addresses.unwrap_or_default()),
                Ok(Some(Event::Replied(_, found))) => {
                    if let Ok(found) = *found {
                        view.adopt(found.connection);
                    }
                }
                Ok(None) | Err(_) => break,
            }
        }
        // A silent member is listed too if a host has its advertised address.
        for peer in &view.members {
            if peer.addresses.is_empty()
                && self.is_listed(peer.address)
                && self.responder(peer.address).is_none()
            {
                peer.addresses.set_listed(Some(peer.address));
            }
        }
        view.relisted().unwrap_or(view)
    }

    fn responder(&self, address: SocketAddr) -> Option<Responder> {
        self.ended.get(&address).copied().flatten()
    }

    /// The client's data centre, by the replies so far.
    fn choose_home(&self, view: &View, routing: &RoutingOptions) -> (Option<DcName>, Awaited) {
        if routing.local_dc.is_some() {
            return (routing.local_dc.clone(), Awaited::Nothing);
        }
        let mut hosts = Vec::new();
        for addresses in &self.resolved {
            hosts.push(match addresses {
                Some(addresses) => addresses.iter().map(|address| self.describe(view, *address)).collect(),
                None => vec![ListedAddress { dc: None, round_trip: None, is_pending: true }],
            });
        }
        let (home, awaited) = home::choose(&hosts);
        let has_other_dc = view.record.roster.iter().any(|entry| Some(&entry.dc) != home);
        (home.cloned(), if has_other_dc { awaited } else { Awaited::Nothing })
    }

    fn describe<'a>(&self, view: &'a View, address: SocketAddr) -> ListedAddress<'a> {
        let responder = self.responder(address);
        let advertiser = view.members.iter().find(|peer| peer.address == address).map(|peer| peer.node);
        let node = responder.map(|responder| responder.node).or(advertiser);
        ListedAddress {
            dc: node.and_then(|node| view.record.entry(&node)).map(|entry| &entry.dc),
            round_trip: responder.map(|responder| responder.round_trip),
            is_pending: !self.ended.contains_key(&address),
        }
    }

    /// Lets the other dials end in the background, and keeps their connections. Not aborted, since a node
    /// logs an abandoned handshake as a rejected connection.
    ///
    /// Until they reply, these nodes rank last in their data centre, so that the first requests do not wait
    /// for a dead one. That applies only in a data centre that has replied; another one may just be further
    /// away. They do not count as failed, or a request could leave their site without trying them (I-234).
    fn finish(mut self, view: &View) {
        let dc = |peer: &Peer| view.record.entry(&peer.node).map(|entry| &entry.dc);
        let replied: Vec<_> =
            view.peers.iter().filter(|peer| peer.is_connected()).map(|peer| dc(peer)).collect();
        let is_pending = |peer: &&Arc<Peer>| self.dialled.contains(&peer.address) && !peer.is_connected();
        let pending: Vec<Arc<Peer>> = view.peers.iter().filter(is_pending).cloned().collect();
        pending.iter().filter(|peer| replied.contains(&dc(peer))).for_each(|peer| peer.note_overdue());
        // Weak, so that dropping the client closes its connections immediately.
        let members: Vec<_> = view.members.iter().map(Arc::downgrade).collect();
        tokio::spawn(async move {
            while let Some(event) = self.tasks.join_next().await {
                if let Ok(Event::Replied(_, found)) = event
                    && let Ok(RingResponse { connection, .. }) = *found
                    && let Some(peer) =
                        members.iter().filter_map(Weak::upgrade).find(|peer| peer.node == connection.node())
                {
                    peer.adopt(connection);
                }
            }
        });
    }
}

/// Why an address did not return the ring.
pub(crate) struct AddressError {
    why: String,
    not_allowed: bool,
}

/// A node's ring and clock, and the connection that they arrived on.
pub(crate) struct RingResponse {
    pub connection: ClientConnection,
    pub ring: RingReply,
    pub sample: Option<ClockSample>,
}

impl RingResponse {
    fn responder(&self) -> Responder {
        Responder { node: self.connection.node(), round_trip: self.connection.round_trip() }
    }
}

/// The timeout of the next step of connecting.
fn time_left(timeout: Duration, started: Instant) -> Duration {
    timeout.saturating_sub(started.elapsed()).max(ADDRESS_TIMEOUT)
}

/// Dials a silent address until the timeout. QUIC ends each handshake at its idle timeout.
async fn dial_within(
    endpoint: &ClientEndpoint,
    address: SocketAddr,
    timeout: Duration,
) -> Result<ClientConnection, DialError> {
    let started = Instant::now();
    loop {
        match endpoint.connect(address, timeout.saturating_sub(started.elapsed())).await {
            Err(DialError::TimedOut { .. }) if started.elapsed() < timeout => {}
            result => return result,
        }
    }
}

/// Dials an address and requests the ring. Retries while the node is not ready or is overloaded.
pub(crate) async fn fetch_ring(
    endpoint: &ClientEndpoint,
    address: SocketAddr,
    timeout: Duration,
) -> Result<RingResponse, AddressError> {
    fetch_ring_until(endpoint, address, timeout, Instant::now() + timeout.max(ALL_STEPS_TIMEOUT)).await
}

/// A node that has answered within `timeout` may take until `deadline`.
async fn fetch_ring_until(
    endpoint: &ClientEndpoint,
    address: SocketAddr,
    timeout: Duration,
    deadline: Instant,
) -> Result<RingResponse, AddressError> {
    let plain = |why: &str| AddressError { why: why.to_owned(), not_allowed: false };
    let dialled = Instant::now();
    let connection = tokio::time::timeout_at(deadline, dial_within(endpoint, address, timeout)).await;
    let connection = connection.unwrap_or(Err(DialError::TimedOut { address })).map_err(dial_error)?;
    let deadline = deadline.min(Instant::now() + time_left(timeout, dialled));
    let left = || deadline.saturating_duration_since(Instant::now());
    let mut refusal = None;
    while left() > Duration::ZERO {
        let body = Body::Client(ClientRequest::DescribeRing);
        let sent_ms = system_ms();
        let (answer, clock) = attempt::classify(connection.call(Role::Membership, body, left()).await);
        match answer {
            Attempt::Done(Outcome::Ring(ring)) => {
                let sample = sample_of(sent_ms, clock, system_ms());
                return Ok(RingResponse { connection, ring, sample });
            }
            Attempt::NotReady => {
                refusal = Some("the node is not serving yet, or was removed; its /ready page has the reason");
            }
            Attempt::Overloaded => refusal = Some("the node is overloaded"),
            // The last retry may have too little time for a reply, so the previous refusal is the reason.
            Attempt::NotSent | Attempt::Unknown { .. } if refusal.is_some() && !connection.is_closed() => {
                break;
            }
            Attempt::NotSent => return Err(plain("the connection was lost")),
            Attempt::Unknown { why, .. } => return Err(plain(why)),
            // The node learned of the revocation only after the handshake.
            Attempt::Denied(Failure::NotAllowed) => {
                return Err(dial_error(DialError::RefusedByPeer { address, why: Rejection::Revoked }));
            }
            Attempt::Denied(failure) => return Err(plain(&format!("refused: {failure:?}"))),
            Attempt::Done(_) | Attempt::Unavailable { .. } => {
                return Err(plain("the node sent an unexpected reply"));
            }
        }
        tokio::time::sleep(NOT_READY_RETRY.min(left())).await;
    }
    Err(plain(refusal.unwrap_or("unreachable: timed out")))
}

/// Describes a failed dial, without the address.
fn dial_error(error: DialError) -> AddressError {
    let (why, not_allowed) = match error {
        DialError::RefusedByPeer { why, .. } => {
            (format!("the node rejected this client: {why}"), why.is_certificate_error())
        }
        DialError::RefusedByUs { why, .. } => {
            (format!("this client rejected the node: {why}"), why.is_certificate_error())
        }
        DialError::RetiredRelease { version, .. } => (anser_quic::upgrade_advice(version).to_owned(), false),
        DialError::TimedOut { .. } => ("unreachable: timed out".to_owned(), false),
        DialError::NotAccepting { .. } => (
            "the node accepts no connections; it is opening its store, stopping or overloaded".to_owned(),
            false,
        ),
        DialError::Closed { why, .. } | DialError::Socket { why, .. } => (why, false),
    };
    AddressError { why, not_allowed }
}

/// A usable reply: the view, its source, and the sample of that node's clock.
struct FirstView {
    view: View,
    node: NodeId,
    sample: Option<ClockSample>,
}

/// Builds the first view, and keeps the connection.
fn first_view(
    address: SocketAddr,
    found: RingResponse,
    routing: &RoutingOptions,
) -> Result<FirstView, AddressError> {
    let RingResponse { connection, mut ring, sample } = found;
    let node = connection.node();
    if !ring.addresses.iter().any(|(known, _)| *known == node) {
        ring.addresses.push((node, address));
    }
    let unusable = |why: String| AddressError { why, not_allowed: false };
    let context = PeerContext {
        discover: routing.discover,
        round_trip: connection.round_trip(),
        ..PeerContext::default()
    };
    let view = View::build(None, ring, context).map_err(|error| unusable(error.to_string()))?;
    let view = view.ok_or_else(|| unusable("no ring".to_owned()))?;
    view.adopt(connection);
    Ok(FirstView { view, node, sample })
}

/// Refuses a `local_dc` without a member. A misspelt name would make every node remote.
///
/// The ring does not keep the data centres of removed nodes. If there are any, the name may be that of a lost
/// site. Its applications must be able to restart, and then fail over like those that still run.
/// [`View::check_home`] warns them.
fn check_local_dc(view: &View, routing: &RoutingOptions) -> Result<(), HostError> {
    let Some(local_dc) = &routing.local_dc else { return Ok(()) };
    let known = view.data_centres();
    let may_be_lost = !view.record.removed.is_empty();
    if known.contains(local_dc.as_str()) || (may_be_lost && routing.site_failover) {
        return Ok(());
    }
    let known = Vec::from_iter(known).join(", ");
    let why = format!("local_dc is {local_dc}, but the cluster has no such data centre; use one of: {known}");
    Err(HostError::new(ConnectError::Credentials(why)))
}
