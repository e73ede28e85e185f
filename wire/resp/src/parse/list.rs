//! Commands on one list.

use super::{Parsed, Request, at_least, is, keyword, pop_count, signed_count};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::render::Shape;
use anser_model::types::operation::{End, Kind, ListCommand, Rejection};

pub(crate) fn push(request: &Request, end: End) -> Parsed {
    request.list(ListCommand::Push { end, items: request.rest(2).to_vec(), needs_key: false }, Shape::Plain)
}

pub(crate) fn push_if_exists(request: &Request, end: End) -> Parsed {
    request.list(ListCommand::Push { end, items: request.rest(2).to_vec(), needs_key: true }, Shape::Plain)
}

pub(crate) fn pop(request: &Request, from: End) -> Parsed {
    if request.rest(2).len() > 1 {
        return Err(errors::arity(request.name));
    }
    match pop_count(request)? {
        None => request.list(ListCommand::Pop { from, count: 1 }, Shape::First),
        Some(count) => request.list(ListCommand::Pop { from, count }, Shape::NullableArray),
    }
}

pub(crate) fn insert(request: &Request) -> Parsed {
    let side = keyword(request.at(2)?, &[("before", End::Front), ("after", End::Back)])?;
    request
        .list(ListCommand::Insert { pivot: request.bytes(3)?, side, item: request.bytes(4)? }, Shape::Plain)
}

pub(crate) fn get(request: &Request) -> Parsed {
    match request.integer(2) {
        Ok(index) => request.list(ListCommand::Get(index), Shape::Plain),
        Err(error) => request.deferred(Kind::List, Frame::Null, error),
    }
}

pub(crate) fn set(request: &Request) -> Parsed {
    match request.integer(2) {
        Ok(index) => request.list(ListCommand::Set { index, item: request.bytes(3)? }, Shape::Plain),
        Err(error) => request.deferred(Kind::List, Rejection::NoSuchKey.into(), error),
    }
}

pub(crate) fn remove(request: &Request) -> Parsed {
    request.list(ListCommand::Remove { count: request.integer(2)?, item: request.bytes(3)? }, Shape::Plain)
}

pub(crate) fn find(request: &Request) -> Parsed {
    let mut rank = 1;
    let mut count = None;
    let mut compared_max = 0;
    for option in request.rest(3).chunks(2) {
        match option {
            [name, value] if is(name, "rank") => rank = signed_count(value)?,
            [name, value] if is(name, "count") => {
                count = Some(at_least(0, value, "COUNT can't be negative")?)
            }
            [name, value] if is(name, "maxlen") => {
                compared_max = at_least(0, value, "MAXLEN can't be negative")?
            }
            _ => return Err(errors::syntax()),
        }
        if rank == 0 {
            return Err(error(
                "RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                 or use negative to start from the end of the list",
            ));
        }
    }
    let unless_zero = |number| (number > 0).then_some(number);
    let command = ListCommand::Find {
        item: request.bytes(2)?,
        from: if rank > 0 { End::Front } else { End::Back },
        skip: rank.unsigned_abs() - 1,
        limit: unless_zero(count.unwrap_or(1)),
        compared_max: unless_zero(compared_max),
    };
    request.list(command, if count.is_some() { Shape::Plain } else { Shape::First })
}
