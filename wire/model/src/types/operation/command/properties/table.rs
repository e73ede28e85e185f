//! The table of every command's properties.
//!
//! Invariant: each variant has a row, and each row has every column. No arm is a wildcard, so a new command
//! does not compile until its properties are decided. The columns are described at their types.

use super::CommandFeature::{self, Base, Batches, Streams};
use super::Concurrency::{self, Conditional, Merged};
use super::Cost::{self, Cheap, Costly};
use super::Effect::{self, Creates, Guards, Reads, Removes, Stores};
use super::Handover::{self, Elements, Nothing, OldString};
use super::Input::{self, Content, Register, Replica, Revision};
use super::Replay::{self, Resolved, Verbatim};
use super::ReplySize::{self, Collection, Numbers, Popped, Small, Value};
use super::{Properties, Subject};
use crate::types::operation::{
    BitField, Command, Comparison, Condition, GroupCommand, KeyCommand, Kind, ListCommand, MapCommand,
    PageCommand, PieceCommand, Presence, SetCommand, SortedSetCommand, StreamCommand, StringCommand,
    TransactionCommand,
};

#[inline(always)]
pub(super) fn subject(command: &Command) -> Subject {
    match command {
        Command::Get
        | Command::Put { .. }
        | Command::Delete { .. }
        | Command::Increment { .. }
        | Command::Restore { .. }
        | Command::Key(_) => Subject::Key,
        Command::String(_) => Subject::String,
        Command::Map(_) => Subject::Fields,
        Command::Set(_) | Command::SortedSet(_) => Subject::Members,
        Command::List(_) | Command::Stream { .. } => Subject::Sequence,
        Command::Transaction(_) | Command::Piece(_) | Command::Page(_) => Subject::Internals,
    }
}

#[inline(always)]
pub(super) fn properties(command: &Command) -> Properties {
    match command {
        Command::Get => row(Reads, Merged, Register, Small, Nothing, Cheap, Verbatim, Base),
        Command::Put { value, condition, .. } => {
            let concurrency = conditional_if(*condition != Condition::None);
            row(Stores, concurrency, Register, Small, Nothing, Cheap, Verbatim, feature_of(value.kind()))
        }
        Command::Delete { condition } => {
            let concurrency = conditional_if(*condition != Condition::None);
            row(Removes, concurrency, Register, Small, Nothing, Cheap, Verbatim, Base)
        }
        Command::Increment { .. } => row(Stores, Merged, Register, Small, Nothing, Cheap, Verbatim, Base),
        Command::Restore { value, .. } => {
            row(Stores, Merged, Register, Small, Nothing, Cheap, Verbatim, feature_of(value.kind()))
        }
        Command::Key(command) => key(command),
        Command::String(command) => string(command),
        Command::Map(command) => map(command),
        Command::Set(command) => set(command),
        Command::SortedSet(command) => sorted_set(command),
        Command::List(command) => list(command),
        Command::Transaction(command) => transaction(command),
        Command::Piece(command) => piece(command),
        Command::Page(command) => page(command),
        Command::Stream { command, .. } => stream(command),
    }
}

#[inline(always)]
fn key(command: &KeyCommand) -> Properties {
    use KeyCommand::*;
    match command {
        Kind => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Read => row(Reads, Merged, Revision, Small, Nothing, Costly, Verbatim, Base),
        Write { value, .. } => {
            row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, feature_of(value.kind()))
        }
        Delete => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Expire { .. } => row(Removes, Merged, Content, Small, Nothing, Cheap, Resolved, Base),
        Persist => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        TimeToLive => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        ExpiryTime => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Observe => row(Reads, Conditional, Revision, Small, Nothing, Cheap, Verbatim, Base),
        Require(_) => row(Guards, Conditional, Revision, Small, Nothing, Cheap, Verbatim, Base),
        RequireSuccess => row(Guards, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        AllOrNothing { .. } => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
    }
}

#[inline(always)]
fn string(command: &StringCommand) -> Properties {
    use StringCommand::*;
    match command {
        Get => row(Reads, Merged, Content, Value, Nothing, Cheap, Verbatim, Base),
        Set { returns_old: true, .. } => {
            row(Stores, Conditional, Content, Value, OldString, Cheap, Verbatim, Base)
        }
        Set { returns_old: false, presence, .. } => {
            let concurrency = conditional_if(*presence != Presence::Any);
            row(Stores, concurrency, Content, Small, Nothing, Cheap, Verbatim, Base)
        }
        GetAndDelete => row(Removes, Conditional, Content, Value, OldString, Cheap, Verbatim, Base),
        GetAndExpire(_) => row(Removes, Merged, Content, Value, Nothing, Cheap, Verbatim, Base),
        Length => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Range { .. } => row(Reads, Merged, Content, Value, Nothing, Cheap, Verbatim, Base),
        Append(_) => row(Stores, Conditional, Content, Small, Nothing, Costly, Verbatim, Base),
        SetRange { .. } => row(Stores, Conditional, Content, Small, Nothing, Costly, Verbatim, Base),
        GetBit(_) => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        SetBit { .. } => row(Stores, Conditional, Content, Small, Nothing, Costly, Verbatim, Base),
        CountBits(_) => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        FindBit { .. } => row(Reads, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Increment(_) => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        IncrementDecimal(_) => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        BitFields(fields) if fields.iter().any(BitField::is_write) => {
            row(Stores, Conditional, Content, Numbers, Nothing, Costly, Verbatim, Base)
        }
        BitFields(_) => row(Reads, Merged, Content, Numbers, Nothing, Costly, Verbatim, Base),
        AddToSketch(_) => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        MergeSketch(_) => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
    }
}

#[inline(always)]
fn map(command: &MapCommand) -> Properties {
    use MapCommand::*;
    match command {
        Set(_) => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        SetIfAbsent { .. } => row(Stores, Conditional, Content, Small, Nothing, Cheap, Verbatim, Base),
        Remove(_) => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Increment { .. } => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        IncrementDecimal { .. } => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Get(_) => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        All => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Fields => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Values => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Length => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Random(_) => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
    }
}

#[inline(always)]
fn set(command: &SetCommand) -> Properties {
    use SetCommand::*;
    match command {
        Add(_) => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Remove(_) => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Members => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Contains(_) => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Length => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Random(_) => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Pop(_) => row(Removes, Conditional, Content, Popped, Elements, Cheap, Resolved, Base),
    }
}

#[inline(always)]
fn sorted_set(command: &SortedSetCommand) -> Properties {
    use SortedSetCommand::*;
    match command {
        Add { presence, comparison, .. } | Increment { presence, comparison, .. } => {
            let concurrency = conditional_if(*presence != Presence::Any || *comparison != Comparison::Any);
            row(Stores, concurrency, Content, Small, Nothing, Cheap, Verbatim, Base)
        }
        Remove(_) => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        RemoveRange(_) => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Scores(_) => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Length => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Count(_) => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Rank { .. } => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Range { .. } => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Random(_) => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Pop { .. } => row(Removes, Conditional, Content, Popped, Elements, Cheap, Verbatim, Base),
        Operand => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
    }
}

#[inline(always)]
fn list(command: &ListCommand) -> Properties {
    use ListCommand::*;
    match command {
        Push { .. } => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Insert { .. } => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Set { .. } => row(Stores, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Remove { .. } => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Trim(..) => row(Removes, Merged, Content, Small, Nothing, Cheap, Verbatim, Base),
        Range(..) => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Length => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Get(_) => row(Reads, Merged, Content, Collection, Nothing, Cheap, Verbatim, Base),
        Find { .. } => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Pop { .. } => row(Removes, Conditional, Content, Popped, Elements, Cheap, Verbatim, Base),
    }
}

#[inline(always)]
fn stream(command: &StreamCommand) -> Properties {
    use StreamCommand::*;
    match command {
        Add { .. } => stream_row(Stores, Small, Nothing, Cheap),
        Length => stream_row(Reads, Small, Nothing, Cheap),
        Range { .. } => stream_row(Reads, Value, Nothing, Costly),
        Read { .. } => stream_row(Reads, Value, Nothing, Costly),
        LastId => stream_row(Reads, Small, Nothing, Cheap),
        LastEntryId => stream_row(Reads, Small, Nothing, Cheap),
        Trim(_) => stream_row(Removes, Small, Nothing, Cheap),
        Delete(_) => stream_row(Removes, Small, Nothing, Cheap),
        SetId { .. } => stream_row(Removes, Small, Nothing, Cheap),
        Info { .. } => stream_row(Reads, Value, Nothing, Costly),
        Groups => stream_row(Reads, Value, Nothing, Costly),
        Group { command, .. } => group(command),
        Extend(_) => stream_row(Stores, Small, Nothing, Cheap),
        Contains(_) => stream_row(Reads, Small, Nothing, Cheap),
        CountRecords => stream_row(Reads, Small, Nothing, Cheap),
    }
}

/// Groups, consumers and pending entries take space, but no command `Stores` them: workers need them to drain
/// a full disk.
#[inline(always)]
fn group(command: &GroupCommand) -> Properties {
    use GroupCommand::*;
    match command {
        Create { creates_key: true, .. } => stream_row(Creates, Small, Nothing, Cheap),
        Create { creates_key: false, .. } => stream_row(Removes, Small, Nothing, Cheap),
        SetId { .. } => stream_row(Removes, Small, Nothing, Cheap),
        Destroy => stream_row(Removes, Small, Nothing, Cheap),
        CreateConsumer(_) => stream_row(Removes, Small, Nothing, Cheap),
        DeleteConsumer(_) => stream_row(Removes, Small, Nothing, Cheap),
        ReadNew { .. } => stream_row(Removes, Popped, Elements, Cheap),
        ReadPending { .. } => stream_row(Removes, Value, Elements, Costly),
        Undelivered => stream_row(Reads, Small, Nothing, Cheap),
        Acknowledge(_) => stream_row(Removes, Small, Nothing, Cheap),
        PendingSummary => stream_row(Reads, Value, Nothing, Costly),
        Pending { .. } => stream_row(Reads, Value, Nothing, Costly),
        Claim { .. } => stream_row(Removes, Value, Elements, Costly),
        AutoClaim { .. } => stream_row(Removes, Popped, Elements, Cheap),
        Consumers => stream_row(Reads, Value, Nothing, Costly),
    }
}

#[inline(always)]
fn piece(command: &PieceCommand) -> Properties {
    use PieceCommand::*;
    match command {
        ReadUpTo(_) => row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, Base),
        Scan { kind, .. } => {
            row(Reads, Merged, Content, Collection, Nothing, Costly, Verbatim, feature_of(*kind))
        }
        Read(None) => row(Reads, Merged, Register, Collection, Nothing, Costly, Verbatim, Base),
        Read(Some(bookmark)) => {
            row(Reads, Merged, Register, Collection, Nothing, Costly, Verbatim, feature_of(bookmark.kind))
        }
        Image => row(Reads, Merged, Register, Collection, Nothing, Costly, Verbatim, Base),
        Peek => row(Reads, Merged, Replica, Collection, Nothing, Costly, Verbatim, Base),
        Load(_) => row(Reads, Merged, Replica, Collection, Nothing, Costly, Verbatim, Base),
        Inspect { .. } => row(Reads, Merged, Register, Small, Nothing, Cheap, Verbatim, Batches),
    }
}

#[inline(always)]
fn transaction(command: &TransactionCommand) -> Properties {
    use TransactionCommand::*;
    match command {
        Stage { .. } | Commit { .. } | Release { .. } | Forget { .. } | Replace { .. } | Apply { .. } => {
            row(Removes, Conditional, Register, Small, Nothing, Cheap, Verbatim, Base)
        }
        Renew { .. } | Expire { .. } => {
            row(Removes, Conditional, Register, Small, Nothing, Cheap, Verbatim, Batches)
        }
    }
}

#[inline(always)]
fn page(command: &PageCommand) -> Properties {
    use PageCommand::*;
    match command {
        // A flush stores only data that was admitted before, and removals free no space without it.
        Write { .. } | Delete | Install { .. } | Abandon(_) | Forget(_) => {
            row(Removes, Conditional, Register, Small, Nothing, Cheap, Verbatim, Base)
        }
    }
}

#[inline(always)]
#[expect(clippy::too_many_arguments, reason = "one for each column")]
const fn row(
    effect: Effect,
    concurrency: Concurrency,
    input: Input,
    reply: ReplySize,
    handover: Handover,
    cost: Cost,
    replay: Replay,
    feature: CommandFeature,
) -> Properties {
    Properties { effect, concurrency, input, reply, handover, cost, replay, feature }
}

/// The other columns follow from the type: a stream has a single executor, whose clock its commands read.
#[inline(always)]
const fn stream_row(effect: Effect, reply: ReplySize, handover: Handover, cost: Cost) -> Properties {
    row(effect, Conditional, Register, reply, handover, cost, Resolved, Streams)
}

#[inline(always)]
const fn conditional_if(is_conditional: bool) -> Concurrency {
    if is_conditional { Conditional } else { Merged }
}

/// The feature of a command that names a type.
#[inline(always)]
const fn feature_of(kind: Kind) -> CommandFeature {
    match kind {
        Kind::Map | Kind::SortedSet | Kind::Set | Kind::List | Kind::String => Base,
        Kind::Stream => Streams,
    }
}
