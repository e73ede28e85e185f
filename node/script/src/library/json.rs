//! The `cjson` table.
//!
//! Invariant: every run starts with the default settings. Not one set for all scripts, as in Redis, since a
//! script's result would then depend on the node and the thread that run it.

use super::session;
use crate::json::{self, DIGITS_MAX, JsonSettings, NonFinite};
use mlua::{Error, FromLuaMulti, Function, IntoLuaMulti, Lua, LuaString, Table, Value};
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;

/// The greatest value of a numeric setting.
const SETTING_MAX: usize = i32::MAX as usize;

/// Where the functions of a table keep their settings.
#[derive(Clone)]
enum Scope {
    /// The global table uses those of the current run.
    Run,
    /// A table from `cjson.new` has its own.
    Instance(Rc<Cell<JsonSettings>>),
}

impl Scope {
    fn get(&self, lua: &Lua) -> mlua::Result<JsonSettings> {
        match self {
            Scope::Run => Ok(session(lua)?.json),
            Scope::Instance(settings) => Ok(settings.get()),
        }
    }

    fn set(&self, lua: &Lua, changed: JsonSettings) -> mlua::Result<()> {
        match self {
            Scope::Run => session(lua)?.json = changed,
            Scope::Instance(settings) => settings.set(changed),
        }
        Ok(())
    }

    /// A Lua function that can read and change the settings.
    fn function<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        lua: &Lua,
        body: impl Fn(&Lua, &mut JsonSettings, A) -> mlua::Result<R> + 'static,
    ) -> mlua::Result<Function> {
        let scope = self.clone();
        lua.create_function(move |lua, arguments| {
            let mut settings = scope.get(lua)?;
            let result = body(lua, &mut settings, arguments)?;
            scope.set(lua, settings)?;
            Ok(result)
        })
    }
}

pub(super) fn create(lua: &Lua) -> mlua::Result<Table> {
    table(lua, &Scope::Run)
}

fn table(lua: &Lua, scope: &Scope) -> mlua::Result<Table> {
    let encode = |lua: &Lua, settings: &mut JsonSettings, value: Value| json::encode(lua, settings, &value);
    let decode = |lua: &Lua, settings: &mut JsonSettings, text: LuaString| {
        json::decode(lua, settings, &text.as_bytes())
    };
    let cjson = lua.create_table_from([
        ("encode", scope.function(lua, encode)?),
        ("decode", scope.function(lua, decode)?),
        ("new", lua.create_function(|lua, ()| table(lua, &Scope::Instance(Rc::default())))?),
        ("encode_sparse_array", scope.function(lua, sparse_array)?),
        ("encode_invalid_numbers", scope.function(lua, non_finite)?),
        (
            "decode_invalid_numbers",
            scope.function(lua, |_, it, new| switch(&mut it.decodes_invalid_numbers, new))?,
        ),
        ("encode_keep_buffer", scope.function(lua, |_, it, new| switch(&mut it.keeps_buffer, new))?),
        (
            "encode_max_depth",
            scope.function(lua, |_, it, new| integer(&mut it.encode_depth_max, new, 1..=SETTING_MAX))?,
        ),
        (
            "decode_max_depth",
            scope.function(lua, |_, it, new| integer(&mut it.decode_depth_max, new, 1..=SETTING_MAX))?,
        ),
        (
            "encode_number_precision",
            scope.function(lua, |_, it, new| integer(&mut it.digits, new, 1..=DIGITS_MAX))?,
        ),
    ])?;
    cjson.set("null", Value::NULL)?;
    cjson.set("_NAME", "cjson")?;
    cjson.set("_VERSION", "2.1.0")?;
    Ok(cjson)
}

fn sparse_array(
    _: &Lua,
    settings: &mut JsonSettings,
    (converts, ratio, length_max): (Value, Option<f64>, Option<f64>),
) -> mlua::Result<(bool, usize, usize)> {
    Ok((
        switch(&mut settings.converts_sparse_arrays, converts)?,
        integer(&mut settings.sparse_ratio, ratio, 0..=SETTING_MAX)?,
        integer(&mut settings.sparse_length_max, length_max, 0..=SETTING_MAX)?,
    ))
}

/// Like [`switch`], with the third state `"null"`.
fn non_finite(lua: &Lua, settings: &mut JsonSettings, new: Value) -> mlua::Result<Value> {
    settings.non_finite = match &new {
        Value::Nil => settings.non_finite,
        Value::String(word) if *word == "null" => NonFinite::Null,
        other if is_on(other)? => NonFinite::Name,
        _ => NonFinite::Error,
    };
    match settings.non_finite {
        NonFinite::Error => Ok(Value::Boolean(false)),
        NonFinite::Name => Ok(Value::Boolean(true)),
        NonFinite::Null => lua.create_string("null").map(Value::String),
    }
}

/// Changes a setting unless `new` is nil, and returns it.
fn switch(setting: &mut bool, new: Value) -> mlua::Result<bool> {
    if !new.is_nil() {
        *setting = is_on(&new)?;
    }
    Ok(*setting)
}

fn is_on(value: &Value) -> mlua::Result<bool> {
    match value {
        Value::Boolean(is_on) => Ok(*is_on),
        Value::String(word) if *word == "on" => Ok(true),
        Value::String(word) if *word == "off" => Ok(false),
        _ => Err(Error::runtime("bad argument (invalid option; expected true, false, 'on' or 'off')")),
    }
}

/// Changes a setting unless `new` is nil, and returns it.
fn integer(setting: &mut usize, new: Option<f64>, range: RangeInclusive<usize>) -> mlua::Result<usize> {
    if let Some(new) = new {
        *setting = usize::try_from(new as i64).ok().filter(|new| range.contains(new)).ok_or_else(|| {
            let (least, greatest) = range.into_inner();
            Error::runtime(format!("bad argument (expected integer between {least} and {greatest})"))
        })?;
    }
    Ok(*setting)
}
