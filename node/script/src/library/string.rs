//! The string functions whose native versions can run without bound.

use super::pattern::{Capture, Matcher};
use crate::budget;
use mlua::{Error, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};
use std::ops::Range;

pub(super) fn create(lua: &Lua) -> Result<Table> {
    lua.create_table_from([
        ("find", lua.create_function(find)?),
        ("match", lua.create_function(first_match)?),
        ("gmatch", lua.create_function(next_match)?),
        ("gsub", lua.create_function(substitute)?),
        ("rep", lua.create_function(repeat)?),
    ])
}

fn repeat(lua: &Lua, (text, count): (LuaString, f64)) -> Result<LuaString> {
    let text = text.as_bytes();
    budget::allow_bytes(lua, text.len().saturating_mul(count as usize))?;
    lua.create_string(text.repeat(count as usize))
}

fn find(
    lua: &Lua,
    (subject, pattern, start, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> Result<MultiValue> {
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let mut matcher = Matcher::new(lua, &subject);
    let start = offset(start, subject.len());
    let found = if is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        matcher.search_plain(&pattern, start)?
    } else {
        let (pattern, is_anchored) = without_anchor(&pattern);
        matcher.search(pattern, start, is_anchored)?
    };
    let Some(found) = found else { return Value::Nil.into_lua_multi(lua) };
    let captures: Result<MultiValue> = matcher.captures.iter().map(|it| value(lua, &subject, it)).collect();
    (found.start + 1, found.end, captures?).into_lua_multi(lua)
}

fn first_match(
    lua: &Lua,
    (subject, pattern, start): (LuaString, LuaString, Option<f64>),
) -> Result<MultiValue> {
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let mut matcher = Matcher::new(lua, &subject);
    let (pattern, is_anchored) = without_anchor(&pattern);
    match matcher.search(pattern, offset(start, subject.len()), is_anchored)? {
        Some(found) => values(lua, &subject, &matcher, found),
        None => Value::Nil.into_lua_multi(lua),
    }
}

/// One step of `gmatch`: the offset of the next step, and the captures.
fn next_match(lua: &Lua, (subject, pattern, start): (LuaString, LuaString, usize)) -> Result<MultiValue> {
    let subject = subject.as_bytes();
    let mut matcher = Matcher::new(lua, &subject);
    let Some(found) = matcher.search(&pattern.as_bytes(), start, false)? else {
        return start.into_lua_multi(lua);
    };
    (found.end + usize::from(found.is_empty()), values(lua, &subject, &matcher, found)?).into_lua_multi(lua)
}

fn substitute(
    lua: &Lua,
    (subject, pattern, replacement, count_max): (LuaString, LuaString, Value, Option<f64>),
) -> Result<(LuaString, usize)> {
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let mut matcher = Matcher::new(lua, &subject);
    let (pattern, is_anchored) = without_anchor(&pattern);
    let replacement = lua.coerce_string(replacement.clone())?.map_or(replacement, Value::String);
    let count_max =
        count_max.map_or(usize::MAX, |count| count as usize).min(if is_anchored { 1 } else { usize::MAX });
    let mut out = Output::new(lua);
    let mut copied = 0;
    let mut start = 0;
    let mut count = 0;
    while count < count_max
        && let Some(found) = matcher.search(pattern, start, is_anchored)?
    {
        out.append(part(&subject, copied..found.start))?;
        replace(&mut out, &subject, &mut matcher, found.clone(), &replacement)?;
        copied = found.end;
        start = found.end + usize::from(found.is_empty());
        count += 1;
    }
    out.append(part(&subject, copied..subject.len()))?;
    Ok((lua.create_string(&out.bytes)?, count))
}

/// Appends the replacement of one match.
fn replace(
    out: &mut Output<'_>,
    subject: &[u8],
    matcher: &mut Matcher<'_>,
    found: Range<usize>,
    replacement: &Value,
) -> Result<()> {
    let lua = out.lua;
    let result = match replacement {
        Value::String(template) => return expand(out, subject, matcher, found, &template.as_bytes()),
        Value::Table(table) => table.get(values(lua, subject, matcher, found.clone())?.pop_front())?,
        Value::Function(function) => function.call(values(lua, subject, matcher, found.clone())?)?,
        _ => return Err(Error::runtime("bad argument #3 to 'gsub' (string/function/table expected)")),
    };
    if matches!(result, Value::Nil | Value::Boolean(false)) {
        return out.append(part(subject, found));
    }
    let type_name = result.type_name();
    let invalid = || Error::runtime(format!("invalid replacement value (a {type_name})"));
    out.append(&lua.coerce_string(result)?.ok_or_else(invalid)?.as_bytes())
}

/// Appends a template, in which `%0` stands for the match and `%1` to `%9` for its captures.
fn expand(
    out: &mut Output<'_>,
    subject: &[u8],
    matcher: &mut Matcher<'_>,
    found: Range<usize>,
    template: &[u8],
) -> Result<()> {
    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        matcher.spend(1)?;
        match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
            Some(b'0') => out.append(part(subject, found.clone()))?,
            Some(b'1') if matcher.captures.is_empty() => out.append(part(subject, found.clone()))?,
            Some(digit @ b'1'..=b'9') => match matcher.captures.get(usize::from(digit - b'1')) {
                Some(Capture::Text(range)) => out.append(part(subject, range.clone()))?,
                Some(Capture::Position(at)) => out.append((at + 1).to_string().as_bytes())?,
                Some(Capture::Open(_)) | None => return Err(Error::runtime("invalid capture index")),
            },
            escaped => out.append(&[escaped.unwrap_or(byte)])?,
        }
    }
    Ok(())
}

/// The result of a substitution. Replacement functions can nest substitutions, whose sizes add up.
struct Output<'a> {
    lua: &'a Lua,
    bytes: Vec<u8>,
}

/// The size of all unfinished substitutions.
struct OutputBytes(usize);

impl<'a> Output<'a> {
    fn new(lua: &'a Lua) -> Output<'a> {
        if lua.app_data_ref::<OutputBytes>().is_none() {
            lua.set_app_data(OutputBytes(0));
        }
        Output { lua, bytes: Vec::new() }
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        if let Some(mut total) = self.lua.app_data_mut::<OutputBytes>() {
            budget::allow_bytes(self.lua, total.0 + bytes.len())?;
            total.0 += bytes.len();
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        if let Some(mut total) = self.lua.app_data_mut::<OutputBytes>() {
            total.0 -= self.bytes.len();
        }
    }
}

/// The captures of a match, or the whole match if there are none.
fn values(lua: &Lua, subject: &[u8], matcher: &Matcher<'_>, found: Range<usize>) -> Result<MultiValue> {
    let whole = matcher.captures.is_empty().then_some(Capture::Text(found));
    matcher.captures.iter().chain(&whole).map(|capture| value(lua, subject, capture)).collect()
}

fn value(lua: &Lua, subject: &[u8], capture: &Capture) -> Result<Value> {
    match capture {
        Capture::Text(range) => lua.create_string(part(subject, range.clone())).map(Value::String),
        Capture::Position(at) => Ok(Value::Number((at + 1) as f64)),
        Capture::Open(_) => Err(Error::runtime("unfinished capture")),
    }
}

fn part(subject: &[u8], range: Range<usize>) -> &[u8] {
    subject.get(range).unwrap_or_default()
}

fn without_anchor(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

/// The offset for a position that counts from 1, or from the end if it is negative.
fn offset(position: Option<f64>, length: usize) -> usize {
    match position.unwrap_or(1.0).trunc() {
        position if position < 0.0 => length.saturating_sub(-position as usize),
        position => (position as usize).saturating_sub(1).min(length),
    }
}
