//! One caller's plain requests to one keyspace: gets, puts, pages and the waits of watches.

mod idempotency;
mod ordered_write;
mod repeat;

pub use repeat::DatedAttempt;

use super::delivery::StoreDelivery;
use super::fair_semaphore::FairPermit;
use super::large_reads::{self, KeyReads};
use super::{Keyspace, Store, StoreError};
use crate::auth::Caller;
use crate::cause::Cause;
use anser_model::group::KeyGroup;
use anser_model::ring::Blind;
use anser_model::state::register::Request;
use anser_model::token::BadToken;
use anser_model::types::operation::{Command, Condition, Expiry, Value};
use anser_model::{Key, Level, RequestId, Token, VersionBody};
use anser_proto::client::{
    ClientRequest, ContextArg, Failure, GetReply, GetRequest, Outcome, PutReply, PutRequest, body_bytes,
};
use anser_proto::consensus::register::{ExecuteReply, ExecuteRequest};
use anser_proto::drivers::feed::FeedSource;
use anser_proto::drivers::retry::Attempt;
use anser_proto::drivers::watch::{WatchStep, WatchSteps, Watcher};
use anser_proto::feed::read::{FeedReply, FeedRequest};
use anser_proto::queries::range::{RangeReply, RangeRequest};
use anser_proto::queries::scan::{KeySelection, ScanRequest};
use anser_proto::replace::EXPIRES_NEVER;
use bytes::Bytes;
use idempotency::{Precondition, request_id};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const UNEXPECTED_REPLY: &str = "the coordinator sent an unexpected reply";

/// A caller, a keyspace, and the options of their requests. Cheap to clone.
#[derive(Clone)]
pub struct Scope {
    /// The node.
    pub store: Store,
    /// The caller, whose grant is checked at every attempt.
    pub caller: Caller,
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The consistency level; `None` for the keyspace's default.
    pub level: Option<Level>,
    /// The time limit of each request; `None` for the default.
    pub timeout: Option<Duration>,
    /// Set if the caller may send its writes to several nodes.
    pub attempt: Option<DatedAttempt>,
}

/// A put or a delete.
pub struct Write {
    /// The key.
    pub key: Key,
    /// The value, or a tombstone.
    pub body: VersionBody,
    /// The expiry time, as Unix time in milliseconds, or [`EXPIRES_NEVER`]; `None` for the keyspace's TTL.
    pub expires_at_ms: Option<u64>,
    /// The caller's name for the write, by which replicas recognize its repeats.
    pub idempotency_key: Option<Bytes>,
}

impl Write {
    /// The write as a command of a linearizable keyspace.
    pub(crate) fn command(&self, condition: Condition) -> Command {
        let expiry = match self.expires_at_ms {
            None => Expiry::KeyspaceDefault,
            Some(EXPIRES_NEVER) => Expiry::Never,
            Some(at_ms) => Expiry::AtMs(at_ms),
        };
        match self.body.clone() {
            VersionBody::Value(bytes) => Command::Put { value: Value::Bytes(bytes), expiry, condition },
            VersionBody::Tombstone => Command::Delete { condition },
        }
    }

    fn bytes(&self) -> usize {
        self.key.as_bytes().len() + body_bytes(&self.body)
    }
}

impl Scope {
    /// A scope with the default options.
    pub fn new(store: &Store, caller: &Caller, keyspace: &Keyspace) -> Scope {
        Scope {
            store: store.clone(),
            caller: caller.clone(),
            keyspace: keyspace.clone(),
            level: None,
            timeout: None,
            attempt: None,
        }
    }

    /// Reads all versions of a key.
    pub async fn get(&self, key: &Key) -> Result<GetReply, StoreError> {
        let request = |_, _, _| {
            ClientRequest::Get(GetRequest {
                keyspace: self.keyspace.name.clone(),
                key: key.clone(),
                level: self.level,
            })
        };
        let read = KeyReads { keyspace: self.keyspace.id, key, commands: &[] };
        let _admitted = self.store.admit_read(read, self.start_by()).await?;
        match self.store.run(self.read(), request).await? {
            Outcome::Get(found) => {
                self.store.node_wide().large_reads.record(read, large_reads::rendered_bytes(&found));
                Ok(found)
            }
            _ => Err(StoreError::Refused(Cause::Internal, UNEXPECTED_REPLY.to_owned())),
        }
    }

    /// Checks the context of a write in an available keyspace as the coordinator will, without writing.
    pub(crate) fn check_context(&self, key: &Key, context: &ContextArg) -> Result<(), StoreError> {
        let catalogue = self.store.catalogue();
        let record = catalogue.record()?;
        let id = self.keyspace.id;
        let rejects_blind = record.keyspace_by_id(id).is_some_and(|keyspace| keyspace.blind == Blind::Reject);
        let bad_context = |why: BadToken| Failure::BadContext(why.to_string());
        let failure = match (context, self.keyspace.keeps_siblings) {
            (ContextArg::Blind, true) if rejects_blind => Some(Failure::ContextNeeded),
            (ContextArg::Token(text), true) => {
                Token::open(text, &record.mac_keys, id, key).err().map(bad_context)
            }
            (ContextArg::Token(text), false) if Token::is_read_only(text) => {
                Some(bad_context(BadToken::ReadOnly))
            }
            _ => None,
        };
        failure.map_or(Ok(()), |failure| Err(StoreError::of_failure(failure, &self.keyspace.name)))
    }

    /// Writes a key with a causal context. Dropping the future does not cancel the write.
    pub async fn put(&self, write: &Write, context: &ContextArg) -> Result<PutReply, StoreError> {
        let shared_id = request_id(self, write, Precondition::Context(context));
        let may_repeat = shared_id.is_some() && self.keyspace.is_linearizable;
        if may_repeat && self.repeat().is_some() {
            // Boxed, so that it does not enlarge the future of every write.
            return Box::pin(self.repeat_put(write, context, shared_id)).await;
        }
        let request = |rid, issued, retry: bool| {
            ClientRequest::Put(Box::new(PutRequest {
                keyspace: self.keyspace.name.clone(),
                key: write.key.clone(),
                rid: shared_id.unwrap_or(rid),
                issued: if may_repeat { self.clamp_to_period(issued) } else { issued },
                expires: write.expires_at_ms,
                body: write.body.clone(),
                context: context.clone(),
                level: self.level,
                retry: retry || may_repeat,
            }))
        };
        let delivery = StoreDelivery {
            is_write: true,
            is_put: true,
            may_be_repeat: shared_id.is_some() && !self.is_first_attempt(),
            bytes: write.bytes(),
            ..self.read()
        };
        match self.run_write(&write.key, delivery, request).await? {
            Outcome::Put(written) => Ok(written),
            _ => Err(StoreError::Unknown(UNEXPECTED_REPLY.to_owned())),
        }
    }

    /// Writes a key of a linearizable keyspace if a condition holds.
    pub async fn put_if(&self, write: &Write, condition: Condition) -> Result<ExecuteReply, StoreError> {
        let shared_id = request_id(self, write, Precondition::Condition(condition));
        self.execute_write(write, condition, shared_id).await
    }

    async fn execute_write(
        &self,
        write: &Write,
        condition: Condition,
        shared_id: Option<RequestId>,
    ) -> Result<ExecuteReply, StoreError> {
        if let Some(repeat) = self.repeat().filter(|_| shared_id.is_some()) {
            // Boxed, so that it does not enlarge the future of every write.
            return Box::pin(self.repeat_write(write, condition, shared_id, repeat)).await;
        }
        let date = |request: &mut Request| {
            if shared_id.is_some() {
                request.issued = self.clamp_to_period(request.issued);
            }
        };
        self.send_write(write, condition, shared_id, date).await
    }

    /// Sends a linearizable write. `date` adjusts the timestamps of each attempt.
    async fn send_write(
        &self,
        write: &Write,
        condition: Condition,
        shared_id: Option<RequestId>,
        date: impl Fn(&mut Request),
    ) -> Result<ExecuteReply, StoreError> {
        let command = write.command(condition);
        let request = |rid, issued, retry: bool| {
            let rid = shared_id.unwrap_or(rid);
            // Another node may have sent it before. The mark keeps that attempt from following this one.
            let retry = retry || shared_id.is_some();
            let mut request =
                Request { rid, issued, retry, commands: vec![command.clone()], extension: None };
            date(&mut request);
            ClientRequest::Execute(Box::new(ExecuteRequest {
                keyspace: self.keyspace.name.clone(),
                key: write.key.clone(),
                request,
                read_level: None,
                write_level: None,
            }))
        };
        let delivery = StoreDelivery {
            is_write: true,
            may_be_repeat: shared_id.is_some() && !self.is_first_attempt(),
            bytes: write.bytes(),
            ..self.read()
        };
        match self.run_write(&write.key, delivery, request).await? {
            Outcome::Executed(executed) => Ok(executed),
            _ => Err(StoreError::Unknown(UNEXPECTED_REPLY.to_owned())),
        }
    }

    /// Reads one page of a range.
    pub async fn range_page(&self, request: &RangeRequest) -> Result<RangeReply, StoreError> {
        let _turn = if request.is_foreground { None } else { Some(self.page_turn().await?) };
        self.page(ClientRequest::ScanRange(Box::new(request.clone()))).await
    }

    /// Reads one page of a quorum scan. In a grouped keyspace, it starts at the key `from` of its first
    /// position.
    pub(crate) async fn scan_page(
        &self,
        keys: KeySelection,
        from: Bytes,
        is_typed: bool,
    ) -> Result<RangeReply, StoreError> {
        let _turn = self.page_turn().await?;
        let keyspace = self.keyspace.name.clone();
        let scan = ScanRequest { keyspace, keys, level: self.level, all_reachable: false, is_typed };
        self.page(ClientRequest::scan_page(scan, self.keyspace.is_grouped, from)).await
    }

    /// Identifies the keyspace's change feed. Fails if it has none.
    pub(crate) fn feed_source(&self) -> Result<FeedSource, StoreError> {
        let name = &self.keyspace.name;
        let record = self.store.catalogue().shared_record().ok_or(StoreError::NotReady)?;
        if record.feed_retention_ms(self.keyspace.id).is_some() {
            return Ok(FeedSource {
                cluster: record.cluster,
                keyspace: name.clone(),
                keyspace_id: self.keyspace.id,
            });
        }
        // The record of a starting node may be outdated.
        if !self.store.is_serving() {
            return Err(StoreError::NotReady);
        }
        let remedy = format!("turn it on with `anser keyspace alter {name} --feed 24h`");
        Err(StoreError::Refused(Cause::NoFeed, format!("keyspace {name} has no change feed; {remedy}")))
    }

    /// Runs a poll or a page of the change feed.
    pub(crate) async fn feed(&self, request: &FeedRequest) -> Result<FeedReply, StoreError> {
        let _turn = self.page_turn().await?;
        match self.store.run(self.read(), |_, _, _| ClientRequest::Feed(Box::new(request.clone()))).await? {
            Outcome::Feed(reply) => Ok(*reply),
            _ => Err(StoreError::Refused(Cause::Internal, UNEXPECTED_REPLY.to_owned())),
        }
    }

    /// The partition and position, as one number, of the only group that can have keys with a prefix.
    pub(crate) fn group_offset(&self, prefix: &Bytes) -> Option<u64> {
        if !self.keyspace.is_grouped {
            return None;
        }
        let group = KeyGroup::of_prefix(prefix)?;
        let (partition, position) =
            self.store.catalogue().record().ok()?.position_of(self.keyspace.id, group.as_key());
        Some(u64::from(partition.0) << u32::BITS | u64::from(position.0))
    }

    async fn page(&self, request: ClientRequest) -> Result<RangeReply, StoreError> {
        let outcome = self.store.run(self.read(), |_, _, _| request.clone()).await?;
        outcome.into_page().ok_or_else(|| StoreError::Refused(Cause::Internal, UNEXPECTED_REPLY.to_owned()))
    }

    async fn page_turn(&self) -> Result<FairPermit<'_>, StoreError> {
        let turn = self.store.node_wide().pages.acquire(self.keyspace.id, 1);
        timeout_at(self.start_by(), turn).await.map_err(|_| StoreError::WaitedTooLong)
    }

    /// The end of the wait for admission of a request that is due now.
    pub(crate) fn start_by(&self) -> Instant {
        Instant::now() + self.store.config().wait_max.min(self.timeout.unwrap_or(Duration::MAX))
    }

    fn read(&self) -> StoreDelivery<'_> {
        // It has no persistence: the caller chooses its time limit, and can repeat a write with an
        // idempotency key.
        let read = StoreDelivery::read(&self.caller, &self.keyspace, Some(self.start_by()));
        StoreDelivery { timeout: self.timeout, ..read }
    }
}

/// Performs the steps of a watcher between its reads. Its waits bypass the gateway's admission.
pub struct WatchLoop<W = Watcher> {
    /// The watcher, to which the caller reports its successful reads.
    pub watcher: W,
    started: Instant,
}

impl<W: WatchSteps> WatchLoop<W> {
    /// Starts the loop.
    pub fn new(watcher: W) -> WatchLoop<W> {
        WatchLoop { watcher, started: Instant::now() }
    }

    /// The time for the watcher's methods.
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns when the caller must read.
    pub async fn wait(&mut self, scope: &Scope) {
        while !self.step(scope).await {}
    }

    /// Performs one pause or wait, unless a read is due. Returns whether the caller must read.
    pub async fn step(&mut self, scope: &Scope) -> bool {
        match self.watcher.next(self.now()) {
            WatchStep::Read => return true,
            WatchStep::Pause(pause) => sleep(pause).await,
            WatchStep::Wait { request, following, timeout } => {
                let deadline = scope.store.0.exchange.node.tick().plus_ms(timeout.as_millis() as u64);
                let request = ClientRequest::wait(request, following);
                let reply = match scope.store.attempt(&scope.read(), request, deadline).await {
                    Ok(Attempt::Done(outcome)) => outcome.into_wait_reply(),
                    Ok(_) | Err(_) => None,
                };
                self.watcher.on_wait(reply, self.started.elapsed());
            }
        }
        false
    }

    /// Reports a failed read.
    pub fn on_read_failed(&mut self) {
        self.watcher.on_read_failed(self.started.elapsed());
    }
}

impl WatchLoop {
    /// Reports the read of a key, with the earliest expiry time in its result.
    pub fn on_read(&mut self, expires_at_ms: Option<u64>) {
        self.watcher.on_read(expires_at_ms);
    }
}
