//! The commands that are atomic across several keys.

use super::{Parsed, Request, connection, is, key, keyword, pop, string};
use crate::action::{Action, Blocking};
use crate::combine::{Algebra, Combination, Combine, CombineOutput, Operator};
use crate::compound::{Compound, MoveKeys, Operation};
use crate::error_reply::ErrorClass;
use crate::errors::{self, error};
use crate::frame::Frame;
use anser_model::types::operation::End;

const ENDS: [(&str, End); 2] = [("left", End::Front), ("right", End::Back)];

pub(super) fn action(operation: Operation) -> Parsed {
    Ok(Action::Compound { compound: Compound(Box::new(operation)), blocking: Blocking::No })
}

fn route(request: &Request) -> Result<MoveKeys, Frame> {
    Ok(MoveKeys { source: key(request.at(1)?)?, destination: key(request.at(2)?)? })
}

/// `LMOVE` and `BLMOVE`.
pub(crate) fn lmove(request: &Request) -> Parsed {
    move_item(request, keyword(request.at(3)?, &ENDS)?, keyword(request.at(4)?, &ENDS)?, 5)
}

/// `RPOPLPUSH` and `BRPOPLPUSH`.
pub(crate) fn rpoplpush(request: &Request) -> Parsed {
    move_item(request, End::Back, End::Front, 3)
}

/// Only the blocking commands have an argument at `timeout_position`.
fn move_item(request: &Request, from: End, to: End, timeout_position: usize) -> Parsed {
    let seconds = request.arguments.get(timeout_position);
    let blocking = seconds.map_or(Ok(Blocking::No), |seconds| pop::timeout(seconds, request.now_ms()))?;
    let operation = Operation::MoveItem { route: route(request)?, from, to };
    Ok(Action::Compound { compound: Compound(Box::new(operation)), blocking })
}

pub(crate) fn smove(request: &Request) -> Parsed {
    action(Operation::MoveMember { route: route(request)?, member: request.bytes(3)? })
}

pub(crate) fn rename(request: &Request) -> Parsed {
    action(Operation::Rename { route: route(request)?, replaces: true })
}

pub(crate) fn renamenx(request: &Request) -> Parsed {
    action(Operation::Rename { route: route(request)?, replaces: false })
}

pub(crate) fn copy(request: &Request) -> Parsed {
    let mut options = request.rest(3).iter();
    let mut replaces = false;
    let mut database = request.database;
    while let Some(option) = options.next() {
        if is(option, "replace") {
            replaces = true;
        } else if is(option, "db") {
            database = connection::database(options.next().ok_or_else(errors::syntax)?)?;
        } else {
            return Err(errors::syntax());
        }
    }
    if database != request.database {
        let text = "COPY to another database is not supported: a transaction stays within one keyspace; \
                    read the value, and write it there";
        return Err(errors::error_of(ErrorClass::Unsupported, text));
    }
    if request.at(1)? == request.at(2)? {
        return Err(error("source and destination objects are the same"));
    }
    action(Operation::Copy { route: route(request)?, replaces })
}

pub(crate) fn msetnx(request: &Request) -> Parsed {
    match string::mset(request)? {
        Action::Keys { parts, .. } => action(Operation::SetIfAllAbsent(parts)),
        _ => Err(errors::syntax()),
    }
}

/// A `STORE` command: a destination, followed by the arguments of the read that `parse` takes.
pub(crate) fn store(request: &Request, parse: fn(&Request) -> Parsed) -> Parsed {
    let union = Algebra::new(Operator::Union, CombineOutput::Members);
    let union = Combine(Combination::Algebra(Box::new(union)));
    let (reads, combine) = match parse(&Request { arguments: request.rest(1), ..*request })? {
        Action::Keys { parts, combine } => (parts, combine),
        // A range is the union of one operand.
        Action::Key { key, command, .. } => (vec![(key, command)], union),
        Action::Reply(error @ Frame::Error(_)) => return Err(error),
        // Only the empty key is read, so the result has no members.
        Action::Reply(_) => (Vec::new(), union),
        _ => return Err(errors::syntax()),
    };
    action(Operation::Store { destination: key(request.at(1)?)?, reads, combine })
}
