//! A Lua interpreter that runs one script after another.
//!
//! Invariant: a script can change only objects that its own run created. It sees the globals and libraries
//! through the read-only views of `sandbox.lua`. Not an interpreter per run, since that would cost many times
//! as much as a typical script.

use crate::budget::{self, HOOK_INSTRUCTIONS, ScriptBudget, ScriptLimits, Stop};
use crate::cache::Script;
use crate::invocation::{Invocation, ScriptOutcome};
use crate::session::{CommandError, MissingFeature, ScriptSession};
use crate::{convert, library};
use anser_evaluator::Workspace;
use anser_resp::{ErrorClass, Frame};
use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, HookTriggers, Lua, LuaOptions, StdLib, Table, Value, VmState};
use std::collections::HashMap;

/// An interpreter with a larger heap is discarded, so that garbage takes little of the next run's memory.
const REUSED_BYTES_MAX: usize = 1 << 20;
/// Maximum number of compiled scripts that an interpreter keeps.
const COMPILED_MAX: usize = 256;
/// A longer script may take longer to compile than a short run lasts.
const SHORT_SOURCE_BYTES_MAX: usize = 8 << 10;
/// The number of stack frames searched for the script's line of an error.
const ERROR_FRAMES_MAX: usize = 8;
const CHUNK_NAME: &str = "@user_script";
/// The fixed error value of a failed allocation. Lua's `pcall` drops the status code, and returns only this.
const OUT_OF_MEMORY: &str = "not enough memory";

/// The script's line at which an uncaught error was raised.
struct ErrorLine(usize);

pub(crate) struct Sandbox {
    lua: Lua,
    limits: ScriptLimits,
    /// The read-only view of the globals.
    environment: Table,
    /// Calls a script with its keys and arguments. Returns whether it succeeded, and its result or error.
    runner: Function,
    compiled: HashMap<Bytes, Function>,
}

impl Sandbox {
    pub(crate) fn new(limits: &ScriptLimits) -> mlua::Result<Sandbox> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        let limit = limits.memory_bytes_max;
        let caught = lua.create_function(move |lua, error| caught(lua, error, limit))?;
        let locate = lua.create_function(locate)?;
        let setup = lua.load(include_str!("sandbox.lua")).set_name("=sandbox");
        let (environment, runner) = setup.call((library::create(&lua)?, caught, locate))?;
        // The hook on calls bounds the number of library calls between checks to one.
        let triggers = HookTriggers::new().on_calls().every_nth_instruction(HOOK_INSTRUCTIONS);
        lua.set_global_hook(triggers, |lua, debug| {
            let is_count = debug.event() == mlua::debug::DebugEvent::Count;
            budget::spend(lua, if is_count { HOOK_INSTRUCTIONS } else { 0 }).map(|()| VmState::Continue)
        })?;
        lua.set_memory_limit(limit)?;
        Ok(Sandbox { lua, limits: *limits, environment, runner, compiled: HashMap::new() })
    }

    pub(crate) fn is_reusable(&self) -> bool {
        self.lua.used_memory() <= REUSED_BYTES_MAX
    }

    /// Compiles a script. The reply is `OK` or the compiler's error.
    pub(crate) fn check(&mut self, script: &Script, budget: ScriptBudget) -> Result<Frame, Stop> {
        self.within(budget, |sandbox| {
            let failed = |error| format!("ERR Error compiling script (new function): {}", describe(&error));
            Ok(sandbox.compile(script).map_or_else(|error| Frame::error(failed(error)), |_| Frame::OK))
        })
    }

    /// Runs a script. It asks for its `workspace` only after its compilation, which may be interrupted.
    pub(crate) fn run(
        &mut self,
        invocation: &Invocation,
        workspace: impl FnOnce() -> Workspace,
        budget: ScriptBudget,
    ) -> Result<ScriptOutcome, Stop> {
        let reply = self.within(budget, |sandbox| {
            let function = sandbox.compile(&invocation.script)?;
            sandbox.lua.set_app_data(ScriptSession::new(invocation, workspace(), &sandbox.limits));
            sandbox.call(invocation, function)
        });
        self.lua.remove_app_data::<ErrorLine>();
        let session = self.lua.remove_app_data::<ScriptSession>();
        let reply = reply?;
        let session = session.ok_or_else(|| Stop::Failed("the run has lost its state".to_owned()))?;
        Ok(session.finish(reply))
    }

    fn within(
        &mut self,
        budget: ScriptBudget,
        work: impl FnOnce(&mut Sandbox) -> mlua::Result<Frame>,
    ) -> Result<Frame, Stop> {
        self.lua.set_app_data(budget);
        let result = work(self);
        match (self.lua.remove_app_data().and_then(ScriptBudget::into_stop), result) {
            (Some(stop), _) => Err(stop),
            (None, Err(error)) if is_out_of_memory(&error) => Err(Stop::Memory(self.limits.memory_bytes_max)),
            (None, Err(error)) => Ok(Frame::error(format!("ERR {}", describe(&error)))),
            (None, Ok(reply)) => Ok(reply),
        }
    }

    fn call(&self, invocation: &Invocation, function: Function) -> mlua::Result<Frame> {
        let lua = &self.lua;
        let keys = convert::sequence(lua, invocation.keys.iter().map(|key| lua.create_string(key)))?;
        let arguments = convert::sequence(lua, invocation.arguments.iter().map(|it| lua.create_string(it)))?;
        let (is_success, result): (bool, Value) = self.runner.call((function, keys, arguments))?;
        if is_success {
            let protocol = library::session(lua)?.protocol;
            return convert::to_frame(lua, &result, protocol);
        }
        if let Value::Error(error) = &result
            && let Some(MissingFeature(reason)) = error.downcast_ref()
        {
            return Err(budget::stop(lua, reason.clone()));
        }
        let command_class = match &result {
            Value::Error(error) => error.downcast_ref::<CommandError>().map(|error| error.0.class),
            _ => None,
        };
        let has_code = command_class.is_some() || result.is_table();
        let text = lua.coerce_string(caught(lua, result, self.limits.memory_bytes_max)?)?;
        let mut message = if has_code && text.is_some() { Vec::new() } else { b"ERR ".to_vec() };
        message.extend_from_slice(text.map(|text| text.as_bytes()).as_deref().unwrap_or(b"unknown error"));
        if let Some(line) = lua.app_data_ref::<ErrorLine>() {
            let location = format!(", on {CHUNK_NAME}:{}.", line.0);
            message.extend([b" script: ", &*invocation.script.sha(), location.as_bytes()].concat());
        }
        Ok(Frame::error_of(command_class.unwrap_or(ErrorClass::Ordinary), message))
    }

    fn compile(&mut self, script: &Script) -> mlua::Result<Function> {
        if let Some(function) = self.compiled.get(&script.sha()) {
            return Ok(function.clone());
        }
        if script.body.len() > SHORT_SOURCE_BYTES_MAX {
            budget::declare_long(&self.lua)?;
        }
        if self.compiled.len() >= COMPILED_MAX {
            self.compiled.clear();
        }
        // The parser of Lua 5.1 holds objects that the collector cannot see (CVE-2025-49844).
        self.lua.gc_stop();
        // The leading space keeps the text from being taken for bytecode, which Lua does not verify.
        let text = [b" ", &*script.body].concat();
        let chunk = self.lua.load(text).set_name(CHUNK_NAME).set_mode(ChunkMode::Text);
        let function = chunk.set_environment(self.environment.clone()).into_function();
        self.lua.gc_restart();
        function.inspect(|function| drop(self.compiled.insert(script.sha(), function.clone())))
    }
}

/// The value that `pcall` returns for an error. Fails instead if the run must end.
fn caught(lua: &Lua, error: Value, memory_bytes_max: usize) -> mlua::Result<Value> {
    budget::spend(lua, 0)?;
    let is_fatal = match &error {
        Value::Error(error) => is_out_of_memory(error),
        Value::String(text) => *text == OUT_OF_MEMORY,
        _ => false,
    };
    match error {
        _ if is_fatal => Err(budget::stop(lua, Stop::Memory(memory_bytes_max))),
        Value::Error(error) => lua.create_string(describe(&error)).map(Value::String),
        Value::Table(table) => {
            Ok(table.raw_get("err").ok().filter(Value::is_string).unwrap_or(Value::Table(table)))
        }
        other => Ok(other),
    }
}

/// The message handler of a run: notes the script's current line.
fn locate(lua: &Lua, error: Value) -> mlua::Result<Value> {
    let line_of = |frame: &mlua::debug::Debug<'_>| {
        if frame.source().source.as_deref() == Some(CHUNK_NAME) { frame.current_line() } else { None }
    };
    if let Some(line) = (0..ERROR_FRAMES_MAX).find_map(|level| lua.inspect_stack(level, line_of)?) {
        lua.set_app_data(ErrorLine(line));
    }
    Ok(error)
}

fn is_out_of_memory(error: &Error) -> bool {
    matches!(error, Error::MemoryError(_)) || error.parent().is_some_and(is_out_of_memory)
}

/// An error's message, without the stack traces that `mlua` adds.
fn describe(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => describe(cause),
        Error::SyntaxError { message, .. } | Error::RuntimeError(message) => {
            message.split("\nstack traceback:").next().unwrap_or_default().into()
        }
        other => other.to_string(),
    }
}
