//! Builds a Lua value from JSON text, directly in the Lua heap, whose limit therefore applies to it.
//!
//! Errors have the wording and the positions of Redis.

mod tokens;

use super::{JsonSettings, check_depth};
use crate::budget;
use mlua::{Error, Lua, Table, Value};
use tokens::{JsonToken, Tokens};

pub(crate) fn decode(lua: &Lua, settings: &JsonSettings, text: &[u8]) -> mlua::Result<Value> {
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut decoder = Decoder {
        lua,
        tokens: Tokens::new(text, settings.decodes_invalid_numbers),
        depth_max: settings.decode_depth_max,
    };
    let first = decoder.tokens.read();
    let value = decoder.value(first, 0)?;
    match decoder.tokens.read() {
        JsonToken::End => Ok(value),
        other => Err(decoder.unexpected("the end", &other)),
    }
}

struct Decoder<'a> {
    lua: &'a Lua,
    tokens: Tokens<'a>,
    depth_max: usize,
}

impl Decoder<'_> {
    /// The value that starts with `token`, within `depth` arrays and objects.
    fn value(&mut self, token: JsonToken<'_>, depth: usize) -> mlua::Result<Value> {
        budget::spend(self.lua, 1)?;
        match token {
            JsonToken::Null => Ok(Value::NULL),
            JsonToken::Boolean(boolean) => Ok(Value::Boolean(boolean)),
            JsonToken::Number(text) => self.number(text),
            JsonToken::String(bytes) => {
                budget::make_room(self.lua, bytes.len())?;
                self.lua.create_string(bytes).map(Value::String)
            }
            JsonToken::ArrayStart => self.array(depth + 1).map(Value::Table),
            JsonToken::ObjectStart => self.object(depth + 1).map(Value::Table),
            other => Err(self.unexpected("value", &other)),
        }
    }

    fn number(&self, text: &[u8]) -> mlua::Result<Value> {
        let number = match str::from_utf8(text).ok().and_then(|text| text.parse().ok()) {
            Some(decimal) => Some(decimal),
            // Unlike Rust, Lua reads hexadecimal numbers.
            None => self.lua.coerce_number(Value::String(self.lua.create_string(text)?))?,
        };
        number.map(Value::Number).ok_or_else(|| self.unexpected("value", &JsonToken::INVALID_NUMBER))
    }

    fn array(&mut self, depth: usize) -> mlua::Result<Table> {
        let table = self.table(depth)?;
        let mut token = self.tokens.read();
        if token == JsonToken::ArrayEnd {
            return Ok(table);
        }
        let mut length = 0;
        loop {
            let element = self.value(token, depth)?;
            length += 1;
            budget::make_room_for_element(self.lua, length)?;
            table.raw_seti(length, element)?;
            token = match self.tokens.read() {
                JsonToken::Comma => self.tokens.read(),
                JsonToken::ArrayEnd => return Ok(table),
                other => return Err(self.unexpected("comma or array end", &other)),
            };
        }
    }

    fn object(&mut self, depth: usize) -> mlua::Result<Table> {
        let table = self.table(depth)?;
        let mut token = self.tokens.read();
        if token == JsonToken::ObjectEnd {
            return Ok(table);
        }
        loop {
            if !matches!(token, JsonToken::String(_)) {
                return Err(self.unexpected("object key string", &token));
            }
            let name = self.value(token, depth)?;
            let first = match self.tokens.read() {
                JsonToken::Colon => self.tokens.read(),
                other => return Err(self.unexpected("colon", &other)),
            };
            table.raw_set(name, self.value(first, depth)?)?;
            token = match self.tokens.read() {
                JsonToken::Comma => self.tokens.read(),
                JsonToken::ObjectEnd => return Ok(table),
                other => return Err(self.unexpected("comma or object end", &other)),
            };
        }
    }

    fn table(&self, depth: usize) -> mlua::Result<Table> {
        if depth > self.depth_max {
            let position = self.tokens.position();
            return Err(Error::runtime(format!(
                "Found too many nested data structures ({depth}) at character {position}"
            )));
        }
        check_depth(self.lua, depth)?;
        self.lua.create_table()
    }

    /// The error for the token that was read last.
    fn unexpected(&self, expected: &str, found: &JsonToken<'_>) -> Error {
        let position = self.tokens.position();
        Error::runtime(format!("Expected {expected} but found {} at character {position}", found.name()))
    }
}
