//! Commands on sorted sets.
//!
//! An unpaged set stores its members in byte order. A query selects its members in linear time, and sorts
//! only those. A paged set has a [`Ranking`].

use super::ranking::{Ranking, with_scores};
use super::source::{Elements, EvaluatedKey};
use super::{Environment, Outcome, elements, integer, key, size, unchanged};
use crate::types::operation::{
    Bound, Collection, Comparison, End, Kind, MemberRange, Presence, Rejection, Reply, Score,
    SortedSetCommand,
};
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;
use core::ops::Range;
use elements::Writes;

/// A score and its member, which compare in the order of the set.
type Member<'a> = (Score, &'a Bytes);

pub(super) fn apply(
    command: &SortedSetCommand,
    source: EvaluatedKey<'_>,
    environment: &Environment,
) -> Outcome {
    if let (SortedSetCommand::Operand, Ok(set)) = (command, source.elements(Kind::Set)) {
        return unchanged(Reply::Scored(
            set.whole().names().map(|member| (member.clone(), Score::ONE)).collect(),
        ));
    }
    let set = source.elements(Kind::SortedSet)?;
    let score_of = |member: &Bytes| Score::from_bytes(&set.get(member)?);
    let removals =
        |members: &[(Bytes, Score)]| elements::removals(set, members.iter().map(|(member, _)| member));
    match command {
        SortedSetCommand::Add { members, presence, comparison, counts_changed } => {
            let mut writes = Writes::new(set);
            let mut counted = 0;
            for (member, score) in members {
                let old = writes.get(member).and_then(|content| Score::from_bytes(&content));
                if allows(*presence, *comparison, *score, old) {
                    let is_new = writes.put(member.clone(), score.to_bytes())?;
                    counted += usize::from(is_new || (*counts_changed && old != Some(*score)));
                }
            }
            Ok((integer(counted), writes.into_edits()?))
        }
        SortedSetCommand::Increment { member, by, presence, comparison } => {
            increment(set, member, *by, *presence, *comparison)
        }
        SortedSetCommand::Remove(members) => elements::remove_named(set, members),
        SortedSetCommand::RemoveRange(range) => {
            if let Elements::Paged(view) = set
                && let Some(ranks) = (Ranking { view, from: End::Front }).ranks(range)
            {
                if ranks == (0..set.len()) {
                    return Ok((integer(set.len()), key::delete()));
                }
                if let Some(edits) = view.remove_ranks(ranks.clone()) {
                    return Ok((integer(ranks.len()), edits.into()));
                }
            }
            let removed = select(set, range, End::Front, 0, usize::MAX);
            Ok((integer(removed.len()), removals(&removed)))
        }
        SortedSetCommand::Scores(members) => {
            unchanged(Reply::OptionalScores(members.iter().map(score_of).collect()))
        }
        SortedSetCommand::Length => unchanged(integer(set.len())),
        SortedSetCommand::Count(range) => unchanged(integer(count(set, range))),
        SortedSetCommand::Rank { member, from } => {
            let ranked = |score| Reply::Rank(rank(set, (score, member), *from) as u64, score);
            unchanged(score_of(member).map_or(Reply::Nil, ranked))
        }
        SortedSetCommand::Range { range, from, skip, limit } => {
            unchanged(Reply::Scored(select(set, range, *from, size(*skip), limit.map_or(usize::MAX, size))))
        }
        SortedSetCommand::Random(count) => {
            unchanged(Reply::Scored(with_scores(elements::choose(set, *count, environment)?)))
        }
        SortedSetCommand::Pop { from, count } => {
            let popped = select(set, &MemberRange::Ranks(0, -1), *from, 0, size(*count));
            let edits = removals(&popped);
            Ok((Reply::Scored(popped), edits))
        }
        SortedSetCommand::Operand => unchanged(Reply::Scored(set.whole().scored())),
    }
}

fn increment(
    set: Elements<'_>,
    member: &Bytes,
    by: Score,
    presence: Presence,
    comparison: Comparison,
) -> Outcome {
    if !presence.holds(set.get(member).is_some()) {
        return unchanged(Reply::Nil);
    }
    let old = set.get(member).and_then(|content| Score::from_bytes(&content));
    let sum =
        old.map_or(Some(by), |old| Score::new(old.get() + by.get())).ok_or(Rejection::ScoreNotANumber)?;
    if !allows(presence, comparison, sum, old) {
        return unchanged(Reply::Nil);
    }
    Ok((Reply::Score(sum), elements::count(set, member, sum.to_bytes())?))
}

fn allows(presence: Presence, comparison: Comparison, new: Score, old: Option<Score>) -> bool {
    presence.holds(old.is_some()) && old.is_none_or(|old| comparison.holds(new, old))
}

fn count(set: Elements<'_>, range: &MemberRange) -> usize {
    let counted = match (set, range) {
        (Elements::Paged(view), _) => {
            Ranking { view, from: End::Front }.ranks(range).map(|ranks| ranks.len())
        }
        (Elements::Unpaged { collection, .. }, MemberRange::Scores(lower, upper)) => {
            Some(collection.scores().filter(|(score, _)| is_within(score, lower, upper)).count())
        }
        (Elements::Unpaged { .. }, _) => None,
    };
    counted.unwrap_or_else(|| select_unpaged(&set.whole(), range, End::Front, 0, usize::MAX).len())
}

fn rank(set: Elements<'_>, member: Member<'_>, from: End) -> usize {
    match set {
        Elements::Paged(view) => Ranking { view, from }.rank(member.1, member.0),
        Elements::Unpaged { collection, .. } => {
            collection.scores().filter(|other| compare(from, other, &member).is_lt()).count()
        }
    }
}

fn compare(from: End, left: &Member<'_>, right: &Member<'_>) -> Ordering {
    if from == End::Front { left.cmp(right) } else { right.cmp(left) }
}

/// Up to `limit` members of a range, in order, after the first `skip`.
fn select(
    set: Elements<'_>,
    range: &MemberRange,
    from: End,
    skip: usize,
    limit: usize,
) -> Vec<(Bytes, Score)> {
    if let Elements::Paged(view) = set {
        let ranking = Ranking { view, from };
        if let Some(ranks) = ranking.ranks(range) {
            return ranking.members(limited(ranks, skip, limit));
        }
    }
    let whole = set.whole();
    let members = select_unpaged(&whole, range, from, skip, limit);
    members.into_iter().map(|(score, member)| (member.clone(), score)).collect()
}

fn limited(ranks: Range<usize>, skip: usize, limit: usize) -> Range<usize> {
    let start = ranks.start.saturating_add(skip);
    start..start.saturating_add(limit).min(ranks.end)
}

fn select_unpaged<'a>(
    set: &'a Collection,
    range: &MemberRange,
    from: End,
    skip: usize,
    limit: usize,
) -> Vec<Member<'a>> {
    let page = |ranks| limited(ranks, skip, limit);
    match range {
        MemberRange::Ranks(first, last) => {
            ranked(set.scores().collect(), page(elements::indices(*first, *last, set.len())), from)
        }
        MemberRange::Scores(lower, upper) => {
            let members: Vec<_> = set.scores().filter(|(score, _)| is_within(score, lower, upper)).collect();
            let ranks = page(0..members.len());
            ranked(members, ranks, from)
        }
        MemberRange::Names(lower, upper) => {
            // If the scores differ, the result is that of a small sorted set in Redis: one run of members.
            let members = ranked(set.scores().collect(), 0..set.len(), from);
            let is_reached = |(_, name): &Member<'_>| {
                if from == End::Front { is_above(*name, lower) } else { is_below(*name, upper) }
            };
            let is_before_end = |(_, name): &Member<'_>| {
                if from == End::Front { is_below(*name, upper) } else { is_above(*name, lower) }
            };
            let overlaps =
                members.first().is_some_and(is_before_end) && members.last().is_some_and(is_reached);
            let start = members
                .iter()
                .position(is_reached)
                .filter(|start| overlaps && members.get(*start).is_some_and(is_before_end));
            let run = members.iter().skip(start.unwrap_or(usize::MAX).saturating_add(skip));
            run.copied().take_while(is_before_end).take(limit).collect()
        }
    }
}

/// The members with these ranks, in order.
fn ranked(mut members: Vec<Member<'_>>, ranks: Range<usize>, from: End) -> Vec<Member<'_>> {
    if ranks.is_empty() {
        return Vec::new();
    }
    let order = |left: &Member<'_>, right: &Member<'_>| compare(from, left, right);
    if ranks.end < members.len() {
        members.select_nth_unstable_by(ranks.end, order);
        members.truncate(ranks.end);
    }
    if (1..members.len()).contains(&ranks.start) {
        members.select_nth_unstable_by(ranks.start, order);
        members.drain(..ranks.start);
    }
    members.sort_unstable_by(order);
    members
}

fn is_within(score: &Score, lower: &Bound<Score>, upper: &Bound<Score>) -> bool {
    is_above(score, lower) && is_below(score, upper)
}

fn is_above<T: Ord>(value: &T, lower: &Bound<T>) -> bool {
    match lower {
        Bound::Lowest => true,
        Bound::Included(lower) => value >= lower,
        Bound::Excluded(lower) => value > lower,
        Bound::Highest => false,
    }
}

fn is_below<T: Ord>(value: &T, upper: &Bound<T>) -> bool {
    match upper {
        Bound::Lowest => false,
        Bound::Included(upper) => value <= upper,
        Bound::Excluded(upper) => value < upper,
        Bound::Highest => true,
    }
}
