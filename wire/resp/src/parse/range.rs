//! Commands on a range of a sorted set.

use super::{Parsed, Request, integer, is};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::render::Shape;
use anser_model::types::operation::{Bound, End, MemberRange, Score, SortedSetCommand};
use bytes::Bytes;

/// The meaning of a range's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum By {
    Rank,
    Score,
    Name,
}

impl By {
    fn range(self, lower: &Bytes, upper: &Bytes) -> Result<MemberRange, Frame> {
        Ok(match self {
            By::Rank => MemberRange::Ranks(integer(lower)?, integer(upper)?),
            By::Score => MemberRange::Scores(score_bound(lower)?, score_bound(upper)?),
            By::Name => MemberRange::Names(name_bound(lower)?, name_bound(upper)?),
        })
    }
}

fn score_bound(text: &[u8]) -> Result<Bound<Score>, Frame> {
    let score = |text| number::lenient_float(text).and_then(Score::new);
    let bound = match text {
        [b'(', text @ ..] => score(text).map(Bound::Excluded),
        text => score(text).map(Bound::Included),
    };
    bound.ok_or_else(|| error("min or max is not a float"))
}

fn name_bound(text: &Bytes) -> Result<Bound<Bytes>, Frame> {
    match &**text {
        b"-" => Ok(Bound::Lowest),
        b"+" => Ok(Bound::Highest),
        [b'[', ..] => Ok(Bound::Included(text.slice(1..))),
        [b'(', ..] => Ok(Bound::Excluded(text.slice(1..))),
        _ => Err(error("min or max not valid string range item")),
    }
}

pub(crate) fn count(request: &Request, by: By) -> Parsed {
    request.sorted_set(SortedSetCommand::Count(by.range(request.at(2)?, request.at(3)?)?), Shape::Plain)
}

pub(crate) fn remove(request: &Request, by: By) -> Parsed {
    request.sorted_set(SortedSetCommand::RemoveRange(by.range(request.at(2)?, request.at(3)?)?), Shape::Plain)
}

/// `ZRANGE` and its older forms, whose names fix `by` and `from`.
pub(crate) fn read(request: &Request, fixed: Option<(By, End)>) -> Parsed {
    let (mut by, mut from) = fixed.unzip();
    let mut has_scores = false;
    let mut offset = 0;
    let mut limit = -1;
    let mut options = request.rest(4);
    while let [option, rest @ ..] = options {
        options = rest;
        match rest {
            [first, second, rest @ ..] if is(option, "limit") => {
                offset = integer(first)?;
                limit = integer(second)?;
                options = rest;
            }
            _ if is(option, "withscores") && !request.is_store() => has_scores = true,
            _ if is(option, "rev") && from.is_none() => from = Some(End::Back),
            _ if is(option, "byscore") && by.is_none() => by = Some(By::Score),
            _ if is(option, "bylex") && by.is_none() => by = Some(By::Name),
            _ => return Err(errors::syntax()),
        }
    }
    let by = by.unwrap_or(By::Rank);
    let from = from.unwrap_or(End::Front);
    if by == By::Rank && limit != -1 {
        return Err(error(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == By::Name && has_scores {
        return Err(error("syntax error, WITHSCORES not supported in combination with BYLEX"));
    }
    let first = request.at(2)?;
    let last = request.at(3)?;
    let range =
        if by != By::Rank && from == End::Back { by.range(last, first) } else { by.range(first, last) }?;
    let (skip, limit) = match u64::try_from(offset) {
        _ if by == By::Rank => (0, None),
        Ok(skip) => (skip, u64::try_from(limit).ok()),
        Err(_) => (0, Some(0)),
    };
    let shape = if has_scores { Shape::Plain } else { Shape::Names };
    request.sorted_set(SortedSetCommand::Range { range, from, skip, limit }, shape)
}
