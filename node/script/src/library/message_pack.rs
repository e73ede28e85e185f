//! The `cmsgpack` table: MessagePack without its binary and extension types, as in Redis.
//!
//! Not a MessagePack library, since most of the work is the mapping to Lua values within a run's limits.

mod packer;
mod unpacker;

use super::packing::{PackedBytes, bad_argument};
use mlua::{Error, Lua, LuaString, MultiValue, Table, Value};
use unpacker::MessageUnpacker;

/// The first byte of an encoded value. The markers of one type are consecutive, by the width of the number or
/// length that follows. The short forms hold their length in the marker's low bits.
mod marker {
    pub const SHORT_MAP: u8 = 0x80;
    pub const SHORT_ARRAY: u8 = 0x90;
    pub const SHORT_STRING: u8 = 0xa0;
    pub const NIL: u8 = 0xc0;
    pub const FALSE: u8 = 0xc2;
    pub const TRUE: u8 = 0xc3;
    pub const FLOAT_32: u8 = 0xca;
    pub const FLOAT_64: u8 = 0xcb;
    pub const UNSIGNED_8: u8 = 0xcc;
    pub const SIGNED_8: u8 = 0xd0;
    pub const SIGNED_64: u8 = 0xd3;
    pub const STRING_8: u8 = 0xd9;
    pub const ARRAY_16: u8 = 0xdc;
    pub const MAP_16: u8 = 0xde;
    pub const SHORT_NEGATIVE: u8 = 0xe0;
}

pub(super) fn create(lua: &Lua) -> mlua::Result<Table> {
    let unpack_all = |lua: &Lua, data: LuaString| unpack(lua, (data, 0.0, None));
    let unpack_one = |lua: &Lua, (data, offset): (LuaString, Option<f64>)| unpack(lua, (data, 1.0, offset));
    let cmsgpack = lua.create_table_from([
        ("pack", lua.create_function(pack)?),
        ("unpack", lua.create_function(unpack_all)?),
        ("unpack_one", lua.create_function(unpack_one)?),
        ("unpack_limit", lua.create_function(unpack)?),
    ])?;
    cmsgpack.set("_NAME", "cmsgpack")?;
    cmsgpack.set("_VERSION", "lua-cmsgpack 0.4.0")?;
    Ok(cmsgpack)
}

fn pack(lua: &Lua, values: MultiValue) -> mlua::Result<Value> {
    if values.is_empty() {
        return Err(bad_argument("MessagePack pack needs input."));
    }
    let mut out = PackedBytes::new(lua);
    for value in &values {
        packer::write_value(&mut out, value, 0)?;
    }
    out.finish()
}

/// Returns the next offset, which is -1 at the end, and up to `limit` values. If both the limit and the
/// offset are 0, returns all values and no offset.
fn unpack(lua: &Lua, (data, limit, offset): (LuaString, f64, Option<f64>)) -> mlua::Result<MultiValue> {
    let data = data.as_bytes();
    let length = data.len();
    let limit = limit as i64;
    let offset = offset.unwrap_or(0.0) as i64;
    if offset < 0 || limit < 0 {
        // Redis reports the length as the limit.
        let text = format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        return Err(Error::runtime(text));
    }
    let Some(input) = data.get(offset as usize..) else {
        return Err(Error::runtime(format!("Start offset {offset} greater than input length {length}.")));
    };
    let mut unpacker = MessageUnpacker::new(lua, input);
    if limit == 0 && offset == 0 {
        return unpacker.values(usize::MAX);
    }
    let mut values = unpacker.values(limit as usize)?;
    let next_offset = match unpacker.unread_bytes() {
        0 => -1.0,
        unread => (length - unread) as f64,
    };
    values.push_front(Value::Number(next_offset));
    Ok(values)
}
