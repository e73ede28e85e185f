//! Conversions between Lua values and replies, by the rules of Redis.
//!
//! Tables are read without their metatables, so a conversion never runs the script's code.

use crate::budget::{self, Stop};
use anser_model::types::operation::Score;
use anser_resp::{Frame, Protocol, Scripted};
use bytes::Bytes;
use mlua::{IntoLua, Lua, LuaString, Table, Value};

/// Maximum nesting of a script's reply. A table may contain itself.
const DEPTH_MAX: usize = 64;

/// A Lua array. Checks the limits for each element, since strings with equal hashes are slow to create.
pub(crate) fn sequence<T: IntoLua>(
    lua: &Lua,
    items: impl Iterator<Item = mlua::Result<T>>,
) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(items.size_hint().0, 0)?;
    for (item, index) in items.zip(1_usize..) {
        budget::spend(lua, 1)?;
        table.raw_set(index, item?)?;
    }
    Ok(table)
}

/// A table with one field, such as `{ok = "OK"}`.
pub(crate) fn tagged(lua: &Lua, tag: &str, value: impl IntoLua) -> mlua::Result<Value> {
    lua.create_table_from([(tag, value)]).map(Value::Table)
}

/// The value that a script gets for a command's reply.
pub(crate) fn to_lua(lua: &Lua, frame: Frame, protocol: Protocol) -> mlua::Result<Value> {
    let convert = |frame| to_lua(lua, frame, protocol);
    let array = |items: Vec<Frame>| sequence(lua, items.into_iter().map(convert)).map(Value::Table);
    match frame {
        Frame::Simple(text) => tagged(lua, "ok", lua.create_string(text)?),
        Frame::Error(error) => tagged(lua, "err", lua.create_string(error.text)?),
        Frame::Integer(number) => Ok(Value::Number(number as f64)),
        Frame::Verbatim(text) if protocol == Protocol::Resp3 => {
            let fields = [("format", lua.create_string("txt")?), ("string", lua.create_string(text)?)];
            tagged(lua, "verbatim_string", lua.create_table_from(fields)?)
        }
        Frame::Bulk(bytes) | Frame::Verbatim(bytes) => lua.create_string(bytes).map(Value::String),
        Frame::Array(items) | Frame::Push(items) | Frame::Several(items) => array(items),
        Frame::Null | Frame::NullArray if protocol == Protocol::Resp2 => Ok(Value::Boolean(false)),
        Frame::Null | Frame::NullArray => Ok(Value::Nil),
        Frame::Double(_) | Frame::Set(_) | Frame::Map(_) | Frame::Pairs(_) | Frame::NestedMap(_)
            if protocol == Protocol::Resp2 =>
        {
            convert(frame.into_resp2())
        }
        Frame::Scripted(_) => unreachable!("no command has such a reply"),
        Frame::Double(score) => tagged(lua, "double", score.get()),
        Frame::Pairs(pairs) => {
            array(pairs.into_iter().map(|pair| Frame::Array(<[_; 2]>::from(pair).into())).collect())
        }
        Frame::Set(members) => tagged(
            lua,
            "set",
            dictionary(lua, members.into_iter().map(|it| Ok((convert(it)?, Value::Boolean(true)))))?,
        ),
        Frame::Map(pairs) | Frame::NestedMap(pairs) => tagged(
            lua,
            "map",
            dictionary(lua, pairs.into_iter().map(|(key, it)| Ok((convert(key)?, convert(it)?))))?,
        ),
    }
}

/// A Lua table with these keys and values.
fn dictionary(lua: &Lua, pairs: impl Iterator<Item = mlua::Result<(Value, Value)>>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for pair in pairs {
        budget::spend(lua, 1)?;
        let (key, value) = pair?;
        table.raw_set(key, value)?;
    }
    Ok(table)
}

/// The reply for the result of a script that has chosen `protocol`.
pub(crate) fn to_frame(lua: &Lua, value: &Value, protocol: Protocol) -> mlua::Result<Frame> {
    ReplyBuilder { lua, protocol, bytes: 0 }.frame(value, DEPTH_MAX)
}

/// The value of a Lua number. `mlua` presents whole numbers as integers.
pub(crate) fn number(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| value.as_integer().map(|integer| integer as f64))
}

/// Counts a reply's size, which shared tables and strings can make far larger than the heap.
struct ReplyBuilder<'a> {
    lua: &'a Lua,
    protocol: Protocol,
    bytes: usize,
}

impl ReplyBuilder<'_> {
    fn frame(&mut self, value: &Value, depth: usize) -> mlua::Result<Frame> {
        self.reserve(size_of::<Frame>())?;
        Ok(match value {
            Value::String(string) => Frame::Bulk(self.copy(string)?),
            Value::Boolean(flag) if self.protocol == Protocol::Resp3 => Scripted::Boolean(*flag).into(),
            Value::Boolean(true) => Frame::Integer(1),
            Value::Table(_) if depth == 0 => {
                let reason = Stop::Library { limit: DEPTH_MAX, unit: "nested tables in its result" };
                return Err(budget::stop(self.lua, reason));
            }
            Value::Table(table) => self.table(table, depth - 1)?,
            other => number(other).map_or(Frame::Null, |number| Frame::Integer(number as i64)),
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<Frame> {
        if let Value::String(text) = table.raw_get("err")? {
            return self.copy(&text).map(Frame::error);
        }
        if let Value::String(text) = table.raw_get("ok")? {
            return self.copy(&text).map(Frame::Simple);
        }
        if let Some(number) = number(&table.raw_get("double")?) {
            return Ok(Score::new(number).map_or_else(|| Scripted::NotANumber.into(), Frame::Double));
        }
        if let Value::String(digits) = table.raw_get("big_number")? {
            return self.copy(&digits).map(|digits| Scripted::big_number(&digits).into());
        }
        if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            return Ok(Scripted::verbatim(&format.as_bytes(), self.copy(&text)?).into());
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let pairs = map.pairs().map(|pair| {
                let (key, value) = pair?;
                Ok((self.frame(&key, depth)?, self.frame(&value, depth)?))
            });
            return pairs.collect::<mlua::Result<_>>().map(Frame::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<Value, Value>().map(|pair| self.frame(&pair?.0, depth));
            return members.collect::<mlua::Result<_>>().map(Frame::Set);
        }
        table
            .sequence_values()
            .map(|item| self.frame(&item?, depth))
            .collect::<mlua::Result<_>>()
            .map(Frame::Array)
    }

    fn copy(&mut self, string: &LuaString) -> mlua::Result<Bytes> {
        let bytes = string.as_bytes();
        self.reserve(bytes.len())?;
        Ok(Bytes::copy_from_slice(&bytes))
    }

    fn reserve(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        budget::spend(self.lua, 1)?;
        budget::allow_bytes(self.lua, self.bytes)
    }
}
