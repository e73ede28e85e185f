//! Writes Lua values as MessagePack, each in its shortest form. Tables are read without their metatables.

use super::marker;
use crate::library::packing::{PackedBytes, SIGNED_END};
use crate::{budget, convert};
use mlua::{Table, Value};

/// As in Redis, a table within this many others is written as nil, which also ends cycles.
const DEPTH_MAX: usize = 16;

/// Writes a value that lies within `depth` tables.
pub(super) fn write_value(out: &mut PackedBytes<'_>, value: &Value, depth: usize) -> mlua::Result<()> {
    budget::spend(out.lua, 1)?;
    if let Some(number) = convert::number(value) {
        return write_number(out, number);
    }
    match value {
        Value::Boolean(false) => out.put(&[marker::FALSE]),
        Value::Boolean(true) => out.put(&[marker::TRUE]),
        Value::String(string) => write_string(out, &string.as_bytes()),
        Value::Table(table) if depth < DEPTH_MAX => write_table(out, table, depth + 1),
        _ => out.put(&[marker::NIL]),
    }
}

fn write_number(out: &mut PackedBytes<'_>, number: f64) -> mlua::Result<()> {
    if number.fract() == 0.0 && (-SIGNED_END..SIGNED_END).contains(&number) {
        return match number as i64 {
            short @ -32..=127 => out.put(&[short as u8]),
            integer @ 128.. => write_integer(out, marker::UNSIGNED_8, 1, integer),
            integer => write_integer(out, marker::SIGNED_8, 1, integer),
        };
    }
    let narrow = number as f32;
    if f64::from(narrow) == number {
        out.put(&[marker::FLOAT_32])?;
        out.put(&narrow.to_be_bytes())
    } else {
        out.put(&[marker::FLOAT_64])?;
        out.put(&number.to_be_bytes())
    }
}

/// Writes a marker and an integer. `first` is the marker for `width_min` bytes, and each later marker doubles
/// the width. Only a negative integer needs a sign bit.
fn write_integer(out: &mut PackedBytes<'_>, first: u8, width_min: u32, integer: i64) -> mlua::Result<()> {
    let spare_bits = if integer < 0 { integer.leading_ones() - 1 } else { integer.leading_zeros() };
    let width = (i64::BITS - spare_bits).div_ceil(8).next_power_of_two().max(width_min);
    out.put(&[first + (width / width_min).ilog2() as u8])?;
    let bytes = integer.to_be_bytes();
    let (_, low_bytes) = bytes.split_at(bytes.len() - width as usize);
    out.put(low_bytes)
}

fn write_string(out: &mut PackedBytes<'_>, bytes: &[u8]) -> mlua::Result<()> {
    match bytes.len() {
        length @ 0..32 => out.put(&[marker::SHORT_STRING + length as u8])?,
        length => write_integer(out, marker::STRING_8, 1, length as i64)?,
    }
    out.put(bytes)
}

/// A table is an array if its keys are exactly 1 to N, so an empty one is too.
fn write_table(out: &mut PackedBytes<'_>, table: &Table, depth: usize) -> mlua::Result<()> {
    let mut count = 0;
    let mut greatest_index = 0;
    for pair in table.pairs::<Value, Value>() {
        budget::spend(out.lua, 1)?;
        budget::make_room(out.lua, 0)?;
        let index = pair?.0.as_usize().filter(|index| *index > 0);
        greatest_index = index.unwrap_or(usize::MAX).max(greatest_index);
        count += 1;
    }
    if greatest_index == count {
        write_count(out, marker::SHORT_ARRAY, marker::ARRAY_16, count)?;
        return (1..=count).try_for_each(|index| write_value(out, &table.raw_get::<Value>(index)?, depth));
    }
    write_count(out, marker::SHORT_MAP, marker::MAP_16, count)?;
    for pair in table.pairs::<Value, Value>() {
        budget::make_room(out.lua, 0)?;
        let (key, value) = pair?;
        write_value(out, &key, depth)?;
        write_value(out, &value, depth)?;
    }
    Ok(())
}

fn write_count(out: &mut PackedBytes<'_>, short: u8, long: u8, count: usize) -> mlua::Result<()> {
    if count < 16 { out.put(&[short + count as u8]) } else { write_integer(out, long, 2, count as i64) }
}
