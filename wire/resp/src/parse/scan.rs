//! Scans of a keyspace and of a collection.

use super::{Parsed, Request, integer, is};
use crate::action::{Action, KeyspaceAction, Scan};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::pattern::Pattern;
use crate::render::Shape;
use anser_model::types::operation::{Command, Kind, PieceCommand};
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

/// An unpaged collection is returned whole whatever the cursor and the count, like a small one in Redis.
fn collection(request: &Request, kind: Kind) -> Parsed {
    match options(cursor(request.at(2)?)?, request.rest(3), false) {
        Ok(Scan { cursor, count, pattern, .. }) => {
            let command = Command::Piece(PieceCommand::Scan { kind, cursor, count });
            request.on_key(command, Shape::Page(pattern.map(Box::new)))
        }
        Err(error) => request.deferred(kind, Scan::frame(0, []), error),
    }
}

pub(crate) fn hash(request: &Request) -> Parsed {
    collection(request, Kind::Map)
}

pub(crate) fn set(request: &Request) -> Parsed {
    collection(request, Kind::Set)
}

pub(crate) fn sorted_set(request: &Request) -> Parsed {
    collection(request, Kind::SortedSet)
}
