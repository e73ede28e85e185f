//! Commands on sorted sets. Members are ordered by score, then by their bytes.

use super::{Comparison, End, Presence, elements_bytes, items_bytes};
use crate::types::operation::Score;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command on a sorted set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortedSetCommand {
    /// Writes scores. Reply: `Integer`, the number of new members.
    Add {
        /// The members with their scores.
        members: Vec<(Bytes, Score)>,
        /// The requirement on each member.
        presence: Presence,
        /// The requirement on the new score of an existing member.
        comparison: Comparison,
        /// Whether the reply also counts the members whose scores changed.
        counts_changed: bool,
    },
    /// Adds to a score. Reply: `Score`, or `Nil` if a requirement did not hold.
    Increment {
        /// The member.
        member: Bytes,
        /// The addend.
        by: Score,
        /// The requirement on the member.
        presence: Presence,
        /// The requirement on the new score of an existing member.
        comparison: Comparison,
    },
    /// Reply: `Integer`, the number of members removed.
    Remove(Vec<Bytes>),
    /// Reply: `Integer`, the number of members removed.
    RemoveRange(MemberRange),
    /// Reply: `OptionalScores`.
    Scores(Vec<Bytes>),
    /// Reply: `Integer`.
    Length,
    /// Reply: `Integer`.
    Count(MemberRange),
    /// Reply: `Rank` or `Nil`.
    Rank {
        /// The member.
        member: Bytes,
        /// The end that has rank 0.
        from: End,
    },
    /// Reads members in order. Reply: `Scored`.
    Range {
        /// The members to read.
        range: MemberRange,
        /// The end at which the order, and ranks, begin.
        from: End,
        /// The number of members of the range to skip.
        skip: u64,
        /// The greatest number of members to return.
        limit: Option<u64>,
    },
    /// Picks up to this many distinct members; a negative count allows repetitions. Reply: `Scored`.
    Random(i64),
    /// Removes members at one end. Reply: `Scored`.
    Pop {
        /// `Front` for the lowest scores.
        from: End,
        /// The greatest number of members to remove.
        count: u64,
    },
    /// Reads a sorted set, or a set with all scores 1, for unions and intersections. Reply: `Scored`.
    Operand,
}

impl SortedSetCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Add { members, .. } => {
                elements_bytes(members.iter().map(|(member, score)| member.len() + size_of_val(score)))
            }
            Self::Increment { member, .. } | Self::Rank { member, .. } => member.len(),
            Self::Remove(members) | Self::Scores(members) => items_bytes(members),
            Self::RemoveRange(range) | Self::Count(range) | Self::Range { range, .. } => {
                range.payload_bytes()
            }
            Self::Length | Self::Random(_) | Self::Pop { .. } | Self::Operand => 0,
        }
    }
}

/// Consecutive members of a sorted set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRange {
    /// The first and the last rank. Negative ranks count from the other end.
    Ranks(i64, i64),
    /// The lower and the upper bound of the scores.
    Scores(Bound<Score>, Bound<Score>),
    /// The lower and the upper bound of the members' bytes, for members that all have one score.
    Names(Bound<Bytes>, Bound<Bytes>),
}

impl MemberRange {
    fn payload_bytes(&self) -> usize {
        let bytes = |bound: &Bound<Bytes>| match bound {
            Bound::Included(name) | Bound::Excluded(name) => name.len(),
            Bound::Lowest | Bound::Highest => 0,
        };
        match self {
            Self::Names(lower, upper) => bytes(lower) + bytes(upper),
            Self::Ranks(..) | Self::Scores(..) => 0,
        }
    }
}

/// One end of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bound<T> {
    /// Below every value.
    Lowest,
    /// A value that belongs to the range.
    Included(T),
    /// A value that does not belong to the range.
    Excluded(T),
    /// Above every value.
    Highest,
}
