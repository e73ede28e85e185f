//! One key's history, indexed for the search: the operations with a reply, the revisions in order, and the
//! unknown writes in classes of interchangeable ones.
//!
//! Invariant: the index has a linearization if and only if the events have one.

use super::event::{CheckedCommand, CheckedOutcome, CheckedReply, Condition, Event};
use std::collections::{BTreeMap, BTreeSet};

/// The cost of using an unknown put whose value a get returned, since that get probably needs it.
const OBSERVED_PUT_COST: u64 = 1_000;

/// An operation that must be linearized.
#[derive(Clone, Copy, Debug)]
pub struct CheckedOperation {
    pub event: Event,
    pub reply: CheckedReply,
    /// Time of the reply.
    pub returned: u64,
    pub role: Role,
    /// The revision that must be current when it takes effect.
    pub needs: Option<u64>,
}

/// How an operation changes the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It changes nothing.
    Reads,
    /// It stores a value under this revision.
    Creates(u64),
    /// It removes the value, if there is one.
    Deletes,
}

/// A revision that appears in the history.
#[derive(Clone, Debug, Default)]
pub struct Version {
    pub revision: u64,
    /// Whether a reply proves that it existed. Otherwise only the condition of an unknown write names it.
    pub required: bool,
    /// Its value, if a get returned it.
    pub value: Option<i64>,
    /// The index of the operation that created it. `None` if an unknown write did.
    pub creator: Option<usize>,
    /// The index of the last operation that needs it.
    pub last_needed_by: Option<usize>,
}

/// Unknown writes with the same effect. None has a deadline, so the search uses them in invocation order.
#[derive(Clone, Debug)]
pub struct Class {
    pub command: CheckedCommand,
    /// Times of the invocations, ascending.
    pub invoked: Vec<u64>,
    /// How likely a later reply is to need such a write. It only guides the search.
    pub cost: u64,
}

/// The indexed history of one key.
#[derive(Debug)]
pub struct IndexedHistory {
    /// Sorted by invocation.
    pub operations: Vec<CheckedOperation>,
    /// Sorted by revision.
    pub versions: Vec<Version>,
    /// The unknown writes without a revision condition.
    pub classes: Vec<Class>,
    /// The unknown writes with a revision condition, by that revision.
    pub conditional: BTreeMap<u64, Vec<Class>>,
    /// Whether any command has a TTL.
    pub has_ttl: bool,
}

impl CheckedOperation {
    fn new(event: Event, reply: CheckedReply, returned: u64) -> CheckedOperation {
        let expected = match event.command.condition() {
            Condition::Revision(revision) => Some(revision),
            Condition::None | Condition::Absent | Condition::Present => None,
        };
        let (role, needs) = match reply {
            CheckedReply::Value { revision, .. } if event.command == CheckedCommand::Get => {
                (Role::Reads, Some(revision))
            }
            CheckedReply::Value { revision, .. } | CheckedReply::Written { revision } => {
                (Role::Creates(revision), expected)
            }
            CheckedReply::ConditionFailed { current } => (Role::Reads, current),
            CheckedReply::Absent
            | CheckedReply::Mismatch
            | CheckedReply::Deleted { existed: Some(false) } => (Role::Reads, None),
            CheckedReply::Deleted { .. } => (Role::Deletes, expected),
        };
        CheckedOperation { event, reply, returned, role, needs }
    }

    /// Whether no revision fixes its place among the writes.
    pub fn floats(&self) -> bool {
        self.role == Role::Deletes || (self.role == Role::Reads && self.needs.is_none())
    }
}

impl IndexedHistory {
    /// Indexes the events of one key.
    pub fn new(events: &[Event]) -> IndexedHistory {
        let mut operations = Vec::new();
        let mut unknown = Vec::new();
        for event in events {
            match event.outcome {
                CheckedOutcome::Replied { at, reply } => {
                    assert!(event.invoked <= at, "a reply precedes its request: {event:?}");
                    operations.push(CheckedOperation::new(*event, reply, at));
                }
                CheckedOutcome::Unknown if event.command != CheckedCommand::Get => unknown.push(*event),
                CheckedOutcome::Unknown | CheckedOutcome::Failed => {}
            }
        }
        unknown.sort_by_key(|event| event.invoked);
        let increments = |event: &Event| matches!(event.command, CheckedCommand::Increment { .. });
        if !unknown.iter().any(increments) {
            identify_creators(&mut operations, &mut unknown);
        }
        operations.sort_by_key(|operation| operation.event.invoked);
        let versions = versions(&operations, &unknown);
        let mut classes = Vec::new();
        let mut conditional = BTreeMap::<u64, Vec<Class>>::new();
        for class in classify(&unknown, &versions, events.iter().any(increments)) {
            match class.command.condition() {
                Condition::Revision(revision) => conditional.entry(revision).or_default().push(class),
                Condition::None | Condition::Absent | Condition::Present => classes.push(class),
            }
        }
        let has_ttl = events.iter().any(|event| event.command.expires());
        IndexedHistory { operations, versions, classes, conditional, has_ttl }
    }

    /// The version with a revision that appears in the history.
    pub fn version(&self, revision: u64) -> &Version {
        &self.versions[self.versions.partition_point(|version| version.revision < revision)]
    }
}

fn versions(operations: &[CheckedOperation], unknown: &[Event]) -> Vec<Version> {
    let mut versions: BTreeMap<u64, Version> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        if let Role::Creates(revision) = operation.role {
            versions.entry(revision).or_default().creator = Some(index);
        }
        if let Some(revision) = operation.needs {
            let version = versions.entry(revision).or_default();
            version.last_needed_by = Some(index);
            if let (Role::Reads, CheckedReply::Value { value, .. }) = (operation.role, operation.reply) {
                version.value = Some(value);
            }
        }
    }
    for event in unknown {
        if let Condition::Revision(revision) = event.command.condition() {
            versions.entry(revision).or_default();
        }
    }
    let complete = |(revision, version): (u64, Version)| {
        let required = version.creator.is_some() || version.last_needed_by.is_some();
        Version { revision, required, ..version }
    };
    versions.into_iter().map(complete).collect()
}

/// The values that gets returned and that unknown writes must have stored, with their revisions.
fn unexplained(versions: &[Version]) -> impl Iterator<Item = (i64, u64)> {
    let orphans = versions.iter().filter(|version| version.creator.is_none());
    orphans.filter_map(|version| Some((version.value?, version.revision)))
}

/// Turns each unknown put that alone can have stored an observed value into an operation without a deadline.
/// Valid only without unknown increments, which could have produced the value too.
fn identify_creators(operations: &mut Vec<CheckedOperation>, unknown: &mut Vec<Event>) {
    let mut puts: BTreeMap<i64, usize> = BTreeMap::new();
    for event in unknown.iter() {
        if let CheckedCommand::Put { value, .. } = event.command {
            *puts.entry(value).or_default() += 1;
        }
    }
    let observed: BTreeMap<i64, u64> = unexplained(&versions(operations, &[])).collect();
    unknown.retain(|event| {
        let CheckedCommand::Put { value, .. } = event.command else { return true };
        let Some(&revision) = observed.get(&value) else { return true };
        if puts[&value] != 1 {
            return true;
        }
        operations.push(CheckedOperation::new(*event, CheckedReply::Written { revision }, u64::MAX));
        false
    });
}

/// Groups unknown writes, given in invocation order. Unless an increment can reveal them, the values that no
/// get needs are indistinguishable, so the first of them stands for all.
fn classify(unknown: &[Event], versions: &[Version], has_increments: bool) -> Vec<Class> {
    let observed: BTreeSet<i64> = unexplained(versions).map(|(value, _)| value).collect();
    let mut representative = None;
    let mut classes: BTreeMap<CheckedCommand, Class> = BTreeMap::new();
    for event in unknown {
        let mut command = event.command;
        let mut cost = 1 + u64::from(command.condition() == Condition::None) + u64::from(command.expires());
        if let CheckedCommand::Put { value, .. } = &mut command {
            if observed.contains(value) {
                cost = OBSERVED_PUT_COST;
            } else if !has_increments {
                *value = *representative.get_or_insert(*value);
            }
        }
        let class = classes.entry(command).or_insert(Class { command, invoked: Vec::new(), cost });
        class.invoked.push(event.invoked);
    }
    classes.into_values().collect()
}
