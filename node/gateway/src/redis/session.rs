//! The state that a connection's commands run with, and the state that all connections share.
//!
//! Invariant: the caller, the keyspace and the protocol change only in commands that run alone, so every
//! command sees the state that the commands before it left.

mod abandonment;
pub(crate) mod announcements;
pub(crate) mod clients;
mod commands;
pub(crate) mod dramatiq;
pub(crate) mod events;
mod held_tasks;
mod huey_outages;
mod info;
mod key_locks;
pub(crate) mod libraries;
mod limits;
pub(crate) mod peer_requests;
pub(crate) mod protected_keys;
pub(crate) mod pubsub;
mod recent_ids;
pub(crate) mod removals;
mod requests;
pub(crate) mod sentinel;
mod topics;
mod waits;
pub(crate) mod workers;

pub(crate) use limits::SessionLimits;
pub(crate) use requests::SentRequest;

use crate::auth::Caller;
use crate::config::Config;
use crate::fallbacks::{Fallback, FallbackLog};
use crate::redis::batches::CallBatches;
use crate::redis::blocked::Blocked;
use crate::redis::keyspace;
use crate::redis::keyspace::counts::KeyCounts;
use crate::refusals::Refusals;
use crate::store::{Abandonment, GiveWaySignal, Keyspace, Store, StoreError, WriteSet};
use announcements::Announcements;
use anser_model::Key;
use anser_model::types::operation::{Command, Revision};
use anser_quic::LogLimiter;
use anser_resp::{ErrorReply, Frame, KeyspaceAction, Protocol};
use anser_script::Scripts;
use clients::{ClientInfo, Clients};
use held_tasks::HeldTasks;
use huey_outages::HueyOutages;
use key_locks::KeyLocks;
use pubsub::PubSub;
use recent_ids::RecentIds;
use removals::SessionRemovals;
use sentinel::{ClientOrigin, Sentinel};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waits::Waits;
use workers::{SessionWorker, WorkerHosts};

/// The state that the connections of all threads share. Clones share it.
#[derive(Clone)]
pub(crate) struct SharedService {
    clients: Arc<Clients>,
    scripts: Arc<Scripts>,
    key_locks: Arc<KeyLocks>,
    batches: Arc<CallBatches>,
    blocked: Arc<Blocked>,
    pubsub: Arc<PubSub>,
    sentinel: Arc<Sentinel>,
    key_counts: Arc<KeyCounts>,
    workers: Arc<WorkerHosts>,
    held_tasks: Arc<HeldTasks>,
    huey_outages: Arc<HueyOutages>,
    dramatiq_workers: Arc<std::sync::Mutex<RecentIds>>,
    announcements: Arc<Announcements>,
    refusals: Arc<Refusals>,
    fallbacks: Arc<FallbackLog>,
    warnings: Arc<LogLimiter<&'static str>>,
    started: Instant,
}

impl SharedService {
    pub(crate) fn new(config: &Config) -> SharedService {
        SharedService {
            clients: Arc::new(Clients::new(config.buffer_bytes_max)),
            scripts: Arc::new(Scripts::new(anser_script::ScriptLimits::default())),
            key_locks: Arc::default(),
            batches: Arc::new(CallBatches::new(config.buffer_bytes_max)),
            blocked: Arc::default(),
            pubsub: Arc::default(),
            sentinel: Arc::default(),
            key_counts: Arc::default(),
            workers: Arc::default(),
            held_tasks: Arc::default(),
            huey_outages: Arc::default(),
            dramatiq_workers: Arc::default(),
            announcements: Arc::default(),
            refusals: Arc::default(),
            fallbacks: Arc::default(),
            warnings: Arc::default(),
            started: Instant::now(),
        }
    }

    /// The service of the store's thread.
    pub(crate) fn with_store(self, store: Store) -> RedisService {
        RedisService {
            limits: SessionLimits::of(store.config()),
            store,
            clients: self.clients,
            scripts: self.scripts,
            key_locks: self.key_locks,
            batches: self.batches,
            blocked: self.blocked,
            pubsub: self.pubsub,
            sentinel: self.sentinel,
            key_counts: self.key_counts,
            workers: self.workers,
            held_tasks: self.held_tasks,
            huey_outages: self.huey_outages,
            dramatiq_workers: self.dramatiq_workers,
            announcements: self.announcements,
            refusals: self.refusals,
            fallbacks: self.fallbacks,
            warnings: self.warnings,
            started: self.started,
        }
    }
}

/// One thread's store, with the state that all connections of the node share.
pub(crate) struct RedisService {
    pub(crate) store: Store,
    pub(crate) clients: Arc<Clients>,
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) limits: SessionLimits,
    pub(crate) key_locks: Arc<KeyLocks>,
    pub(crate) batches: Arc<CallBatches>,
    pub(crate) blocked: Arc<Blocked>,
    pub(crate) pubsub: Arc<PubSub>,
    pub(crate) sentinel: Arc<Sentinel>,
    key_counts: Arc<KeyCounts>,
    workers: Arc<WorkerHosts>,
    held_tasks: Arc<HeldTasks>,
    huey_outages: Arc<HueyOutages>,
    dramatiq_workers: Arc<std::sync::Mutex<RecentIds>>,
    announcements: Arc<Announcements>,
    pub(crate) refusals: Arc<Refusals>,
    pub(crate) fallbacks: Arc<FallbackLog>,
    /// Keyed by the message.
    pub(crate) warnings: Arc<LogLimiter<&'static str>>,
    started: Instant,
}

#[cfg(test)]
impl RedisService {
    /// The service of a node with one thread.
    pub(crate) fn new(store: Store) -> RedisService {
        SharedService::new(store.config()).with_store(store)
    }
}

/// The revision that `WATCH` observed of each key; `None` for an absent one.
pub(crate) type Watched = BTreeMap<Key, Option<Revision>>;

/// The effect of `WATCH` on the next `EXEC`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum WatchState {
    /// None.
    #[default]
    Nothing,
    /// At least one key, which must be unchanged.
    Keys(Watched),
    /// A watched key can no longer be checked, so the transaction is aborted for this reason.
    Broken(&'static str),
}

/// The port that has accepted a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortKind {
    /// It serves data, and also answers as a Sentinel.
    Redis,
    /// It is only a Sentinel.
    Sentinel,
}

/// The state of one connection.
pub(crate) struct Session {
    pub(crate) service: Rc<RedisService>,
    pub(crate) client: Arc<ClientInfo>,
    port: PortKind,
    /// `None` until the client has logged in.
    caller: RefCell<Option<Caller>>,
    /// Whether `caller` was valid at its last check.
    is_logged_in: Cell<bool>,
    /// The caller at the time of connecting, to which `RESET` returns.
    first_caller: Option<Caller>,
    origin: Cell<ClientOrigin>,
    has_asked_sentinel: Cell<bool>,
    pub(crate) watch: RefCell<WatchState>,
    /// Whether a `WATCH` has failed, and the next command may have been sent without seeing that error. A
    /// transaction is then aborted. Later ones are not, since libraries send no `UNWATCH` after the error.
    pub(crate) has_failed_watch: Cell<bool>,
    /// Whether a block or a script is running that tries again for as long as its client is connected.
    pub(crate) has_patient_block: Cell<bool>,
    /// When one of its commands last began a wait for a [long lock](super::long_locks).
    pub(crate) met_long_lock_at: Cell<Option<Instant>>,
    /// Whether so many replies are unread that the commands with large replies are refused.
    pub(crate) is_backlogged: Cell<bool>,
    pub(crate) waits: Waits,
    pub(crate) removals: SessionRemovals,
    worker: SessionWorker,
    /// The number of writes that are running, or may have been applied.
    writes: Cell<u64>,
    /// The least number of replicas that synced a write since the last `WAIT` or `WAITAOF`.
    durable: Cell<Option<u8>>,
    /// That number at the last such command. Before any write it is 1, since nothing is left to sync.
    confirmed: Cell<u8>,
    /// Cancelled when the client ends its input, or the node stops. Blocking pops then stop waiting.
    pub(crate) ending: CancellationToken,
    /// Cancelled once the end of the input is known. Until then, the gateway asks for the reply of a pop or a
    /// commit in doubt.
    pub(crate) parted: CancellationToken,
    /// Whether so much input waits behind the running commands that the end of the input would go unnoticed.
    pub(crate) is_end_hidden: Cell<bool>,
    pub(crate) protected_keys: protected_keys::ProtectedKeys,
    /// The targets of the running barrier.
    pub(crate) barrier_writes: RefCell<WriteSet>,
    /// Set while later writes wait for those of this connection, whose client may have left.
    pub(crate) abandonment: RefCell<Option<Abandonment>>,
    /// Raised while such a write has waited for long.
    give_way: GiveWaySignal,
    /// Whether the connection must close without starting another command.
    pub(crate) has_quit: Cell<bool>,
    /// Set while the next reply is that of a blocking command without a result: the [writes](Session::writes)
    /// before that command.
    pub(crate) writes_before_outage: Cell<Option<u64>>,
    /// The size of the running transaction's replies.
    pub(crate) transaction_bytes: Cell<usize>,
    /// The size of the keys that a running `KEYS` or `SCAN` has found.
    pub(crate) listed_bytes: Cell<usize>,
    /// Held while a script runs, so that one connection cannot occupy every script thread.
    pub(crate) script_turn: Mutex<()>,
}

impl Session {
    pub(crate) fn new(service: Rc<RedisService>, client: Arc<ClientInfo>, caller: Option<Caller>) -> Session {
        let session = Session {
            waits: Waits::new(service.store.config().wait_max),
            service,
            client,
            port: PortKind::Redis,
            caller: RefCell::new(None),
            is_logged_in: Cell::new(false),
            first_caller: caller.clone(),
            origin: Cell::default(),
            has_asked_sentinel: Cell::new(false),
            watch: RefCell::default(),
            has_failed_watch: Cell::new(false),
            has_patient_block: Cell::new(false),
            met_long_lock_at: Cell::new(None),
            is_backlogged: Cell::new(false),
            removals: SessionRemovals::default(),
            worker: SessionWorker::default(),
            writes: Cell::new(0),
            durable: Cell::new(None),
            confirmed: Cell::new(1),
            ending: CancellationToken::new(),
            parted: CancellationToken::new(),
            is_end_hidden: Cell::new(false),
            protected_keys: Default::default(),
            barrier_writes: RefCell::default(),
            abandonment: RefCell::default(),
            give_way: GiveWaySignal::default(),
            has_quit: Cell::new(false),
            writes_before_outage: Cell::new(None),
            transaction_bytes: Cell::new(0),
            listed_bytes: Cell::new(0),
            script_turn: Mutex::new(()),
        };
        session.set_caller(caller);
        session
    }

    pub(crate) fn on_port(mut self, port: PortKind) -> Session {
        self.port = port;
        self
    }

    fn set_caller(&self, caller: Option<Caller>) {
        self.client.details().user = caller.as_ref().map_or("", Caller::name).to_owned();
        self.caller.replace(caller);
        self.check_login();
    }

    /// Ends the login if its name has been revoked, or its password or certificate is no longer valid.
    pub(crate) fn check_login(&self) {
        self.is_logged_in
            .set(self.caller.borrow().as_ref().is_some_and(|caller| !self.store().is_revoked(caller)));
    }

    pub(crate) fn store(&self) -> &Store {
        &self.service.store
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.is_logged_in.get()
    }

    pub(crate) fn caller(&self) -> Result<Caller, StoreError> {
        let Some(caller) = &*self.caller.borrow() else { return Err(StoreError::LoginExpired) };
        Ok(caller.clone())
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.client.protocol()
    }

    /// The number of writes that are running, or may have been applied.
    pub(crate) fn writes(&self) -> u64 {
        self.writes.get()
    }

    /// Counts published messages as a write, since a library must not repeat them either.
    pub(crate) fn record_publication(&self) {
        self.writes.update(|writes| writes + 1);
    }

    /// Tells the operator about an error, if it is a refusal.
    pub(crate) fn report_refusal(&self, error: &ErrorReply) {
        self.service.refusals.report(error, self.client.address, self.database(), self.store().now_ms());
    }

    /// Tells the operator that a block on this many keys runs per key.
    pub(crate) fn report_fallback(&self, fallback: Fallback, keys: usize) {
        self.service.fallbacks.report(fallback, keys, self.client.address, self.database());
    }

    /// Forgets every `WATCH`, whether it succeeded or failed.
    pub(crate) fn unwatch(&self) {
        self.watch.take();
        self.has_failed_watch.set(false);
    }

    /// The index of the last `SELECT`, whose keyspace may not exist.
    pub(crate) fn database(&self) -> u32 {
        self.client.database()
    }

    pub(crate) fn keyspace(&self) -> Result<Keyspace, StoreError> {
        self.store().keyspace(self.database())
    }

    /// Checks the grant, size and mode of a command, before it is grouped with others.
    pub(crate) fn check(&self, command: &Command) -> Result<(), StoreError> {
        self.store().check(&self.caller()?, &self.keyspace()?, command)
    }

    /// Checks that the keyspace allows conditional commands.
    pub(crate) fn check_conditional(&self) -> Result<(), StoreError> {
        self.store().check_conditional(&self.keyspace()?)
    }

    /// Checks that the keyspace and the grant allow transactions across keys.
    pub(crate) fn check_transaction(&self) -> Result<(), StoreError> {
        self.store().check_transaction(&self.caller()?, &self.keyspace()?)
    }

    /// Like [`Session::check_transaction`], for a request that can also run without one. Reports no denial.
    pub(crate) fn may_run_transactions(&self) -> bool {
        let Ok(caller) = self.caller() else { return false };
        self.keyspace().is_ok_and(|keyspace| self.store().may_run_transactions(&caller, &keyspace))
    }

    pub(crate) fn is_linearizable(&self) -> bool {
        self.keyspace().is_ok_and(|keyspace| keyspace.is_linearizable)
    }

    /// Counts a transaction that may have written, and that `durable` replicas have confirmed.
    pub(crate) fn record_transaction(&self, durable: u8) {
        self.writes.update(|writes| writes + 1);
        self.durable.set(self.durable.get().into_iter().chain([durable]).min());
    }

    /// Runs a command on the whole keyspace. Once it has started, only its single requests have time limits.
    pub(crate) async fn run_on_keyspace(&self, action: KeyspaceAction, start_by: Instant) -> Frame {
        if Instant::now() >= start_by {
            return StoreError::WaitedTooLong.frame();
        }
        let caller = match self.caller() {
            Ok(caller) => caller,
            Err(error) => return error.frame(),
        };
        self.writes.update(|writes| writes + u64::from(keyspace::is_write(&action)));
        let frame = keyspace::run(self.store(), &caller, self.database(), action, &self.listed_bytes).await;
        if !frame.is_error() {
            self.waits.restart();
        }
        frame
    }
}

/// The error for a reply that its command cannot have.
pub(crate) fn unexpected_reply() -> StoreError {
    StoreError::Unknown("the coordinator sent an unexpected reply".to_owned())
}
