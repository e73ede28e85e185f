//! The semantics of every command, independent of replication.

use super::{Command, Condition, Edit, Edits, Entry, Expiry, Rejection, Reply, Revision, Value};
use alloc::string::ToString;
use smallvec::smallvec;

/// The inputs of a command besides the key's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The least revision that a change may get.
    pub next_revision: Revision,
    /// The current Unix time in milliseconds.
    pub now_ms: u64,
    /// The keyspace's TTL.
    pub default_ttl_ms: Option<u64>,
    /// Identifies the executing replica. With `next_revision`, it makes list positions unique and seeds random
    /// choices.
    pub writer: u64,
    /// The largest size that a command may grow a string to.
    pub value_bytes_max: usize,
}

/// Evaluates a command on a key's content, which must not have expired.
pub fn apply(command: &Command, current: Option<&Entry>, environment: &Environment) -> (Reply, Edits) {
    let revision = current.map(|entry| entry.revision);
    match command {
        Command::Get => (Reply::Value(current.cloned()), Edits::new()),
        Command::Put { condition, .. } | Command::Delete { condition } if !holds(*condition, revision) => {
            (Reply::ConditionFailed { current: revision }, Edits::new())
        }
        Command::Put { value, expiry, .. } => {
            write(value, environment.next_revision, expiry_time(*expiry, environment))
        }
        Command::Delete { .. } if current.is_none() => (Reply::Deleted { existed: false }, Edits::new()),
        Command::Delete { .. } => {
            (Reply::Deleted { existed: true }, smallvec![Edit::Replace { string: None, expires_at_ms: None }])
        }
        Command::Increment { by } => increment(current, *by, environment)
            .unwrap_or_else(|rejection| (Reply::Rejected(rejection), Edits::new())),
        Command::Restore { above, .. } if *above > Revision::RESTORED_MAX => {
            (Reply::Rejected(Rejection::RevisionTooLarge), Edits::new())
        }
        Command::Restore { value, expiry, above } => {
            let revision = environment.next_revision.max(Revision(above.0 + 1));
            write(value, revision, expiry_time(*expiry, environment))
        }
        _ => (Reply::Rejected(Rejection::WrongType), Edits::new()),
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

fn expiry_time(expiry: Expiry, environment: &Environment) -> Option<u64> {
    let after = |ms: u64| environment.now_ms.saturating_add(ms);
    match expiry {
        Expiry::KeyspaceDefault => environment.default_ttl_ms.map(after),
        Expiry::Never => None,
        Expiry::AtMs(ms) => Some(ms),
        Expiry::AfterMs(ms) => Some(after(ms)),
    }
}

fn write(value: &Value, revision: Revision, expires_at_ms: Option<u64>) -> (Reply, Edits) {
    (Reply::Written { revision }, smallvec![Edit::Replace { string: Some(value.render()), expires_at_ms }])
}

fn increment(
    current: Option<&Entry>,
    by: i64,
    environment: &Environment,
) -> Result<(Reply, Edits), Rejection> {
    let (number, expires_at_ms) = match current {
        Some(entry) => (integer(&entry.value).ok_or(Rejection::NotAnInteger)?, entry.expires_at_ms),
        None => (0, expiry_time(Expiry::KeyspaceDefault, environment)),
    };
    let sum = number.checked_add(by).ok_or(Rejection::Overflow)?;
    let revision = environment.next_revision;
    let string = Some(sum.to_string().into());
    Ok((Reply::Number { value: sum, revision }, smallvec![Edit::Replace { string, expires_at_ms }]))
}

/// Accepts only the form that an increment writes: `007` is more likely an identifier than a counter.
fn integer(value: &Value) -> Option<i64> {
    let Value::Bytes(bytes) = value else { return None };
    let text = core::str::from_utf8(bytes).ok()?;
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}
