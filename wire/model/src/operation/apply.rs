//! The semantics of every command, independent of replication.

use super::{Command, Condition, Entry, Expiry, Rejection, Reply, Revision, Value};
use alloc::string::ToString;

/// The inputs of a command besides the key's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Environment {
    /// The least revision that a change may get.
    pub next_revision: Revision,
    /// The current Unix time in milliseconds.
    pub now_ms: u64,
    /// The keyspace's TTL.
    pub default_ttl_ms: Option<u64>,
}

/// The change that a command makes to its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// The key is unchanged.
    Nothing,
    /// The key gets this content.
    Replace(Entry),
    /// The key is deleted.
    Remove,
}

/// Evaluates a command on a key's content, which must not have expired.
pub fn apply(command: &Command, current: Option<&Entry>, environment: &Environment) -> (Reply, Edit) {
    let revision = current.map(|entry| entry.revision);
    match command {
        Command::Get => (Reply::Value(current.cloned()), Edit::Nothing),
        Command::Put { condition, .. } | Command::Delete { condition } if !holds(*condition, revision) => {
            (Reply::ConditionFailed { current: revision }, Edit::Nothing)
        }
        Command::Put { value, expiry, .. } => {
            write(value, environment.next_revision, expiry_time(*expiry, environment))
        }
        Command::Delete { .. } if current.is_none() => (Reply::Deleted { existed: false }, Edit::Nothing),
        Command::Delete { .. } => (Reply::Deleted { existed: true }, Edit::Remove),
        Command::Increment { by } => increment(current, *by, environment)
            .unwrap_or_else(|rejection| (Reply::Rejected(rejection), Edit::Nothing)),
        Command::Restore { above, .. } if *above > Revision::RESTORED_MAX => {
            (Reply::Rejected(Rejection::RevisionTooLarge), Edit::Nothing)
        }
        Command::Restore { value, expiry, above } => {
            let revision = environment.next_revision.max(Revision(above.0 + 1));
            write(value, revision, expiry_time(*expiry, environment))
        }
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

fn write(value: &Value, revision: Revision, expires_at_ms: Option<u64>) -> (Reply, Edit) {
    (Reply::Written { revision }, Edit::Replace(Entry { value: value.clone(), revision, expires_at_ms }))
}

fn increment(
    current: Option<&Entry>,
    by: i64,
    environment: &Environment,
) -> Result<(Reply, Edit), Rejection> {
    let (number, expires_at_ms) = match current {
        Some(entry) => (integer(&entry.value).ok_or(Rejection::NotAnInteger)?, entry.expires_at_ms),
        None => (0, expiry_time(Expiry::KeyspaceDefault, environment)),
    };
    let sum = number.checked_add(by).ok_or(Rejection::Overflow)?;
    let revision = environment.next_revision;
    let entry = Entry { value: Value::Bytes(sum.to_string().into()), revision, expires_at_ms };
    Ok((Reply::Number { value: sum, revision }, Edit::Replace(entry)))
}

/// Accepts only the form that an increment writes: `007` is more likely an identifier than a counter.
fn integer(value: &Value) -> Option<i64> {
    let Value::Bytes(bytes) = value;
    let text = core::str::from_utf8(bytes).ok()?;
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENVIRONMENT: Environment =
        Environment { next_revision: Revision(9), now_ms: 1_000, default_ttl_ms: Some(50) };

    fn value(text: &'static str) -> Value {
        Value::Bytes(text.into())
    }

    fn entry(text: &'static str, revision: u64, expires_at_ms: Option<u64>) -> Entry {
        Entry { value: value(text), revision: Revision(revision), expires_at_ms }
    }

    #[test]
    fn failed_condition_changes_nothing_and_returns_the_current_revision() {
        let present = entry("old", 5, None);
        for (condition, holds_if_absent, holds_if_present) in [
            (Condition::None, true, true),
            (Condition::Absent, true, false),
            (Condition::Present, false, true),
            (Condition::Revision(Revision(5)), false, true),
            (Condition::Revision(Revision(4)), false, false),
            (Condition::Revision(Revision(0)), false, false),
        ] {
            let put = Command::Put { value: value("new"), expiry: Expiry::Never, condition };
            let written = (Reply::Written { revision: Revision(9) }, Edit::Replace(entry("new", 9, None)));
            for (current, holds) in [(None, holds_if_absent), (Some(&present), holds_if_present)] {
                let failed =
                    (Reply::ConditionFailed { current: current.map(|_| Revision(5)) }, Edit::Nothing);
                let edit = if current.is_some() { Edit::Remove } else { Edit::Nothing };
                let deleted = (Reply::Deleted { existed: current.is_some() }, edit);
                let replies =
                    [&put, &Command::Delete { condition }].map(|it| apply(it, current, &ENVIRONMENT));
                assert_eq!(
                    replies,
                    if holds { [written.clone(), deleted] } else { [failed.clone(), failed] }
                );
            }
        }
    }

    #[test]
    fn expiry_is_relative_to_the_proposers_clock() {
        let expiries = [
            Expiry::KeyspaceDefault,
            Expiry::Never,
            Expiry::AtMs(7),
            Expiry::AfterMs(7),
            Expiry::AfterMs(!0),
        ];
        let times = expiries.map(|expiry| expiry_time(expiry, &ENVIRONMENT));
        assert_eq!(times, [Some(1_050), None, Some(7), Some(1_007), Some(u64::MAX)]);
    }

    #[test]
    fn increment_keeps_the_expiry_time_and_rejects_other_values() {
        let add =
            |current: Option<Entry>, by| apply(&Command::Increment { by }, current.as_ref(), &ENVIRONMENT);
        let number = |value| Reply::Number { value, revision: Revision(9) };
        assert_eq!(add(None, -2), (number(-2), Edit::Replace(entry("-2", 9, Some(1_050)))));
        assert_eq!(add(Some(entry("40", 5, None)), 2), (number(42), Edit::Replace(entry("42", 9, None))));
        let rejected = |rejection| (Reply::Rejected(rejection), Edit::Nothing);
        assert_eq!(add(Some(entry("1", 5, None)), i64::MAX), rejected(Rejection::Overflow));
        for text in ["", "007", "+1", "-0", " 1", "1.0", "9223372036854775808"] {
            assert_eq!(add(Some(entry(text, 5, None)), 1), rejected(Rejection::NotAnInteger), "{text:?}");
        }
    }

    #[test]
    fn restored_revision_exceeds_the_saved_one() {
        let restore = |above| {
            let command =
                Command::Restore { value: value("v"), expiry: Expiry::Never, above: Revision(above) };
            apply(&command, None, &ENVIRONMENT).0
        };
        assert_eq!(
            [3, 9, 100].map(restore),
            [9, 10, 101].map(|it| Reply::Written { revision: Revision(it) })
        );
        assert_eq!(restore(u64::MAX), Reply::Rejected(Rejection::RevisionTooLarge));
    }
}
