//! The client: one handle, cheap to clone, for any number of operations at once.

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

/// How long a question about the cluster may take.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a write is issued anew for its stamp: one from a clock that runs ahead is refused, and then the right one may be behind what
/// it must supersede.
const STAMPS_ANEW_MAX: u32 = 2;

/// How long the closing of connections may take. Long enough for the word to be sent; its echo is not worth waiting for.
const CLOSE_MAX: Duration = Duration::from_millis(5);

/// A client of one cluster. Clones share its connections, its clock and its request ids.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

/// What all clones of a client share.
pub(crate) struct Shared {
    pub endpoint: ClientEndpoint,
    pub hosts: Vec<HostPort>,
    pub clock: Clock,
    /// Wakes the keeper: a node failed.
    pub trouble: Arc<Notify>,
    /// Whether any operation was done since the keeper last looked.
    pub used: AtomicBool,
    /// Whether a node has told of a newer ring since the view was learnt; and the newest step that one told of.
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

/// What a client counted since it connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Attempts of all operations: one each where nothing fails.
    pub attempts: u64,
    /// Attempts that nodes refused for want of room or readiness, and that were tried again.
    pub refused: u64,
}

impl Client {
    /// Connects: tries every address of the profile, and learns the ring from the first that answers. Runs on a tokio
    /// runtime, and keeps tasks on it that end with the last clone. Where the certificates' files change later, it goes by the new ones.
    pub async fn connect(profile: Profile) -> Result<Client, ConnectError> {
        Client::connect_to_hosts(profile.into()).await.map_err(|HostError { error, .. }| error)
    }

    /// The same, where nodes may be given by name.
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

    /// Writes a value.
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

    /// Deletes a key; also one that is not there.
    pub async fn delete(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        options: PutOptions,
    ) -> Result<Written, PutError> {
        self.write(keyspace, key, Value::Tombstone, options).await
    }

    /// Reads a key. That it does not exist is no error: [`Found::versions`] is empty then.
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

    /// The cluster, as the node that answers first sees it.
    pub async fn cluster(&self) -> Result<ClusterReply, ClusterError> {
        let order = route::any_order(&self.shared.view(), &mut self.shared.random());
        let body = |_retry| Body::Client(ClientRequest::DescribeCluster);
        let done = self.shared.pursue(&order, Role::Membership, body, CLUSTER_TIMEOUT, None).await;
        match done.map_err(GetError::of)? {
            Outcome::Cluster(reply) => Ok(reply),
            other => Err(GetError::Nonsense(format!("{other:?}")).into()),
        }
    }

    /// What differs between the members and should not, as the node that answers first sees it; none if only nodes of builds before
    /// this one do.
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

    /// Tells the nodes that this client goes: no operation succeeds any more. Dropping the last clone closes the connections
    /// too, but if the process ends at once, the nodes notice only after a while.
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

    /// What it counted so far.
    pub fn counts(&self) -> Counts {
        Counts {
            attempts: self.shared.attempts.load(Ordering::Relaxed),
            refused: self.shared.refused.load(Ordering::Relaxed),
        }
    }

    /// A put or a delete. If a node that judges its stamp finds it wrong, it is issued anew, as another request with the stamp that
    /// this node asks for; or, where it is older than what may have been forgotten, with the present one, which the answer told.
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
        // All at once, right after the stamp: nodes take ids and stamps in different orders for a wrong clock.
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
    /// The present view.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Puts a newer view in its place.
    pub fn set_view(&self, view: View) {
        *self.view.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(view);
    }

    /// Randomness for one operation: it spreads load and staggers retries. Not secret.
    pub fn random(&self) -> fastrand::Rng {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let draw = self.draws.fetch_add(1, Ordering::Relaxed).wrapping_mul(ODD);
        fastrand::Rng::with_seed(RequestId { writer: self.writer, seq: draw }.hash64())
    }

    /// A receipt names the step that it was made at: with a new one, copies may have moved.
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

    /// Asks one peer after the other, as the pursuit decides, until it is done or over.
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

/// The name under which this run of the client writes.
fn random_writer() -> Result<u128, String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| format!("no randomness: {error}"))?;
    Ok(u128::from_le_bytes(bytes))
}
