//! Commands on the members of one sorted set.

use super::expiry::requirements;
use super::{Parsed, Request, is, pop_count, random_pairs};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use crate::render::Shape;
use anser_model::types::operation::{End, Rejection, Score, SortedSetCommand};
use bytes::Bytes;

/// `ZADD`, and `ZINCRBY`, which Redis parses as `ZADD INCR`.
pub(crate) fn add(request: &Request) -> Parsed {
    const OPTIONS: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];
    let arguments = request.rest(2);
    let count = arguments.iter().take_while(|argument| OPTIONS.iter().any(|name| is(argument, name))).count();
    let (options, pairs) = arguments.split_at(count);
    let [nx, xx, gt, lt, counts_changed, incr] =
        OPTIONS.map(|name| options.iter().any(|option| is(option, name)));
    let is_increment = incr || request.name == "zincrby";
    let (pairs @ [_, ..], []) = pairs.as_chunks() else { return Err(errors::syntax()) };
    if nx && xx {
        return Err(error("XX and NX options at the same time are not compatible"));
    }
    if [nx, gt, lt].into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err(error("GT, LT, and/or NX options at the same time are not compatible"));
    }
    let (presence, comparison) = requirements([nx, xx, gt, lt]);
    let command = match pairs {
        [[by, member]] if is_increment => {
            SortedSetCommand::Increment { member: member.clone(), by: score(by)?, presence, comparison }
        }
        _ if is_increment => return Err(error("INCR option supports a single increment-element pair")),
        pairs => {
            let member = |[text, member]: &[Bytes; 2]| Ok((member.clone(), score(text)?));
            let members = pairs.iter().map(member).collect::<Result<_, Frame>>()?;
            SortedSetCommand::Add { members, presence, comparison, counts_changed }
        }
    };
    request.sorted_set(command, Shape::Plain)
}

fn score(text: &[u8]) -> Result<Score, Frame> {
    number::float(text).and_then(Score::new).ok_or_else(|| Rejection::NotADecimal.into())
}

pub(crate) fn scores(request: &Request, shape: Shape) -> Parsed {
    request.sorted_set(SortedSetCommand::Scores(request.rest(2).to_vec()), shape)
}

pub(crate) fn rank(request: &Request, from: End) -> Parsed {
    let shape = match request.rest(3) {
        [] => Shape::First,
        [option] if is(option, "withscore") => Shape::NullableArray,
        [_] => return Err(errors::syntax()),
        _ => return Err(errors::arity(request.name)),
    };
    request.sorted_set(SortedSetCommand::Rank { member: request.bytes(2)?, from }, shape)
}

pub(crate) fn random(request: &Request) -> Parsed {
    let (count, shape) = random_pairs(request, "withscores")?;
    request.sorted_set(SortedSetCommand::Random(count), shape)
}

pub(crate) fn pop(request: &Request, from: End) -> Parsed {
    match pop_count(request)? {
        None => request.sorted_set(SortedSetCommand::Pop { from, count: 1 }, Shape::Flat),
        Some(count) => request.sorted_set(SortedSetCommand::Pop { from, count }, Shape::Plain),
    }
}
