//! The parsers of all commands, and their access to a request's arguments.
//!
//! Invariant: a request with several faults gets the error that Redis 7.2 gives, so the order of the checks
//! matters. Key limits, which Redis lacks, are checked last.

pub(crate) mod algebra;
pub(crate) mod bit_fields;
pub(crate) mod compound;
pub(crate) mod connection;
pub(crate) mod expiry;
pub(crate) mod hash;
pub(crate) mod key;
pub(crate) mod list;
pub(crate) mod pop;
pub(crate) mod pubsub;
pub(crate) mod range;
pub(crate) mod scan;
pub(crate) mod script;
pub(crate) mod set;
pub(crate) mod sketch;
pub(crate) mod sorted_set;
pub(crate) mod stream;
pub(crate) mod stream_group;
mod stream_id;
pub(crate) mod stream_read;
pub(crate) mod string;

use crate::action::Action;
use crate::combine::{Combination, Combine, OmittedParts};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::render::{Deferred, Render, Shape};
use anser_model::Key;
use anser_model::key::{BadKey, VALUE_BYTES_MAX};
use anser_model::types::operation::{
    Command, Environment, KeyCommand, Kind, ListCommand, MapCommand, Rejection, Reply, Revision, SetCommand,
    SortedSetCommand, StringCommand, apply,
};
use bytes::Bytes;

/// No reply for an absent key depends on these values.
const ABSENT_KEY_ENVIRONMENT: Environment = Environment {
    next_revision: Revision(1),
    now_ms: 0,
    default_ttl_ms: None,
    writer: 0,
    value_bytes_max: VALUE_BYTES_MAX,
    can_page: false,
};

/// The result of a parser.
pub(crate) type Parsed = Result<Action, Frame>;

/// A request with the arity of its command.
pub(crate) struct Request<'a> {
    /// The command's name in the table.
    pub name: &'static str,
    /// The command's name as sent, and its arguments. Positions count from the name.
    pub arguments: &'a [Bytes],
    /// Reads the clock, which few commands need.
    pub clock: &'a dyn Fn() -> u64,
    /// The selected database.
    pub database: u32,
}

impl<'a> Request<'a> {
    /// The current Unix time in milliseconds.
    pub fn now_ms(&self) -> u64 {
        (self.clock)()
    }

    pub fn at(&self, position: usize) -> Result<&'a Bytes, Frame> {
        self.arguments.get(position).ok_or_else(errors::syntax)
    }

    pub fn bytes(&self, position: usize) -> Result<Bytes, Frame> {
        self.at(position).cloned()
    }

    pub fn integer(&self, position: usize) -> Result<i64, Frame> {
        integer(self.at(position)?)
    }

    /// The arguments from a position on.
    pub fn rest(&self, position: usize) -> &'a [Bytes] {
        self.arguments.get(position..).unwrap_or_default()
    }

    /// The arguments from a position on, two at a time.
    pub fn pairs(&self, position: usize) -> Result<&'a [[Bytes; 2]], Frame> {
        match self.rest(position).as_chunks() {
            (pairs, []) => Ok(pairs),
            _ => Err(errors::arity(self.name)),
        }
    }

    /// Whether the command stores its result, and so has no options for the form of its reply.
    fn is_store(&self) -> bool {
        self.name.ends_with("store")
    }

    /// A command on the key at position 1.
    fn on_key(&self, command: Command, shape: Shape) -> Parsed {
        self.on_key_at(1, command, shape)
    }

    fn on_key_at(&self, position: usize, command: Command, shape: Shape) -> Parsed {
        let name = self.at(position)?;
        if name.is_empty() {
            return Ok(Action::Reply(Render(shape).frame(empty_key_reply(&command)?)));
        }
        Ok(Action::Key { key: key(name)?, command, render: Render(shape) })
    }

    pub fn any_type(&self, command: KeyCommand, shape: Shape) -> Parsed {
        self.on_key(Command::Key(command), shape)
    }

    pub fn string(&self, command: StringCommand, shape: Shape) -> Parsed {
        self.on_key(Command::String(command), shape)
    }

    pub fn hash(&self, command: MapCommand, shape: Shape) -> Parsed {
        self.on_key(Command::Map(command), shape)
    }

    pub fn set(&self, command: SetCommand, shape: Shape) -> Parsed {
        self.on_key(Command::Set(command), shape)
    }

    pub fn sorted_set(&self, command: SortedSetCommand, shape: Shape) -> Parsed {
        self.on_key(Command::SortedSet(command), shape)
    }

    pub fn list(&self, command: ListCommand, shape: Shape) -> Parsed {
        self.on_key(Command::List(command), shape)
    }

    /// Reports a bad argument only if the key exists and has the right type. A refusal is reported at once,
    /// so that it can abort a transaction.
    fn deferred(&self, kind: Kind, if_absent: Frame, error: Frame) -> Parsed {
        if error.is_refusal() {
            return Err(error);
        }
        self.any_type(KeyCommand::Kind, Shape::Deferred(Box::new(Deferred { kind, if_absent, error })))
    }
}

/// The same command on each key.
fn on_keys(names: &[Bytes], command: Command, combination: Combination) -> Parsed {
    if names.iter().any(Bytes::is_empty) {
        return on_other_keys(names, &command, Combine(combination));
    }
    let parts = names.iter().map(|name| Ok((key(name)?, command.clone()))).collect::<Result<_, Frame>>()?;
    Ok(Action::Keys { parts, combine: Combine(combination) })
}

/// The reply of a command on the empty key, which Redis allows. It cannot be stored, so it is always absent.
///
/// Invariant (I-277): a command that may store data under it is refused, and never silently dropped.
fn empty_key_reply(command: &Command) -> Result<Reply, Frame> {
    if command.stores_data() || command.creates_empty_stream() {
        return Err(errors::limit(BadKey::Empty));
    }
    Ok(apply(command, None, &ABSENT_KEY_ENVIRONMENT).0)
}

/// The same command on several keys, of which only those with a name get a part.
fn on_other_keys(names: &[Bytes], command: &Command, whole: Combine) -> Parsed {
    let reply = empty_key_reply(command)?;
    let is_omitted = names.iter().map(Bytes::is_empty).collect();
    let combine = Combine(Combination::Omitting(Box::new(OmittedParts { whole, is_omitted, reply })));
    let mut parts = Vec::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        parts.push((key(name)?, command.clone()));
    }
    if parts.is_empty() {
        return Ok(Action::Reply(combine.frame(Vec::new())));
    }
    Ok(Action::Keys { parts, combine })
}

fn key(name: &Bytes) -> Result<Key, Frame> {
    Key::new(name.clone()).map_err(errors::limit)
}

fn keys(names: &[Bytes]) -> Result<Vec<Key>, Frame> {
    names.iter().map(key).collect()
}

/// Whether an argument is a keyword, in any case.
pub(crate) fn is(argument: &[u8], keyword: &str) -> bool {
    argument.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The meaning of an argument that must be one of several keywords.
fn keyword<T: Copy>(argument: &[u8], choices: &[(&str, T)]) -> Result<T, Frame> {
    choices
        .iter()
        .find(|(name, _)| is(argument, name))
        .map(|(_, meaning)| *meaning)
        .ok_or_else(errors::syntax)
}

fn integer(text: &[u8]) -> Result<i64, Frame> {
    number::integer(text).ok_or_else(|| Rejection::NotAnInteger.into())
}

/// An integer within limits.
fn integer_between(text: &[u8], least: i64, greatest: i64) -> Result<i64, Frame> {
    Some(integer(text)?).filter(|number| (least..=greatest).contains(number)).ok_or_else(|| {
        error(format_args!("value is out of range, value must between {least} and {greatest}"))
    })
}

/// An integer that can be negated.
fn signed_count(text: &[u8]) -> Result<i64, Frame> {
    integer_between(text, -i64::MAX, i64::MAX)
}

/// An integer with a lower limit, and one message for every fault.
fn at_least(least: u64, text: &[u8], message: &str) -> Result<u64, Frame> {
    let number = number::integer(text).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or_else(|| error(message))
}

/// The optional count of `LPOP`, `SPOP` and `ZPOPMIN`.
fn pop_count(request: &Request) -> Result<Option<u64>, Frame> {
    match request.rest(2) {
        [] => Ok(None),
        [count] => at_least(0, count, "value is out of range, must be positive").map(Some),
        _ => Err(errors::syntax()),
    }
}

/// The count and the shape of `HRANDFIELD` and `ZRANDMEMBER`.
fn random_pairs(request: &Request, with_values: &str) -> Result<(i64, Shape), Frame> {
    let [count, options @ ..] = request.rest(2) else { return Ok((1, Shape::First)) };
    let count = signed_count(count)?;
    match options {
        [] => Ok((count, Shape::Names)),
        [option] if is(option, with_values) && count.abs() > i64::MAX / 2 => {
            Err(error("value is out of range"))
        }
        [option] if is(option, with_values) => Ok((count, Shape::Plain)),
        _ => Err(errors::syntax()),
    }
}

/// Splits off a number of keys; `None` if there are fewer arguments.
fn split_keys(arguments: &[Bytes], count: u64) -> Option<(&[Bytes], &[Bytes])> {
    arguments.split_at_checked(usize::try_from(count).ok()?)
}
