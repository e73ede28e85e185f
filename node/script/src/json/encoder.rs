//! Writes a Lua value as JSON text.
//!
//! Invariant: the text stays within the run's memory limit, although shared tables and strings can make it
//! far larger than the heap. Tables are read without their metatables.

use super::{JsonSettings, NonFinite, check_depth};
use crate::{budget, convert};
use mlua::{Error, Lua, LuaString, Table, Value};

/// The limits are checked after this many bytes of a string.
const CHUNK_BYTES: usize = 4096;

pub(crate) fn encode(lua: &Lua, settings: &JsonSettings, value: &Value) -> mlua::Result<LuaString> {
    let mut encoder = Encoder { lua, settings, out: Vec::new() };
    encoder.value(value, 0)?;
    budget::make_room(lua, encoder.out.len())?;
    lua.create_string(encoder.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: &'a JsonSettings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    /// Writes a value that lies within `depth` tables.
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        budget::spend(self.lua, 1)?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.put(b"null"),
            Value::Boolean(boolean) => self.put(if *boolean { b"true" } else { b"false" }),
            Value::String(string) => self.string(&string.as_bytes()),
            Value::Table(table) => self.table(table, depth + 1),
            other => self.number(convert::number(other).ok_or_else(|| refusal(other, "type not supported"))?),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if depth > self.settings.encode_depth_max {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        check_depth(self.lua, depth)?;
        match self.array_length(table)? {
            0 => self.object(table, depth),
            length => self.array(table, length, depth),
        }
    }

    /// The greatest key if the table is written as an array, and otherwise 0.
    fn array_length(&self, table: &Table) -> mlua::Result<usize> {
        let mut length = 0;
        let mut count: usize = 0;
        for pair in table.pairs::<Value, Value>() {
            self.step()?;
            let Some(index) = pair?.0.as_usize().filter(|index| *index > 0) else { return Ok(0) };
            length = length.max(index);
            count += 1;
        }
        let JsonSettings { sparse_ratio, sparse_length_max, converts_sparse_arrays, .. } = *self.settings;
        if sparse_ratio == 0 || length <= sparse_length_max.max(count.saturating_mul(sparse_ratio)) {
            Ok(length)
        } else if converts_sparse_arrays {
            Ok(0)
        } else {
            Err(Error::runtime("Cannot serialise table: excessively sparse array"))
        }
    }

    fn array(&mut self, table: &Table, length: usize, depth: usize) -> mlua::Result<()> {
        for index in 1..=length {
            self.put(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.put(b"]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.put(b"{")?;
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            self.step()?;
            let (key, value) = pair?;
            self.put(if index == 0 { b"" } else { b"," })?;
            self.key(&key)?;
            self.put(b":")?;
            self.value(&value, depth)?;
        }
        self.put(b"}")
    }

    /// Accounts for one step of a table's traversal.
    fn step(&self) -> mlua::Result<()> {
        budget::spend(self.lua, 1)?;
        budget::make_room(self.lua, 0)
    }

    fn key(&mut self, key: &Value) -> mlua::Result<()> {
        if let Value::String(name) = key {
            return self.string(&name.as_bytes());
        }
        let number =
            convert::number(key).ok_or_else(|| refusal(key, "table key must be a number or string"))?;
        self.put(b"\"")?;
        self.number(number)?;
        self.put(b"\"")
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        if number.is_finite() {
            return self.put(rounded(number, self.settings.digits).as_bytes());
        }
        match self.settings.non_finite {
            NonFinite::Error => Err(Error::runtime("Cannot serialise number: must not be NaN or Inf")),
            NonFinite::Name => self.put(number.to_string().to_ascii_lowercase().as_bytes()),
            NonFinite::Null => self.put(b"null"),
        }
    }

    fn string(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.put(b"\"")?;
        for chunk in bytes.chunks(CHUNK_BYTES) {
            budget::spend(self.lua, 1)?;
            for &byte in chunk {
                match byte {
                    b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                    0x08 => self.out.extend(b"\\b"),
                    b'\t' => self.out.extend(b"\\t"),
                    b'\n' => self.out.extend(b"\\n"),
                    0x0c => self.out.extend(b"\\f"),
                    b'\r' => self.out.extend(b"\\r"),
                    ..b' ' | 0x7f => self.out.extend(format!("\\u{byte:04x}").bytes()),
                    _ => self.out.push(byte),
                }
            }
            budget::allow_bytes(self.lua, self.out.len())?;
        }
        self.put(b"\"")
    }

    fn put(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.out.extend_from_slice(bytes);
        budget::allow_bytes(self.lua, self.out.len())
    }
}

fn refusal(value: &Value, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {}: {reason}", value.type_name()))
}

/// A finite number as C's `%g` writes it, with at most this many significant digits.
fn rounded(number: f64, digits: usize) -> String {
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: isize = exponent.parse().unwrap_or_default();
    if exponent >= -4
        && let Some(decimals) = (digits - 1).checked_add_signed(-exponent)
    {
        without_trailing_zeros(&format!("{number:.decimals$}")).to_owned()
    } else {
        format!("{}e{exponent:+03}", without_trailing_zeros(mantissa))
    }
}

fn without_trailing_zeros(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}
