//! Scans of a keyspace and of a collection.

use super::{Parsed, Request, integer, is};
use crate::action::{Action, KeyspaceAction, Scan};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::pattern::Pattern;
use crate::render::Shape;
use anser_model::operation::{Command, End, Kind, MapCommand, MemberRange, SetCommand, SortedSetCommand};
use bytes::Bytes;

/// The default of `COUNT`.
const COUNT: u64 = 10;

fn cursor(text: &[u8]) -> Result<u64, Frame> {
    number::cursor(text).ok_or_else(|| error("invalid cursor"))
}

fn options(cursor: u64, options: &[Bytes], accepts_type: bool) -> Result<Scan, Frame> {
    let mut scan = Scan { cursor, pattern: None, count: COUNT, type_name: None };
    for option in options.chunks(2) {
        match option {
            [name, count] if is(name, "count") && integer(count)? > 0 => {
                scan.count = integer(count)?.unsigned_abs();
            }
            [name, pattern] if is(name, "match") => scan.pattern = Some(Pattern::new(pattern)?),
            [name, kind] if is(name, "type") && accepts_type => scan.type_name = Some(kind.clone()),
            _ => return Err(errors::syntax()),
        }
    }
    Ok(scan)
}

pub(crate) fn keyspace(request: &Request) -> Parsed {
    Ok(Action::Keyspace(KeyspaceAction::Scan(options(cursor(request.at(1)?)?, request.rest(2), true)?)))
}

pub(crate) fn keys(request: &Request) -> Parsed {
    Ok(Action::Keyspace(KeyspaceAction::Keys(Pattern::new(request.at(1)?)?)))
}

/// Returns all matching elements whatever the cursor and the count, as Redis does for small collections.
fn collection(request: &Request, kind: Kind, read_all: Command) -> Parsed {
    match options(cursor(request.at(2)?)?, request.rest(3), false) {
        Ok(scan) => request.on_key(read_all, Shape::Page(scan.pattern.map(Box::new))),
        Err(error) => request.deferred(kind, Scan::frame(0, []), error),
    }
}

pub(crate) fn hash(request: &Request) -> Parsed {
    collection(request, Kind::Map, Command::Map(MapCommand::All))
}

pub(crate) fn set(request: &Request) -> Parsed {
    collection(request, Kind::Set, Command::Set(SetCommand::Members))
}

pub(crate) fn sorted_set(request: &Request) -> Parsed {
    let all =
        SortedSetCommand::Range { range: MemberRange::Ranks(0, -1), from: End::Front, skip: 0, limit: None };
    collection(request, Kind::SortedSet, Command::SortedSet(all))
}
