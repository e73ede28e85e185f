//! The functions that scripts get from Rust.
//!
//! Invariant: a function checks the run's limits in every loop whose length the heap's size does not bound.

mod bit;
mod json;
mod message_pack;
mod packing;
mod pattern;
mod redis;
mod string;
mod structure;

use crate::budget::{self, Stop};
use crate::session::{MissingFeature, ScriptSession};
use mlua::{AppDataRefMut, Error, Lua, Table};

/// A table of libraries by name, which `sandbox.lua` completes.
pub(crate) fn create(lua: &Lua) -> mlua::Result<Table> {
    lua.create_table_from([
        ("redis", redis::create(lua)?),
        ("string", string::create(lua)?),
        ("math", math(lua)?),
        ("cjson", json::create(lua)?),
        ("cmsgpack", message_pack::create(lua)?),
        ("struct", structure::create(lua)?),
        ("bit", bit::create(lua)?),
        ("refuse", refusals(lua)?),
    ])
}

/// The functions with which `sandbox.lua` raises the errors that Redis lacks.
fn refusals(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_function(|lua, name: String| refuse(lua, Stop::MissingLibrary(name)))?;
    // Dramatiq probes this limit with `pcall`.
    let unpack = lua.create_function(|lua, limit: usize| {
        refuse(lua, Stop::Library { limit, unit: "results of `unpack`" })
    })?;
    lua.create_table_from([("library", library), ("unpack", unpack)])
}

/// Raises an error that a script can catch only before its first write.
fn refuse(lua: &Lua, reason: Stop) -> mlua::Result<()> {
    let has_written = session(lua)?.has_written;
    Err(if has_written { budget::stop(lua, reason) } else { Error::external(MissingFeature(reason)) })
}

/// Not the native random numbers, since the whole process shares their state.
fn math(lua: &Lua) -> mlua::Result<Table> {
    let random = lua.create_function(|lua, bounds: (Option<f64>, Option<f64>)| {
        let (low, high) = match bounds {
            (None, _) => return Ok(session(lua)?.random.f64()),
            (Some(high), None) => (1, high as i64),
            (Some(low), Some(high)) => (low as i64, high as i64),
        };
        if low > high {
            return Err(Error::runtime("bad argument to 'random' (interval is empty)"));
        }
        Ok(session(lua)?.random.i64(low..=high) as f64)
    })?;
    let seed =
        lua.create_function(|lua, seed: f64| session(lua).map(|mut it| it.random.seed(seed.to_bits())))?;
    lua.create_table_from([("random", random), ("randomseed", seed)])
}

pub(crate) fn session(lua: &Lua) -> mlua::Result<AppDataRefMut<'_, ScriptSession>> {
    lua.app_data_mut().ok_or_else(|| Error::runtime("no script is running"))
}
