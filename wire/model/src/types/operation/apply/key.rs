//! Commands on a key of any type, and the edits that replace, delete or expire a whole key.

use super::source::EvaluatedKey;
use super::{Environment, Outcome, integer, stream, unchanged};
use crate::types::operation::{
    Collection, Edit, Edits, KeyCommand, Kind, MERGED_BYTES_MAX, Rejection, Reply, Value, position,
};
use smallvec::smallvec;

pub(super) fn apply(command: &KeyCommand, source: EvaluatedKey<'_>, environment: &Environment) -> Outcome {
    let current = source.entry;
    let revision = current.map(|entry| entry.revision);
    let expires_at_ms = current.map(|entry| entry.expires_at_ms);
    let time_since = |start_ms: u64| match expires_at_ms {
        None => Reply::Integer(-2),
        Some(None) => Reply::Integer(-1),
        Some(Some(ms)) => integer(ms.saturating_sub(start_ms)),
    };
    let edit_if =
        |condition: bool, edits| Ok((integer(condition), if condition { edits } else { Edits::new() }));
    match command {
        KeyCommand::Kind => unchanged(Reply::Kind(current.map(|entry| entry.value.kind()))),
        KeyCommand::Read => unchanged(Reply::Value(source.whole())),
        KeyCommand::Write { value, expiry } => {
            if let Value::Bytes(string) = value {
                check_length(string.len(), environment)?;
            }
            Ok((Reply::Done, write(value, environment.expiry_time(*expiry), environment)?))
        }
        KeyCommand::Delete => edit_if(current.is_some(), delete()),
        KeyCommand::Expire { expiry, presence, comparison } => {
            let new = environment.expiry_time(*expiry);
            let order = |time: Option<u64>| (time.is_none(), time);
            let holds =
                |old: Option<u64>| presence.holds(old.is_some()) && comparison.holds(order(new), order(old));
            edit_if(expires_at_ms.is_some_and(holds), expire(new, environment))
        }
        KeyCommand::Persist => edit_if(expires_at_ms.flatten().is_some(), expire(None, environment)),
        KeyCommand::TimeToLive => unchanged(time_since(environment.now_ms)),
        KeyCommand::ExpiryTime => unchanged(time_since(0)),
        KeyCommand::Observe => unchanged(Reply::Observed(revision)),
        KeyCommand::RequireSuccess | KeyCommand::AllOrNothing { .. } => unchanged(Reply::Done),
        KeyCommand::Require(expected) if *expected == revision => unchanged(Reply::Done),
        KeyCommand::Require(_) => unchanged(Reply::ConditionFailed { current: revision }),
    }
}

pub(super) fn delete() -> Edits {
    smallvec![Edit::Replace { string: None, expires_at_ms: None }]
}

/// Changes the expiry time of an existing key.
pub(super) fn expire(expires_at_ms: Option<u64>, environment: &Environment) -> Edits {
    if environment.has_passed(expires_at_ms) { delete() } else { smallvec![Edit::Expire(expires_at_ms)] }
}

/// Replaces the key's value, whatever its type.
pub(super) fn write(
    value: &Value,
    expires_at_ms: Option<u64>,
    environment: &Environment,
) -> Result<Edits, Rejection> {
    let collection = match value {
        Value::Bytes(_) | Value::Collection(_) if environment.has_passed(expires_at_ms) => {
            return Ok(delete());
        }
        Value::Bytes(string) => {
            return Ok(smallvec![Edit::Replace { string: Some(string.clone()), expires_at_ms }]);
        }
        Value::Collection(collection) if collection.is_empty() => return Ok(delete()),
        Value::Collection(collection) => collection,
        Value::Paged(_) => unreachable!("no command carries a paged value"),
    };
    check_whole(collection, environment)?;
    let kind = collection.kind();
    let tag = environment.tag();
    let mut edits = delete();
    if kind == Kind::Stream {
        edits.extend(stream::rebuild(collection, environment.can_page)?);
    } else {
        edits.extend(collection.iter().zip(0..).map(|((name, content), index)| {
            // A client's positions may be malformed, or equal to those of a concurrent write.
            let name = if kind == Kind::List { position::top_level(index, tag) } else { name.clone() };
            Edit::Put { kind, name, content: content.clone() }
        }));
    }
    if expires_at_ms.is_some() || environment.default_ttl_ms.is_some() {
        edits.push(Edit::Expire(expires_at_ms));
    }
    Ok(edits)
}

/// Checks the size of a collection that is about to be written as a whole.
fn check_whole(collection: &Collection, environment: &Environment) -> Result<(), Rejection> {
    if collection.payload_bytes() <= MERGED_BYTES_MAX {
        return Ok(());
    }
    if !environment.can_page {
        return Err(Rejection::CollectionTooLarge);
    }
    let kind = collection.kind();
    // A client's positions may be shorter than those that replace them.
    let position_bytes = if kind == Kind::List { collection.len() * position::STEP_BYTES_MAX } else { 0 };
    if collection.payload_bytes() + position_bytes > Collection::pageable_bytes_max(kind, 0) {
        return Err(Rejection::TooManyElements);
    }
    collection.iter().try_for_each(|(name, content)| Collection::check_element(kind, name, content))
}

/// Checks the length of a string that is about to be written.
pub(super) fn check_length(length: usize, environment: &Environment) -> Result<(), Rejection> {
    let limit = environment.value_bytes_max;
    if length > limit { Err(Rejection::ValueTooLarge { limit: limit as u64 }) } else { Ok(()) }
}
