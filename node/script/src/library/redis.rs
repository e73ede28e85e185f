//! The `redis` table.

use super::session;
use crate::budget::Stop;
use crate::cache::sha1_hex;
use crate::session::{Called, CommandError, MissingFeature};
use crate::{budget, convert};
use anser_model::types::operation::Score;
use anser_resp::{ErrorClass, ErrorReply, Frame, Protocol};
use bytes::Bytes;
use mlua::{Error, Lua, LuaString, MultiValue, Table, Value, Variadic};

/// Maximum number of log lines of one run.
const LOG_LINES_MAX: usize = 16;
/// Log lines are cut to this length.
const LOG_LINE_BYTES_MAX: usize = 1024;
/// The union of the flags of `redis.set_repl`.
const REPLICATE_ALL: i64 = 3;

pub(super) fn create(lua: &Lua) -> mlua::Result<Table> {
    let redis = lua.create_table_from([
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_REPLICA", 2),
        ("REPL_SLAVE", 2),
        ("REPL_ALL", REPLICATE_ALL),
        ("REDIS_VERSION_NUM", 0x07_02_00),
    ])?;
    redis.set("REDIS_VERSION", "7.2.0")?;
    redis.set("call", lua.create_function(call)?)?;
    redis.set("pcall", lua.create_function(protected_call)?)?;
    redis.set("error_reply", lua.create_function(error_reply)?)?;
    redis
        .set("status_reply", lua.create_function(|lua, text: LuaString| convert::tagged(lua, "ok", text))?)?;
    redis.set("sha1hex", lua.create_function(sha1)?)?;
    redis.set("log", lua.create_function(log)?)?;
    redis.set("setresp", lua.create_function(set_protocol)?)?;
    // Scripts for Redis before version 5 call this to replicate their commands, which is the only mode here.
    redis.set("replicate_commands", lua.create_function(|_, ()| Ok(true))?)?;
    redis.set("set_repl", lua.create_function(set_replication)?)?;
    redis.set("acl_check_cmd", lua.create_function(is_permitted)?)?;
    // These do nothing in Redis either, outside a session of its debugger.
    redis.set("breakpoint", lua.create_function(|_, ()| Ok(false))?)?;
    redis.set("debug", lua.create_function(|_, ()| Ok(()))?)?;
    Ok(redis)
}

/// The Lua error for an error reply that Redis has too.
fn raised(text: impl Into<Bytes>) -> Error {
    Error::external(CommandError(ErrorReply { text: text.into(), class: ErrorClass::Ordinary }))
}

fn call(lua: &Lua, values: MultiValue) -> mlua::Result<Value> {
    match execute(lua, &values)? {
        Called::Replied(Frame::Error(error)) => Err(Error::external(CommandError(error))),
        Called::Replied(frame) => result(lua, frame),
        Called::Missing(error) => Err(Error::external(MissingFeature(Stop::MissingCommand(error)))),
    }
}

fn protected_call(lua: &Lua, values: MultiValue) -> mlua::Result<Value> {
    match execute(lua, &values)? {
        Called::Replied(frame) => result(lua, frame),
        Called::Missing(error) => result(lua, Frame::Error(error)),
    }
}

fn execute(lua: &Lua, values: &MultiValue) -> mlua::Result<Called> {
    let called = match request(lua, values)? {
        // A failed check records its own reason, which the resulting halt does not replace.
        Ok(arguments) => session(lua)?.call(&arguments, &|| budget::spend(lua, 0).is_ok()),
        Err(text) => Ok(Called::Replied(Frame::error(text))),
    };
    budget::credit(lua, session(lua)?.work());
    called.map_err(|reason| budget::stop(lua, reason))
}

fn is_permitted(lua: &Lua, values: MultiValue) -> mlua::Result<bool> {
    let arguments = request(lua, &values)?.map_err(raised)?;
    let is_permitted = session(lua)?.is_permitted(&arguments);
    is_permitted.ok_or_else(|| raised("ERR Invalid command passed to redis.acl_check_cmd()"))
}

/// A command's name and arguments, or the error reply if the values are no request.
fn request(lua: &Lua, values: &MultiValue) -> mlua::Result<Result<Vec<Bytes>, &'static str>> {
    if values.is_empty() {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    budget::allow_bytes(lua, values.iter().filter_map(Value::as_string).map(|it| it.as_bytes().len()).sum())?;
    let arguments: Option<_> = values.iter().map(argument).collect();
    Ok(arguments.ok_or("ERR Lua redis lib command arguments must be strings or integers"))
}

fn argument(value: &Value) -> Option<Bytes> {
    if let Value::String(string) = value {
        return Some(Bytes::copy_from_slice(&string.as_bytes()));
    }
    Some(Score::new(convert::number(value)?).map_or("nan".into(), |number| number.to_string().into()))
}

fn result(lua: &Lua, frame: Frame) -> mlua::Result<Value> {
    let protocol = session(lua)?.protocol;
    convert::to_lua(lua, frame, protocol)
}

/// The first word is the error's code. A single word gets the code `ERR`.
fn error_reply(lua: &Lua, text: LuaString) -> mlua::Result<Value> {
    let text = text.as_bytes();
    let text = text.strip_prefix(b"-").unwrap_or(&text);
    let code: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
    convert::tagged(lua, "err", lua.create_string([code, text].concat())?)
}

/// A value that is no string or number, such as the `false` for a missing key, counts as the empty string.
fn sha1(lua: &Lua, value: Value) -> mlua::Result<String> {
    Ok(lua.coerce_string(value)?.map_or_else(|| sha1_hex(b""), |text| sha1_hex(&text.as_bytes())))
}

/// All levels log at `debug`, so that clients cannot fill the operator's log. Values other than strings and
/// numbers are left out.
fn log(lua: &Lua, (level, values): (u8, Variadic<Value>)) -> mlua::Result<()> {
    session(lua)?.logged += 1;
    if session(lua)?.logged <= LOG_LINES_MAX {
        let mut line = Vec::new();
        for value in values {
            if let Some(word) = lua.coerce_string(value)? {
                line.extend(word.as_bytes().iter().chain(b" ").take(LOG_LINE_BYTES_MAX - line.len()));
            }
        }
        tracing::debug!(level, text = ?String::from_utf8_lossy(line.trim_ascii_end()), "script log");
    }
    Ok(())
}

/// Only checks its argument. Every write is replicated, since a key has no primary copy that could differ
/// from the others.
fn set_replication(lua: &Lua, values: MultiValue) -> mlua::Result<()> {
    let Ok([flags]) = <[Value; 1]>::try_from(values.into_vec()) else {
        return Err(raised("ERR redis.set_repl() requires one argument."));
    };
    if (0..=REPLICATE_ALL).contains(&(lua.coerce_number(flags)?.unwrap_or_default() as i64)) {
        return Ok(());
    }
    Err(raised("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."))
}

fn set_protocol(lua: &Lua, version: i64) -> mlua::Result<()> {
    session(lua)?.protocol = match version {
        2 => Protocol::Resp2,
        3 => Protocol::Resp3,
        _ => return Err(Error::runtime("RESP version must be 2 or 3.")),
    };
    Ok(())
}
