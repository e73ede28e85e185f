//! Commands on strings and counters.

use super::{Environment, Outcome, bit_fields, bits, integer, key, size, sketch, unchanged};
use crate::types::operation::{
    Edit, Edits, Entry, Expiry, Kind, Rejection, Reply, StringCommand, Value, decimal,
};
use alloc::string::ToString;
use bytes::Bytes;
use smallvec::smallvec;

pub(super) fn apply(command: &StringCommand, current: Option<&Entry>, environment: &Environment) -> Outcome {
    let ignores_type = matches!(command, StringCommand::Set { returns_old: false, .. });
    let string = if ignores_type { None } else { of(current)? };
    let bytes = string.map_or(&[][..], |string| string);
    let old = || string.cloned().map_or(Reply::Nil, Reply::Bytes);
    let kept_expiry =
        current.map_or(environment.expiry_time(Expiry::KeyspaceDefault), |entry| entry.expires_at_ms);
    let overwrite = |offset, part: &[u8]| {
        let string = overwritten(bytes, offset, part, environment)?;
        Ok((
            integer(string.len()),
            smallvec![Edit::Replace { string: Some(string), expires_at_ms: kept_expiry }],
        ))
    };
    match command {
        StringCommand::Get => unchanged(old()),
        StringCommand::Set { presence, .. } if !presence.holds(current.is_some()) => unchanged(old()),
        StringCommand::Set { value, expiry, returns_old, .. } => {
            key::check_length(value.len(), environment)?;
            let expires_at_ms = expiry.map_or(kept_expiry, |expiry| environment.expiry_time(expiry));
            let edits = key::write(&Value::Bytes(value.clone()), expires_at_ms, environment)?;
            Ok((if *returns_old { old() } else { Reply::Done }, edits))
        }
        StringCommand::GetAndDelete | StringCommand::GetAndExpire(_) if string.is_none() => {
            unchanged(Reply::Nil)
        }
        StringCommand::GetAndDelete => Ok((old(), key::delete())),
        StringCommand::GetAndExpire(expiry) => match environment.expiry_time(*expiry) {
            None if kept_expiry.is_none() => unchanged(old()),
            expires_at_ms => Ok((old(), key::expire(expires_at_ms, environment))),
        },
        StringCommand::Length => unchanged(integer(bytes.len())),
        StringCommand::Range { start, end } => {
            let range = bits::substring(*start, *end, bytes.len());
            // A copy: a slice would keep the whole string allocated, unseen by the limits on replies.
            unchanged(Reply::Bytes(Bytes::copy_from_slice(bytes.get(range).unwrap_or_default())))
        }
        StringCommand::Append(part) => overwrite(bytes.len(), part),
        StringCommand::SetRange { value, .. } if value.is_empty() => unchanged(integer(bytes.len())),
        StringCommand::SetRange { offset, value } => overwrite(size(*offset), value),
        StringCommand::GetBit(offset) => unchanged(integer(bits::get(bytes, *offset) == Some(true))),
        StringCommand::SetBit { offset, bit } => {
            let old = bits::get(bytes, *offset);
            let index = size(offset / 8);
            if old == Some(*bit) {
                return unchanged(integer(*bit));
            }
            let byte = bytes.get(index).copied().unwrap_or(0);
            let mask = 0x80 >> (offset % 8);
            let (_, edits) = overwrite(index, &[if *bit { byte | mask } else { byte & !mask }])?;
            Ok((integer(old == Some(true)), edits))
        }
        StringCommand::BitFields(fields) => match bit_fields::apply(fields, bytes, environment)? {
            (reply, None) => unchanged(reply),
            (reply, string) => Ok((reply, smallvec![Edit::Replace { string, expires_at_ms: kept_expiry }])),
        },
        StringCommand::CountBits(range) => unchanged(integer(bits::count(bytes, *range))),
        StringCommand::FindBit { bit, .. } if string.is_none() => unchanged(Reply::Integer(-i64::from(*bit))),
        StringCommand::FindBit { bit, range } => {
            unchanged(bits::find(bytes, *bit, *range).map_or(Reply::Integer(-1), integer))
        }
        StringCommand::Increment(by) => {
            increment(string, *by).map(|(sum, edits)| (Reply::Integer(sum), edits))
        }
        StringCommand::IncrementDecimal(by) => increment_decimal(string, by),
        StringCommand::AddToSketch(elements) => sketch::add(string, elements, environment),
        StringCommand::MergeSketch(other) => sketch::merge(string, other, environment),
    }
}

/// The key's string; `None` if the key is absent.
pub(super) fn of(current: Option<&Entry>) -> Result<Option<&Bytes>, Rejection> {
    match current.map(|entry| &entry.value) {
        None => Ok(None),
        Some(Value::Bytes(string)) => Ok(Some(string)),
        Some(Value::Collection(_) | Value::Paged(_)) => Err(Rejection::WrongType),
    }
}

pub(super) fn increment(string: Option<&Bytes>, by: i64) -> Result<(i64, Edits), Rejection> {
    let number = string.map_or(Some(0), |string| decimal::integer(string)).ok_or(Rejection::NotAnInteger)?;
    let sum = number.checked_add(by).ok_or(Rejection::Overflow)?;
    Ok((sum, count(sum.to_string().into())))
}

fn increment_decimal(string: Option<&Bytes>, by: &Bytes) -> Outcome {
    let sum = decimal::add(string.map_or(b"0", |string| string), by)?;
    Ok((Reply::Bytes(sum.clone()), count(sum)))
}

fn count(content: Bytes) -> Edits {
    smallvec![Edit::Count { kind: Kind::String, name: Bytes::new(), content }]
}

/// A copy of `string` with `part` at `offset`, padded with zeros.
fn overwritten(
    string: &[u8],
    offset: usize,
    part: &[u8],
    environment: &Environment,
) -> Result<Bytes, Rejection> {
    let end = offset.saturating_add(part.len());
    if end > string.len() {
        key::check_length(end, environment)?;
    }
    let mut out = alloc::vec::Vec::with_capacity(end.max(string.len()));
    out.extend_from_slice(string.get(..offset).unwrap_or(string));
    out.resize(offset, 0);
    out.extend_from_slice(part);
    out.extend_from_slice(string.get(end..).unwrap_or_default());
    Ok(out.into())
}
