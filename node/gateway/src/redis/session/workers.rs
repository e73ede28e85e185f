//! Remembers the hosts on which workers of a job queue run.
//!
//! The workers of RQ and Celery exit on an error reply, whereas they outwait a Redis that is slow to answer.
//! Their commands therefore [outwait an outage](crate::redis::outages). A worker has several connections and
//! processes, of which only one blocks for jobs, so its address identifies it. Where a command cannot wait
//! any longer, its connection closes, as it would with a Redis that is down. Other nodes learn of the hosts
//! from [announcements](super::announcements).
//!
//! Invariant (I-425): only a client that is known to wait counts as a worker.

mod scope;
mod wait_limit;

pub(crate) use scope::{WorkerScope, is_safe_to_resend};

use super::libraries::{is_celery_chord, is_rq_key};
use super::{RedisService, Session};
use crate::lock::lock;
use crate::store::{DELAY_WAIT_MAX, NodeHealth};
use anser_model::{Key, KeyspaceId};
use anser_proto::gateway::WorkerIdentity;
use foldhash::HashMap;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use wait_limit::WorkerWait;

/// Beyond this many hosts, those without a connection are forgotten early.
const HOSTS_MAX: usize = 16_384;
/// How often a node that has started checks for its first quorum.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// An address that has asked for a job in any linearizable keyspace. Celery's results may be in another.
type WorkerHost = IpAddr;
/// An address, and a linearizable keyspace in which it has sent a blocking pop.
type PoppingHost = (IpAddr, KeyspaceId);

/// The hosts of workers, for all connections of the node.
#[derive(Default)]
pub(crate) struct WorkerHosts {
    states: Mutex<HashMap<WorkerHost, HostState>>,
    /// The hosts from which any library has ever sent a blocking pop. Each open connection that has sent one
    /// shares its host's value.
    of_any_library: Mutex<HashMap<PoppingHost, Arc<()>>>,
    /// Set until the node first has a quorum. The workers from before its start connect again meanwhile.
    are_unknown: AtomicBool,
}

struct HostState {
    /// The number of its open connections that have asked for a job.
    connections: usize,
    /// The number of its [`PopAttempt`]s.
    pop_attempts: usize,
    /// The number of its connections whose latest blocking pop or move has returned a job.
    connections_with_job: usize,
    /// The number of those jobs that it *holds*: no [`JobRecord`] has arrived for them. RQ holds a job while
    /// it runs. Celery holds one until it has read the reply to its pop, which may have to outwait an outage.
    held_jobs: usize,
    /// The number of the jobs of RQ among those of its connections.
    rq_jobs: usize,
    /// Whether it has a [consumer](Session::record_consumer), whose requests do not show when its jobs end.
    has_consumer: bool,
    /// An outage closes a blocked connection. Its worker then connects again, and sends other commands first.
    remembered_until: Instant,
}

impl HostState {
    fn new() -> HostState {
        HostState {
            connections: 0,
            pop_attempts: 0,
            connections_with_job: 0,
            held_jobs: 0,
            rq_jobs: 0,
            has_consumer: false,
            remembered_until: Instant::now(),
        }
    }

    fn is_remembered(&self) -> bool {
        self.connections > 0 || Instant::now() < self.remembered_until
    }

    fn holds_job(&self) -> bool {
        self.held_jobs > 0
    }

    /// A worker that pops again, or leaves, no longer holds its previous job.
    fn release_job(&mut self, is_rq: bool) {
        self.connections_with_job -= 1;
        self.rq_jobs -= usize::from(is_rq);
        self.held_jobs = self.held_jobs.min(self.connections_with_job);
    }
}

/// An attempt of a blocking pop or move that has no outcome yet. It may have taken a job.
pub(crate) struct PopAttempt<'a> {
    session: &'a Session,
    host: WorkerHost,
}

impl Drop for PopAttempt<'_> {
    fn drop(&mut self) {
        self.session.worker.is_popping.set(false);
        if let Some(state) = lock(&self.session.service.workers.states).get_mut(&self.host) {
            state.pop_attempts -= 1;
        }
    }
}

/// Counts a connection among those of its host, until it is dropped.
struct HostConnection {
    hosts: Arc<WorkerHosts>,
    host: WorkerHost,
    /// Whether its latest blocking pop or move has returned a job.
    has_job: bool,
    /// Whether that command was for queues of RQ.
    is_rq: bool,
}

/// What one connection knows about its worker.
#[derive(Default)]
pub(super) struct SessionWorker {
    /// Set once it has blocked for a job.
    blocked: RefCell<Option<HostConnection>>,
    /// Set once it has [asked for jobs in another way](Session::record_consumer).
    consuming: OnceCell<HostConnection>,
    /// The keyspace in which it has last blocked, whatever its library.
    popped_in: Cell<Option<KeyspaceId>>,
    /// Its share of the value for that keyspace in [`WorkerHosts::of_any_library`].
    popping_host: Cell<Option<Arc<()>>>,
    /// Set while a [`PopAttempt`] exists.
    is_popping: Cell<bool>,
    wait: WorkerWait,
    /// Set while a [`JobRecord`] exists.
    is_recording_job: Cell<bool>,
}

/// The running block with which a worker records its job.
pub(crate) struct JobRecord<'a>(&'a SessionWorker);

impl Drop for JobRecord<'_> {
    fn drop(&mut self) {
        self.0.is_recording_job.set(false);
    }
}

impl WorkerHosts {
    /// Changes the state of a host, which it adds if necessary.
    fn update(&self, host: WorkerHost, change: impl FnOnce(&mut HostState)) {
        let mut hosts = lock(&self.states);
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(&host) {
            hosts.retain(|_, state| state.connections > 0);
        }
        let state = hosts.entry(host).or_insert_with(HostState::new);
        // The address may now belong to another program.
        state.has_consumer &= state.is_remembered();
        change(state);
    }

    /// Remembers an announced host for as long as one whose last blocked connection has just closed.
    pub(super) fn remember(&self, host: WorkerHost) {
        self.update(host, |state| state.remembered_until = Instant::now() + DELAY_WAIT_MAX);
    }

    /// Renews the memory of all remembered hosts.
    pub(super) fn remember_longer(&self) {
        for state in lock(&self.states).values_mut().filter(|state| state.is_remembered()) {
            state.remembered_until = Instant::now() + DELAY_WAIT_MAX;
        }
    }

    /// Remembers that any library has sent a blocking pop from a host. Returns the host's shared value.
    pub(super) fn remember_pop(&self, host: PoppingHost) -> Arc<()> {
        let mut hosts = lock(&self.of_any_library);
        if hosts.len() >= HOSTS_MAX && !hosts.contains_key(&host) {
            hosts.retain(|_, shared| Arc::strong_count(shared) > 1);
        }
        Arc::clone(hosts.entry(host).or_default())
    }

    /// The hosts with an open connection to this node that has asked for a job.
    pub(super) fn connected(&self) -> Vec<WorkerIdentity> {
        let mut identities = Vec::new();
        for (address, state) in lock(&self.states).iter() {
            if state.connections > 0 {
                identities.push(WorkerIdentity::WaitingHost(*address));
            }
        }
        for ((address, keyspace), shared) in lock(&self.of_any_library).iter() {
            if Arc::strong_count(shared) > 1 {
                identities.push(WorkerIdentity::PoppingHost(*address, *keyspace));
            }
        }
        identities
    }
}

impl HostConnection {
    fn new(hosts: &Arc<WorkerHosts>, host: WorkerHost) -> HostConnection {
        hosts.update(host, |state| state.connections += 1);
        HostConnection { hosts: Arc::clone(hosts), host, has_job: false, is_rq: false }
    }

    fn take_job(&mut self) {
        self.release_job();
        self.has_job = true;
        self.hosts.update(self.host, |state| {
            state.connections_with_job += 1;
            state.held_jobs += 1;
            state.rq_jobs += usize::from(self.is_rq);
        });
    }

    fn release_job(&mut self) {
        if std::mem::take(&mut self.has_job) {
            self.hosts.update(self.host, |state| state.release_job(self.is_rq));
        }
    }
}

impl Drop for HostConnection {
    fn drop(&mut self) {
        self.hosts.update(self.host, |state| {
            state.connections -= 1;
            state.remembered_until = Instant::now() + DELAY_WAIT_MAX;
        });
        self.release_job();
    }
}

/// Runs on the first thread, until the node has a quorum.
pub(crate) async fn await_first_quorum(service: Rc<RedisService>) {
    while service.store.standing() == NodeHealth::Failing {
        service.workers.are_unknown.store(true, SeqCst);
        tokio::time::sleep(QUORUM_CHECK_INTERVAL).await;
    }
    service.workers.are_unknown.store(false, SeqCst);
}

impl Session {
    /// Records that the client blocks for a job.
    pub(crate) fn record_blocking_pop(&self, queues: &[Key]) {
        self.record_request_for_job(queues.iter().all(is_rq_key));
    }

    /// Records the result of a pop or move from a queue of RQ. In its burst mode, a worker never blocks.
    pub(crate) fn record_rq_pop(&self, has_job: bool) {
        if has_job {
            self.record_request_for_job(true);
            self.record_popped_job();
        } else if let Some(blocked) = &mut *self.worker.blocked.borrow_mut() {
            blocked.release_job();
        }
    }

    fn record_request_for_job(&self, is_rq: bool) {
        let Some(host) = self.worker_host() else { return };
        let mut blocked = self.worker.blocked.borrow_mut();
        let blocked = blocked.get_or_insert_with(|| self.count_connection(host));
        blocked.release_job();
        blocked.is_rq = is_rq;
    }

    /// Records that the client polls for jobs, or reads them from a stream. That makes its host a worker.
    pub(crate) fn record_consumer(&self) {
        if self.worker.consuming.get().is_none()
            && let Some(host) = self.worker_host()
        {
            self.worker.consuming.get_or_init(|| self.count_connection(host));
            self.service.workers.update(host, |state| state.has_consumer = true);
        }
    }

    fn count_connection(&self, host: WorkerHost) -> HostConnection {
        let is_new = !self.is_on_worker_host();
        let connection = HostConnection::new(&self.service.workers, host);
        if is_new {
            self.service.announcements.hasten();
        }
        connection
    }

    /// Records that the client blocks for a job, of which it will hold the only copy.
    pub(crate) fn record_popping_host(&self) {
        let Ok(keyspace) = self.keyspace() else { return };
        if self.worker.popped_in.replace(Some(keyspace.id)) != Some(keyspace.id) {
            let is_new = !self.has_host_popped();
            let shared = self.service.workers.remember_pop((self.client.address.ip(), keyspace.id));
            self.worker.popping_host.set(Some(shared));
            if is_new {
                self.service.announcements.hasten();
            }
        }
    }

    /// Whether any library on the client's host has sent a blocking pop in the client's keyspace.
    pub(super) fn has_host_popped(&self) -> bool {
        let Ok(keyspace) = self.keyspace() else { return false };
        lock(&self.service.workers.of_any_library).contains_key(&(self.client.address.ip(), keyspace.id))
    }

    /// Records an attempt of a blocking pop or move, until the result is dropped.
    pub(crate) fn begin_pop_attempt(&self) -> Option<PopAttempt<'_>> {
        let host = self.worker.blocked.borrow().as_ref()?.host;
        lock(&self.service.workers.states).get_mut(&host)?.pop_attempts += 1;
        self.worker.is_popping.set(true);
        Some(PopAttempt { session: self, host })
    }

    /// Whether the connection's blocking pop or move has taken a job, or may just be taking one.
    pub(super) fn may_have_taken_job(&self) -> bool {
        self.worker.is_popping.get() || self.has_taken_job()
    }

    /// Whether a worker on the client's host holds a job, or may just be taking one.
    pub(super) fn may_host_hold_job(&self) -> bool {
        self.with_host_state(|state| state.pop_attempts > 0 || state.holds_job()).unwrap_or(false)
    }

    /// Whether a job may be running on the client's host.
    fn may_host_run_job(&self) -> bool {
        self.may_host_hold_job()
            || self.with_host_state(|state| state.rq_jobs > 0 || state.has_consumer).unwrap_or(false)
    }

    /// Whether the connection is the one on which a worker of RQ takes its jobs.
    pub(crate) fn is_rq_worker(&self) -> bool {
        self.worker.blocked.borrow().as_ref().is_some_and(|blocked| blocked.is_rq)
    }

    /// Whether a worker on the client's host holds a job, in whichever keyspace.
    pub(super) fn does_host_hold_job(&self) -> bool {
        let hosts = &self.service.workers.states;
        !self.may_give_up_silently()
            && lock(hosts).get(&self.client.address.ip()).is_some_and(HostState::holds_job)
    }

    /// Whether a running task of Celery may be the writer of a chord's key. A producer sends the same write.
    pub(crate) fn may_start_chord_in_task(&self, key: &Key) -> bool {
        let hosts = &self.service.workers.states;
        is_celery_chord(key)
            && lock(hosts).get(&self.client.address.ip()).is_some_and(HostState::is_remembered)
    }

    /// Whether the connection's latest blocking pop or move has returned a job.
    pub(crate) fn has_taken_job(&self) -> bool {
        self.worker.blocked.borrow().as_ref().is_some_and(|blocked| blocked.has_job)
    }

    /// Records that a blocking pop or move has returned a job.
    pub(crate) fn record_popped_job(&self) {
        if let Some(blocked) = &mut *self.worker.blocked.borrow_mut() {
            blocked.take_job();
        }
    }

    /// Notes the arrival of a job's record. Behind a load balancer, its worker may pop at another node.
    pub(crate) fn begin_job_record(&self) -> JobRecord<'_> {
        if let Some(host) = self.worker_host() {
            self.worker.is_recording_job.set(true);
            self.worker.wait.is_of_celery_consumer.set(true);
            self.service.workers.update(host, |state| {
                state.held_jobs = state.held_jobs.saturating_sub(1);
                state.remembered_until = Instant::now() + DELAY_WAIT_MAX;
            });
        }
        JobRecord(&self.worker)
    }

    /// Whether the running block is the record of a job, in a linearizable keyspace.
    pub(crate) fn is_recording_job(&self) -> bool {
        self.worker.is_recording_job.get()
    }

    /// Whether the client is a worker that is known to wait, and for which waiting is better than an error.
    /// A client of Sentinel may find another master. But a job that is running fails if a connection closes.
    pub(crate) fn waits_as_worker(&self, scope: WorkerScope) -> bool {
        let has_blocked = self.worker.blocked.borrow().is_some();
        let is_in_scope = match scope {
            WorkerScope::Nothing => false,
            WorkerScope::BlockedConnections => has_blocked,
            WorkerScope::Host => has_blocked || !self.would_move_after_error() || self.may_host_run_job(),
        };
        is_in_scope && self.is_known_connected() && self.is_on_worker_host()
    }

    /// Whether the client may be a part of a worker.
    pub(crate) fn is_on_worker_host(&self) -> bool {
        self.with_host_state(|state| state.is_remembered()).unwrap_or(false)
    }

    /// Whether a temporary error could end a worker that does not wait any longer. The connection should then
    /// close instead.
    pub(crate) fn would_error_end_worker(&self) -> bool {
        let may_be_unknown_worker =
            self.service.workers.are_unknown.load(SeqCst) && self.worker_host().is_some();
        self.is_in_outage()
            || (self.would_move_after_error() && self.is_on_worker_host())
            || may_be_unknown_worker
    }

    fn with_host_state<T>(&self, visit: impl FnOnce(&mut HostState) -> T) -> Option<T> {
        let host = self.worker_host()?;
        lock(&self.service.workers.states).get_mut(&host).map(visit)
    }

    fn worker_host(&self) -> Option<WorkerHost> {
        (!self.may_give_up_silently() && self.is_linearizable()).then(|| self.client.address.ip())
    }
}
