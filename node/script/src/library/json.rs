//! The `cjson` table: `encode`, `decode` and `null`. Its settings are absent, since they would outlive a run.

use crate::{budget, convert};
use mlua::{Error, Lua, LuaString, Table, Value};
use serde_json::Value as Json;

/// Maximum nesting of an encoded value, which is also the decoder's.
const DEPTH_MAX: usize = 127;
/// The memory that a byte of text counts as while it is decoded.
const DECODED_BYTES_PER_BYTE: usize = 32;
/// An array with a greater last index must be at least half full.
const SPARSE_LENGTH_MAX: usize = 10;

pub(super) fn create(lua: &Lua) -> mlua::Result<Table> {
    let encode = lua.create_function(|lua, value: Value| {
        let mut encoder = Encoder { lua, out: Vec::new() };
        encoder.value(&value, DEPTH_MAX)?;
        lua.create_string(encoder.out)
    })?;
    let decode = lua.create_function(|lua, text: LuaString| {
        budget::allow_bytes(lua, text.as_bytes().len().saturating_mul(DECODED_BYTES_PER_BYTE))?;
        decoded(lua, serde_json::from_slice(&text.as_bytes()).map_err(Error::runtime)?)
    })?;
    let cjson = lua.create_table_from([("encode", encode), ("decode", decode)])?;
    cjson.set("null", Value::NULL)?;
    Ok(cjson)
}

fn decoded(lua: &Lua, json: Json) -> mlua::Result<Value> {
    match json {
        Json::Null => Ok(Value::NULL),
        Json::Bool(boolean) => Ok(Value::Boolean(boolean)),
        Json::Number(number) => Ok(number.as_f64().map_or(Value::NULL, Value::Number)),
        Json::String(text) => lua.create_string(text).map(Value::String),
        Json::Array(items) => {
            convert::sequence(lua, items.into_iter().map(|it| decoded(lua, it))).map(Value::Table)
        }
        Json::Object(members) => {
            let pair = |(name, value)| Ok((decoded(lua, Json::String(name))?, decoded(lua, value)?));
            convert::dictionary(lua, members.into_iter().map(pair)).map(Value::Table)
        }
    }
}

struct Encoder<'a> {
    lua: &'a Lua,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        budget::spend(self.lua, 1)?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.put(b"null"),
            Value::Boolean(boolean) => self.put(if *boolean { b"true" } else { b"false" }),
            Value::String(string) => self.string(&string.as_bytes()),
            Value::Table(_) if depth == 0 => Err(Error::runtime("Cannot serialise, excessive nesting")),
            Value::Table(table) => match array_length(self.lua, table)? {
                0 => self.object(table, depth - 1),
                length => self.array(table, length, depth - 1),
            },
            Value::Number(number) if !number.is_finite() => {
                Err(Error::runtime("Cannot serialise number: must not be NaN or Inf"))
            }
            other => {
                let unsupported =
                    || Error::runtime(format!("Cannot serialise {}: type not supported", other.type_name()));
                self.put(&self.lua.coerce_string(other.clone())?.ok_or_else(unsupported)?.as_bytes())
            }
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
            let (key, value) = pair?;
            let invalid = || Error::runtime("Cannot serialise table: table key must be a number or string");
            self.put(if index == 0 { b"" } else { b"," })?;
            self.string(&self.lua.coerce_string(key)?.ok_or_else(invalid)?.as_bytes())?;
            self.put(b":")?;
            self.value(&value, depth)?;
        }
        self.put(b"}")
    }

    fn string(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        self.put(b"\"")?;
        for chunk in bytes.chunks(4096) {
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

/// The greatest key if all keys are positive integers, and otherwise 0.
fn array_length(lua: &Lua, table: &Table) -> mlua::Result<usize> {
    let (mut length, mut count) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        budget::spend(lua, 1)?;
        let Some(index) = pair?.0.as_usize().filter(|index| *index > 0) else { return Ok(0) };
        (length, count) = (length.max(index), count + 1);
    }
    if length > SPARSE_LENGTH_MAX.max(2 * count) {
        return Err(Error::runtime("Cannot serialise table: excessively sparse array"));
    }
    Ok(length)
}
