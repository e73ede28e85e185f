//! Translates the commands and replies of linearizable keyspaces into the terms of the checker.

use crate::linearizability::{CheckedCommand, CheckedReply, Condition};
use anser_model::types::operation::{self, Expiry, Value};
use anser_proto::client::{self, Failure, ShownVersion};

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
pub(crate) fn command_of(command: &operation::Command) -> CheckedCommand {
    let put = |value: &Value, expiry: &Expiry, condition| CheckedCommand::Put {
        value: number_of(&value.render()).expect("clients write numbers"),
        condition,
        expires: matches!(expiry, Expiry::AtMs(_) | Expiry::AfterMs(_)),
    };
    match command {
        operation::Command::Get => CheckedCommand::Get,
        operation::Command::Put { value, expiry, condition } => put(value, expiry, condition_of(*condition)),
        operation::Command::Restore { value, expiry, .. } => put(value, expiry, Condition::None),
        operation::Command::Delete { condition } => {
            CheckedCommand::Delete { condition: condition_of(*condition) }
        }
        operation::Command::Increment { by } => CheckedCommand::Increment { by: *by, expires: false },
        typed => unreachable!("no register client sends {typed:?}"),
    }
}

/// The result of a request with one command, or with its [typed form](crate::clients::typed_form). `None` if
/// no client of the simulator can get it.
pub(crate) fn reply_of(replies: &[operation::Reply]) -> Option<CheckedReply> {
    use operation::Reply::{Done, Integer, Observed, Skipped};
    let reply = match replies {
        [Integer(value), Observed(Some(revision))] => {
            return Some(CheckedReply::Value { value: *value, revision: revision.0 });
        }
        [Done, Done, Observed(Some(revision))] => {
            return Some(CheckedReply::Written { revision: revision.0 });
        }
        [reply] | [reply, Skipped, Skipped] => reply,
        _ => return None,
    };
    Some(match reply {
        operation::Reply::Value(None) => CheckedReply::Absent,
        operation::Reply::Value(Some(entry)) => {
            let value = &entry.value.render();
            CheckedReply::Value { value: number_of(value)?, revision: entry.revision.0 }
        }
        operation::Reply::Written { revision } => CheckedReply::Written { revision: revision.0 },
        operation::Reply::Deleted { existed } => CheckedReply::Deleted { existed: Some(*existed) },
        operation::Reply::ConditionFailed { current } => {
            CheckedReply::ConditionFailed { current: current.map(|revision| revision.0) }
        }
        operation::Reply::Number { value, revision } => {
            CheckedReply::Value { value: *value, revision: revision.0 }
        }
        _ => return None,
    })
}

/// The result of a released get or of a scan, whose dot holds the revision.
pub(crate) fn read_of(versions: &[ShownVersion]) -> Option<CheckedReply> {
    match versions {
        [] => Some(CheckedReply::Absent),
        [shown] => Some(CheckedReply::Value { value: number_of(&shown.value)?, revision: shown.dot.counter }),
        _ => None,
    }
}

/// Whether an outcome is the result of a command, as opposed to an error. A released put reports a failed
/// condition as a failure.
pub(crate) fn is_result(outcome: &client::Outcome) -> bool {
    !matches!(outcome, client::Outcome::Failed(failure) if !matches!(failure, Failure::BadContext(_) | Failure::Declined(_) | Failure::RevisionMismatch(_)))
}
