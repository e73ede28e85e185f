//! Runs the checker's commands through the SDK, and records each as an event of a history.

use super::KEYSPACE;
use anser_client::linearizable as sdk;
use anser_client::{Client, ErrorKind, KeyspaceHandle, Profile, Result, Revision, Version};
use anser_sim::linearizability::{
    CheckedCommand, CheckedOutcome, CheckedReply, Condition, Event, Verdict, check,
};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The TTL of every value that expires.
pub const TTL: Duration = Duration::from_millis(300);

/// The time of an event, in nanoseconds of a monotonic clock that all clients share.
pub fn now() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap()
}

/// Which requests a client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    /// Only `execute`.
    Execute,
    /// The requests that available keyspaces have too, for gets, unconditional puts and deletes.
    Plain,
}

/// A client that records its operations.
pub struct Recorder {
    keyspace: KeyspaceHandle,
    interface: Interface,
    pub history: History,
}

/// Recorded operations.
#[derive(Default)]
pub struct History {
    pub events: Vec<Event>,
    /// The number of errors of each kind.
    pub errors: BTreeMap<String, usize>,
}

impl Recorder {
    /// Connects a client of its own.
    pub async fn connect(profile: Profile, interface: Interface, timeout: Duration) -> Recorder {
        let keyspace = Client::connect(profile).await.unwrap().keyspace(KEYSPACE).with_timeout(timeout);
        Recorder { keyspace, interface, history: History::default() }
    }

    /// A recorder with an empty history that shares this one's connections.
    pub fn fork(&self, timeout: Duration) -> Recorder {
        Recorder {
            keyspace: self.keyspace.clone().with_timeout(timeout),
            history: History::default(),
            ..*self
        }
    }

    /// Runs and records one operation. Panics on an error that no outage explains.
    pub async fn run(&mut self, key: u64, command: CheckedCommand) -> CheckedOutcome {
        let invoked = now();
        let outcome = match self.send(format!("key-{key}"), command).await {
            Ok(reply) => CheckedOutcome::Replied { at: now(), reply },
            Err(error) => {
                let is_outage = error.is_unknown() || error.is_retryable();
                assert!(is_outage && error.kind() != ErrorKind::Internal, "key {key}, {command:?}: {error}");
                *self.history.errors.entry(format!("{:?}", error.kind())).or_default() += 1;
                if error.is_unknown() { CheckedOutcome::Unknown } else { CheckedOutcome::Failed }
            }
        };
        self.history.events.push(Event { key, command, invoked, outcome });
        outcome
    }

    /// Like [`Self::run`], for an operation that must get a reply.
    pub async fn reply(&mut self, key: u64, command: CheckedCommand) -> CheckedReply {
        match self.run(key, command).await {
            CheckedOutcome::Replied { reply, .. } => reply,
            outcome => panic!("key {key}, {command:?}: {outcome:?}, after {:?}", self.history.errors),
        }
    }

    async fn send(&self, key: String, command: CheckedCommand) -> Result<CheckedReply> {
        match (self.interface, command) {
            (Interface::Plain, CheckedCommand::Get) => {
                let versions = self.keyspace.entry(key).await?.versions;
                assert!(versions.len() <= 1, "siblings in a linearizable keyspace: {versions:?}");
                Ok(found(versions.first()))
            }
            (Interface::Plain, CheckedCommand::Put { value, condition: Condition::None, expires: false }) => {
                let stored = self.keyspace.put(key, value.to_string()).await?;
                Ok(CheckedReply::Written { revision: stored.revision.expect("a revision").get() })
            }
            (Interface::Plain, CheckedCommand::Delete { condition: Condition::None }) => {
                self.keyspace.delete(key).await.map(|_| CheckedReply::Deleted { existed: None })
            }
            _ => Ok(from_sdk(&self.keyspace.execute(key, vec![to_sdk(command)]).await?[0])),
        }
    }
}

fn to_sdk(command: CheckedCommand) -> sdk::Command {
    let (command, condition) = match command {
        CheckedCommand::Get => (sdk::Command::get(), Condition::None),
        CheckedCommand::Increment { by, .. } => (sdk::Command::increment(by), Condition::None),
        CheckedCommand::Delete { condition } => (sdk::Command::delete(), condition),
        CheckedCommand::Put { value, condition, expires } => {
            let put = sdk::Command::put(value.to_string());
            (if expires { put.ttl(TTL) } else { put }, condition)
        }
    };
    match condition {
        Condition::None => command,
        Condition::Absent => command.if_absent(),
        Condition::Present => command.if_present(),
        Condition::Revision(revision) => command.if_revision(Revision::new(revision)),
    }
}

fn from_sdk(reply: &sdk::Reply) -> CheckedReply {
    match *reply {
        sdk::Reply::Found(ref version) => found(version.as_ref()),
        sdk::Reply::Written { revision, .. } => CheckedReply::Written { revision: revision.get() },
        sdk::Reply::Deleted { existed, .. } => CheckedReply::Deleted { existed: Some(existed) },
        sdk::Reply::Number { value, revision, .. } => CheckedReply::Value { value, revision: revision.get() },
        sdk::Reply::ConditionFailed { current, .. } => {
            CheckedReply::ConditionFailed { current: current.map(Revision::get) }
        }
        _ => panic!("unexpected reply: {reply:?}"),
    }
}

fn found(version: Option<&Version>) -> CheckedReply {
    version.map_or(CheckedReply::Absent, |version| CheckedReply::Value {
        value: String::from_utf8_lossy(&version.value).parse().expect("a number"),
        revision: version.revision().expect("a revision").get(),
    })
}

impl History {
    /// Adds another client's operations.
    pub fn merge(&mut self, other: History) {
        self.events.extend(other.events);
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
    }

    /// The number of operations for each command and outcome.
    pub fn counts(&self) -> BTreeMap<(&'static str, &'static str), usize> {
        let mut counts = BTreeMap::new();
        for event in &self.events {
            let command = match event.command {
                CheckedCommand::Get => "get",
                CheckedCommand::Put { expires: true, .. } => "put with TTL",
                CheckedCommand::Put { condition: Condition::Revision(_), .. } => "compare-and-set",
                CheckedCommand::Put { .. } => "put",
                CheckedCommand::Delete { .. } => "delete",
                CheckedCommand::Increment { .. } => "increment",
            };
            let outcome = match event.outcome {
                CheckedOutcome::Replied { reply: CheckedReply::ConditionFailed { .. }, .. } => {
                    "condition failed"
                }
                CheckedOutcome::Replied { .. } => "ok",
                CheckedOutcome::Failed => "failed",
                CheckedOutcome::Unknown => "unknown",
            };
            *counts.entry((command, outcome)).or_default() += 1;
        }
        counts
    }

    /// Prints the counts, and asserts that the checker accepts the history.
    pub fn assert_linearizable(&self) {
        for ((command, outcome), count) in self.counts() {
            println!("{count:>9} {command}: {outcome}");
        }
        println!("errors: {:?}", self.errors);
        let begun = Instant::now();
        let verdict = check(&self.events);
        println!("checked {} operations in {:.1?}", self.events.len(), begun.elapsed());
        assert!(verdict == Verdict::Linearizable, "{verdict}");
    }
}
