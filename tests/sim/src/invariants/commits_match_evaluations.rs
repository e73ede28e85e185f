//! I-163: a call commits the value and the expiry time that its evaluation has left in each key, however much
//! time passes before the commit, and whatever the clocks show. Also checked by
//! `node/evaluator/src/changes/tests.rs`.
//!
//! Every confirmed call must therefore find what the evaluation of a latest writer has left. It may also find
//! nothing, if that content can have expired. Deliberately absent: the moment of an expiry, which depends on
//! clock skew.

use crate::oracle::expiring::{ExpiringValue, KeyUse};
use crate::oracle::ledgers::{CallFate, CallHistory};

/// An evaluation that has changed a key, and may have committed.
#[derive(Debug)]
struct Write<'a> {
    number: usize,
    invoked: u64,
    /// `u64::MAX` if the outcome is unknown.
    answered: u64,
    left: Option<&'a ExpiringValue>,
}

/// Checks the contents that the confirmed calls have found.
pub(crate) fn check(calls: &[CallHistory]) -> Result<(), String> {
    for (number, call) in calls.iter().enumerate() {
        let CallFate::Confirmed(answered) = call.fate else { continue };
        for key_use in &call.uses {
            let mut writes = writes_of(calls, key_use);
            writes.retain(|write| write.number != number && write.invoked <= answered);
            // A write that was answered before the call began has replaced those that ended before it.
            let finished = writes.iter().filter(|write| write.answered < call.invoked);
            let replaced_before = finished.map(|write| write.invoked).max();
            writes.retain(|write| replaced_before.is_none_or(|at| write.answered >= at));
            let KeyUse { key, found, .. } = key_use;
            let is_unwritten = replaced_before.is_none() && found.is_none();
            if !is_unwritten && !writes.iter().any(|write| explains(write.left, found.as_ref())) {
                return Err(format!(
                    "call {number} found {found:?} in {key}, but evaluations left {writes:?}"
                ));
            }
        }
    }
    Ok(())
}

/// The writes of the same key.
fn writes_of<'a>(calls: &'a [CallHistory], KeyUse { key, .. }: &KeyUse) -> Vec<Write<'a>> {
    let mut writes = Vec::new();
    for (number, call) in calls.iter().enumerate() {
        let answered = match call.fate {
            CallFate::Confirmed(at) => at,
            CallFate::Unknown => u64::MAX,
            CallFate::Failed => continue,
        };
        if let Some(changed) = call.uses.iter().find(|other| other.key == *key && other.left != other.found) {
            writes.push(Write { number, invoked: call.invoked, answered, left: changed.left.as_ref() });
        }
    }
    writes
}

fn explains(left: Option<&ExpiringValue>, found: Option<&ExpiringValue>) -> bool {
    left == found || (found.is_none() && left.is_some_and(ExpiringValue::may_expire))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::Key;

    fn counter(expires_at_ms: Option<u64>) -> Option<ExpiringValue> {
        Some(ExpiringValue { value: "1".into(), expires_at_ms })
    }

    /// Checks calls that run one after another. Each finds the first content, and leaves the second.
    fn check_in_order(contents: &[(Option<ExpiringValue>, Option<ExpiringValue>)]) -> Result<(), String> {
        let call = |((found, left), at): (_, u64)| CallHistory {
            fate: CallFate::Confirmed(2 * at + 1),
            uses: vec![KeyUse { key: Key::new("counter").unwrap(), found, left }],
            ..CallHistory::new(2 * at)
        };
        check(&Vec::from_iter(contents.iter().cloned().zip(0..).map(call)))
    }

    #[test]
    fn lost_or_shifted_expiry_time_is_found() {
        let with_found = |found| check_in_order(&[(None, counter(Some(25))), (found, None)]);
        assert_eq!(with_found(counter(Some(25))), Ok(()));
        assert_eq!(with_found(None), Ok(()));
        assert!(with_found(counter(None)).is_err());
        assert!(with_found(counter(Some(26))).is_err());
    }

    #[test]
    fn key_must_not_expire_by_a_replaced_time() {
        let persisted = [(None, counter(Some(25))), (counter(Some(25)), counter(None)), (None, None)];
        assert!(check_in_order(&persisted).is_err());
    }
}
