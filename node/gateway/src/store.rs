//! The gateway's client of its own node: runs commands and scans through the local coordinator, under the
//! admission limits and the access list that apply to every client session.
//!
//! Each request thread has its own [`Store`]. Their limits are in one [`SharedStore`].
//!
//! Invariant: every error except [`StoreError::Unknown`] means that nothing changed.

mod abandoned;
mod access;
mod acknowledgements;
mod admission;
mod bulk_writes;
mod catalogue;
mod channels;
mod confirmations;
mod delivery;
mod doubt;
mod error;
mod exchange;
mod fair_semaphore;
#[cfg(test)]
pub(crate) mod fake;
mod first_attempt;
mod identities;
mod keyspace_limits;
mod large_reads;
mod lock_sightings;
mod mailbox;
mod peers;
mod persistence;
mod request;
mod scope;
mod shared;
mod shortage;
mod slowness;
#[cfg(test)]
mod tests;
mod transaction;
mod waiting_clients;
mod walk;

pub(crate) use abandoned::{Abandonment, GiveWaySignal, KeyClaim, WriteKind, WriteSet, WriteTarget};
pub(crate) use access::OpenedConnection;
pub(crate) use admission::{Admission, PipelineShare};
pub use catalogue::{Keyspace, KeyspaceTraits};
pub(crate) use delivery::transfer_time;
pub use error::StoreError;
pub(crate) use exchange::{ReplyInbox, ReplySlot};
pub(crate) use first_attempt::{BatchTime, FirstAttempt, KeyCommands};
pub(crate) use large_reads::ListedElements;
pub use mailbox::{GatewayHost, Mailbox, Mailboxes, NodeHealth};
pub(crate) use persistence::{ClientPresence, DELAY_WAIT_MAX, KeepReply, PERSISTENCE, Persistence};
pub use scope::{DatedAttempt, Scope, WatchLoop, Write};
pub(crate) use shared::PAGES_MAX;
pub use shared::SharedStore;
pub(crate) use slowness::{SLOW_WRITE_MIN, may_run_late, slow_attempt_time};
pub(crate) use transaction::{Locks, PartDelivery};
pub(crate) use waiting_clients::WaitingClient;
pub use walk::{Walk, Walked};

use crate::auth::Caller;
use crate::cause::Cause;
use crate::config::{Conditional, Config, DATABASES};
use crate::metrics::Metrics;
use crate::stalls::Sockets;
use acknowledgements::AcknowledgementQueues;
use anser_model::ring::{Change, ChangeId, Permission, Properties};
use anser_model::state::register::{Request, RequestExtension, commits_block, hands_over_data};
use anser_model::types::operation::{Command, Reply};
use anser_model::{Key, KeyspaceName};
use anser_proto::access::Sender;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Body, Envelope, Role};
pub(crate) use bulk_writes::BULK_TIMEOUT;
use catalogue::KeyspaceCache;
use confirmations::Confirmations;
use delivery::StoreDelivery;
use exchange::Exchange;
use large_reads::KeyReads;
use shared::NodeWide;
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waiting_clients::WaitingClients;

/// The time limit for creating a keyspace of a development cluster.
const CREATION_MS_MAX: u64 = 5000;
/// The pause between two attempts to create it.
const CREATION_PAUSE: Duration = Duration::from_millis(50);
/// How long a node that was found serving is assumed to continue.
const SERVING_CACHE_MS: u64 = 100;

/// One thread's handle to the node. Cheap to clone.
#[derive(Clone)]
pub struct Store(Rc<PerThread>);

struct PerThread {
    shared: SharedStore,
    thread: usize,
    metrics: Metrics,
    sockets: Rc<Sockets>,
    exchange: Rc<Exchange>,
    acknowledgements: AcknowledgementQueues,
    confirmations: Confirmations,
    waiting_clients: WaitingClients,
    catalogue: RefCell<KeyspaceCache>,
    random: RefCell<fastrand::Rng>,
}

/// The results of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    /// One reply per command.
    pub replies: Vec<Reply>,
    /// The number of replicas of the key.
    pub replicas: u8,
    /// The number of replicas that had stored the result durably before the reply.
    pub durable: u8,
}

impl Executed {
    /// The results in the outcome of a request of `count` commands.
    fn of(outcome: Outcome, count: usize) -> Result<Executed, StoreError> {
        match outcome {
            Outcome::Executed(done) if done.replies.len() == count => {
                Ok(Executed { replies: done.replies, replicas: done.replicas, durable: done.durable })
            }
            _ => Err(StoreError::Unknown("the coordinator sent an unexpected reply".to_owned())),
        }
    }
}

impl Store {
    /// Starts the store of a request thread on the current `LocalSet`. `seed` must be random.
    ///
    /// # Panics
    ///
    /// If `thread` has no mailbox.
    pub fn start(shared: SharedStore, thread: usize, node: Box<dyn GatewayHost>, seed: u64) -> Store {
        let NodeWide { config, mailboxes, metrics, .. } = &*shared.0;
        let store = Store(Rc::new(PerThread {
            thread,
            metrics: metrics.for_new_thread(),
            sockets: Sockets::start(node.stalls()),
            exchange: Exchange::start(node, mailboxes, thread),
            acknowledgements: AcknowledgementQueues::default(),
            confirmations: Confirmations::default(),
            waiting_clients: WaitingClients::default(),
            catalogue: RefCell::new(KeyspaceCache::new(config)),
            random: RefCell::new(fastrand::Rng::with_seed(seed)),
            shared,
        }));
        tokio::task::spawn_local(store.clone().send_confirmations());
        tokio::task::spawn_local(store.clone().watch_waiting_clients());
        if store.is_first() {
            store.node_wide().authenticator.watch_files();
        }
        store
    }

    /// The number of the store's request thread.
    pub fn thread(&self) -> usize {
        self.0.thread
    }

    /// Moves this thread's unsent commands on a key to `taken`, for a later [`Store::send_taken`].
    pub(crate) fn take_unsent(&self, key: &Key, taken: &mut Vec<Envelope>) {
        self.0.exchange.take_unsent(key, taken);
    }

    /// Sends requests of any threads as one batch. Each reply returns to the thread of its request.
    pub(crate) fn send_taken(&self, taken: Vec<Envelope>) {
        if !taken.is_empty() {
            self.0.exchange.node.deliver(taken);
        }
    }

    /// Whether this thread runs the listeners, and the tasks that a node has only once.
    pub fn is_first(&self) -> bool {
        self.0.thread == 0
    }

    /// The state that this store shares with those of the other threads.
    pub fn shared(&self) -> &SharedStore {
        &self.0.shared
    }

    fn node_wide(&self) -> &NodeWide {
        &self.0.shared.0
    }

    /// The gateway's settings.
    pub fn config(&self) -> &Config {
        self.0.shared.config()
    }

    /// Waits until the node has left its cluster for good.
    pub(crate) async fn removed(&self) {
        self.node_wide().mailboxes.removal.cancelled().await;
    }

    /// Whether the node has left its cluster for good.
    pub(crate) fn is_removed(&self) -> bool {
        self.node_wide().mailboxes.removal.is_cancelled()
    }

    /// A token that is cancelled when the node's next decommission begins.
    pub(crate) fn departure(&self) -> CancellationToken {
        self.node_wide().mailboxes.departure()
    }

    /// The open sockets of this thread.
    pub(crate) fn sockets(&self) -> &Rc<Sockets> {
        &self.0.sockets
    }

    /// The gateway's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// The node's wall clock, as Unix time in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.0.exchange.node.wall_ms()
    }

    /// Whether the node answers requests. The replicas of a given key may still be down.
    pub fn is_serving(&self) -> bool {
        let node = &self.0.exchange.node;
        let now = node.tick();
        let serving_until = &self.node_wide().serving_until;
        if now.0 >= serving_until.load(Relaxed) && node.is_serving() {
            serving_until.fetch_max(now.plus_ms(SERVING_CACHE_MS).0, Relaxed);
        }
        now.0 < serving_until.load(Relaxed)
    }

    /// A random number that is not fit for secrets.
    pub fn random(&self) -> u64 {
        self.0.random.borrow_mut().u64(..)
    }

    /// The keyspace of a `SELECT` index. Cheap enough for every command.
    pub fn keyspace(&self, index: u32) -> Result<Keyspace, StoreError> {
        self.catalogue().find(index)
    }

    /// The keyspace with a name, if there is one.
    pub fn keyspace_named(&self, name: &KeyspaceName) -> Result<Option<Keyspace>, StoreError> {
        Ok(Keyspace::of(self.catalogue().record()?, name))
    }

    /// Whether Redis would reject a `SELECT` index too. False while the node does not know its keyspaces.
    pub(crate) fn is_out_of_range(&self, index: u32) -> bool {
        self.catalogue().is_out_of_range(index)
    }

    /// Every keyspace that some `SELECT` index stands for.
    pub(crate) fn keyspaces(&self) -> Result<Vec<Keyspace>, StoreError> {
        self.catalogue().all()
    }

    /// Every `SELECT` index that has a keyspace.
    pub(crate) fn databases(&self) -> Result<BTreeMap<u32, Keyspace>, StoreError> {
        self.catalogue().by_index()
    }

    /// The keyspace for `SELECT`, which a development cluster creates if necessary. Selecting needs no grant.
    pub async fn select(&self, caller: &Caller, index: u32) -> Result<Keyspace, StoreError> {
        self.check_caller(caller)?;
        match self.keyspace(index) {
            Err(StoreError::Refused(Cause::UnknownKeyspace, _))
                if self.config().is_development && index < DATABASES =>
            {
                let name = self.catalogue().name_of(index);
                self.authorize(caller, &name, Permission::Write)?;
                Box::pin(self.create(caller, index, name)).await
            }
            found => found,
        }
    }

    /// Proposes a keyspace until it exists. The replies are irrelevant: another node may create it first.
    async fn create(&self, caller: &Caller, index: u32, name: KeyspaceName) -> Result<Keyspace, StoreError> {
        let exchange = &self.0.exchange;
        let id = ChangeId(self.random());
        let deadline = exchange.node.tick().plus_ms(CREATION_MS_MAX);
        let properties = Properties::default();
        let change = if self.config().development_linearizable.contains(&name) {
            Change::CreateLinearizable { name: name.clone(), properties }
        } else {
            Change::CreateKeyspace { name: name.clone(), properties }
        };
        let _alone = self.node_wide().creation.lock().await;
        while self.keyspace(index).is_err() && exchange.node.tick() < deadline {
            let request = Body::Admin(Sender::Client(caller.name()).attribute(id, change.clone()));
            exchange.call(exchange.envelope(Role::Membership, deadline, request)).await;
            if self.keyspace(index).is_err() {
                tokio::time::sleep(CREATION_PAUSE).await;
            }
        }
        self.keyspace(index).map_err(|_| {
            StoreError::Refused(
                Cause::Busy,
                format!("creating keyspace {name} timed out; see `anser cluster status`"),
            )
        })
    }

    /// Checks a command's grant, size and mode, so that a bad command can fail without the others of its
    /// request.
    pub fn check(&self, caller: &Caller, keyspace: &Keyspace, command: &Command) -> Result<(), StoreError> {
        let needed = if command.is_read() { Permission::Read } else { Permission::Write };
        self.authorize(caller, &keyspace.name, needed)?;
        let limit = self.config().value_bytes_max;
        if command.payload_bytes() > limit {
            return Err(StoreError::too_large(limit as u64));
        }
        if command.uses_stream() && !keyspace.is_linearizable {
            let why = format!(
                "the available keyspace {} cannot hold streams; create a keyspace with `anser keyspace \
                 create NAME --mode linearizable`",
                keyspace.name
            );
            return Err(StoreError::Refused(Cause::NotLinearizable, why));
        }
        if command.is_conditional() { self.check_conditional(keyspace) } else { Ok(()) }
    }

    /// Checks that a keyspace allows conditional commands, `WATCH`, and scripts that write.
    pub fn check_conditional(&self, keyspace: &Keyspace) -> Result<(), StoreError> {
        match self.config().conditional {
            Conditional::Refuse if !keyspace.is_linearizable => Err(StoreError::Refused(
                Cause::NotLinearizable,
                format!(
                    "conditional commands are not exclusive in the available keyspace {}; use a linearizable \
                 keyspace, or set `[redis] conditional = \"best_effort\"`",
                    keyspace.name
                ),
            )),
            Conditional::Refuse | Conditional::BestEffort => Ok(()),
        }
    }

    /// Executes commands on a key, atomically and at most once. Dropping the future does not cancel them.
    /// They wait for admission until `start_by`.
    pub fn execute(
        &self,
        caller: &Caller,
        keyspace: &Keyspace,
        key: Key,
        commands: Vec<Command>,
        start_by: Instant,
    ) -> impl Future<Output = Result<Executed, StoreError>> {
        self.execute_persistently(caller, keyspace, key, commands, start_by, Persistence::after(start_by))
    }

    /// Like [`Store::execute`], with other limits on the repetitions of a write in doubt.
    pub(crate) async fn execute_persistently(
        &self,
        caller: &Caller,
        keyspace: &Keyspace,
        key: Key,
        commands: Vec<Command>,
        start_by: Instant,
        persistence: Persistence<'_>,
    ) -> Result<Executed, StoreError> {
        // A shared request would outwait slow replicas even after its clients have left.
        if let Some(command) = acknowledgements::sharable(&commands)
            && !self.are_writes_slow()
            && let Some(result) =
                Box::pin(self.acknowledge(caller, keyspace, &key, command, start_by, persistence)).await
        {
            return result;
        }
        let delivery = StoreDelivery::of(caller, keyspace, &key, &commands, start_by, persistence);
        if Store::is_for_collection(&commands) {
            // Boxed, so that it does not enlarge the future of a plain get or put.
            return Box::pin(self.deliver_to_collection(delivery, key, commands, start_by)).await;
        }
        self.deliver(delivery, key, commands).await
    }

    fn is_for_collection(commands: &[Command]) -> bool {
        commands.iter().any(Command::may_list) || bulk_writes::may_cause_backlog(commands)
    }

    /// Applies the rules for large reads and for bulk writes.
    async fn deliver_to_collection(
        &self,
        mut delivery: StoreDelivery<'_>,
        key: Key,
        commands: Vec<Command>,
        start_by: Instant,
    ) -> Result<Executed, StoreError> {
        let StoreDelivery { keyspace, bytes, .. } = delivery;
        let may_cause_backlog = keyspace.is_linearizable && bulk_writes::may_cause_backlog(&commands);
        if may_cause_backlog && self.is_being_filled(keyspace, &key) {
            delivery.timeout = Some(BULK_TIMEOUT);
        }
        let reads: Vec<Command> = commands.iter().filter(|command| command.may_list()).cloned().collect();
        let read =
            (!reads.is_empty()).then_some(KeyReads { keyspace: keyspace.id, key: &key, commands: &reads });
        let admitted = match read {
            Some(read) => self.admit_read(read, start_by).await?,
            None => None,
        };
        let persistence = delivery.persistence.filter(|_| delivery.is_write && admitted.is_some());
        let delivered = self.deliver(delivery, key.clone(), commands);
        let executed = match persistence {
            Some(persistence) => persistence.release_in_overtime(|| drop(admitted), delivered).await?,
            None => delivered.await?,
        };
        if let Some(read) = read {
            self.node_wide().large_reads.record(read, large_reads::listed_bytes(&executed.replies));
        }
        if may_cause_backlog {
            self.node_wide().bulk_writes.record(keyspace.id, &key, bytes, &executed.replies);
        }
        Ok(executed)
    }

    /// Makes large reads wait while a reply, whose elements have this much memory, is being encoded.
    pub(crate) fn hold_elements(&self, bytes: usize) -> ListedElements {
        self.node_wide().large_reads.hold_elements(bytes)
    }

    /// Whether a collection is being filled so quickly that its writes may wait for long.
    pub(crate) fn is_being_filled(&self, keyspace: &Keyspace, key: &Key) -> bool {
        self.node_wide().bulk_writes.is_bulk(keyspace.id, key)
    }

    /// Counts the `bytes` of a transaction's commands that have added elements to a collection.
    pub(crate) fn record_growth(&self, keyspace: &Keyspace, key: &Key, bytes: usize) {
        self.node_wide().bulk_writes.record_growth(keyspace.id, key, bytes);
    }

    async fn deliver(
        &self,
        delivery: StoreDelivery<'_>,
        key: Key,
        commands: Vec<Command>,
    ) -> Result<Executed, StoreError> {
        let StoreDelivery { keyspace, is_write, is_move, .. } = delivery;
        // All attempts have their reply kept, or none does, even if the cluster is upgraded between them.
        let is_kept = delivery.failed.is_none() && self.keeps_reply(&delivery, &commands);
        let is_move = is_move && is_write && keyspace.is_linearizable && self.may_extend_requests();
        let delivery = StoreDelivery { kept_by: is_kept.then_some(&key), ..delivery };
        let request = |rid, issued, retry: bool| {
            let extension =
                is_move.then(|| Box::new(RequestExtension { is_move, ..RequestExtension::default() }));
            let retry = retry && is_write;
            let request = Request { rid, issued, retry, commands: commands.clone(), extension };
            Store::execution(keyspace, &key, request)
        };
        Executed::of(self.run(delivery, request).await?, commands.len())
    }

    /// Whether the key's register will keep the reply to these commands.
    fn keeps_reply(&self, delivery: &StoreDelivery<'_>, commands: &[Command]) -> bool {
        let keep_reply = delivery.persistence.map_or(KeepReply::IfNeeded, |limits| limits.keep_reply);
        let may_be_kept =
            delivery.is_write && delivery.keyspace.is_linearizable && keep_reply != KeepReply::Never;
        let is_large = || shortage::is_large_addition(commands, delivery.bytes);
        // Only a kept refusal proves that full disks have left its first attempt without effect.
        let is_move = delivery.persistence.is_some_and(|persistence| persistence.is_move);
        let is_needed = || hands_over_data(commands) || commits_block(commands) || is_move || is_large();
        may_be_kept && (keep_reply == KeepReply::Always || is_needed()) && self.may_extend_requests()
    }

    fn execution(keyspace: &Keyspace, key: &Key, request: Request) -> ClientRequest {
        ClientRequest::Execute(Box::new(ExecuteRequest {
            keyspace: keyspace.name.clone(),
            key: key.clone(),
            request,
            read_level: None,
            write_level: None,
        }))
    }

    /// The catalogue, with the node's newest ring record.
    fn catalogue(&self) -> RefMut<'_, KeyspaceCache> {
        let mut catalogue = self.0.catalogue.borrow_mut();
        catalogue.refresh(&self.node_wide().mailboxes);
        catalogue
    }
}
