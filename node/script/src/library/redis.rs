//! The `redis` table.

use super::session;
use crate::cache::sha1_hex;
use crate::session::CommandError;
use crate::{budget, convert};
use anser_model::operation::Score;
use anser_resp::{Frame, Protocol};
use bytes::Bytes;
use mlua::{Error, Lua, LuaString, MultiValue, Table, Value, Variadic};

/// Maximum number of log lines of one run.
const LOG_LINES_MAX: usize = 16;
/// Log lines are cut to this length.
const LOG_LINE_BYTES_MAX: usize = 1024;

pub(super) fn create(lua: &Lua) -> mlua::Result<Table> {
    let redis = lua.create_table_from([
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REDIS_VERSION_NUM", 0x07_02_00),
    ])?;
    redis.set("REDIS_VERSION", "7.2.0")?;
    let call = |lua: &Lua, arguments| match call(lua, &arguments)? {
        Frame::Error(text) => Err(Error::external(CommandError(text))),
        frame => result(lua, frame),
    };
    redis.set("call", lua.create_function(call)?)?;
    redis.set("pcall", lua.create_function(|lua, arguments| result(lua, self::call(lua, &arguments)?))?)?;
    redis.set("error_reply", lua.create_function(error_reply)?)?;
    redis
        .set("status_reply", lua.create_function(|lua, text: LuaString| convert::tagged(lua, "ok", text))?)?;
    redis.set("sha1hex", lua.create_function(|_, text: LuaString| Ok(sha1_hex(&text.as_bytes())))?)?;
    redis.set("log", lua.create_function(log)?)?;
    redis.set("setresp", lua.create_function(set_protocol)?)?;
    // Scripts for Redis before version 5 call this to replicate their commands, which is the only mode here.
    redis.set("replicate_commands", lua.create_function(|_, ()| Ok(true))?)?;
    Ok(redis)
}

fn call(lua: &Lua, values: &MultiValue) -> mlua::Result<Frame> {
    if values.is_empty() {
        return Ok(Frame::error("ERR Please specify at least one argument for this redis lib call"));
    }
    budget::allow_bytes(lua, values.iter().filter_map(Value::as_string).map(|it| it.as_bytes().len()).sum())?;
    let Some(arguments) = values.iter().map(argument).collect::<Option<Vec<_>>>() else {
        return Ok(Frame::error("ERR Lua redis lib command arguments must be strings or integers"));
    };
    let reply = session(lua)?.call(&arguments);
    reply.map_err(|reason| budget::stop(lua, reason))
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

/// All levels log at `debug`, so that clients cannot fill the operator's log.
fn log(lua: &Lua, (level, words): (u8, Variadic<LuaString>)) -> mlua::Result<()> {
    let mut session = session(lua)?;
    session.logged += 1;
    if session.logged <= LOG_LINES_MAX {
        let mut line = Vec::new();
        for word in words.iter().map(LuaString::as_bytes) {
            line.extend(word.iter().chain(b" ").take(LOG_LINE_BYTES_MAX - line.len()));
        }
        tracing::debug!(level, text = ?String::from_utf8_lossy(line.trim_ascii_end()), "script log");
    }
    Ok(())
}

fn set_protocol(lua: &Lua, version: i64) -> mlua::Result<()> {
    session(lua)?.protocol = match version {
        2 => Protocol::Resp2,
        3 => Protocol::Resp3,
        _ => return Err(Error::runtime("RESP version must be 2 or 3.")),
    };
    Ok(())
}
