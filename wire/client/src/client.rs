//! The [`Client`] handle: connecting, and reading and writing keys. Administrative calls are in the module of
//! their topic.

use crate::changes::RingError;
use crate::clock::Clock;
use crate::differences::Differences;
use crate::error::{ClusterError, ConnectError, GetError, HostError, PutError};
use crate::keyspaces::{Keyspace, Properties};
use crate::losses::Losses;
use crate::options::{Found, GetOptions, PutOptions, TIMEOUT_MAX, Written};
use crate::peer::{Peer, Work};
use crate::profile::{HostProfile, Profile};
use crate::pursuit::{Cause, Ending, Move, Pursuit};
use crate::repair::{Repair, RepairError};
use crate::ring::{self, Ring};
use crate::runs::Runs;
use crate::view::View;
use crate::{attempt, bootstrap, changes, keeper, keyspaces, losses, plan, renewal, route};
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::ring::{Change, MemberChange, MemberChanges, NodeName};
use anser_model::{Body as Value, Hlc, Key, KeyspaceName, NodeId, RequestId};
use anser_proto::client::{ClientRequest, ClusterReply, Failure, GetRequest, Outcome, PutRequest};
use anser_proto::{Body, Role, Version};
use anser_quic::{ClientEndpoint, HostPort};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The timeout of a request for the cluster's status.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Most reissues of a write whose timestamp was rejected. The first corrects a clock that runs ahead; the
/// corrected timestamp may then be behind the version that it must supersede.
const STAMPS_ANEW_MAX: u32 = 2;

/// How long `close` waits: enough to send the close frames, without waiting for their acknowledgement.
const CLOSE_MAX: Duration = Duration::from_millis(5);

/// A client of one cluster. It supports any number of concurrent operations.
///
/// Create one per process and clone it: clones are cheap, and share connections, clock and request IDs. See
/// the [crate documentation](crate) for an example.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

/// The state shared by all clones of a client and its background tasks.
pub(crate) struct Shared {
    pub endpoint: ClientEndpoint,
    pub hosts: Vec<HostPort>,
    pub clock: Clock,
    /// Wakes the monitor task, after a failure or a newer ring version.
    pub trouble: Arc<Notify>,
    /// Whether an operation has run since the last refresh of the view.
    pub used: AtomicBool,
    /// Whether the view should be refreshed soon, for example because a receipt had a newer ring version.
    pub outdated: AtomicBool,
    step: AtomicU64,
    view: RwLock<Arc<View>>,
    writer: u128,
    seq: AtomicU64,
    runs: Runs,
    draws: AtomicU64,
    attempts: AtomicU64,
    refused: AtomicU64,
}

/// A client's counters since it connected. Returned by [`Client::counts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Attempts of reads, writes and cluster status requests. Without failures there is one per operation.
    pub attempts: u64,
    /// Attempts that were refused because a node was overloaded or not ready.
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
        let no_name = |error| HostError { error, unresolved: Vec::new() };
        let writer = random_writer().map_err(|why| no_name(ConnectError::Credentials(why)))?;
        let found = bootstrap::connect(&profile).await?;
        let clock = Clock::default();
        clock.compare(found.clock.ms());
        let shared = Arc::new(Shared {
            endpoint: found.endpoint,
            hosts: profile.hosts,
            clock,
            trouble: Arc::new(Notify::new()),
            used: AtomicBool::new(false),
            outdated: AtomicBool::new(false),
            step: AtomicU64::new(0),
            view: RwLock::new(Arc::new(found.view)),
            writer,
            seq: AtomicU64::new(0),
            runs: Runs::new(writer),
            draws: AtomicU64::new(0),
            attempts: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        });
        keeper::spawn(&shared);
        renewal::spawn(&shared, found.files);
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
        let value = value.into();
        if value.len() > VALUE_BYTES_MAX {
            return Err(PutError::ValueTooLarge { limit: VALUE_BYTES_MAX as u64 });
        }
        self.shared.runs.carried(value.len());
        self.write(keyspace, key, Value::Value(value), options).await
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
        self.write(keyspace, key, Value::Tombstone, options).await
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
        let run = self.shared.runs.join();
        let (work, order) =
            route::get_order(&self.shared.view(), keyspace, key, run, &mut self.shared.random());
        let request = || GetRequest { keyspace: keyspace.clone(), key: key.clone(), level: options.level };
        let body = |_retry| Body::Client(ClientRequest::Get(request()));
        let done = self.shared.pursue(&order, Role::Coordinator, body, options.timeout, Some(work)).await;
        match done.map_err(GetError::of)? {
            Outcome::Get(reply) => {
                self.shared.runs.carried(reply.versions.iter().map(|version| version.value.len()).sum());
                Ok(Found { versions: reply.versions, context: reply.context, receipt: reply.receipt })
            }
            other => Err(GetError::Nonsense(format!("{other:?}"))),
        }
    }

    /// Returns the members and their liveness, as seen by the first node that replies.
    ///
    /// # Errors
    /// A [`ClusterError`] if no node replies within two seconds, or the certificate is no longer accepted.
    pub async fn cluster(&self) -> Result<ClusterReply, ClusterError> {
        let order = route::any_order(&self.shared.view(), &mut self.shared.random());
        let body = |_retry| Body::Client(ClientRequest::DescribeCluster);
        let done = self.shared.pursue(&order, Role::Membership, body, CLUSTER_TIMEOUT, None).await;
        match done.map_err(GetError::of)? {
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
        let mut order = Vec::new();
        for peer in route::any_order(&self.shared.view(), &mut self.shared.random()) {
            if peer.version(&self.shared.endpoint).await.is_some_and(|version| version >= Version::TWO) {
                order.push(peer);
                break;
            }
        }
        if order.is_empty() {
            return Ok(None);
        }
        let body = |_retry| Body::Client(ClientRequest::DescribeDifferences);
        let done = self.shared.pursue(&order, Role::Membership, body, CLUSTER_TIMEOUT, None).await;
        match done.map_err(GetError::of)? {
            Outcome::Differences(reply) => Ok(Some(reply.into())),
            other => Err(GetError::Nonsense(format!("{other:?}")).into()),
        }
    }

    /// Those of `members` that refuse writes because their disk is full or read-only. Omits members that do not reply within a second,
    /// or joined in the last few seconds. A node of release 0.2.0 reports its disk only after a repair has run into it.
    pub async fn full_disks(&self, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        crate::disk_space::full_members(&self.shared, members).await
    }

    /// Closes the connections of this client and all its clones, and notifies the nodes. Do not use the
    /// client afterwards.
    ///
    /// Dropping the last clone also closes the connections, but if the process exits immediately, the nodes
    /// notice only after an idle timeout.
    pub async fn close(&self) {
        let _sent = tokio::time::timeout(CLOSE_MAX, self.shared.endpoint.close()).await;
    }

    /// Has every node compare its copies with all others', and read what they lack; waits until they have. `told` hears how far that is.
    /// Of one keyspace, or of all.
    pub async fn repair(
        &self,
        keyspace: Option<&KeyspaceName>,
        told: impl FnMut(&Repair),
    ) -> Result<Repair, RepairError> {
        crate::repair::run(&self.shared, keyspace, told).await
    }

    /// The keyspaces with their properties, as the node that answers first knows them.
    pub async fn keyspaces(&self) -> Result<Vec<Keyspace>, RingError> {
        keyspaces::list(&self.shared).await
    }

    /// Makes a keyspace; what is not said is as in `default`. It takes an operator's certificate, as the two below.
    pub async fn create_keyspace(
        &self,
        name: &KeyspaceName,
        properties: Properties,
    ) -> Result<(), RingError> {
        changes::change(&self.shared, Change::CreateKeyspace { name: name.clone(), properties }).await
    }

    /// Alters a keyspace; what is not said stays.
    pub async fn alter_keyspace(&self, name: &KeyspaceName, properties: Properties) -> Result<(), RingError> {
        changes::change(&self.shared, Change::AlterKeyspace { name: name.clone(), properties }).await
    }

    /// Drops a keyspace, with all that is in it.
    pub async fn drop_keyspace(&self, name: &KeyspaceName) -> Result<(), RingError> {
        changes::change(&self.shared, Change::DropKeyspace { name: name.clone() }).await
    }

    /// Who holds what, and what moves.
    pub async fn ring(&self) -> Result<Ring, RingError> {
        ring::describe(&self.shared).await
    }

    /// Has members hold more or less than before, all of this at once. Copies move from then on: [`Ring::moving`] tells how many still do. It is
    /// refused if members or keyspaces were changed since `planned` was told, and where keys would have fewer replicas unless that is wanted. It
    /// takes an operator's certificate.
    pub async fn change_members(
        &self,
        planned: &Ring,
        changes: Vec<(NodeName, MemberChange)>,
        fewer_replicas: bool,
    ) -> Result<(), RingError> {
        let changes = MemberChanges { changes, since: Some(planned.since()), fewer_replicas };
        changes::change(&self.shared, Change::Members(changes)).await
    }

    /// How many bytes of keys and values each node holds in tables, of those that answer: for [`Ring::plan`]. It takes an operator's
    /// certificate.
    pub async fn stored(&self) -> Result<BTreeMap<NodeId, u64>, RingError> {
        plan::stored(&self.shared).await
    }

    /// Copies that were lost and wait for each other.
    pub async fn losses(&self) -> Result<Losses, RingError> {
        self.losses_without(&BTreeSet::new()).await
    }

    /// The same if these nodes never come back, and are switched off. Where the majority of votes is gone with them,
    /// [`accept_losses`](Client::accept_losses) has the cluster go on without them: they are members no more, and can't be again.
    ///
    /// # Errors
    /// As of [`losses`](Client::losses).
    pub async fn losses_without(&self, given_up: &BTreeSet<NodeId>) -> Result<Losses, RingError> {
        losses::find(&self.shared, given_up).await
    }

    /// Goes on without what was lost: the copies that wait are refilled from those that are whole, or count as whole where none is. What
    /// only the lost ones held is gone. It takes an operator's certificate.
    pub async fn accept_losses(&self, losses: &Losses) -> Result<(), RingError> {
        losses::accept(&self.shared, losses).await
    }

    /// Returns the client's counters.
    pub fn counts(&self) -> Counts {
        Counts {
            attempts: self.shared.attempts.load(Ordering::Relaxed),
            refused: self.shared.refused.load(Ordering::Relaxed),
        }
    }

    /// Executes a put or delete. If a node rejects the timestamp, the write is reissued under a new request
    /// ID: with the timestamp that the node asks for or, if it was too old for tombstone GC, with the current
    /// time as learned from the reply.
    async fn write(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        value: Value,
        options: PutOptions,
    ) -> Result<Written, PutError> {
        let begun = Instant::now();
        let clock = &self.shared.clock;
        let mut issued = clock.stamp();
        let mut ending = self.write_once(keyspace, key, &value, &options, issued, options.timeout).await;
        for _ in 0..STAMPS_ANEW_MAX {
            let Err(Ending { maybe: false, cause: Cause::Denied(failure), .. }) = &ending else { break };
            let (anew, wait) = match failure {
                Failure::BadClock { node_ms } => clock.stamp_anew(issued, *node_ms),
                Failure::TooOld => (clock.stamp(), Duration::ZERO),
                _ => break,
            };
            let left = options.timeout.saturating_sub(begun.elapsed() + wait);
            if left.is_zero() {
                break;
            }
            tokio::time::sleep(wait).await;
            issued = anew;
            ending = self.write_once(keyspace, key, &value, &options, issued, left).await;
        }
        match ending.map_err(PutError::of)? {
            Outcome::Put(reply) => Ok(Written { context: reply.context, receipt: reply.receipt }),
            other => {
                Err(PutError::Unknown { acked: 0, needed: 0, why: format!("a node answered {other:?}") })
            }
        }
    }

    async fn write_once(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        value: &Value,
        options: &PutOptions,
        issued: Hlc,
        timeout: Duration,
    ) -> Result<Outcome, Ending> {
        let shared = &self.shared;
        // Reserve all candidate IDs in one step, right after the timestamp: nodes infer a wrong clock if IDs
        // and timestamps are in different orders.
        let first = RequestId {
            writer: shared.writer,
            seq: shared.seq.fetch_add(route::DRAWS_MAX, Ordering::Relaxed),
        };
        let (rid, order) = route::put_order(&shared.view(), keyspace, key, shared.runs.join(), first);
        let lasts = options.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        let expires = lasts.map(|ms| shared.clock.now_ms().saturating_add(ms));
        let request = |retry| PutRequest {
            keyspace: keyspace.clone(),
            key: key.clone(),
            rid,
            issued,
            expires,
            body: value.clone(),
            context: options.context.clone(),
            level: options.level,
            retry,
        };
        let body = |retry| Body::Client(ClientRequest::Put(Box::new(request(retry))));
        let done = shared.pursue(&order, Role::Coordinator, body, timeout, Some(Work::Write)).await;
        if done.as_ref().map_or_else(|ending| ending.maybe, |_| true) {
            shared.clock.note_taken(issued);
        }
        done
    }
}

impl Shared {
    /// The current view of the cluster.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the view.
    pub fn set_view(&self, view: View) {
        *self.view.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(view);
    }

    /// A random generator for one operation, to spread load and add jitter. Not for secrets.
    pub fn random(&self) -> fastrand::Rng {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let draw = self.draws.fetch_add(1, Ordering::Relaxed).wrapping_mul(ODD);
        fastrand::Rng::with_seed(RequestId { writer: self.writer, seq: draw }.hash64())
    }

    /// Schedules a refresh of the view if a receipt has a new ring version, since replicas may have moved.
    fn note_step(&self, outcome: &Outcome) {
        let step = match outcome {
            Outcome::Put(put) => put.receipt.step.0,
            Outcome::Get(get) => get.receipt.step.0,
            _ => return,
        };
        let before = self.step.fetch_max(step, Ordering::Relaxed);
        if before > 0 && step > before {
            self.outdated.store(true, Ordering::Relaxed);
            self.trouble.notify_one();
        }
    }

    /// Runs one operation: tries the peers in `order` as the retry policy decides. `body` builds the request,
    /// given whether an earlier attempt may have been applied. `measure` selects the latency estimate to use
    /// and update.
    async fn pursue(
        &self,
        order: &[Arc<Peer>],
        to: Role,
        body: impl Fn(bool) -> Body,
        timeout: Duration,
        measure: Option<Work>,
    ) -> Result<Outcome, Ending> {
        self.used.store(true, Ordering::Relaxed);
        let _under_way = self.runs.begin();
        let timeout = timeout.min(TIMEOUT_MAX);
        let begun = Instant::now();
        let usual = measure.zip(order.first()).map(|(kind, peer)| peer.latency(kind)).unwrap_or_default();
        let first = body(false);
        let mut pursuit = Pursuit::new(order.len(), first.payload_bytes()).usually(usual);
        let mut first = Some(first);
        let mut random = self.random();
        loop {
            let asked = if first.is_some() { begun } else { Instant::now() };
            let (made, left) = (first.take(), timeout.saturating_sub(asked - begun));
            let (candidate, slice, retry) = match pursuit.next(left, random.f64()) {
                Move::Try { candidate, slice, retry } => (candidate, slice, retry),
                Move::Wait(wait) => {
                    tokio::time::sleep(wait).await;
                    continue;
                }
                Move::GiveUp(mut ending) => {
                    if matches!(ending.cause, Cause::Unreachable { .. })
                        && order.iter().any(|peer| peer.has_refused_certificate())
                    {
                        ending.cause = Cause::Denied(Failure::NotAllowed);
                    }
                    self.refused.fetch_add(pursuit.refused(), Ordering::Relaxed);
                    self.trouble.notify_one();
                    return Err(ending);
                }
            };
            let Some(peer) = order.get(candidate) else { continue };
            self.attempts.fetch_add(1, Ordering::Relaxed);
            let body = made.unwrap_or_else(|| body(retry));
            let result = peer.call_while_progressing(&self.endpoint, to, body, slice, left).await;
            let (answer, clock) = attempt::answer(result);
            if let Some(clock) = clock {
                self.clock.follow(clock);
            }
            if let Some(outcome) = pursuit.answered(answer) {
                self.note_step(&outcome);
                if let Some(kind) = measure.filter(|kind| *kind != Work::Trial || candidate == 0) {
                    peer.note_latency(kind, asked.elapsed());
                }
                if pursuit.refused() > 0 {
                    self.refused.fetch_add(pursuit.refused(), Ordering::Relaxed);
                }
                return Ok(outcome);
            }
            if peer.failures() > 0 {
                self.trouble.notify_one();
            }
        }
    }
}

/// The random ID that distinguishes this client instance's request IDs from all others.
fn random_writer() -> Result<u128, String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| format!("cannot get random bytes from the operating system: {error}"))?;
    Ok(u128::from_le_bytes(bytes))
}
