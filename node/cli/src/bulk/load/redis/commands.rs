//! The commands that read each Redis type, and the conversion of their replies. None of them writes.

use super::connection::{ReadError, printable};
use super::spool::SpooledElement;
use anser_client::Key;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::types::operation::{Collection, Kind, Score};
use bytes::Bytes;
use redis::{Cmd, cmd};

/// The keys per `SCAN`.
const SCAN_KEYS: usize = 256;

/// The reply with a collection's elements. A map or sorted set has two strings per element.
pub(super) type Strings = Vec<Vec<u8>>;

/// A key of the source, before its value is read.
pub(super) struct Described {
    pub key: Key,
    pub kind: Kind,
    /// The number of elements, or the bytes of a string.
    pub length: usize,
}

/// A command whose first argument is a key.
pub(super) fn on_key(name: &str, key: &Key) -> Cmd {
    cmd(name).arg(key.as_bytes().as_ref()).take()
}

pub(super) fn scan(cursor: u64) -> Cmd {
    cmd("SCAN").arg(cursor).arg("COUNT").arg(SCAN_KEYS).take()
}

/// Interprets the reply to `TYPE`; `None` if the key no longer exists.
pub(super) fn kind(name: &str) -> Result<Option<Kind>, ReadError> {
    Ok(Some(match name {
        "string" => Kind::String,
        "hash" => Kind::Map,
        "set" => Kind::Set,
        "zset" => Kind::SortedSet,
        "list" => Kind::List,
        "stream" => Kind::Stream,
        "none" => return Ok(None),
        other => {
            return Err(ReadError::Refused(format!("Anser does not have the type {}", printable(other))));
        }
    }))
}

pub(super) fn length(key: &Key, kind: Kind) -> Cmd {
    let name = match kind {
        Kind::String => "STRLEN",
        Kind::Map => "HLEN",
        Kind::Set => "SCARD",
        Kind::SortedSet => "ZCARD",
        Kind::List => "LLEN",
        Kind::Stream => "XLEN",
    };
    on_key(name, key)
}

pub(super) fn whole_value(key: &Key, kind: Kind) -> Cmd {
    match kind {
        Kind::String => on_key("GET", key),
        Kind::Map => on_key("HGETALL", key),
        Kind::Set => on_key("SMEMBERS", key),
        Kind::SortedSet => on_key("ZRANGE", key).arg(0).arg(-1).arg("WITHSCORES").take(),
        Kind::List => on_key("LRANGE", key).arg(0).arg(-1).take(),
        Kind::Stream => unreachable!("a stream has its own reader"),
    }
}

/// Reads about `count` elements. The cursor of a list is an index, and its pages overlap by one item.
pub(super) fn page(key: &Key, kind: Kind, cursor: u64, count: u64) -> Cmd {
    let name = match kind {
        Kind::Map => "HSCAN",
        Kind::Set => "SSCAN",
        Kind::SortedSet => "ZSCAN",
        Kind::Stream => unreachable!("a stream has its own reader"),
        Kind::List | Kind::String => return on_key("LRANGE", key).arg(cursor).arg(cursor + count).take(),
    };
    on_key(name, key).arg(cursor).arg("COUNT").arg(count).take()
}

pub(super) fn field_ttls(key: &Key, fields: &[&[u8]]) -> Cmd {
    on_key("HPTTL", key).arg("FIELDS").arg(fields.len()).arg(fields).take()
}

/// The name and content of each element, with scores as Anser stores them. A list's items have empty names.
pub(super) fn elements(kind: Kind, reply: Strings) -> Result<Vec<SpooledElement>, ReadError> {
    let mut strings = reply.into_iter().map(Bytes::from);
    let elements = std::iter::from_fn(move || match kind {
        Kind::Map | Kind::SortedSet => strings.next().zip(strings.next()),
        Kind::Set => Some((strings.next()?, Bytes::new())),
        Kind::List | Kind::String => Some((Bytes::new(), strings.next()?)),
        Kind::Stream => unreachable!("a stream has its own reader"),
    });
    if kind != Kind::SortedSet {
        return Ok(elements.collect());
    }
    let parse = |text: &[u8]| Score::new(std::str::from_utf8(text).ok()?.parse().ok()?);
    let members: Option<_> =
        elements.map(|(member, score)| Some((member, parse(&score)?.to_bytes()))).collect();
    members.ok_or_else(|| ReadError::Refused("a score is no number".to_owned()))
}

/// The collection of some [`elements`].
pub(super) fn collection(kind: Kind, elements: Vec<SpooledElement>) -> Collection {
    let elements = elements.into_iter();
    match kind {
        Kind::Map => Collection::map(elements),
        Kind::Stream => Collection::of_stream_elements(elements)
            .unwrap_or_else(|| unreachable!("the reader checks each element")),
        Kind::Set => Collection::set(elements.map(|(member, _)| member)),
        Kind::List | Kind::String => Collection::list(elements.map(|(_, item)| item)),
        Kind::SortedSet => Collection::sorted_set(
            elements.filter_map(|(member, score)| Some((member, Score::from_bytes(&score)?))),
        ),
    }
}

pub(super) fn too_large() -> ReadError {
    ReadError::Refused(format!("its value or one of its elements exceeds {} MiB", VALUE_BYTES_MAX >> 20))
}
