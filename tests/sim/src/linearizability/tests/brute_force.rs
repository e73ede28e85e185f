//! A reference checker that tries every order, every subset of unknown writes and every expiry.
//!
//! It shares only the event types with the real checker. Revisions in its histories must leave room for the
//! unknown writes between them.

use crate::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply, Condition, Event};
use std::collections::HashSet;

/// A sequential register.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Register {
    pub value: Option<i64>,
    /// The last revision, which survives a delete.
    pub revision: u64,
    pub expires: bool,
}

impl Register {
    /// Executes a command. A stored value gets the revision `next`.
    pub fn execute(&mut self, command: CheckedCommand, next: u64) -> CheckedReply {
        let current = self.value.map(|_| self.revision);
        let holds = match command.condition() {
            Condition::None => true,
            Condition::Absent => current.is_none(),
            Condition::Present => current.is_some(),
            Condition::Revision(expected) => current == Some(expected),
        };
        match command {
            _ if !holds => CheckedReply::ConditionFailed { current },
            CheckedCommand::Get => self
                .value
                .map_or(CheckedReply::Absent, |value| CheckedReply::Value { value, revision: self.revision }),
            CheckedCommand::Put { value, expires, .. } => {
                *self = Register { value: Some(value), revision: next, expires };
                CheckedReply::Written { revision: next }
            }
            CheckedCommand::Delete { .. } => {
                CheckedReply::Deleted { existed: Some(self.value.take().is_some()) }
            }
            CheckedCommand::Increment { by, expires } => {
                let value = self.value.unwrap_or(0) + by;
                let expires = if current.is_some() { self.expires } else { expires };
                *self = Register { value: Some(value), revision: next, expires };
                CheckedReply::Value { value, revision: next }
            }
        }
    }
}

/// A reply without the details that some interfaces omit.
pub fn abridged(reply: CheckedReply) -> CheckedReply {
    match reply {
        CheckedReply::Deleted { .. } => CheckedReply::Deleted { existed: None },
        CheckedReply::ConditionFailed { .. } => CheckedReply::Mismatch,
        CheckedReply::Absent
        | CheckedReply::Value { .. }
        | CheckedReply::Written { .. }
        | CheckedReply::Mismatch => reply,
    }
}

/// Whether the history of one key, with fewer than 32 events, is linearizable.
pub fn is_linearizable(history: &[Event]) -> bool {
    let mut named = Vec::new();
    for event in history {
        if let Condition::Revision(revision) = event.command.condition() {
            named.push(revision);
        }
        if let CheckedOutcome::Replied {
            reply:
                CheckedReply::Value { revision, .. }
                | CheckedReply::Written { revision }
                | CheckedReply::ConditionFailed { current: Some(revision) },
            ..
        } = event.outcome
        {
            named.push(revision);
        }
    }
    let mut seen = HashSet::new();
    let mut stack = vec![(0_u32, Register::default())];
    while let Some((done, register)) = stack.pop() {
        if !seen.insert((done, register)) {
            continue;
        }
        let remaining = || history.iter().enumerate().filter(|(index, _)| done & (1 << index) == 0);
        let ends = remaining().filter_map(|(_, event)| match event.outcome {
            CheckedOutcome::Replied { at, .. } => Some(at),
            CheckedOutcome::Failed | CheckedOutcome::Unknown => None,
        });
        let Some(first_end) = ends.min() else { return true };
        if register.expires {
            stack.push((done, Register { value: None, ..register }));
        }
        for (index, event) in remaining().filter(|(_, event)| event.invoked <= first_end) {
            let later = named.iter().copied().filter(|revision| *revision > register.revision);
            for next in later.chain([register.revision + 1]) {
                let mut after = register;
                let actual = after.execute(event.command, next);
                let fits = match event.outcome {
                    CheckedOutcome::Replied { reply, .. } => reply == actual || reply == abridged(actual),
                    CheckedOutcome::Failed => false,
                    CheckedOutcome::Unknown => true,
                };
                if fits {
                    stack.push((done | 1 << index, after));
                }
            }
        }
    }
    false
}
