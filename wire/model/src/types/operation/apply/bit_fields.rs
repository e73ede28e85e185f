//! Reads and writes the bit fields of a string. Bits past its end are zero.

use super::{Environment, bits, key, size};
use crate::types::operation::{BitField, FieldAction, Overflow, Rejection, Reply};
use alloc::borrow::Cow;
use alloc::string::ToString;
use bytes::Bytes;
use core::ops::Range;

/// Returns the reply, and the new string if it has changed. As in Redis, the string grows to hold every
/// written field, even one whose write fails.
pub(super) fn apply(
    fields: &[BitField],
    old: &[u8],
    environment: &Environment,
) -> Result<(Reply, Option<Bytes>), Rejection> {
    if !fields.iter().all(|field| (1..64 + u8::from(field.is_signed)).contains(&field.bits)) {
        return Err(Rejection::NotAnInteger);
    }
    let ends = fields.iter().filter(|field| field.is_write()).map(|field| offsets(field).end);
    let length = size(ends.max().unwrap_or(0).div_ceil(8));
    let mut string = Cow::Borrowed(old);
    if length > old.len() {
        key::check_length(length, environment)?;
        string.to_mut().resize(length, 0);
    }
    let results =
        fields.iter().map(|field| execute(field, &mut string).map(|number| number.to_string().into()));
    let reply = Reply::OptionalItems(results.collect());
    match string {
        Cow::Owned(new) => Ok((reply, Some(new.into()))),
        Cow::Borrowed(_) => Ok((reply, None)),
    }
}

fn execute(field: &BitField, string: &mut Cow<'_, [u8]>) -> Option<i128> {
    let old = read(field, string);
    let new = match field.action {
        FieldAction::Get => old,
        FieldAction::Set(value, overflow) if field.is_signed => fit(field, value.into(), overflow)?,
        // Redis takes a negative value for a very large one.
        FieldAction::Set(value, overflow) => fit(field, value.cast_unsigned().into(), overflow)?,
        FieldAction::Increment(by, overflow) => fit(field, old + i128::from(by), overflow)?,
    };
    if new != old {
        write(field, new, string.to_mut());
    }
    Some(if matches!(field.action, FieldAction::Set(..)) { old } else { new })
}

fn offsets(field: &BitField) -> Range<u64> {
    field.offset..field.offset.saturating_add(field.bits.into())
}

/// The values that a field can hold.
fn values(field: &BitField) -> Range<i128> {
    let count = 1 << field.bits;
    if field.is_signed { -count / 2..count / 2 } else { 0..count }
}

fn wrap(field: &BitField, value: i128) -> i128 {
    let Range { start, end } = values(field);
    start + (value - start).rem_euclid(end - start)
}

fn fit(field: &BitField, value: i128, overflow: Overflow) -> Option<i128> {
    let values = values(field);
    match overflow {
        Overflow::Wrap => Some(wrap(field, value)),
        Overflow::Saturate => Some(value.clamp(values.start, values.end - 1)),
        Overflow::Fail => values.contains(&value).then_some(value),
    }
}

fn read(field: &BitField, string: &[u8]) -> i128 {
    let bits = offsets(field).map(|offset| bits::get(string, offset) == Some(true));
    wrap(field, bits.fold(0, |value, bit| value << 1 | i128::from(bit)))
}

fn write(field: &BitField, value: i128, string: &mut [u8]) {
    for (shift, offset) in offsets(field).rev().enumerate() {
        if let Some(byte) = string.get_mut(size(offset / 8)) {
            let mask = 0x80 >> (offset % 8);
            *byte = if (value >> shift) & 1 == 1 { *byte | mask } else { *byte & !mask };
        }
    }
}
