//! Commands that run and manage scripts.

use super::key::is_flush_mode;
use super::{Parsed, Request, is, split_keys};
use crate::action::{Action, ScriptAction, ScriptSource};
use crate::errors::{error, excerpt};
use crate::frame::Frame;
use bytes::Bytes;

/// The length of a SHA-1 hash in hexadecimal.
const SHA_BYTES: usize = 40;

pub(crate) fn eval(request: &Request) -> Parsed {
    run(request, ScriptSource::Text(request.bytes(1)?))
}

pub(crate) fn evalsha(request: &Request) -> Parsed {
    let sha = request.at(1)?;
    if sha.len() != SHA_BYTES {
        return Err(Frame::error("NOSCRIPT No matching script. Please use EVAL."));
    }
    run(request, ScriptSource::Sha(sha.to_ascii_lowercase().into()))
}

fn run(request: &Request, source: ScriptSource) -> Parsed {
    let count = u64::try_from(request.integer(2)?).map_err(|_| error("Number of keys can't be negative"))?;
    let (names, arguments) = split_keys(request.rest(3), count)
        .ok_or_else(|| error("Number of keys can't be greater than number of args"))?;
    let is_read_only = request.name.ends_with("_ro");
    Ok(Action::Script(ScriptAction::Eval {
        source,
        keys: names.to_vec(),
        arguments: arguments.to_vec(),
        is_read_only,
    }))
}

pub(crate) fn exists(request: &Request) -> Parsed {
    let names = request.rest(2).iter().map(|sha| Bytes::from(sha.to_ascii_lowercase()));
    Ok(Action::Script(ScriptAction::Exists(names.collect())))
}

pub(crate) fn flush(request: &Request) -> Parsed {
    if !is_flush_mode(request.rest(2)) {
        return Err(error("SCRIPT FLUSH only support SYNC|ASYNC option"));
    }
    Ok(Action::Script(ScriptAction::Flush))
}

/// `FUNCTION FLUSH`. No function can be loaded, so there is none to remove.
pub(crate) fn flush_functions(request: &Request) -> Parsed {
    if !is_flush_mode(request.rest(2)) {
        return Err(error("FUNCTION FLUSH only supports SYNC|ASYNC option"));
    }
    Ok(Action::Reply(Frame::OK))
}

/// `FUNCTION LIST`.
pub(crate) fn list_functions(request: &Request) -> Parsed {
    let mut options = request.rest(2).iter();
    while let Some(option) = options.next() {
        if is(option, "libraryname") {
            options.next().ok_or_else(|| error("library name argument was not given"))?;
        } else if !is(option, "withcode") {
            return Err(error(format_args!("Unknown argument {}", excerpt(option))));
        }
    }
    Ok(Action::Reply(Frame::Array(Vec::new())))
}
