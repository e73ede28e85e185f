//! Finds the members of a paged sorted set by rank, score or name, in logarithmic time.

use super::elements::indices;
use super::view::PagedView;
use crate::group::successor;
use crate::types::operation::paged::score_order;
use crate::types::operation::{Bound, End, MemberRange, Score};
use crate::types::pages::twins::score_tuple;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// A paged sorted set, whose ranks count from one end.
#[derive(Clone, Copy)]
pub(super) struct Ranking<'a> {
    pub view: &'a PagedView<'a>,
    pub from: End,
}

impl Ranking<'_> {
    /// The rank of a member that has this score.
    pub fn rank(self, member: &[u8], score: Score) -> usize {
        let below = self.count_below(score_order(score), member);
        self.oriented(below..below + 1).start
    }

    /// The ranks of a range. `None` for names in a set with several scores, where they are in no order.
    pub fn ranks(self, range: &MemberRange) -> Option<Range<usize>> {
        let length = self.view.paged.length;
        Some(match range {
            MemberRange::Ranks(first, last) => indices(*first, *last, length),
            MemberRange::Scores(lower, upper) => self.between(lower, upper, |score, counts_equal| {
                self.count_below(score_order(*score) + u64::from(counts_equal), &[])
            }),
            MemberRange::Names(lower, upper) => {
                let score_at = |rank| Score::from_bytes(&self.view.at(length + rank)?.1);
                let score = match score_at(0).zip(score_at(length.saturating_sub(1))) {
                    Some((lowest, highest)) => (lowest == highest).then_some(lowest)?,
                    // A page is missing.
                    None => return Some(0..0),
                };
                self.between(lower, upper, |name, counts_equal| {
                    let limit = if counts_equal { successor(name) } else { name.clone() };
                    self.count_below(score_order(score), &limit)
                })
            }
        })
    }

    /// The members with these ranks, in order.
    pub fn members(self, ranks: Range<usize>) -> Vec<(Bytes, Score)> {
        if ranks.is_empty() {
            return Vec::new();
        }
        let length = self.view.paged.length;
        let ascending = self.oriented(ranks);
        let mut elements = self.view.range(length + ascending.start..length + ascending.end);
        if self.from == End::Back {
            elements.reverse();
        }
        with_scores(elements)
    }

    /// `count` returns the number of members below a value, or also equal to it.
    fn between<T>(
        self,
        lower: &Bound<T>,
        upper: &Bound<T>,
        count: impl Fn(&T, bool) -> usize,
    ) -> Range<usize> {
        let resolve = |bound: &Bound<T>, is_upper: bool| match bound {
            Bound::Lowest => 0,
            Bound::Included(value) => count(value, is_upper),
            Bound::Excluded(value) => count(value, !is_upper),
            Bound::Highest => self.view.paged.length,
        };
        self.oriented(resolve(lower, false)..resolve(upper, true))
    }

    fn count_below(self, order: u64, member: &[u8]) -> usize {
        self.view.tuples.rank(&score_tuple(order, member)).saturating_sub(self.view.paged.length)
    }

    /// Converts ascending ranks to those from this end, and back.
    fn oriented(self, ranks: Range<usize>) -> Range<usize> {
        let length = self.view.paged.length;
        match self.from {
            End::Front => ranks,
            End::Back => length.saturating_sub(ranks.end)..length.saturating_sub(ranks.start),
        }
    }
}

/// Decodes the scores of a sorted set's elements.
pub(super) fn with_scores(elements: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Score)> {
    elements
        .into_iter()
        .filter_map(|(member, content)| Some((member, Score::from_bytes(&content)?)))
        .collect()
}
