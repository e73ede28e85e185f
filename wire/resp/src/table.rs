//! The command table, and dispatch.
//!
//! Invariant: dispatch, the replies of `COMMAND` and the manual's list of commands all derive from the same
//! entries, so they cannot disagree.

mod commands;
#[cfg(test)]
mod manual;
mod refusals;
mod role;
mod spec;

#[cfg(test)]
pub(crate) use spec::CommandClass;
pub use spec::Spec;

use crate::action::Action;
use crate::error_reply::ErrorClass;
use crate::errors::{self, EXCERPT_BYTES_MAX, error_of, excerpt};
use crate::frame::Frame;
use bytes::Bytes;
use commands::GROUPS;
use foldhash::HashMap;
use refusals::{REFUSALS, RefusedCommands};
use std::sync::LazyLock;

/// No name in the table is longer, even with its subcommand.
const NAME_BYTES_MAX: usize = 32;

#[derive(Clone, Copy, Default)]
struct CommandEntry {
    spec: Option<&'static Spec>,
    refusal: Option<&'static RefusedCommands>,
    has_subcommands: bool,
}

static INDEX: LazyLock<HashMap<&[u8], CommandEntry>> = LazyLock::new(|| {
    let mut index = HashMap::<&[u8], CommandEntry>::default();
    for spec in specs() {
        index.entry(spec.name.as_bytes()).or_default().spec = Some(spec);
        if let Some(container) = spec.container() {
            index.entry(container.as_bytes()).or_default().has_subcommands = true;
        }
    }
    for refusal in REFUSALS {
        refusal.names().for_each(|name| index.entry(name.as_bytes()).or_default().refusal = Some(refusal));
    }
    index
});

/// All supported commands and subcommands.
pub(crate) fn specs() -> impl Iterator<Item = &'static Spec> {
    GROUPS.iter().flat_map(|group| group.specs)
}

/// Finds the entry whose name is the concatenation of `parts`, in any case, without allocating.
fn entry(parts: &[&[u8]]) -> Option<CommandEntry> {
    let mut name = [0; NAME_BYTES_MAX];
    let mut length = 0;
    for part in parts {
        name.get_mut(length..length + part.len())?.copy_from_slice(part);
        length += part.len();
    }
    name.make_ascii_lowercase();
    INDEX.get(name.get(..length)?).copied()
}

/// Finds a request's command, whatever its arity.
pub fn find(arguments: &[Bytes]) -> Result<&'static Spec, Frame> {
    let (name, rest) = arguments.split_first().ok_or_else(|| unknown(b"", &[]))?;
    if name.contains(&b'|') {
        return Err(unknown(name, rest));
    }
    let mut found = entry(&[name]).ok_or_else(|| unknown(name, rest))?;
    let subcommand = if found.has_subcommands { rest.first() } else { None };
    if let Some(subcommand) = subcommand {
        found = entry(&[name, b"|", subcommand]).ok_or_else(|| {
            let name = excerpt(name).to_ascii_uppercase();
            let subcommand = excerpt(subcommand);
            let class = if name == "CLIENT" { ErrorClass::UnknownProbe } else { ErrorClass::UnknownCommand };
            error_of(class, format_args!("unknown subcommand '{subcommand}'. Try {name} HELP."))
        })?;
    }
    match (found.spec, found.refusal) {
        (Some(spec), _) => Ok(spec),
        (None, Some(refusal)) => Err(refusal.frame(name, subcommand)),
        (None, None) => Err(errors::arity(&excerpt(name).to_ascii_lowercase())),
    }
}

fn unknown(name: &[u8], arguments: &[Bytes]) -> Frame {
    let mut quoted = String::new();
    for argument in arguments {
        let Some(free @ 1..) = EXCERPT_BYTES_MAX.checked_sub(quoted.len()) else { break };
        quoted += &format!("'{}' ", excerpt(argument.get(..free).unwrap_or(argument)));
    }
    let text = format!("unknown command '{}', with args beginning with: {quoted}", excerpt(name));
    error_of(ErrorClass::UnknownCommand, text)
}

/// Finds a request's command. An unknown or refused command, or a wrong arity, also aborts a transaction.
pub fn lookup(arguments: &[Bytes]) -> Result<&'static Spec, Frame> {
    let spec = find(arguments)?;
    if spec.accepts(arguments.len()) { Ok(spec) } else { Err(errors::arity(spec.name)) }
}

/// [`lookup`], then [`Spec::parse`] in database 0.
pub fn parse(arguments: &[Bytes], now_ms: u64) -> Result<Action, Frame> {
    lookup(arguments)?.parse(arguments, &|| now_ms, 0)
}
