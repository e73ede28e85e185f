//! The limits and errors that `cmsgpack` and `struct` share.
//!
//! Invariant (I-273): memory is checked against the run's limit before it is allocated.

use crate::budget::{self, Stop};
use mlua::{Error, Lua, Value};

/// Most values that an unpacker holds at once. Each may take one of the 8,000 references of `mlua`.
const VALUES_MAX: usize = 7000;
/// 2^63, the least number above all signed 64-bit integers.
pub(super) const SIGNED_END: f64 = (1_u64 << 63) as f64;

/// The output of a packer. Shared strings and tables can make it far larger than the heap.
pub(super) struct PackedBytes<'a> {
    pub lua: &'a Lua,
    bytes: Vec<u8>,
}

impl<'a> PackedBytes<'a> {
    pub fn new(lua: &'a Lua) -> PackedBytes<'a> {
        PackedBytes { lua, bytes: Vec::new() }
    }

    pub fn position(&self) -> usize {
        self.bytes.len()
    }

    pub fn put(&mut self, added: &[u8]) -> mlua::Result<()> {
        budget::allow_bytes(self.lua, self.bytes.len() + added.len())?;
        self.bytes.extend_from_slice(added);
        Ok(())
    }

    pub fn finish(self) -> mlua::Result<Value> {
        string(self.lua, &self.bytes)
    }
}

/// Copies bytes into the Lua heap.
pub(super) fn string(lua: &Lua, bytes: &[u8]) -> mlua::Result<Value> {
    budget::make_room(lua, bytes.len())?;
    lua.create_string(bytes).map(Value::String)
}

/// Stops the run if an unpacker would hold too many values.
pub(super) fn check_values(lua: &Lua, count: usize) -> mlua::Result<()> {
    if count > VALUES_MAX {
        return Err(budget::stop(lua, Stop::Library { limit: VALUES_MAX, unit: "unpacked values" }));
    }
    Ok(())
}

/// The number in the last eight of these bytes, the most significant of which comes first.
pub(super) fn big_endian<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    bytes.into_iter().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

pub(super) fn bad_argument(reason: &str) -> Error {
    Error::runtime(format!("bad argument ({reason})"))
}
