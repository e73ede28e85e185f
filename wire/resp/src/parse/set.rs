//! Commands on one set.

use super::{Parsed, Request, pop_count, signed_count};
use crate::errors;
use crate::render::Shape;
use anser_model::types::operation::SetCommand;

pub(crate) fn contains(request: &Request, shape: Shape) -> Parsed {
    request.set(SetCommand::Contains(request.rest(2).to_vec()), shape)
}

pub(crate) fn pop(request: &Request) -> Parsed {
    match pop_count(request)? {
        None => request.set(SetCommand::Pop(1), Shape::First),
        Some(count) => request.set(SetCommand::Pop(count), Shape::Set),
    }
}

pub(crate) fn random(request: &Request) -> Parsed {
    match request.rest(2) {
        [] => request.set(SetCommand::Random(1), Shape::First),
        [count] => request.set(SetCommand::Random(signed_count(count)?), Shape::Plain),
        _ => Err(errors::syntax()),
    }
}
