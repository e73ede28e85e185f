//! The `struct` table: binary records that a format string describes.
//!
//! Invariant (I-273): the bytes are those of Redis on x86-64, even where C leaves a conversion undefined.

mod format;

use super::packing::{self, PackedBytes, SIGNED_END, bad_argument, big_endian, check_values};
use format::{NumberEncoding, StructField, StructFormat, StructOption, invalid_option};
use mlua::{Error, Lua, LuaString, MultiValue, Table, Value};

pub(super) fn create(lua: &Lua) -> mlua::Result<Table> {
    lua.create_table_from([
        ("pack", lua.create_function(pack)?),
        ("unpack", lua.create_function(unpack)?),
        ("size", lua.create_function(size)?),
    ])
}

fn pack(lua: &Lua, (text, mut values): (LuaString, MultiValue)) -> mlua::Result<Value> {
    let text = text.as_bytes();
    let mut format = StructFormat::new(lua, &text);
    let mut out = PackedBytes::new(lua);
    while let Some(field) = format.next_field(out.position())? {
        out.put(&vec![0; field.padding])?;
        match field.option {
            StructOption::Number(encoding) => {
                let number = next_argument(&mut values, "number", |value| lua.coerce_number(value))?;
                out.put(&encode_number(&field, encoding, number))?;
            }
            StructOption::FixedString | StructOption::CountedString | StructOption::TerminatedString => {
                let string = next_argument(&mut values, "string", |value| lua.coerce_string(value))?;
                let bytes = string.as_bytes();
                let length = if field.option == StructOption::FixedString { field.size } else { bytes.len() };
                out.put(bytes.get(..length).ok_or_else(|| bad_argument("string too short"))?)?;
                if field.option == StructOption::TerminatedString {
                    out.put(&[0])?;
                }
            }
            StructOption::Zero => out.put(&[0])?,
            StructOption::Setting => {}
            StructOption::Unknown(letter) => return Err(invalid_option(letter)),
        }
    }
    out.finish()
}

fn next_argument<T>(
    values: &mut MultiValue,
    expected: &str,
    coerce: impl FnOnce(Value) -> mlua::Result<Option<T>>,
) -> mlua::Result<T> {
    let value = values.pop_front().unwrap_or(Value::Nil);
    let found = value.type_name();
    coerce(value)?.ok_or_else(|| bad_argument(&format!("{expected} expected, got {found}")))
}

fn encode_number(field: &StructField, encoding: NumberEncoding, number: f64) -> Vec<u8> {
    let bits = match encoding {
        NumberEncoding::Float => u64::from((number as f32).to_bits()),
        NumberEncoding::Double => number.to_bits(),
        NumberEncoding::Signed | NumberEncoding::Unsigned => integer_bits(number),
    };
    let mut bytes = bits.to_le_bytes().to_vec();
    // Beyond eight bytes, even a negative integer is filled with zeros.
    bytes.resize(field.size, 0);
    if field.is_big_endian {
        bytes.reverse();
    }
    bytes
}

fn integer_bits(number: f64) -> u64 {
    if number.is_nan() {
        1 << 63
    } else if number < 0.0 {
        number as i64 as u64
    } else if number < 2.0 * SIGNED_END {
        number as u64
    } else {
        0
    }
}

/// Returns the values, and then the position after them. A script's positions start at 1.
fn unpack(lua: &Lua, (text, data, start): (LuaString, LuaString, Option<f64>)) -> mlua::Result<MultiValue> {
    let text = text.as_bytes();
    let data = data.as_bytes();
    // A negative start wraps around, and so lies beyond the data.
    let start = start.unwrap_or(1.0) as i64 as usize;
    let mut position = start.checked_sub(1).ok_or_else(|| bad_argument("offset must be 1 or greater"))?;
    let mut format = StructFormat::new(lua, &text);
    let mut values = MultiValue::new();
    while let Some(field) = format.next_field(position)? {
        position = position.saturating_add(field.padding);
        let unread = data.get(position..).ok_or_else(too_short)?;
        position += unpack_field(lua, &field, unread, &mut values)?;
        check_values(lua, values.len())?;
    }
    values.push_back(Value::Number((position + 1) as i64 as f64));
    Ok(values)
}

/// Adds the value of a field, if it has one. Returns the number of its bytes.
fn unpack_field(
    lua: &Lua,
    field: &StructField,
    unread: &[u8],
    values: &mut MultiValue,
) -> mlua::Result<usize> {
    let length = match field.option {
        StructOption::CountedString => take_length(lua, values)?,
        StructOption::TerminatedString => {
            let end = unread.iter().position(|byte| *byte == 0);
            end.ok_or_else(|| Error::runtime("unfinished string in data"))?
        }
        _ => field.size,
    };
    let bytes = unread.get(..length).ok_or_else(too_short)?;
    match field.option {
        StructOption::Number(encoding) => {
            values.push_back(Value::Number(decode_number(field, encoding, bytes)))
        }
        StructOption::FixedString | StructOption::CountedString | StructOption::TerminatedString => {
            values.push_back(packing::string(lua, bytes)?);
        }
        StructOption::Zero | StructOption::Setting => {}
        StructOption::Unknown(letter) => return Err(invalid_option(letter)),
    }
    Ok(length + usize::from(field.option == StructOption::TerminatedString))
}

/// Removes the preceding value, which is the length of a `c0`.
fn take_length(lua: &Lua, values: &mut MultiValue) -> mlua::Result<usize> {
    match lua.coerce_number(values.pop_back().unwrap_or(Value::Nil))? {
        Some(length) => Ok(integer_bits(length) as usize),
        None => Err(Error::runtime("format 'c0' needs a previous size")),
    }
}

fn decode_number(field: &StructField, encoding: NumberEncoding, bytes: &[u8]) -> f64 {
    let bits = if field.is_big_endian { big_endian(bytes) } else { big_endian(bytes.iter().rev()) };
    match encoding {
        NumberEncoding::Float => f64::from(f32::from_bits(bits as u32)),
        NumberEncoding::Double => f64::from_bits(bits),
        NumberEncoding::Unsigned => bits as f64,
        NumberEncoding::Signed => {
            // The sign bit and all above it. Beyond eight bytes, its position wraps around.
            let sign_bits = u64::MAX << ((8 * field.size + 63) % 64);
            let extended = if bits & sign_bits == 0 { bits } else { bits | sign_bits };
            extended as i64 as f64
        }
    }
}

fn size(lua: &Lua, text: LuaString) -> mlua::Result<f64> {
    let text = text.as_bytes();
    let mut format = StructFormat::new(lua, &text);
    let mut total = 0;
    while let Some(field) = format.next_field(total)? {
        match field.option {
            StructOption::TerminatedString => return Err(bad_argument("option 's' has no fixed size")),
            StructOption::CountedString => return Err(bad_argument("option 'c0' has no fixed size")),
            // Only here, Redis ignores unknown letters and digits.
            StructOption::Unknown(letter) if !letter.is_ascii_alphanumeric() => {
                return Err(invalid_option(letter));
            }
            _ => total += field.padding + field.size,
        }
    }
    Ok(total as f64)
}

fn too_short() -> Error {
    bad_argument("data string too short")
}
