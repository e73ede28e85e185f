//! Builds Lua values from MessagePack, directly in the Lua heap.
//!
//! Invariant (I-273): a length in the input reserves no memory, and the nesting is bounded.

use super::marker;
use crate::budget::{self, Stop};
use crate::library::packing::{self, big_endian, check_values};
use mlua::{Error, Lua, MultiValue, Table, Value};

/// Maximum nesting. Each level takes stack space.
const DEPTH_MAX: usize = 1000;

pub(super) struct MessageUnpacker<'a> {
    lua: &'a Lua,
    unread: &'a [u8],
    /// The number of outermost values so far, including an incomplete one.
    results: usize,
}

impl<'a> MessageUnpacker<'a> {
    pub fn new(lua: &'a Lua, input: &'a [u8]) -> MessageUnpacker<'a> {
        MessageUnpacker { lua, unread: input, results: 0 }
    }

    pub fn unread_bytes(&self) -> usize {
        self.unread.len()
    }

    /// Reads values until the input ends, but at most `limit`.
    pub fn values(&mut self, limit: usize) -> mlua::Result<MultiValue> {
        let mut values = MultiValue::new();
        while !self.unread.is_empty() && self.results < limit {
            self.results += 1;
            values.push_back(self.value(0)?);
        }
        Ok(values)
    }

    /// Reads a value that lies within `depth` tables.
    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        budget::spend(self.lua, 1)?;
        // Each level holds a table, and perhaps a key.
        check_values(self.lua, self.results + 2 * depth)?;
        let first = self.unsigned(1)? as u8;
        match first {
            marker::NIL => Ok(Value::Nil),
            marker::FALSE => Ok(Value::Boolean(false)),
            marker::TRUE => Ok(Value::Boolean(true)),
            marker::SHORT_MAP..marker::SHORT_ARRAY => self.map(u64::from(first - marker::SHORT_MAP), depth),
            marker::SHORT_ARRAY..marker::SHORT_STRING => {
                self.array(u64::from(first - marker::SHORT_ARRAY), depth)
            }
            marker::SHORT_STRING..marker::NIL => self.string(u64::from(first - marker::SHORT_STRING)),
            marker::STRING_8..marker::ARRAY_16 => {
                let length = self.unsigned(1 << (first - marker::STRING_8))?;
                self.string(length)
            }
            marker::ARRAY_16..marker::MAP_16 => {
                let count = self.unsigned(2 << (first - marker::ARRAY_16))?;
                self.array(count, depth)
            }
            marker::MAP_16..marker::SHORT_NEGATIVE => {
                let count = self.unsigned(2 << (first - marker::MAP_16))?;
                self.map(count, depth)
            }
            _ => self.number(first).map(Value::Number),
        }
    }

    fn number(&mut self, first: u8) -> mlua::Result<f64> {
        match first {
            0..marker::SHORT_MAP | marker::SHORT_NEGATIVE..=u8::MAX => Ok(f64::from(first as i8)),
            marker::FLOAT_32 => Ok(f64::from(f32::from_bits(self.unsigned(4)? as u32))),
            marker::FLOAT_64 => Ok(f64::from_bits(self.unsigned(8)?)),
            marker::UNSIGNED_8..marker::SIGNED_8 => {
                let integer = self.unsigned(1 << (first - marker::UNSIGNED_8))?;
                // As in Redis, an integer from 2^63 on becomes negative.
                Ok(integer as i64 as f64)
            }
            marker::SIGNED_8..=marker::SIGNED_64 => {
                let width = 1_usize << (first - marker::SIGNED_8);
                let spare_bits = 64 - 8 * width;
                let shifted = (self.unsigned(width)? << spare_bits) as i64;
                Ok((shifted >> spare_bits) as f64)
            }
            _ => Err(Error::runtime("Bad data format in input.")),
        }
    }

    fn string(&mut self, length: u64) -> mlua::Result<Value> {
        let bytes = self.take(length as usize)?;
        packing::string(self.lua, bytes)
    }

    fn array(&mut self, count: u64, depth: usize) -> mlua::Result<Value> {
        let table = self.table(depth)?;
        for index in 1..=count as usize {
            let element = self.value(depth + 1)?;
            budget::make_room_for_element(self.lua, index)?;
            table.raw_seti(index, element)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, count: u64, depth: usize) -> mlua::Result<Value> {
        let table = self.table(depth)?;
        for _ in 0..count {
            let key = self.value(depth + 1)?;
            let value = self.value(depth + 1)?;
            budget::make_room(self.lua, 0)?;
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }

    fn table(&self, depth: usize) -> mlua::Result<Table> {
        if depth >= DEPTH_MAX {
            let reason = Stop::Library { limit: DEPTH_MAX, unit: "levels of MessagePack" };
            return Err(budget::stop(self.lua, reason));
        }
        self.lua.create_table()
    }

    fn unsigned(&mut self, width: usize) -> mlua::Result<u64> {
        Ok(big_endian(self.take(width)?))
    }

    fn take(&mut self, length: usize) -> mlua::Result<&'a [u8]> {
        self.unread.split_off(..length).ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}
