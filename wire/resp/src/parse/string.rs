//! Commands on strings, counters and bits.

use super::expiry::{self, Unit};
use super::{Parsed, Request, at_least, integer, is, key, keyword, on_keys};
use crate::action::Action;
use crate::combine::{Combination, Combine};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::render::Shape;
use anser_model::types::operation::{BitRange, Command, Expiry, Kind, Presence, StringCommand};
use bytes::Bytes;

/// The number of bits in the largest string of Redis, which determines the error for an offset.
const BITS_MAX: u64 = 1 << 32;

/// The options of `SET` and `GETEX`. An option may be repeated, but not contradicted.
#[derive(Default)]
struct Options<'a> {
    presence: Presence,
    returns_old: bool,
    /// `KEEPTTL` for `SET`, and `PERSIST` for `GETEX`.
    has_ttl_flag: bool,
    time: Option<(Unit, &'a Bytes)>,
}

impl Options<'_> {
    fn parse(arguments: &[Bytes], is_set: bool) -> Result<Options<'_>, Frame> {
        let mut options = Options::default();
        let mut arguments = arguments.iter();
        while let Some(option) = arguments.next() {
            if is_set && is(option, "nx") && options.presence != Presence::Present {
                options.presence = Presence::Absent;
            } else if is_set && is(option, "xx") && options.presence != Presence::Absent {
                options.presence = Presence::Present;
            } else if is_set && is(option, "get") {
                options.returns_old = true;
            } else if is(option, if is_set { "keepttl" } else { "persist" }) && options.time.is_none() {
                options.has_ttl_flag = true;
            } else {
                let unit = keyword(option, &Unit::OPTIONS)?;
                if options.has_ttl_flag || options.time.is_some_and(|(earlier, _)| earlier != unit) {
                    return Err(errors::syntax());
                }
                options.time = Some((unit, arguments.next().ok_or_else(errors::syntax)?));
            }
        }
        Ok(options)
    }
}

pub(crate) fn set(request: &Request) -> Parsed {
    let Options { presence, returns_old, has_ttl_flag, time } = Options::parse(request.rest(3), true)?;
    let expiry = match time {
        Some((unit, time)) => Some(expiry::positive(request, time, unit)?),
        None => (!has_ttl_flag).then_some(Expiry::KeyspaceDefault),
    };
    request
        .string(StringCommand::Set { value: request.bytes(2)?, expiry, presence, returns_old }, Shape::Plain)
}

fn write(value: Bytes, expiry: Expiry, presence: Presence, returns_old: bool) -> StringCommand {
    StringCommand::Set { value, expiry: Some(expiry), presence, returns_old }
}

pub(crate) fn setex(request: &Request, unit: Unit) -> Parsed {
    let expiry = expiry::positive(request, request.at(2)?, unit)?;
    request.string(write(request.bytes(3)?, expiry, Presence::Any, false), Shape::Plain)
}

pub(crate) fn setnx(request: &Request) -> Parsed {
    request.string(write(request.bytes(2)?, Expiry::KeyspaceDefault, Presence::Absent, false), Shape::Flag)
}

pub(crate) fn getset(request: &Request) -> Parsed {
    request.string(write(request.bytes(2)?, Expiry::KeyspaceDefault, Presence::Any, true), Shape::Plain)
}

pub(crate) fn getex(request: &Request) -> Parsed {
    let options = Options::parse(request.rest(2), false)?;
    let command = match options.time.map(|(unit, time)| expiry::positive(request, time, unit)) {
        Some(Ok(expiry)) => StringCommand::GetAndExpire(expiry),
        Some(Err(error)) => return request.deferred(Kind::String, Frame::Null, error),
        None if options.has_ttl_flag => StringCommand::GetAndExpire(Expiry::Never),
        None => StringCommand::Get,
    };
    request.string(command, Shape::Plain)
}

pub(crate) fn mget(request: &Request) -> Parsed {
    on_keys(request.rest(1), Command::String(StringCommand::Get), Combination::Strings)
}

pub(crate) fn mset(request: &Request) -> Parsed {
    let part = |[name, value]: &[Bytes; 2]| {
        Ok((key(name)?, Command::String(write(value.clone(), Expiry::KeyspaceDefault, Presence::Any, false))))
    };
    let parts = request.pairs(1)?.iter().map(part).collect::<Result<_, Frame>>()?;
    Ok(Action::Keys { parts, combine: Combine(Combination::Ok) })
}

pub(crate) fn decrby(request: &Request) -> Parsed {
    let by = request.integer(2)?.checked_neg().ok_or_else(|| error("decrement would overflow"))?;
    request.string(StringCommand::Increment(by), Shape::Plain)
}

pub(crate) fn getrange(request: &Request) -> Parsed {
    request
        .string(StringCommand::Range { start: request.integer(2)?, end: request.integer(3)? }, Shape::Plain)
}

pub(crate) fn setrange(request: &Request) -> Parsed {
    let offset = u64::try_from(request.integer(2)?).map_err(|_| error("offset is out of range"))?;
    let value = request.bytes(3)?;
    // Beyond this size Redis fails too, so the error is no refusal.
    if !value.is_empty() && offset + value.len() as u64 > BITS_MAX / 8 {
        return Err(error("string exceeds maximum allowed size (proto-max-bulk-len)"));
    }
    request.string(StringCommand::SetRange { offset, value }, Shape::Plain)
}

/// Parses an offset in units of `unit_bits`, and returns it in bits.
pub(super) fn bit_offset(text: &[u8], unit_bits: u8) -> Result<u64, Frame> {
    const MESSAGE: &str = "bit offset is not an integer or out of range";
    at_least(0, text, MESSAGE)?
        .checked_mul(unit_bits.into())
        .filter(|offset| *offset < BITS_MAX)
        .ok_or_else(|| error(MESSAGE))
}

pub(crate) fn getbit(request: &Request) -> Parsed {
    request.string(StringCommand::GetBit(bit_offset(request.at(2)?, 1)?), Shape::Plain)
}

pub(crate) fn setbit(request: &Request) -> Parsed {
    let offset = bit_offset(request.at(2)?, 1)?;
    let Some(bit @ (0 | 1)) = number::integer(request.at(3)?) else {
        return Err(error("bit is not an integer or out of range"));
    };
    request.string(StringCommand::SetBit { offset, bit: bit == 1 }, Shape::Plain)
}

fn is_in_bits(unit: &[Bytes]) -> Result<bool, Frame> {
    unit.first().map_or(Ok(false), |unit| keyword(unit, &[("bit", true), ("byte", false)]))
}

pub(crate) fn bitcount(request: &Request) -> Parsed {
    let range = || match request.rest(2) {
        [] => Ok(BitRange::default()),
        [start, end, unit @ ..] if unit.len() <= 1 => {
            Ok(BitRange { start: integer(start)?, end: Some(integer(end)?), is_in_bits: is_in_bits(unit)? })
        }
        _ => Err(errors::syntax()),
    };
    match range() {
        Ok(range) => request.string(StringCommand::CountBits(range), Shape::Plain),
        Err(error) => request.deferred(Kind::String, Frame::Integer(0), error),
    }
}

pub(crate) fn bitpos(request: &Request) -> Parsed {
    let bit @ (0 | 1) = request.integer(2)? else { return Err(error("The bit argument must be 1 or 0.")) };
    let range = || match request.rest(3) {
        [] => Ok(BitRange::default()),
        [start] => Ok(BitRange { start: integer(start)?, ..BitRange::default() }),
        [start, end, unit @ ..] if unit.len() <= 1 => {
            Ok(BitRange { start: integer(start)?, is_in_bits: is_in_bits(unit)?, end: Some(integer(end)?) })
        }
        _ => Err(errors::syntax()),
    };
    match range() {
        Ok(range) => request.string(StringCommand::FindBit { bit: bit == 1, range }, Shape::Plain),
        Err(error) => request.deferred(Kind::String, Frame::Integer(-bit), error),
    }
}
