//! The state that a connection's commands run with, and the state that all connections share.
//!
//! Invariant: the caller, the keyspace and the protocol change only in commands that run alone, so every
//! command sees the state that the commands before it left.

mod commands;
mod info;
mod key_locks;

use crate::auth::Caller;
use crate::clients::{Client, Clients};
use crate::store::{Keyspace, Store, StoreError};
use anser_model::Key;
use anser_model::operation::{Command, Reply, Revision};
use anser_quic::LogLimiter;
use anser_resp::Protocol;
use anser_script::Scripts;
use key_locks::KeyLocks;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;
use tokio::sync::Mutex;

/// The state that all connections of a gateway share.
pub(crate) struct Service {
    pub(crate) store: Store,
    pub(crate) clients: Clients,
    pub(crate) scripts: Scripts,
    pub(crate) key_locks: KeyLocks,
    /// Keyed by the message.
    pub(crate) warnings: LogLimiter<&'static str>,
    started: Instant,
}

impl Service {
    pub(crate) fn new(store: Store) -> Service {
        Service {
            clients: Clients::new(store.config().buffer_bytes_max),
            scripts: Scripts::new(anser_script::Limits::default()),
            key_locks: KeyLocks::default(),
            warnings: LogLimiter::default(),
            started: Instant::now(),
            store,
        }
    }
}

/// The effect of `WATCH` on the next `EXEC`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Watch {
    /// None.
    #[default]
    Nothing,
    /// The key must still have this revision, or still be absent.
    Key(Key, Option<Revision>),
    /// `WATCH` has failed. The transaction is aborted, since a pipeline sends it regardless. Another `WATCH`
    /// starts over, since libraries send no `UNWATCH` in this case.
    Failed,
    /// A watched key can no longer be checked, so the transaction is aborted for this reason.
    Broken(&'static str),
}

/// The state of one connection.
pub(crate) struct Session {
    pub(crate) service: Rc<Service>,
    pub(crate) client: Rc<Client>,
    /// `None` until the client has logged in.
    caller: RefCell<Option<Caller>>,
    /// Whether `caller` was valid at its last check.
    is_logged_in: Cell<bool>,
    /// The caller at the time of connecting, to which `RESET` returns.
    first_caller: Option<Caller>,
    pub(crate) watch: RefCell<Watch>,
    /// The least number of replicas that confirmed a write since the last `WAIT`.
    durable: Cell<Option<u8>>,
    /// The reply of the last `WAIT`.
    confirmed: Cell<u8>,
    /// Whether the client has ended its input, or the node is stopping. Blocking pops then stop waiting.
    pub(crate) is_ending: Cell<bool>,
    /// Whether the connection must close without starting another command.
    pub(crate) has_quit: Cell<bool>,
    /// The size of the running transaction's replies.
    pub(crate) transaction_bytes: Cell<usize>,
    /// Held while a script runs, so that one connection cannot occupy every script thread.
    pub(crate) script_turn: Mutex<()>,
}

impl Session {
    pub(crate) fn new(service: Rc<Service>, client: Rc<Client>, caller: Option<Caller>) -> Session {
        let session = Session {
            service,
            client,
            caller: RefCell::new(None),
            is_logged_in: Cell::new(false),
            first_caller: caller.clone(),
            watch: RefCell::default(),
            durable: Cell::new(None),
            confirmed: Cell::new(0),
            is_ending: Cell::new(false),
            has_quit: Cell::new(false),
            transaction_bytes: Cell::new(0),
            script_turn: Mutex::new(()),
        };
        session.set_caller(caller);
        session
    }

    fn set_caller(&self, caller: Option<Caller>) {
        self.client.details.borrow_mut().user = caller.as_ref().map_or("", Caller::name).to_owned();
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
        self.caller.borrow().clone().ok_or(StoreError::LoginExpired)
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.client.details.borrow().protocol
    }

    /// The index of the last `SELECT`.
    pub(crate) fn database(&self) -> u32 {
        self.client.details.borrow().database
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

    /// Executes checked commands as one request. Returns one reply per command.
    pub(crate) async fn execute(&self, key: Key, commands: Vec<Command>) -> Result<Vec<Reply>, StoreError> {
        let is_write = !commands.iter().all(Command::is_read);
        let result = self.store().execute(&self.caller()?, &self.keyspace()?, key, commands).await;
        let durable = match &result {
            Ok(executed) if is_write => Some(executed.durable),
            Err(error) if error.is_unknown() => Some(0),
            Ok(_) | Err(_) => None,
        };
        self.durable.set(self.durable.get().into_iter().chain(durable).min());
        Ok(result?.replies)
    }

    /// Executes one checked command.
    pub(crate) async fn execute_one(&self, key: &Key, command: Command) -> Result<Reply, StoreError> {
        self.execute(key.clone(), vec![command]).await?.pop().ok_or_else(unexpected_reply)
    }
}

/// The error for a reply that its command cannot have.
pub(crate) fn unexpected_reply() -> StoreError {
    StoreError::Unknown("the coordinator sent an unexpected reply".to_owned())
}
