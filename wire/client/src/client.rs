//! The [`Client`]: its start and end, the cluster's status, and reads and writes with explicit options.
//! Administrative calls are in the module of their topic.

use crate::admin::differences::{Differences, differences_request};
use crate::builder::Settings;
use crate::error::{ClusterError, ConnectError, GetError, HostError, PutError};
use crate::options::{Found, GetOptions, PutOptions, Written};
use crate::profile::{HostProfile, Profile};
use crate::transport::peer::Peer;
use crate::transport::routing::route;
use crate::transport::shared::Shared;
use crate::transport::{bootstrap, monitor, renewal};
use anser_model::{Body as Value, Key, KeyspaceName};
use anser_proto::client::{ClientRequest, ClusterReply, Outcome};
use anser_proto::{Body, Role, Version};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The timeout of a request for the cluster's status.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long `close` waits: enough to send the close frames, without waiting for their acknowledgement.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(5);

/// A client of one cluster. It supports any number of concurrent operations.
///
/// Create one per process with [`connect`](crate::connect) or [`Client::builder`], and clone it: clones are
/// cheap, and share connections, clock and request IDs. Read and write through [`Client::keyspace`].
///
/// [`Client::get`], [`Client::put`] and [`Client::delete`] are the lower-level calls, with raw bytes, option
/// structs and an error enum each.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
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
    pub(crate) async fn start(settings: Settings) -> Result<Client, HostError> {
        let writer = random_writer().map_err(|why| HostError::new(ConnectError::Credentials(why)))?;
        let found = bootstrap::connect(&settings.hosts, &settings.tls).await?;
        let shared = Arc::new(Shared::new(found.endpoint, settings, found.view, writer));
        shared.clock.compare(found.clock.ms());
        monitor::spawn(&shared);
        if let Some(files) = found.files {
            renewal::spawn(&shared, files);
        }
        Ok(Client { shared })
    }

    /// Writes a value, and returns once the consistency level is met.
    ///
    /// [`PutOptions::context`] determines the versions that the write supersedes. Failed attempts are retried
    /// on other nodes until [`PutOptions::timeout`]. All attempts carry one request ID, by which replicas
    /// recognize a retry.
    ///
    /// # Errors
    /// After [`PutError::Unknown`] the write may or may not have been applied. After any other [`PutError`]
    /// it was not applied and never will be. [`PutError::certainty`] makes this distinction.
    pub async fn put(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        value: impl Into<Bytes>,
        options: PutOptions,
    ) -> Result<Written, PutError> {
        self.shared
            .write(keyspace, key, Value::Value(value.into()), &options.context, (&options).into())
            .await
    }

    /// Deletes a key by writing a tombstone. Succeeds even if the key does not exist.
    ///
    /// With a context, only the versions in that context are deleted; concurrent writes survive.
    ///
    /// # Errors
    /// The same as for [`Client::put`].
    pub async fn delete(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        options: PutOptions,
    ) -> Result<Written, PutError> {
        self.shared.write(keyspace, key, Value::Tombstone, &options.context, (&options).into()).await
    }

    /// Reads all current versions of a key. A missing key is not an error: [`Found::versions`] is empty.
    ///
    /// Failed attempts are retried on other nodes until [`GetOptions::timeout`].
    ///
    /// # Errors
    /// See [`GetError`]. A read is always safe to retry.
    pub async fn get(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        options: GetOptions,
    ) -> Result<Found, GetError> {
        self.shared.read(keyspace, key, options.level, options.timeout, GetError::of).await
    }

    /// Returns the members and their liveness, as seen by the first node that replies.
    ///
    /// # Errors
    /// A [`ClusterError`] if no node replies within two seconds, or the certificate is no longer accepted.
    pub async fn cluster(&self) -> Result<ClusterReply, ClusterError> {
        let order = route::any_order(&self.shared.view(), &mut self.shared.random());
        match self.describe(&order, ClientRequest::DescribeCluster).await? {
            Outcome::Cluster(reply) => Ok(reply),
            other => Err(GetError::Nonsense(format!("{other:?}")).into()),
        }
    }

    /// Returns the members with an older protocol version or a skewed clock, as seen by one node. Returns
    /// `None` if no node of release 0.2.0 or later is reachable.
    ///
    /// # Errors
    /// The same as for [`Client::cluster`].
    pub async fn differences(&self) -> Result<Option<Differences>, ClusterError> {
        for peer in route::any_order(&self.shared.view(), &mut self.shared.random()) {
            let version = peer.version(&self.shared.endpoint).await;
            if let Some(version) = version.filter(|version| *version >= Version::TWO) {
                return match self.describe(&[peer], differences_request(version, Version::NEWEST)).await? {
                    Outcome::Differences(reply) => Ok(Some(reply.into())),
                    other => Err(GetError::Nonsense(format!("{other:?}")).into()),
                };
            }
        }
        Ok(None)
    }

    /// Closes the connections of this client and all its clones, and notifies the nodes. Do not use the
    /// client afterwards.
    ///
    /// Dropping the last clone also closes the connections, but if the process exits immediately, the nodes
    /// notice only after an idle timeout.
    pub async fn close(&self) {
        let _sent = tokio::time::timeout(CLOSE_TIMEOUT, self.shared.endpoint.close()).await;
    }

    /// Returns the client's counters.
    pub fn counts(&self) -> Counts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts { attempts: load(&self.shared.attempts), refused: load(&self.shared.refused) }
    }

    /// Executes a request for the cluster's status, with retries.
    async fn describe(&self, order: &[Arc<Peer>], request: ClientRequest) -> Result<Outcome, GetError> {
        let body = |_retry| Body::Client(request.clone());
        self.shared.execute(order, Role::Membership, body, CLUSTER_TIMEOUT, None).await.map_err(GetError::of)
    }
}

/// The random ID that distinguishes this client instance's request IDs from all others.
fn random_writer() -> Result<u128, String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("cannot get random bytes from the operating system: {error}"))?;
    Ok(u128::from_le_bytes(bytes))
}
