//! Unions, intersections and differences of sets and sorted sets.

use super::{Parsed, Request, at_least, is, keyword, on_keys, split_keys};
use crate::combine::{Aggregate, Algebra, Combination, CombineOutput, Operator};
use crate::errors::{self, error};
use crate::frame::Frame;
use crate::number;
use anser_model::types::operation::{Command, SetCommand, SortedSetCommand};
use bytes::Bytes;

/// The most keys of one operation, which holds all their members in memory.
const OPERANDS_MAX: usize = 256;

fn on_operands(keys: &[Bytes], command: Command, combination: Combination) -> Parsed {
    if keys.len() > OPERANDS_MAX {
        return Err(errors::limit(format_args!(
            "too many keys; a set operation takes at most {OPERANDS_MAX}"
        )));
    }
    on_keys(keys, command, combination)
}

fn on_sets(keys: &[Bytes], algebra: Algebra) -> Parsed {
    on_operands(keys, Command::Set(SetCommand::Members), Combination::Algebra(Box::new(algebra)))
}

pub(crate) fn sets(request: &Request, operator: Operator) -> Parsed {
    on_sets(request.rest(1), Algebra::new(operator, CombineOutput::Set))
}

pub(crate) fn sintercard(request: &Request) -> Parsed {
    let count = at_least(1, request.at(1)?, "numkeys should be greater than 0")?;
    let (keys, options) = split_keys(request.rest(2), count)
        .ok_or_else(|| error("Number of keys can't be greater than number of args"))?;
    on_sets(keys, cardinality(options)?)
}

fn cardinality(options: &[Bytes]) -> Result<Algebra, Frame> {
    let mut limit = 0;
    for option in options.chunks(2) {
        match option {
            [name, value] if is(name, "limit") => limit = at_least(0, value, "LIMIT can't be negative")?,
            _ => return Err(errors::syntax()),
        }
    }
    Ok(Algebra::new(Operator::Intersection, CombineOutput::Count(if limit == 0 { u64::MAX } else { limit })))
}

pub(crate) fn zintercard(request: &Request) -> Parsed {
    on_sorted_sets(request, |_, options| cardinality(options))
}

pub(crate) fn sorted_sets(request: &Request, operator: Operator) -> Parsed {
    const AGGREGATES: [(&str, Aggregate); 3] =
        [("sum", Aggregate::Sum), ("min", Aggregate::Min), ("max", Aggregate::Max)];
    on_sorted_sets(request, |count, mut options| {
        let mut algebra = Algebra::new(operator, CombineOutput::Members);
        let adds_scores = operator != Operator::Difference;
        while let [option, rest @ ..] = options {
            options = match (rest.split_at_checked(count), rest) {
                (Some((weights, rest)), _) if adds_scores && is(option, "weights") => {
                    let weights: Option<_> = weights.iter().map(|weight| number::float(weight)).collect();
                    algebra.weights = weights.ok_or_else(|| error("weight value is not a float"))?;
                    rest
                }
                (_, [name, rest @ ..]) if adds_scores && is(option, "aggregate") => {
                    algebra.aggregate = keyword(name, &AGGREGATES)?;
                    rest
                }
                _ if is(option, "withscores") && !request.is_store() => {
                    algebra.output = CombineOutput::MembersWithScores;
                    rest
                }
                _ => return Err(errors::syntax()),
            };
        }
        Ok(algebra)
    })
}

/// `parse` gets the number of keys and the options.
fn on_sorted_sets(request: &Request, parse: impl Fn(usize, &[Bytes]) -> Result<Algebra, Frame>) -> Parsed {
    let Ok(count @ 1..) = u64::try_from(request.integer(1)?) else {
        return Err(error(format_args!("at least 1 input key is needed for '{}' command", request.name)));
    };
    let (keys, options) = split_keys(request.rest(2), count).ok_or_else(errors::syntax)?;
    let combination = match parse(keys.len(), options) {
        Ok(algebra) => Combination::Algebra(Box::new(algebra)),
        Err(error) => Combination::Error(error),
    };
    on_operands(keys, Command::SortedSet(SortedSetCommand::Operand), combination)
}
