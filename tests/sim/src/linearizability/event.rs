//! The history that the checker takes: each client operation with its times and its outcome.
//!
//! Deliberately absent: the product's own types. The checker shares no code with the system under test.

/// One operation, from its first attempt to its final outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// The key. Keys are independent, and absent at first.
    pub key: u64,
    /// The request.
    pub command: CheckedCommand,
    /// Time of the invocation, in any unit. Operations whose times touch are concurrent.
    pub invoked: u64,
    /// The result that the client saw.
    pub outcome: CheckedOutcome,
}

/// A request for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckedCommand {
    /// Reads the key.
    Get,
    /// Stores a value under a new revision.
    Put {
        /// The value. Unique values make the check faster and stricter.
        value: i64,
        /// The precondition.
        condition: Condition,
        /// Whether the value has a TTL. It may then disappear at any time, and never returns.
        expires: bool,
    },
    /// Removes the value.
    Delete {
        /// The precondition.
        condition: Condition,
    },
    /// Adds to the value under a new revision. An absent key counts as 0.
    Increment {
        /// The amount.
        by: i64,
        /// Whether a counter that this creates has a TTL. An existing value keeps its own.
        expires: bool,
    },
}

/// The precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Always holds.
    None,
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The key has a value with this revision.
    Revision(u64),
}

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedOutcome {
    /// It took effect at one instant between its invocation and its reply.
    Replied {
        /// Time of the reply.
        at: u64,
        /// The reply.
        reply: CheckedReply,
    },
    /// It never takes effect.
    Failed,
    /// It takes effect at most once, at any time after its invocation.
    Unknown,
}

/// The reply to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedReply {
    /// A get found no value.
    Absent,
    /// A get found this value, or an increment produced it.
    Value {
        /// The value.
        value: i64,
        /// Its revision.
        revision: u64,
    },
    /// A put stored its value.
    Written {
        /// The new revision.
        revision: u64,
    },
    /// A delete's condition held, and the key has no value.
    Deleted {
        /// Whether it had one before, if the reply says.
        existed: Option<bool>,
    },
    /// The condition did not hold, and nothing changed.
    ConditionFailed {
        /// The key's revision, or `None` if it had no value.
        current: Option<u64>,
    },
    /// Like `ConditionFailed`, from an interface that does not report the revision.
    Mismatch,
}

impl CheckedCommand {
    /// The command's precondition.
    pub(super) fn condition(self) -> Condition {
        match self {
            CheckedCommand::Put { condition, .. } | CheckedCommand::Delete { condition } => condition,
            CheckedCommand::Get | CheckedCommand::Increment { .. } => Condition::None,
        }
    }

    /// Whether the command can store a value with a TTL.
    pub(super) fn expires(self) -> bool {
        match self {
            CheckedCommand::Put { expires, .. } | CheckedCommand::Increment { expires, .. } => expires,
            CheckedCommand::Get | CheckedCommand::Delete { .. } => false,
        }
    }
}
