//! The semantics of every command, independent of replication. Typed commands behave as in Redis 7.2.
//!
//! Invariant: a rejected command has no edits. A write has its edits even if the content is unchanged, so
//! that it prevails over a concurrent removal. An addition to a sketch does not, since most change nothing.

mod bit_fields;
mod bits;
mod elements;
mod key;
mod list;
mod map;
mod piece;
mod ranking;
mod set;
mod sketch;
mod sorted_set;
mod source;
mod stream;
mod string;
mod view;

use super::environment::Environment;
use super::{Collection, MERGED_BYTES_MAX, Paged, READ_BYTES_MAX, Value};
use super::{Command, Condition, Edits, Entry, Expiry, Rejection, Reply, Revision};
use crate::types::pages::BaseLayers;
use source::EvaluatedKey;
use view::PagedView;

/// Largest [reply](Reply::payload_bytes) of a command that repeats elements of a smaller, unpaged collection.
pub const REPLY_BYTES_MAX: usize = MERGED_BYTES_MAX;

type Outcome = Result<(Reply, Edits), Rejection>;

/// Evaluates a command on a key's content, which must be neither expired nor paged.
pub fn apply(command: &Command, current: Option<&Entry>, environment: &Environment) -> (Reply, Edits) {
    assert!(current.is_none_or(|entry| !entry.value.is_paged()), "a paged value needs its base");
    let source = EvaluatedKey { entry: current, view: None, can_page: environment.can_page, extra_bytes: 0 };
    evaluate(command, source, environment).unwrap_or_else(rejected)
}

/// Like [`apply`], on a value that may be paged over `base`. The result is invalid if `base` then has faults.
pub fn apply_over(
    command: &Command,
    current: Option<&Entry>,
    base: &BaseLayers<'_>,
    environment: &Environment,
) -> (Reply, Edits) {
    apply_within(command, current, base, environment, READ_BYTES_MAX)
}

/// Like [`apply_over`], with another limit on the elements that the command reads from a paged collection.
#[inline]
pub(super) fn apply_within(
    command: &Command,
    current: Option<&Entry>,
    base: &BaseLayers<'_>,
    environment: &Environment,
    read_bytes_max: usize,
) -> (Reply, Edits) {
    let extra_bytes = base.extra_edits_bytes;
    let source = EvaluatedKey { entry: current, view: None, can_page: environment.can_page, extra_bytes };
    let Some(Entry { value: Value::Paged(paged), .. }) = current else {
        return evaluate(command, source, environment).unwrap_or_else(rejected);
    };
    let view = PagedView::new(paged, base, read_bytes_max);
    let outcome =
        evaluate(command, EvaluatedKey { view: Some(&view), can_page: true, ..source }, environment);
    if view.is_over_budget() {
        rejected(Rejection::TooManyElements)
    } else {
        outcome.unwrap_or_else(rejected)
    }
}

/// All elements of a paged value. They are invalid if `base` then has faults.
pub(super) fn all_elements(paged: &Paged, base: &BaseLayers<'_>) -> Collection {
    PagedView::new(paged, base, usize::MAX).whole()
}

fn rejected(rejection: Rejection) -> (Reply, Edits) {
    (Reply::Rejected(rejection), Edits::new())
}

/// Like [`apply`], on a key of an available keyspace: an [absent delete](is_absent_delete) has the same
/// reply, but deletes the key too.
pub fn apply_mergeable(
    command: &Command,
    current: Option<&Entry>,
    environment: &Environment,
) -> (Reply, Edits) {
    let (reply, edits) = apply(command, current, environment);
    (reply, if is_absent_delete(command, current, environment) { key::delete() } else { edits })
}

/// Whether the command finds no key, and would have deleted it whatever its value and expiry time.
///
/// In an available keyspace such a command must write a tombstone, since an earlier write may not have
/// arrived yet. Even if all replicas lack the key, a fallback node may hold it.
pub fn is_absent_delete(command: &Command, current: Option<&Entry>, environment: &Environment) -> bool {
    current.is_none() && command.always_deletes(environment)
}

fn evaluate(command: &Command, source: EvaluatedKey<'_>, environment: &Environment) -> Outcome {
    let current = source.entry;
    let revision = current.map(|entry| entry.revision);
    let write = |value: &Value, expiry: Expiry, revision| {
        Ok((Reply::Written { revision }, key::write(value, environment.expiry_time(expiry), environment)?))
    };
    match command {
        Command::Get if current.is_some_and(|entry| entry.value.is_too_large_to_copy()) => {
            Err(Rejection::TooManyElements)
        }
        Command::Get => unchanged(Reply::Value(source.whole())),
        Command::Put { condition, .. } | Command::Delete { condition } if !holds(*condition, revision) => {
            unchanged(Reply::ConditionFailed { current: revision })
        }
        Command::Put { value, expiry, .. } => write(value, *expiry, environment.next_revision),
        Command::Delete { .. } if current.is_none() => unchanged(Reply::Deleted { existed: false }),
        Command::Delete { .. } => Ok((Reply::Deleted { existed: true }, key::delete())),
        Command::Increment { by } => {
            let string = string::of(current).map_err(|_| Rejection::NotAnInteger)?;
            let (value, edits) = string::increment(string, *by)?;
            Ok((Reply::Number { value, revision: environment.next_revision }, edits))
        }
        Command::Restore { above, .. } if *above > Revision::RESTORED_MAX => Err(Rejection::RevisionTooLarge),
        Command::Restore { value, expiry, above } => {
            write(value, *expiry, environment.next_revision.max(Revision(above.0 + 1)))
        }
        Command::Key(command) => key::apply(command, source, environment),
        Command::String(command) => string::apply(command, current, environment),
        Command::Map(command) => map::apply(command, source, environment),
        Command::Set(command) => set::apply(command, source, environment),
        Command::SortedSet(command) => sorted_set::apply(command, source, environment),
        Command::List(command) => list::apply(command, source, environment),
        Command::Stream { command, at_ms } => {
            stream::apply(command, source, at_ms.unwrap_or(environment.now_ms))
        }
        Command::Piece(command) => piece::apply(command, source, environment),
        // They act on a register and not on its value, and only as the first command of a request.
        Command::Transaction(_) | Command::Page(_) => unchanged(Reply::Skipped),
    }
}

fn holds(condition: Condition, current: Option<Revision>) -> bool {
    match condition {
        Condition::None => true,
        Condition::Absent => current.is_none(),
        Condition::Present => current.is_some(),
        Condition::Revision(expected) => current == Some(expected),
    }
}

fn unchanged(reply: Reply) -> Outcome {
    Ok((reply, Edits::new()))
}

/// A length, an index or a time as a signed number.
fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn integer(number: impl TryInto<i64>) -> Reply {
    Reply::Integer(signed(number))
}

/// A count from a command, limited to the address space.
fn size(count: u64) -> usize {
    count.try_into().unwrap_or(usize::MAX)
}
