//! Pops from the first of several keys, blocking or not.

use super::{Parsed, Request, at_least, is, keys, keyword, split_keys};
use crate::action::{Action, Blocking, Pop};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use anser_model::types::operation::{Command, End, ListCommand, SortedSetCommand};
use bytes::Bytes;

/// The type to pop from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PopType {
    List,
    SortedSet,
}

impl PopType {
    /// `count` is `None` for the commands that pop one element, and do not nest it in their reply.
    fn action(self, names: &[Bytes], from: End, count: Option<u64>, blocking: Blocking) -> Parsed {
        let is_nested = count.is_some();
        let count = count.unwrap_or(1);
        let (command, probe) = match self {
            PopType::List => {
                (Command::List(ListCommand::Pop { from, count }), Command::List(ListCommand::Length))
            }
            PopType::SortedSet => (
                Command::SortedSet(SortedSetCommand::Pop { from, count }),
                Command::SortedSet(SortedSetCommand::Length),
            ),
        };
        Ok(Action::Pop(Box::new(Pop { keys: keys(names)?, command, probe, blocking, is_nested })))
    }
}

/// `BLPOP`, `BZPOPMIN` and their opposites.
pub(crate) fn one(request: &Request, source: PopType, from: End) -> Parsed {
    let (seconds, names) = request.rest(1).split_last().ok_or_else(errors::syntax)?;
    source.action(names, from, None, timeout(seconds, request.now_ms())?)
}

/// `LMPOP` and `ZMPOP`.
pub(crate) fn many(request: &Request, source: PopType) -> Parsed {
    let (names, from, count) = many_arguments(request, 1, source)?;
    source.action(names, from, Some(count), Blocking::No)
}

/// `BLMPOP` and `BZMPOP`.
pub(crate) fn many_blocking(request: &Request, source: PopType) -> Parsed {
    let (names, from, count) = many_arguments(request, 2, source)?;
    source.action(names, from, Some(count), timeout(request.at(1)?, request.now_ms())?)
}

/// The keys, the end and the count, from the number of keys at `position` on.
fn many_arguments<'a>(
    request: &Request<'a>,
    position: usize,
    source: PopType,
) -> Result<(&'a [Bytes], End, u64), Frame> {
    let key_count = at_least(1, request.at(position)?, "numkeys should be greater than 0")?;
    let Some((names, [end, options @ ..])) = split_keys(request.rest(position + 1), key_count) else {
        return Err(errors::syntax());
    };
    let from = match source {
        PopType::List => keyword(end, &[("left", End::Front), ("right", End::Back)])?,
        PopType::SortedSet => keyword(end, &[("min", End::Front), ("max", End::Back)])?,
    };
    let (count, rest) = match options {
        [name, count, rest @ ..] if is(name, "count") => {
            (at_least(1, count, "count should be greater than 0")?, rest)
        }
        rest => (1, rest),
    };
    if rest.is_empty() { Ok((names, from, count)) } else { Err(errors::syntax()) }
}

pub(super) fn timeout(seconds: &[u8], now_ms: u64) -> Result<Blocking, Frame> {
    let seconds = number::float(seconds).ok_or_else(|| error("timeout is not a float or out of range"))?;
    match (seconds * 1000.0).ceil() {
        ms if ms < 0.0 => Err(error("timeout is negative")),
        0.0 => Ok(Blocking::Forever),
        ms if i64::try_from((ms as u64).saturating_add(now_ms)).is_ok() => Ok(Blocking::ForMs(ms as u64)),
        _ => Err(error("timeout is out of range")),
    }
}
