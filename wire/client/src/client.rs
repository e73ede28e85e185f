//! The [`Client`]: its start and end, and the cluster's status.
//!
//! Its other calls are in the module of their topic.

use crate::error::{ClusterError, ConnectError, GetError, HostError};
use crate::events::ClientEvents;
use crate::operations::delivery::{Delivery, Subject};
use crate::operations::{confirm, site_return};
use crate::profile::{HostProfile, Profile};
use crate::transport::peer::Peer;
use crate::transport::routing::route;
use crate::transport::settings::ClientSettings;
use crate::transport::shared::ClientCore;
use crate::transport::{CLOSE_TIMEOUT, bootstrap, listing, monitor, renewal, witnesses};
use anser_proto::client::{ClientRequest, ClusterReply, MemberView, Outcome};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The timeout of a request for the cluster's status.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of one cluster. It supports any number of concurrent operations.
///
/// Create one per process with [`connect`](crate::connect) or [`Client::builder`], and clone it: clones are
/// cheap, and share connections, clock and request IDs. Read and write through [`Client::keyspace`].
///
/// [`Client::get`], [`Client::put`] and [`Client::delete`] are the lower-level calls, with raw bytes, option
/// structs and an error enum each.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<ClientCore>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("hosts", &self.shared.hosts).finish_non_exhaustive()
    }
}

/// A client's counters since it connected. Returned by [`Client::counts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Attempts of reads, writes and cluster status requests. Without failures there is one per operation.
    pub attempts: u64,
    /// Attempts that were refused because a node was overloaded or not ready, or that the client held back
    /// from an overloaded node.
    pub refused: u64,
}

impl Client {
    /// Connects to a cluster. Tries the profile's addresses concurrently, and discovers the other nodes from
    /// the first that replies.
    ///
    /// Must be called in a Tokio runtime. The client spawns background tasks, which end after its last clone
    /// is dropped. They track the ring, and reload the profile's certificate files when those change.
    ///
    /// # Errors
    /// - [`ConnectError::NoAddress`] or [`ConnectError::Credentials`] if the profile is unusable.
    /// - [`ConnectError::NotAllowed`] if no address worked and a certificate was rejected.
    /// - [`ConnectError::Unreachable`] if no address worked for other reasons.
    pub async fn connect(profile: Profile) -> Result<Client, ConnectError> {
        Client::connect_to_hosts(profile.into()).await.map_err(|HostError { error, .. }| error)
    }

    /// Like [`Client::connect`], but also accepts DNS names.
    ///
    /// # Errors
    /// A [`HostError`] with the error that [`Client::connect`] would return, and the names that did not
    /// resolve.
    pub async fn connect_to_hosts(profile: HostProfile) -> Result<Client, HostError> {
        Client::start(profile.into()).await
    }

    /// Makes the first connection, and spawns the background tasks.
    pub(crate) async fn start(settings: ClientSettings) -> Result<Client, HostError> {
        #[cfg(feature = "metrics")]
        crate::meter::register();
        let writer = random_writer().map_err(|why| HostError::new(ConnectError::Credentials(why)))?;
        let found = bootstrap::connect(&settings).await?;
        let shared = Arc::new(ClientCore::new(found.endpoint, settings, found.view, writer));
        if let Some(sample) = found.sample {
            witnesses::check_clock(&shared, found.node, sample).await;
        }
        monitor::spawn(&shared);
        listing::spawn(&shared);
        site_return::spawn(&shared);
        confirm::spawn(&shared);
        if let Some(files) = found.files {
            renewal::spawn(&shared, files);
        }
        Ok(Client { shared })
    }

    /// Returns the members and their liveness, as seen by the first node that replies.
    ///
    /// # Errors
    /// A [`ClusterError`] if no node replies within two seconds, or the certificate is no longer accepted.
    pub async fn cluster(&self) -> Result<ClusterReply, ClusterError> {
        let order = route::any_order(&self.shared.view(), &mut self.shared.random());
        match self.describe(&order, ClientRequest::DescribeCluster).await? {
            Outcome::Cluster(reply) => Ok(*reply),
            other => Err(GetError::Nonsense(format!("{other:?}")).into()),
        }
    }

    /// Closes the connections of this client and all its clones, and notifies the nodes. Do not use the
    /// client afterwards. After a pop, it first waits up to a second until the key has dropped its copy of
    /// the element.
    ///
    /// Dropping the last clone also closes the connections, but if the process exits immediately, the nodes
    /// notice only after an idle timeout.
    pub async fn close(&self) {
        confirm::flush(&self.shared).await;
        let _sent = tokio::time::timeout(CLOSE_TIMEOUT, self.shared.endpoint.close()).await;
    }

    /// The address at which this client would dial a member. This may change in any release.
    #[doc(hidden)]
    pub fn address_of(&self, member: &MemberView) -> Option<SocketAddr> {
        let view = self.shared.view();
        if view.context.discover {
            return member.address;
        }
        view.peer(&member.node)?.addresses.listed()
    }

    /// The client's estimate of the nodes' time, as Unix time in milliseconds. This may change in any
    /// release.
    #[doc(hidden)]
    pub fn cluster_time_ms(&self) -> u64 {
        self.shared.clock.now_ms()
    }

    /// Like [`Client::cluster_time_ms`], after a new sample of the nodes' clocks. `None` if no node answers.
    #[doc(hidden)]
    pub async fn sample_cluster_time_ms(&self) -> Option<u64> {
        witnesses::sample_now(&self.shared).await.then(|| self.cluster_time_ms())
    }

    /// Returns a stream of the client's connection and failover events. Every stream gets every event.
    ///
    /// A stream starts with the current state: a `Connected` for each connected node, an `UnknownDataCentre`
    /// if the cluster lacks the client's data centre, and a `FailedOver` if another one serves the client.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) {
    /// let mut events = db.events();
    /// tokio::spawn(async move {
    ///     while let Some(event) = events.recv().await {
    ///         eprintln!("anser: {event}");
    ///     }
    /// });
    /// # }
    /// ```
    pub fn events(&self) -> ClientEvents {
        self.shared.events.subscribe(self.shared.view().home.as_ref().map(|home| home.as_str()))
    }

    /// Returns the client's counters.
    pub fn counts(&self) -> Counts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts { attempts: load(&self.shared.attempts), refused: load(&self.shared.refused) }
    }

    /// Executes a request for the cluster's status, with retries.
    pub(crate) async fn describe(
        &self,
        order: &[Arc<Peer>],
        request: ClientRequest,
    ) -> Result<Outcome, GetError> {
        let timeout = order.first().map_or(CLUSTER_TIMEOUT, |peer| peer.patience(CLUSTER_TIMEOUT));
        let delivery = Delivery { subject: Subject::Status(order), bytes: 0, timeout };
        self.shared.execute(delivery, |_, _, _| request.clone()).await.map_err(GetError::of)
    }
}

/// The random ID that distinguishes this client instance's request IDs from all others.
fn random_writer() -> Result<u128, String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot get random bytes from the operating system: {error}"))?;
    Ok(u128::from_le_bytes(bytes))
}
