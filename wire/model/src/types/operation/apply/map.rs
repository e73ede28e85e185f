//! Commands on maps.

use super::source::EvaluatedKey;
use super::{Environment, Outcome, elements, integer, unchanged};
use crate::types::operation::{Kind, MapCommand, Rejection, Reply, decimal};
use alloc::string::ToString;
use bytes::Bytes;

pub(super) fn apply(command: &MapCommand, source: EvaluatedKey<'_>, environment: &Environment) -> Outcome {
    // Redis reports an invalid addend before a wrong type.
    if matches!(command, MapCommand::IncrementDecimal { by, .. } if decimal::float(by).is_none()) {
        return Err(Rejection::NotADecimal);
    }
    let map = source.elements(Kind::Map)?;
    let number = |field: &Bytes| map.get(field).unwrap_or(Bytes::from_static(b"0"));
    match command {
        MapCommand::Set(pairs) => elements::put_all(map, pairs.iter().cloned()),
        MapCommand::SetIfAbsent { field, .. } if map.get(field).is_some() => unchanged(Reply::Integer(0)),
        MapCommand::SetIfAbsent { field, value } => elements::put_all(map, [(field.clone(), value.clone())]),
        MapCommand::Remove(fields) => elements::remove_named(map, fields),
        MapCommand::Increment { field, by } => {
            let old = decimal::integer(&number(field)).ok_or(Rejection::FieldNotAnInteger)?;
            let sum = old.checked_add(*by).ok_or(Rejection::Overflow)?;
            Ok((Reply::Integer(sum), elements::count(map, field, sum.to_string().into())?))
        }
        MapCommand::IncrementDecimal { field, by } => {
            decimal::float(&number(field)).ok_or(Rejection::FieldNotADecimal)?;
            let sum = decimal::add(&number(field), by)?;
            Ok((Reply::Bytes(sum.clone()), elements::count(map, field, sum)?))
        }
        MapCommand::Get(fields) => {
            let values = fields.iter().map(|field| map.get(field));
            let values = elements::bounded(map, values, |value| value.as_ref().map_or(0, Bytes::len))?;
            unchanged(Reply::OptionalItems(values))
        }
        MapCommand::All => unchanged(Reply::Pairs(map.whole().iter().cloned().collect())),
        MapCommand::Fields => unchanged(Reply::Items(map.whole().names().cloned().collect())),
        MapCommand::Values => unchanged(Reply::Items(map.whole().contents().cloned().collect())),
        MapCommand::Length => unchanged(integer(map.len())),
        MapCommand::Random(count) => unchanged(Reply::Pairs(elements::choose(map, *count, environment)?)),
    }
}
