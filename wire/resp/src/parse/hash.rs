//! Commands on hashes.

use super::{Parsed, Request, random_pairs};
use crate::errors::error;
use crate::number;
use crate::render::Shape;
use anser_model::types::operation::{MapCommand, Rejection};

pub(crate) fn set(request: &Request, shape: Shape) -> Parsed {
    request.hash(MapCommand::Set(request.pairs(2)?.iter().cloned().map(Into::into).collect()), shape)
}

pub(crate) fn setnx(request: &Request) -> Parsed {
    request.hash(MapCommand::SetIfAbsent { field: request.bytes(2)?, value: request.bytes(3)? }, Shape::Plain)
}

pub(crate) fn get(request: &Request, shape: Shape) -> Parsed {
    request.hash(MapCommand::Get(request.rest(2).to_vec()), shape)
}

pub(crate) fn incrby(request: &Request) -> Parsed {
    request.hash(MapCommand::Increment { field: request.bytes(2)?, by: request.integer(3)? }, Shape::Plain)
}

pub(crate) fn incrbyfloat(request: &Request) -> Parsed {
    let by = request.bytes(3)?;
    if number::float(&by).ok_or(Rejection::NotADecimal)?.is_infinite() {
        return Err(error("value is NaN or Infinity"));
    }
    request.hash(MapCommand::IncrementDecimal { field: request.bytes(2)?, by }, Shape::Plain)
}

pub(crate) fn random(request: &Request) -> Parsed {
    let (count, shape) = random_pairs(request, "withvalues")?;
    request.hash(MapCommand::Random(count), shape)
}
