//! The properties of a command, and the predicates with which all crates classify it.
//!
//! Invariant: every predicate derives from the command's row in the [`table`], which has no default. Each
//! inlines the table, so that only the columns that it reads are compiled.

mod table;

use crate::types::operation::Command;

/// One row of the table.
#[derive(Clone, Copy)]
struct Properties {
    effect: Effect,
    concurrency: Concurrency,
    input: Input,
    reply: ReplySize,
    handover: Handover,
    cost: Cost,
    replay: Replay,
    feature: CommandFeature,
}

/// The part of a key that a family of commands addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// A key of any type, as a whole.
    Key,
    String,
    /// The fields of a map, which are ordered by their hashes.
    Fields,
    /// The members of a set or a sorted set, which are ordered by their hashes.
    Members,
    /// The items of a list, or the entries of a stream.
    Sequence,
    /// The locks, pages or pieces of a value.
    Internals,
}

/// The greatest effect that a command can have on its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Reads,
    /// Reads, and decides whether the later commands of its request run.
    Guards,
    /// Removes data, or changes only the expiry time or the state of a transaction.
    Removes,
    /// Like `Removes`, but creates an empty stream in an absent key.
    Creates,
    Stores,
}

/// Whether several nodes may execute the commands of a key at once.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Concurrency {
    Merged,
    /// The command is meaningful only with a single executor.
    Conditional,
}

/// The state that a command runs on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    /// The value and its expiry time.
    Content,
    /// Also the revision, which an available keyspace must compute first.
    Revision,
    /// The register of a linearizable key.
    Register,
    /// The register of a single replica.
    Replica,
}

/// The size to expect of a command's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplySize {
    /// Negligible, or not estimated since pipelines do not contain the command.
    Small,
    /// One number for each argument.
    Numbers,
    /// The elements that the command removes or delivers.
    Popped,
    /// Up to the limit on values.
    Value,
    /// Up to [`COLLECTION_BYTES_MAX`](crate::types::operation::COLLECTION_BYTES_MAX).
    Collection,
}

/// The data of which a reply may hold the only copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Handover {
    Nothing,
    /// The elements that the command removes, or the entries that it delivers.
    Elements,
    /// The string that the command removes or replaces.
    OldString,
}

/// The memory that the execution of a command needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cost {
    /// Its reply is small, holds removed elements, or shares its bytes with the value.
    Cheap,
    /// In proportion to the value, since it lists a collection or copies a string.
    Costly,
}

/// The form in which replicas get a write that a script or a block has evaluated on a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replay {
    /// The command itself, apart from any expiry time in it.
    Verbatim,
    /// The evaluator must replace a choice that depends on chance or on the clock with its result.
    Resolved,
}

/// The feature that a node must know to decode a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandFeature {
    /// Every supported release knows the command.
    Base,
    /// The type of streams, which only linearizable keyspaces have.
    Streams,
    /// The inspections and renewed leases of a gateway's batches.
    Batches,
}

impl Command {
    /// Whether the command never changes the key.
    #[inline]
    pub fn is_read(&self) -> bool {
        matches!(table::properties(self).effect, Effect::Reads | Effect::Guards)
    }

    /// Whether the command may store data, and so needs disk space. Removals and changes of the expiry time
    /// do not, since they are the means to free space.
    pub fn stores_data(&self) -> bool {
        table::properties(self).effect == Effect::Stores
    }

    /// Whether the command creates an empty stream in an absent key. Only then does it need disk space.
    pub fn creates_empty_stream(&self) -> bool {
        table::properties(self).effect == Effect::Creates
    }

    /// Whether the command may remove data without returning it.
    pub fn discards_data(&self) -> bool {
        let Properties { effect, handover, .. } = table::properties(self);
        matches!(effect, Effect::Removes | Effect::Creates) && handover == Handover::Nothing
    }

    /// Whether the command may change single elements of a collection.
    pub fn edits_elements(&self) -> bool {
        matches!(table::subject(self), Subject::Fields | Subject::Members | Subject::Sequence)
            && !self.is_read()
    }

    /// Whether the command changes elements that are ordered by the hash of their name.
    pub fn is_scattered(&self) -> bool {
        matches!(table::subject(self), Subject::Fields | Subject::Members) && !self.is_read()
    }

    /// Whether the command is a read that may return elements of a collection.
    pub fn may_list(&self) -> bool {
        table::subject(self) != Subject::String && self.is_read()
    }

    /// Whether the command is for a type from which elements can be popped or delivered.
    pub fn is_on_queue(&self) -> bool {
        matches!(table::subject(self), Subject::Members | Subject::Sequence)
    }

    /// Whether the [payload](Command::payload_bytes) counts towards the limit on values. The keys that a
    /// transaction names have their own limit, and so have pages and bookmarks.
    pub fn has_value_payload(&self) -> bool {
        table::subject(self) != Subject::Internals
    }

    /// Whether the command removes elements and returns them, or delivers entries of a stream.
    pub fn is_pop(&self) -> bool {
        table::properties(self).handover == Handover::Elements
    }

    /// Whether the command returns data that it removes or replaces, or delivers entries of a stream.
    pub fn hands_over_data(&self) -> bool {
        table::properties(self).handover != Handover::Nothing
    }

    /// The size to expect of the reply.
    pub fn reply_size(&self) -> ReplySize {
        table::properties(self).reply
    }

    /// Whether the command is rejected once the replies of its request are too large. That applies to reads,
    /// pops, and writes that return a whole string. Never to a guard, since the commands after it would run
    /// unchecked.
    pub(crate) fn is_refusable(&self) -> bool {
        let Properties { effect, reply, .. } = table::properties(self);
        effect == Effect::Reads || matches!(reply, ReplySize::Popped | ReplySize::Value)
    }

    /// Whether the command can need memory in proportion to the key's value, however small it is itself.
    pub fn is_costly(&self) -> bool {
        table::properties(self).cost == Cost::Costly
    }

    /// Whether the command is meaningful only if one node executes all commands of the key, as for a pop.
    pub fn is_conditional(&self) -> bool {
        table::properties(self).concurrency == Concurrency::Conditional
    }

    /// Whether only linearizable keyspaces accept the command.
    pub fn needs_register(&self) -> bool {
        let Properties { input, feature, .. } = table::properties(self);
        matches!(input, Input::Register | Input::Replica) || feature == CommandFeature::Streams
    }

    /// Whether the command reads a single replica.
    pub fn is_peek(&self) -> bool {
        table::properties(self).input == Input::Replica
    }

    /// Whether the command may not come from a client. The reply to a peek may be a value that is never
    /// committed. The others could reach a node that cannot decode them, or keep a key locked.
    pub fn is_internal(&self) -> bool {
        let Properties { input, feature, .. } = table::properties(self);
        input == Input::Replica || feature == CommandFeature::Batches
    }

    /// Whether the reply depends on [`Entry::revision`](crate::types::operation::Entry::revision).
    pub fn uses_revision(&self) -> bool {
        let Properties { input, feature, .. } = table::properties(self);
        input != Input::Content || feature == CommandFeature::Streams
    }

    /// Whether the command has the same effect whenever it runs on the same value, apart from any expiry time
    /// in it.
    pub fn is_replayable(&self) -> bool {
        table::properties(self).replay == Replay::Verbatim
    }

    /// The feature that a node must know to decode the command.
    pub fn feature(&self) -> CommandFeature {
        table::properties(self).feature
    }

    /// Whether the command names the type of streams, which releases before 0.6.0 cannot decode.
    pub fn uses_stream(&self) -> bool {
        self.feature() == CommandFeature::Streams
    }
}
