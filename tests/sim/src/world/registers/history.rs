//! Translates the commands and replies of linearizable keyspaces into the checker's history.

use crate::invariants::{histories_are_linearizable, quorums_are_valid, requests_apply_once};
use crate::linearizability::{Command, Condition, Event, Outcome, Reply};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::world::World;
use anser_model::RequestId;
use anser_model::operation::{self, Expiry, Value};
use anser_model::token::RevisionToken;
use anser_proto::client::{self, Failure, ShownVersion};
use anser_proto::mismatch::Mismatch;

fn number_of(value: &[u8]) -> Option<i64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

fn condition_of(condition: operation::Condition) -> Condition {
    match condition {
        operation::Condition::None => Condition::None,
        operation::Condition::Absent => Condition::Absent,
        operation::Condition::Present => Condition::Present,
        operation::Condition::Revision(revision) => Condition::Revision(revision.0),
    }
}

/// The keyspaces under test have no default TTL, and their values are numbers.
fn command_of(command: &operation::Command) -> Command {
    let put = |value: &Value, expiry: &Expiry, condition| Command::Put {
        value: number_of(&value.render()).expect("clients write numbers"),
        condition,
        expires: matches!(expiry, Expiry::AtMs(_) | Expiry::AfterMs(_)),
    };
    match command {
        operation::Command::Get => Command::Get,
        operation::Command::Put { value, expiry, condition } => put(value, expiry, condition_of(*condition)),
        operation::Command::Restore { value, expiry, .. } => put(value, expiry, Condition::None),
        operation::Command::Delete { condition } => Command::Delete { condition: condition_of(*condition) },
        operation::Command::Increment { by } => Command::Increment { by: *by, expires: false },
        typed => unreachable!("no register client sends {typed:?}"),
    }
}

/// The result of a request with one command, or with its [typed form](crate::clients::typed_form). `None` if
/// no client of the simulator can get it.
pub(crate) fn reply_of(replies: &[operation::Reply]) -> Option<Reply> {
    use operation::Reply::{Done, Integer, Observed, Skipped};
    let reply = match replies {
        [Integer(value), Observed(Some(revision))] => {
            return Some(Reply::Value { value: *value, revision: revision.0 });
        }
        [Done, Done, Observed(Some(revision))] => return Some(Reply::Written { revision: revision.0 }),
        [reply] | [reply, Skipped, Skipped] => reply,
        _ => return None,
    };
    Some(match reply {
        operation::Reply::Value(None) => Reply::Absent,
        operation::Reply::Value(Some(entry)) => {
            let value = &entry.value.render();
            Reply::Value { value: number_of(value)?, revision: entry.revision.0 }
        }
        operation::Reply::Written { revision } => Reply::Written { revision: revision.0 },
        operation::Reply::Deleted { existed } => Reply::Deleted { existed: Some(*existed) },
        operation::Reply::ConditionFailed { current } => {
            Reply::ConditionFailed { current: current.map(|revision| revision.0) }
        }
        operation::Reply::Number { value, revision } => Reply::Value { value: *value, revision: revision.0 },
        _ => return None,
    })
}

/// The result of a released get or of a scan, whose dot holds the revision.
fn read_of(versions: &[ShownVersion]) -> Option<Reply> {
    match versions {
        [] => Some(Reply::Absent),
        [shown] => Some(Reply::Value { value: number_of(&shown.value)?, revision: shown.dot.counter }),
        _ => None,
    }
}

/// Whether an outcome is the result of a command, as opposed to an error. A released put reports a failed
/// condition as a failure.
pub(crate) fn is_result(outcome: &client::Outcome) -> bool {
    !matches!(outcome, client::Outcome::Failed(failure) if !matches!(failure, Failure::BadContext(_) | Failure::RevisionMismatch(_)))
}

impl World {
    /// Records the invocation of a command, and returns its index in the history.
    pub(crate) fn record_invocation(&mut self, slot: usize, command: &operation::Command) -> usize {
        let key = slot as u64;
        let command = command_of(command);
        let invoked = self.now();
        let history = &mut self.oracle.registers.history;
        history.push(Event { key, command, invoked, outcome: Outcome::Unknown });
        history.len() - 1
    }

    /// Checks the [result](is_result) of an attempt of request `rid`, and returns it in the checker's terms.
    pub(crate) fn verify_result(
        &mut self,
        event: usize,
        rid: RequestId,
        outcome: &client::Outcome,
    ) -> Option<Reply> {
        let Event { key, command, .. } = self.oracle.registers.history[event];
        let known = &self.oracle.slots[key as usize];
        let open = |token: &str| {
            let token = RevisionToken::open(token, &self.oracle.initial.mac_keys, known.keyspace, &known.key);
            token.ok().map(|token| token.0.map(|revision| revision.0))
        };
        let reply = match outcome {
            client::Outcome::Executed(executed) => reply_of(&executed.replies),
            client::Outcome::Put(put) => open(&put.context).map(|revision| {
                revision.map_or(Reply::Deleted { existed: None }, |revision| Reply::Written { revision })
            }),
            client::Outcome::Get(get) => read_of(&get.versions)
                .filter(|_| open(&get.context) == Some(get.versions.first().map(|shown| shown.dot.counter))),
            client::Outcome::Failed(failure) => failure.mismatch().map(|Mismatch(current)| {
                Reply::ConditionFailed { current: current.map(|revision| revision.0) }
            }),
            _ => None,
        };
        match reply {
            None => {
                let message = format!("{command:?} got the malformed reply {outcome:?}");
                self.verify(Invariant::HistoriesAreLinearizable, Err(message));
            }
            Some(reply) if command != Command::Get => {
                let request = self.oracle.registers.request(rid);
                let is_decided = quorums_are_valid::check_reply(&rid, request);
                let is_equal = requests_apply_once::check_reply(&rid, request, reply);
                self.verify(Invariant::QuorumsAreValid, is_decided);
                self.verify(Invariant::RequestsApplyOnce, is_equal);
            }
            Some(_) => {}
        }
        reply
    }

    /// Records the reply that ends an operation.
    pub(crate) fn record_reply(&mut self, event: usize, reply: Reply) {
        let at = self.now();
        let outcome = &mut self.oracle.registers.history[event].outcome;
        if *outcome == Outcome::Unknown {
            *outcome = Outcome::Replied { at, reply };
        }
    }

    /// Records that a client takes a write request as not applied.
    pub(super) fn record_failure(&mut self, rid: RequestId) {
        let request = self.oracle.registers.request(rid);
        request.is_failed = true;
        let result = requests_apply_once::check_failure(&rid, request);
        self.verify(Invariant::RequestsApplyOnce, result);
    }

    /// Records one key of a scanned page, which was first requested at time `invoked`, as a read.
    pub(crate) fn record_scanned(&mut self, slot: usize, versions: &[ShownVersion], invoked: u64) {
        let Some(reply) = read_of(versions) else {
            let message = format!("a scan returned {versions:?} for key {slot}");
            return self.verify(Invariant::HistoriesAreLinearizable, Err(message));
        };
        if reply != Reply::Absent {
            self.coverage.sometimes(Situation::RegisterScanned);
        }
        let outcome = Outcome::Replied { at: self.now(), reply };
        self.oracle.registers.history.push(Event {
            key: slot as u64,
            command: Command::Get,
            invoked,
            outcome,
        });
    }

    /// Checks the history so far, if there is one.
    pub(crate) fn check_history(&mut self) {
        if !self.oracle.registers.history.is_empty() {
            let result = histories_are_linearizable::check(&self.oracle.registers.history);
            self.verify(Invariant::HistoriesAreLinearizable, result);
        }
    }
}
