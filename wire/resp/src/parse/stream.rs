//! Commands on the entries of one stream.

use super::{Parsed, Request, integer, is, stream_id};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::render::Shape;
use anser_model::types::operation::{
    End, Kind, NewStreamId, StreamCommand, StreamId, StreamTrim, TrimThreshold,
};
use bytes::Bytes;

/// The options that `XADD` and `XTRIM` share.
#[derive(Default)]
struct TrimOptions {
    keep: Option<TrimThreshold>,
    is_approximate: bool,
    limit: Option<u64>,
}

impl TrimOptions {
    /// Takes the options at the start of `arguments`, and returns the rest.
    fn take<'a>(&mut self, mut arguments: &'a [Bytes]) -> Result<&'a [Bytes], Frame> {
        while let [name, value, rest @ ..] = arguments {
            if is(name, "limit") {
                self.limit = Some(not_negative(value, "The LIMIT argument must be >= 0.")?);
                arguments = rest;
                continue;
            }
            if !is(name, "maxlen") && !is(name, "minid") {
                break;
            }
            if self.keep.is_some() {
                return Err(error(
                    "syntax error, MAXLEN and MINID options at the same time are not compatible",
                ));
            }
            self.is_approximate = is(value, "~");
            let (threshold, rest) = match rest.split_first() {
                Some(following) if self.is_approximate || is(value, "=") => following,
                _ => (value, rest),
            };
            self.keep = Some(if is(name, "minid") {
                TrimThreshold::MinId(stream_id::exact(threshold)?)
            } else {
                TrimThreshold::MaxLength(not_negative(threshold, "The MAXLEN argument must be >= 0.")?)
            });
            arguments = rest;
        }
        Ok(arguments)
    }

    fn finish(self, is_required: bool) -> Result<Option<StreamTrim>, Frame> {
        let fault = match (self.keep, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if is_required => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => "LIMIT cannot be used without the special ~ option",
            (keep, limit) => {
                let approximate_limit = self.is_approximate.then_some(unlimited_if_zero(limit.unwrap_or(0)));
                return Ok(keep.map(|keep| StreamTrim { keep, approximate_limit }));
            }
        };
        Err(error(format_args!("syntax error, {fault}")))
    }
}

pub(crate) fn add(request: &Request) -> Parsed {
    let mut options = TrimOptions::default();
    let mut creates_key = true;
    let mut rest = options.take(request.rest(2))?;
    while let [name, following @ ..] = rest
        && is(name, "nomkstream")
    {
        creates_key = false;
        rest = options.take(following)?;
    }
    let id = rest.first().map(|id| stream_id::of_new_entry(id)).transpose()?;
    let trim = options.finish(false)?;
    let pairs = request.pairs(request.arguments.len() - rest.len() + 1)?;
    let (Some(id), [_, ..]) = (id, pairs) else { return Err(errors::arity(request.name)) };
    if id == NewStreamId::Exact(StreamId::MIN) {
        return Err(error("The ID specified in XADD must be greater than 0-0"));
    }
    let fields = pairs.iter().map(|[field, value]| (field.clone(), value.clone())).collect();
    plain(request, StreamCommand::Add { id, fields, creates_key, trim })
}

pub(crate) fn trim(request: &Request) -> Parsed {
    let mut options = TrimOptions::default();
    if !options.take(request.rest(2))?.is_empty() {
        return Err(errors::syntax());
    }
    plain(request, StreamCommand::Trim(options.finish(true)?.ok_or_else(errors::syntax)?))
}

pub(crate) fn length(request: &Request) -> Parsed {
    plain(request, StreamCommand::Length)
}

/// `XRANGE` and `XREVRANGE`.
pub(crate) fn range(request: &Request, from: End) -> Parsed {
    let (first_at, last_at) = if from == End::Front { (2, 3) } else { (3, 2) };
    let first = stream_id::first(request.at(first_at)?)?;
    let last = stream_id::last(request.at(last_at)?)?;
    let mut count = u64::MAX;
    for option in request.rest(4).chunks(2) {
        match option {
            [name, value] if is(name, "count") => count = zero_if_negative(value)?,
            _ => return Err(errors::syntax()),
        }
    }
    request.on_key(StreamCommand::Range { first, last, from, count }.into(), Shape::NullableArray)
}

pub(crate) fn delete(request: &Request) -> Parsed {
    match stream_id::all_exact(request.rest(2)) {
        Ok(ids) => plain(request, StreamCommand::Delete(ids)),
        Err(fault) => request.deferred(Kind::Stream, Frame::Integer(0), fault),
    }
}

pub(crate) fn set_id(request: &Request) -> Parsed {
    let last_id = stream_id::exact(request.at(2)?)?;
    let mut entries_added = None;
    let mut max_deleted_id = StreamId::MIN;
    for option in request.rest(3).chunks(2) {
        match option {
            [name, value] if is(name, "entriesadded") => {
                entries_added = Some(not_negative(value, "entries_added must be positive")?);
            }
            [name, value] if is(name, "maxdeletedid") => max_deleted_id = stream_id::exact(value)?,
            _ => return Err(errors::syntax()),
        }
        if last_id < max_deleted_id {
            return Err(error(
                "The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
            ));
        }
    }
    plain(request, StreamCommand::SetId { last_id, entries_added, max_deleted_id })
}

fn plain(request: &Request, command: StreamCommand) -> Parsed {
    request.on_key(command.into(), Shape::Plain)
}

fn not_negative(text: &[u8], message: &str) -> Result<u64, Frame> {
    u64::try_from(integer(text)?).map_err(|_| error(message))
}

pub(super) fn zero_if_negative(text: &[u8]) -> Result<u64, Frame> {
    Ok(u64::try_from(integer(text)?).unwrap_or(0))
}

pub(super) fn unlimited_if_zero(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}
