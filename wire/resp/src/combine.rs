//! Combines the replies of a request that was split by key.

use crate::error_reply::ErrorClass;
use crate::errors;
use crate::frame::Frame;
use crate::render::{Render, Shape, plain, unexpected};
use anser_model::types::operation::{Collection, Rejection, Reply, Score};
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The most members in all operands of a set operation, which cannot pause to let other clients run.
const MEMBERS_MAX: usize = 256 * 1024;

/// Turns the replies of a request's parts into the request's reply.
#[derive(Clone, Debug, PartialEq)]
pub struct Combine(pub(crate) Combination);

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Combination {
    /// The strings, with null for other types.
    Strings,
    /// `OK`.
    Ok,
    /// The number of keys that exist, or that were deleted.
    Count,
    Algebra(Box<Algebra>),
    /// The estimated size of the union of sketches.
    SketchCount,
    /// A bad argument, which Redis reports only if all keys have the right type.
    Error(Frame),
    Omitting(Box<OmittedParts>),
}

/// The keys of a request that need no part, since their reply is known.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OmittedParts {
    /// Combines the replies of all keys.
    pub whole: Combine,
    /// One flag for each key of the request.
    pub is_omitted: Vec<bool>,
    /// The reply for each omitted key.
    pub reply: Reply,
}

impl OmittedParts {
    /// One item for each key, given one for each part.
    fn fill<T: Clone>(&self, items: Vec<T>, filler: &T) -> Vec<T> {
        let mut items = items.into_iter();
        let item = |is_omitted: &bool| if *is_omitted { Some(filler.clone()) } else { items.next() };
        self.is_omitted.iter().filter_map(item).collect()
    }
}

/// An operation on sets or sorted sets.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Algebra {
    pub operator: Operator,
    /// The factor of each operand's scores; empty if all are 1.
    pub weights: Vec<f64>,
    pub aggregate: Aggregate,
    pub output: CombineOutput,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Union,
    Intersection,
    Difference,
}

/// The score of a member of several operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aggregate {
    Sum,
    Min,
    Max,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CombineOutput {
    Set,
    /// The members in the order of their scores.
    Members,
    MembersWithScores,
    /// The number of members, up to a limit.
    Count(u64),
}

impl Combine {
    /// The request's reply, given one reply per part, in order.
    pub fn frame(&self, replies: Vec<Reply>) -> Frame {
        let rejection = replies.iter().find(|reply| matches!(reply, Reply::Rejected(_)));
        match (&self.0, rejection) {
            (Combination::Omitting(omitted), _) => omitted.whole.frame(omitted.fill(replies, &omitted.reply)),
            (Combination::Strings, _) => Frame::Array(replies.into_iter().map(Combine::element).collect()),
            (Combination::SketchCount, _) => crate::sketch::count(replies),
            // Other keys were written, so the error must not suggest that nothing changed.
            (Combination::Ok, Some(Reply::Rejected(rejection))) if replies.contains(&Reply::Done) => {
                let class = Frame::from(*rejection).error_class().unwrap_or(ErrorClass::Ordinary);
                Frame::error_of(class, format!("UNKNOWN only some of the keys were written: {rejection}"))
            }
            (_, Some(rejection)) => plain(rejection.clone()),
            (Combination::Ok, None) => Frame::OK,
            (Combination::Count, None) => Frame::count(
                replies
                    .iter()
                    .filter(|reply| matches!(reply, Reply::Integer(1) | Reply::Kind(Some(_))))
                    .count(),
            ),
            (Combination::Algebra(_), None) if count_members(&replies) > MEMBERS_MAX => {
                errors::limit(format_args!(
                    "the keys of a set operation may have at most {MEMBERS_MAX} members in all; use fewer keys"
                ))
            }
            (Combination::Algebra(algebra), None) => algebra.frame(replies).unwrap_or_else(unexpected),
            (Combination::Error(error), None) => error.clone(),
        }
    }

    /// Whether the request's reply is an array with one [element](Combine::element) per part, as for `MGET`.
    pub fn is_per_key(&self) -> bool {
        *self.combination() == Combination::Strings
    }

    /// That array, given the element of each part.
    pub fn array(&self, elements: Vec<Frame>) -> Frame {
        match &self.0 {
            Combination::Omitting(omitted) => Frame::Array(omitted.fill(elements, &Frame::Null)),
            _ => Frame::Array(elements),
        }
    }

    /// The combination of all keys, including omitted ones.
    fn combination(&self) -> &Combination {
        match &self.0 {
            Combination::Omitting(omitted) => &omitted.whole.0,
            combination => combination,
        }
    }

    /// The element for the reply of one such part.
    pub fn element(reply: Reply) -> Frame {
        if reply == Reply::Rejected(Rejection::WrongType) { Frame::Null } else { plain(reply) }
    }

    /// Whether the request is a union, an intersection or a difference.
    pub fn is_set_operation(&self) -> bool {
        matches!(self.combination(), Combination::Algebra(_))
    }

    /// Whether the replies so far exceed the limit of a set operation. The elements of further replies cannot
    /// change the request's reply, and need not be kept.
    pub fn has_too_many_members(&self, replies: &[Reply]) -> bool {
        self.is_set_operation() && count_members(replies) > MEMBERS_MAX
    }

    /// The result of a set operation as a value, or else the request's error.
    pub(crate) fn collection(&self, replies: Vec<Reply>) -> Result<Collection, Frame> {
        match &self.0 {
            Combination::Algebra(algebra) if count_members(&replies) <= MEMBERS_MAX => {
                algebra.collection(replies).ok_or_else(unexpected)
            }
            Combination::Omitting(omitted) => omitted.whole.collection(omitted.fill(replies, &omitted.reply)),
            _ => Err(self.frame(replies)),
        }
    }
}

fn count_members(operands: &[Reply]) -> usize {
    let count = |reply: &Reply| match reply {
        Reply::Scored(members) => members.len(),
        Reply::Items(members) => members.len(),
        _ => 0,
    };
    operands.iter().map(count).sum()
}

/// Members with their scores, and their weight.
type Operand = (Vec<(Bytes, Score)>, f64);

impl Algebra {
    pub fn new(operator: Operator, output: CombineOutput) -> Algebra {
        Algebra { operator, weights: Vec::new(), aggregate: Aggregate::Sum, output }
    }

    /// The members of the result, with their scores.
    fn result(&self, replies: Vec<Reply>) -> Option<BTreeMap<Bytes, f64>> {
        let one = Score::new(1.0)?;
        let members = |reply| match reply {
            Reply::Scored(members) => Some(members),
            Reply::Items(members) => Some(members.into_iter().map(|member| (member, one)).collect()),
            _ => None,
        };
        let weights = self.weights.iter().copied().chain(std::iter::repeat(1.0));
        let operands =
            replies.into_iter().zip(weights).map(|(reply, weight)| Some((members(reply)?, weight)));
        Some(self.evaluate(operands.collect::<Option<_>>()?))
    }

    fn collection(&self, replies: Vec<Reply>) -> Option<Collection> {
        let result = self.result(replies)?;
        if self.output == CombineOutput::Set {
            return Some(Collection::set(result.into_keys()));
        }
        let scored = result.into_iter().map(|(member, score)| Some((member, Score::new(score)?)));
        scored.collect::<Option<Vec<_>>>().map(Collection::sorted_set)
    }

    fn frame(&self, replies: Vec<Reply>) -> Option<Frame> {
        let result = self.result(replies)?;
        let shape = match self.output {
            CombineOutput::Count(limit) => return Some(Frame::count(limit.min(result.len() as u64))),
            CombineOutput::Set => return Some(Frame::Set(result.into_keys().map(Frame::Bulk).collect())),
            CombineOutput::Members => Shape::Names,
            CombineOutput::MembersWithScores => Shape::Plain,
        };
        let scored = result.into_iter().map(|(member, score)| Some((member, Score::new(score)?)));
        let mut scored: Vec<_> = scored.collect::<Option<_>>()?;
        // The sort is stable, so members with equal scores stay in byte order.
        scored.sort_by(|(_, a), (_, b)| a.get().partial_cmp(&b.get()).unwrap_or(Ordering::Equal));
        Some(Render(shape).frame(Reply::Scored(scored)))
    }

    fn evaluate(&self, mut operands: Vec<Operand>) -> BTreeMap<Bytes, f64> {
        if self.operator != Operator::Difference {
            // Redis adds scores in this order, which determines the rounding.
            operands.sort_by_key(|(members, _)| members.len());
        }
        let mut result = BTreeMap::new();
        for (index, (members, weight)) in operands.into_iter().enumerate() {
            let weighted = members.into_iter().map(|(member, score)| (member, score.get() * weight));
            match self.operator {
                Operator::Difference if index > 0 => {
                    weighted.for_each(|(member, _)| _ = result.remove(&member))
                }
                Operator::Intersection if index > 0 => {
                    let shared = |(member, score)| {
                        let score = self.aggregate.of(*result.get(&member)?, score);
                        Some((member, score))
                    };
                    result = weighted.filter_map(shared).collect();
                }
                Operator::Union | Operator::Intersection | Operator::Difference => {
                    weighted.for_each(|(member, score)| match result.entry(member) {
                        Entry::Vacant(entry) => _ = entry.insert(or_zero(score)),
                        Entry::Occupied(mut entry) => {
                            entry.insert(self.aggregate.of(*entry.get(), or_zero(score)));
                        }
                    });
                }
            }
        }
        result
    }
}

impl Aggregate {
    fn of(self, current: f64, score: f64) -> f64 {
        match self {
            Aggregate::Sum => or_zero(current + score),
            Aggregate::Min if score < current => score,
            Aggregate::Max if score > current => score,
            Aggregate::Min | Aggregate::Max => current,
        }
    }
}

/// Redis takes the sum of opposite infinities, and infinity with the weight 0, as 0.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
