//! Simulated clients. Like the SDK, each runs one operation at a time, retries it with the same request ID
//! until its deadline, and passes the contexts that it receives to later writes.

mod clock;
mod collections;
mod delivery;
mod feeds;
mod groups;
pub(crate) mod job_queues;
mod registers;
mod sites;
mod snapshots;
pub(crate) mod streams;
mod transactions;
mod types;
mod workload;

use crate::invariants::ReadStart;
use crate::invariants::sessions_are_monotonic::SessionHistory;
use crate::invariants::slow_is_not_down::Tally;
use crate::profile::Profile;
use crate::rng::SimRng;
use anser_model::types::operation::{Command, KeyCommand};
use anser_model::{Context, Level};
use anser_proto::client::ClientRequest;
use anser_proto::drivers::retry::{ConfirmationQueue, DueConfirmations};
pub(crate) use clock::{Clocks, SamplingRound};
pub(crate) use collections::{CollectionClient, CollectionRequest};
pub(crate) use delivery::{Awaited, Delivery, DeliveryPlan, RegisterName, Workload};
pub(crate) use feeds::{Consumer, RoundStart};
pub(crate) use groups::{KeyRange, RangeProgress, WatchClient, WatchRound, Watching};
use job_queues::QueueClient;
pub(crate) use registers::{
    RegisterClient, RegisterIntent, RegisterOperation, Seen, is_counter, put, typed_form, unique_value,
};
pub(crate) use sites::{KeyspaceSite, SharedClient, SiteOperation};
pub(crate) use snapshots::{ExactReading, Reading, SnapshotClient};
use std::collections::VecDeque;
pub(crate) use transactions::{Transaction, TransactionProgram};
pub(crate) use types::{TypedClient, TypedIntent, TypedOperation, availability_probe};
pub(crate) use workload::owner;

/// The greatest limit on the replies of a request that may be undone. It allows about six replies.
const REPLY_LIMIT_BYTES_MAX: u64 = 800;

/// A first command that undoes its request after a random number of replies, or not at all.
fn all_or_nothing(rng: &mut SimRng) -> Command {
    Command::Key(KeyCommand::AllOrNothing { reply_bytes_max: rng.below(REPLY_LIMIT_BYTES_MAX) })
}

/// The context that a write carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContextKind {
    /// No context: a blind write.
    Blind,
    /// The context `none`, which creates a sibling.
    Sibling,
    /// The last context that this client received for the key.
    Token,
}

/// The type of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpKind {
    Get,
    Put(ContextKind),
    Delete(ContextKind),
}

/// An operation that a client intends to run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intent {
    pub slot: usize,
    pub kind: OpKind,
    pub level: Option<Level>,
    pub timeout_us: u64,
    /// Whether a failure violates an invariant, because the cluster has healed.
    pub must_succeed: bool,
    /// Whether the client gives up after the first failed or unanswered attempt.
    pub single_attempt: bool,
    /// Whether the client treats the first acknowledgement as lost, and retries.
    pub drop_first_ack: bool,
}

/// An operation in flight.
#[derive(Debug)]
pub(crate) struct ClientOperation {
    pub intent: Intent,
    pub level: Level,
    pub request: ClientRequest,
    pub write: Option<usize>,
    pub start: ReadStart,
}

/// A context token that a client received for a key.
#[derive(Clone, Debug)]
pub(crate) struct Token {
    pub text: String,
    /// The number of versions returned with the token.
    pub shown: usize,
    /// The dots and request ID hashes in the token, if it has been decoded.
    pub seen: Option<(Context, Vec<u64>)>,
}

/// A client's state of one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Session {
    /// The most recent context.
    pub token: Option<Token>,
    pub history: SessionHistory,
}

/// The state of one simulated client.
#[derive(Debug)]
pub(crate) struct Client {
    pub dc: usize,
    pub rng: SimRng,
    pub writer: u128,
    pub writes: u64,
    pub requests_sent: u64,
    pub clocks: Clocks,
    /// Indexed by slot.
    pub sessions: Vec<Session>,
    pub current: Option<ClientOperation>,
    /// The attempts of the request in flight, in any workload.
    pub delivery: Option<Delivery>,
    /// Set if the operation in flight depends on the serving site.
    pub site: Option<SiteOperation>,
    /// Scripted operations, which run before any random ones.
    pub script: VecDeque<Intent>,
    /// The slot that receives most of this client's operations, if any.
    pub hot: Option<usize>,
    /// Mean think time between operations.
    pub think_ms: u64,
    /// See [`Profile::local_levels`].
    pub local_levels: u64,
    /// Whether it deletes so often that tombstone GC erases many keys.
    pub deletes_often: bool,
    /// Whether the client has stopped generating random operations.
    pub stopping: bool,
    /// Incremented for each new wait, which invalidates older timers.
    pub generation: u64,
    /// The results of its requests since the last slowdown began.
    pub tally: Tally,
    /// Set if the client works on linearizable keyspaces instead of available ones.
    pub registers: Option<RegisterClient>,
    /// Set if the client works only on paged collections.
    pub collections: Option<CollectionClient>,
    /// Set if the client works only on job queues.
    pub queues: Option<QueueClient>,
    /// The confirmations that it owes, if its SDK has replies kept, and those of the request in flight.
    pub confirmations: Option<ConfirmationQueue<RegisterName, ()>>,
    pub confirming: Option<DueConfirmations<RegisterName, ()>>,
    /// Set if the client works on typed keys. Its plain operations are then only scripted blind writes.
    pub typed: Option<TypedClient>,
    /// The transaction in flight, and a scripted one that runs next.
    pub transaction: Option<Transaction>,
    pub program: Option<TransactionProgram>,
    /// Set if the client watches a key or a range.
    pub watch: Option<WatchClient>,
    /// Set if the client takes snapshots.
    pub snapshots: Option<SnapshotClient>,
    /// Set if the client reads a change feed.
    pub consumer: Option<Consumer>,
}

impl Client {
    pub fn new(dc: usize, hot: Option<usize>, profile: &Profile, mut rng: SimRng) -> Client {
        let writer = rng.u128();
        let error_ms = i64::try_from(rng.below(401)).unwrap_or(0) - 200;
        Client {
            dc,
            think_ms: profile.think_ms,
            local_levels: profile.local_levels,
            deletes_often: profile.has_feeds,
            writer,
            rng,
            writes: 0,
            requests_sent: 0,
            clocks: Clocks::new(if profile.has_exact_clocks { 0 } else { error_ms }),
            sessions: Vec::new(),
            current: None,
            delivery: None,
            site: None,
            script: VecDeque::new(),
            hot,
            stopping: false,
            generation: 0,
            tally: Tally::default(),
            registers: None,
            collections: None,
            queues: None,
            confirmations: None,
            confirming: None,
            typed: None,
            transaction: None,
            program: None,
            watch: None,
            snapshots: None,
            consumer: None,
        }
    }

    /// Counts a request that has ended.
    pub fn count_request(&mut self, has_succeeded: bool) {
        self.tally.requests += 1;
        self.tally.failures += u64::from(!has_succeeded);
    }

    /// The virtual time at which it must next send confirmations, if it owes any.
    pub fn confirms_at(&self) -> Option<u64> {
        Some(self.confirmations.as_ref()?.next_due()?.0)
    }

    /// Whether no operation is running or scripted, and no confirmation is owed.
    pub fn is_idle(&self) -> bool {
        self.delivery.is_none()
            && self.collections.as_ref().is_none_or(|client| client.script.is_empty())
            && self.confirms_at().is_none()
            && self.script.is_empty()
            && self.transaction.is_none()
            && self.program.is_none()
            && self.registers.as_ref().is_none_or(|client| client.script.is_empty())
            && self.typed.as_ref().is_none_or(|client| client.script.is_empty())
    }
}
