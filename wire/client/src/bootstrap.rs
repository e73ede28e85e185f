//! Makes the first connection. Resolves and dials the profile's hosts with staggered starts, until one
//! returns the ring.

use crate::attempt;
use crate::error::{ConnectError, HostError, Tried};
use crate::peer::Peer;
use crate::profile::HostProfile;
use crate::retry::Attempt;
use crate::routing::view::View;
use anser_model::Hlc;
use anser_proto::client::{ClientRequest, Failure, Outcome, RingReply};
use anser_proto::{Body, Role};
use anser_quic::{
    ClientConnection, ClientEndpoint, ConnectError as DialError, CredentialFiles, Credentials, Rejection,
    Unresolved,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The delay between the starts of consecutive hosts, and of consecutive groups of one host's addresses.
const STAGGER: Duration = Duration::from_millis(150);
/// The addresses of one name are dialled in groups of this size.
const ADDRESS_FAMILIES: u32 = 2;
/// The timeout of each step: DNS lookup, dial, and request for the ring.
pub(crate) const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between requests to a node that is not ready or is overloaded.
const NOT_READY_RETRY: Duration = Duration::from_millis(100);

/// The result of a successful bootstrap.
pub(crate) struct Bootstrap {
    pub endpoint: ClientEndpoint,
    /// The files that the credentials were loaded from.
    pub files: CredentialFiles,
    pub view: View,
    pub clock: Hlc,
}

/// The dialled addresses, each with the index of its host in the profile.
type Dialled = BTreeMap<SocketAddr, u32>;

/// The result of one bootstrap task.
enum Event {
    /// A DNS lookup finished for the host with this index in the profile.
    Resolved(u32, Result<Vec<SocketAddr>, Unresolved>),
    /// A request for the ring finished.
    Replied(SocketAddr, Box<Result<RingResponse, AddressError>>),
}

/// Connects to the first address that returns the ring.
pub(crate) async fn connect(profile: &HostProfile) -> Result<Bootstrap, HostError> {
    if profile.hosts.is_empty() {
        return Err(HostError::new(ConnectError::NoAddress));
    }
    let files = CredentialFiles::new(profile.ca.clone(), profile.cert.clone(), profile.key.clone());
    let credentials = Credentials::load(&profile.ca, &profile.cert, &profile.key)
        .map_err(|error| HostError::new(ConnectError::Credentials(error.to_string())))?;
    let endpoint = ClientEndpoint::new(credentials);
    let mut dials = JoinSet::new();
    for (host, index) in profile.hosts.iter().cloned().zip(0u32..) {
        dials.spawn(async move {
            tokio::time::sleep(STAGGER.saturating_mul(index)).await;
            Event::Resolved(index, host.resolve(ADDRESS_TIMEOUT).await)
        });
    }
    let (mut tried, mut unresolved, mut refused) = (Vec::new(), Vec::new(), None);
    let mut dialled = Dialled::new();
    while let Some(event) = dials.join_next().await {
        match event {
            Ok(Event::Resolved(index, Ok(addresses))) => {
                let new = addresses.into_iter().filter(|address| dialled.insert(*address, index).is_none());
                for (address, position) in new.zip(0u32..) {
                    let endpoint = endpoint.clone();
                    dials.spawn(async move {
                        // A name often has an IPv4 and an IPv6 address, of which only one works.
                        tokio::time::sleep(STAGGER.saturating_mul(position / ADDRESS_FAMILIES)).await;
                        Event::Replied(address, Box::new(fetch_ring(&endpoint, address).await))
                    });
                }
            }
            Ok(Event::Resolved(_, Err(error))) => unresolved.push(error),
            Ok(Event::Replied(address, found)) => {
                match (*found).and_then(|found| first_view(address, found, &dialled)) {
                    Ok((view, clock)) => return Ok(Bootstrap { endpoint, files, view, clock }),
                    Err(AddressError { why, not_allowed }) => {
                        refused = refused.or_else(|| not_allowed.then(|| why.clone()));
                        tried.push(Tried { address, why });
                    }
                }
            }
            // A task panicked; another address may still succeed.
            Err(_) => {}
        }
    }
    let position =
        |tried: &Tried| profile.hosts.iter().position(|host| host.address() == Some(tried.address));
    tried.sort_by_key(|tried| (position(tried), tried.address));
    let error = match refused {
        Some(why) => ConnectError::NotAllowed { why, tried },
        None => ConnectError::Unreachable { tried },
    };
    Err(HostError { error, unresolved })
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
    pub clock: Hlc,
}

/// Dials an address and requests the ring. Retries while the node is not ready or is overloaded.
pub(crate) async fn fetch_ring(
    endpoint: &ClientEndpoint,
    address: SocketAddr,
) -> Result<RingResponse, AddressError> {
    let plain = |why: &str| AddressError { why: why.to_owned(), not_allowed: false };
    let connection = endpoint.connect(address, ADDRESS_TIMEOUT).await.map_err(dial_error)?;
    let started = Instant::now();
    loop {
        let left = ADDRESS_TIMEOUT.saturating_sub(started.elapsed());
        let body = Body::Client(ClientRequest::DescribeRing);
        let (answer, clock) = attempt::classify(connection.call(Role::Membership, body, left).await);
        match answer {
            Attempt::Done(Outcome::Ring(ring)) => {
                return Ok(RingResponse { connection, ring, clock: clock.unwrap_or_default() });
            }
            Attempt::NotReady | Attempt::Overloaded if left > NOT_READY_RETRY => {
                tokio::time::sleep(NOT_READY_RETRY).await;
            }
            Attempt::NotReady => {
                return Err(plain(
                    "the node is not serving yet, or was removed; its /ready page has the reason",
                ));
            }
            Attempt::Overloaded => return Err(plain("the node is overloaded")),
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
    }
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
        DialError::TimedOut { .. } => ("unreachable: timed out".to_owned(), false),
        DialError::Closed { why, .. } | DialError::Socket { why, .. } => (why, false),
    };
    AddressError { why, not_allowed }
}

/// Builds the first view, and keeps the connection. The home data centre is that of the profile's first node,
/// whichever node replied first.
fn first_view(
    address: SocketAddr,
    found: RingResponse,
    dialled: &Dialled,
) -> Result<(View, Hlc), AddressError> {
    let RingResponse { connection, mut ring, clock } = found;
    let node = connection.node();
    if !ring.addresses.iter().any(|(known, _)| *known == node) {
        ring.addresses.push((node, address));
    }
    let unusable = |why: String| AddressError { why, not_allowed: false };
    let view = View::update(None, ring).map_err(|error| unusable(error.to_string()))?;
    let mut view = view.ok_or_else(|| unusable("no ring".to_owned()))?;
    let position = |peer: &Arc<Peer>| dialled.get(&peer.address).map(|position| (*position, peer.node));
    let first = view.peers.iter().filter_map(position).min().map_or(node, |(_, first)| first);
    view.home = view.record.entry(&first).map(|entry| entry.dc.clone());
    if let Some(peer) = view.peer(&node) {
        peer.set_link(connection);
    }
    Ok((view, clock))
}
