//! Runs commands on one key of a linearizable keyspace. Conditional writes, atomic updates and leases are
//! built on it.

use super::{Command, Reply, Revision};
use crate::client::Client;
use crate::codec::{Codec, IntoBytes};
use crate::entry::Stored;
use crate::error::{Error, ErrorKind, PutError, Result, path, unexpected};
use crate::handle::{HandleCore, KeyspaceHandle};
use crate::operations::delivery::{Delivery, Subject};
use crate::operations::trace::TraceSpan;
use crate::options::{Options, ReplyKeeping};
use crate::replace::StoredValue;
use crate::site::Site;
use crate::transport::monitor;
use crate::transport::shared::ClientCore;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::state::register::Request;
use anser_model::types::operation::{self, COMMANDS_MAX, Condition, Expiry};
use anser_model::{Key, KeyspaceName, Level, VersionBody};
use anser_proto::client::{ClientRequest, Failure, Outcome, PutReceipt};
use anser_proto::consensus::register::{ExecuteReply, ExecuteRequest};
use anser_proto::drivers::retry::{Cause, OpError};
use std::time::Duration;

impl Client {
    /// Runs commands on one key of a linearizable keyspace, in order and in one atomic step. Returns a reply
    /// for each. A command whose condition fails does not stop the rest.
    ///
    /// # Errors
    /// [`ErrorKind::NotLinearizable`] in an available keyspace. [`ErrorKind::InvalidInput`] for no command,
    /// more than 256, or more than 16 MiB of values. If [`Error::is_unknown`], all the commands may have been
    /// applied, or may be later. After any other error none was.
    pub async fn execute(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        commands: Vec<Command>,
        timeout: Duration,
    ) -> Result<Vec<Reply>> {
        Ok(self.shared.run_commands(keyspace, key, commands, timeout, ReplyKeeping::default()).await?.0)
    }
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Like [`Client::execute`], with the handle's keyspace and timeout. Values are the stored bytes.
    ///
    /// ```no_run
    /// use anser_client::linearizable::{Command, Reply};
    ///
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// // Takes a ticket: only one caller receives it.
    /// let replies = db.keyspace("tickets").execute("a7", [Command::get(), Command::delete()]).await?;
    /// if let Some(Reply::Found(Some(ticket))) = replies.first() {
    ///     println!("{:?}", ticket.value);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`Client::execute`].
    pub async fn execute(
        &self,
        key: impl IntoBytes,
        commands: impl IntoIterator<Item = Command>,
    ) -> Result<Vec<Reply>> {
        let target = &self.target;
        let key = Key::new(key.into_bytes())?;
        let options = target.options;
        let commands = Vec::from_iter(commands);
        let shared = &target.client.shared;
        Ok(shared.run_commands(target.name()?, &key, commands, options.timeout, options.keeping()).await?.0)
    }

    /// Adds to a number in a linearizable keyspace, and returns the sum. A missing key counts as 0.
    ///
    /// The number is stored as decimal text, and keeps its expiry time; the handle's TTL does not apply.
    /// Unlike [updates](Self::update), concurrent increments never have to be repeated.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let invoice = db.keyspace("sequences").increment("invoice", 1).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`] if the value is not a 64-bit integer or the sum overflows, and those of
    /// [`Client::execute`].
    pub async fn increment(&self, key: impl IntoBytes, by: i64) -> Result<i64> {
        let target = &self.target;
        let key = Key::new(key.into_bytes())?;
        match execute_one(target, &key, Command::increment(by), target.options.timeout).await?.0 {
            Reply::Number { value, .. } => Ok(value),
            other => Err(unexpected(&other, true)),
        }
    }
}

impl KeyspaceHandle {
    /// Writes a value from a backup into a linearizable keyspace. Returns its new revision, which exceeds
    /// `saved`, so that fencing tokens keep increasing.
    ///
    /// The keyspace's TTL does not apply; the [handle's](Self::with_ttl) applies to a value without an expiry
    /// time.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`] if `saved` is 2^63 or more, and those of [`Client::execute`].
    pub async fn restore(
        &self,
        key: impl IntoBytes,
        value: &StoredValue,
        saved: Revision,
    ) -> Result<Revision> {
        let target = &self.target;
        let key = Key::new(key.into_bytes())?;
        let expiry = value.expires_at_ms.map(Expiry::AtMs).or(target.options.expiry.map(Expiry::from));
        let command = Command::restore(value.value.clone(), saved).expiring(expiry.unwrap_or(Expiry::Never));
        match execute_one(target, &key, command, target.options.timeout).await?.0 {
            Reply::Written { revision } => Ok(revision),
            other => Err(unexpected(&other, true)),
        }
    }
}

impl ClientCore {
    async fn run_commands(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        commands: Vec<Command>,
        timeout: Duration,
        keeping: ReplyKeeping,
    ) -> Result<(Vec<Reply>, PutReceipt, Site)> {
        let commands = validate(commands)?;
        let is_write = !commands.iter().all(operation::Command::is_read);
        let bytes = commands.iter().map(operation::Command::payload_bytes).sum();
        if bytes > VALUE_BYTES_MAX {
            return Err(PutError::ValueTooLarge { limit: VALUE_BYTES_MAX as u64 }.into());
        }
        let request = |rid, issued, retry| {
            let request = Request { rid, issued, retry, commands: commands.clone(), extension: None };
            let keyspace = keyspace.clone();
            let key = key.clone();
            ClientRequest::Execute(Box::new(ExecuteRequest {
                keyspace,
                key,
                request,
                read_level: None,
                write_level: None,
            }))
        };
        let span = TraceSpan::new("execute", keyspace);
        let delivery =
            Delivery { subject: Subject::Linearizable { keyspace, key, is_write, keeping }, bytes, timeout };
        let (done, site) = span.instrument(self.execute_with_site(delivery, request)).await;
        span.finish(&done, is_write);
        match done.map_err(|last| convert(last, keyspace, is_write))? {
            Outcome::Executed(ExecuteReply { replies, replicas, durable, fallbacks, ring_version })
                if replies.len() == commands.len() =>
            {
                if !self.view().is_linearizable(keyspace) {
                    monitor::refresh_soon(self);
                }
                let receipt =
                    PutReceipt { replicas, durable, fallbacks, step: ring_version, level: Level::Quorum };
                Ok((replies.into_iter().map(Reply::of).collect(), receipt, site))
            }
            other => Err(unexpected(&other, is_write)),
        }
    }
}

fn validate(commands: Vec<Command>) -> Result<Vec<operation::Command>> {
    if !(1..=COMMANDS_MAX).contains(&commands.len()) {
        let message = format!("a request needs 1 to {COMMANDS_MAX} commands, and has {}", commands.len());
        return Err(Error::new(ErrorKind::InvalidInput, message));
    }
    let check = |Command(command)| command.map_err(|why| Error::new(ErrorKind::InvalidInput, why));
    commands.into_iter().map(check).collect()
}

fn convert(last: OpError, keyspace: &KeyspaceName, is_write: bool) -> Error {
    // After a possibly applied attempt, the refusal may come from a keyspace that has been created since.
    let is_definite = !(is_write && last.maybe_applied);
    match &last.cause {
        Cause::Denied(Failure::NotLinearizable) if is_definite => Error::not_linearizable(keyspace),
        Cause::Denied(failure) if is_definite && failure.is_data_loss() => Error::data_lost(),
        _ if let Some(error) = Error::of_full_keyspace(&last) => error,
        _ if is_write => Error::of_linearizable_write(PutError::of(last), keyspace),
        _ => Error::of_read(last, keyspace),
    }
}

/// Runs one command. A failed condition and a rejection are errors.
pub(crate) async fn execute_one(
    target: &HandleCore,
    key: &Key,
    command: Command,
    timeout: Duration,
) -> Result<(Reply, PutReceipt, Site)> {
    let name = target.name()?;
    let (mut replies, receipt, site) =
        target.client.shared.run_commands(name, key, vec![command], timeout, ReplyKeeping::default()).await?;
    match replies.pop().ok_or_else(|| unexpected(&"nothing", true))? {
        Reply::ConditionFailed { current } => Err(Error::condition_failed(name, key, current)),
        Reply::Rejected { why } => {
            let message = format!("cannot change {}: {why}; nothing was written", path(name, key));
            Err(Error::new(ErrorKind::InvalidInput, message))
        }
        reply => Ok((reply, receipt, site)),
    }
}

/// Writes a value or a tombstone if `condition` holds.
pub(crate) async fn write_if(
    target: &HandleCore,
    key: &Key,
    body: VersionBody,
    condition: Condition,
    options: Options,
) -> Result<Stored> {
    let expiry = options.expiry.map_or(Expiry::KeyspaceDefault, Expiry::from);
    let command = match body {
        VersionBody::Value(value) => Command::put(value).expiring(expiry),
        VersionBody::Tombstone => Command::delete(),
    };
    let (reply, receipt, site) =
        execute_one(target, key, command.only_if(condition), options.timeout).await?;
    let revision = match reply {
        Reply::Written { revision } => Some(revision),
        Reply::Deleted { .. } => None,
        other => return Err(unexpected(&other, true)),
    };
    Ok(Stored { context: String::new(), receipt, site, revision })
}
