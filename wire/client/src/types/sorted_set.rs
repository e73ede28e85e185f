//! [`SortedSet`].

use super::pieces::Elements;
use super::place::{Place, encode, encode_all};
use super::reply;
use crate::codec::{Codec, Encode, Raw};
use crate::error::{Error, ErrorKind, Result};
use crate::request::Operation;
use crate::request::operation::{Finish, Unfit};
use anser_model::types::operation::{
    Bound, Command, Comparison, End, Kind, MemberRange, Presence, Reply, Score, SortedSetCommand,
};
use std::marker::PhantomData;
use std::ops::{self, RangeBounds};

/// Distinct members, ordered by their scores and then by their stored bytes. A score may be infinite, but not
/// NaN. Of concurrent scores the later one wins, and increments add up.
///
/// ```no_run
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// let board = db.sorted_set("games", "chess").text();
/// board.insert_all([("ada", 1500.0), ("alan", 1480.0)]).await?;
/// board.increment("alan", 32.0).await?;
/// for (player, rating) in board.top(10).await? {
///     println!("{player}: {rating}");
/// }
/// let masters = board.range_by_score(2200.0..).await?;
/// # Ok(()) }
/// ```
pub struct SortedSet<C: Codec = Raw> {
    place: Place,
    codec: PhantomData<fn() -> C>,
}

collection_handle!(SortedSet, sorted_set);

impl<C: Codec> SortedSet<C> {
    /// Adds a member, or sets its score. Returns whether it is new.
    pub fn insert(&self, member: impl Encode<C>, score: f64) -> Operation<bool> {
        self.request(add::<C>([(member, score)]), reply::flag)
    }

    /// Adds members or sets their scores, in one step. Returns the number of new ones.
    pub fn insert_all(&self, members: impl IntoIterator<Item = (impl Encode<C>, f64)>) -> Operation<u64> {
        self.request(add::<C>(members), reply::count)
    }

    /// Adds to a member's score, and returns the sum. A missing member counts as 0.
    pub fn increment(&self, member: impl Encode<C>, by: f64) -> Operation<f64> {
        let presence = Presence::Any;
        let comparison = Comparison::Any;
        let command = encode::<C>(member).and_then(|member| {
            Ok(SortedSetCommand::Increment { member, by: score(by)?, presence, comparison })
        });
        self.request(
            command,
            |reply| {
                if let Reply::Score(sum) = reply { Ok(sum.get()) } else { Err(Unfit::Reply) }
            },
        )
    }

    /// Removes a member. Returns whether it existed.
    pub fn remove(&self, member: impl Encode<C>) -> Operation<bool> {
        self.request(encode_all::<C>([member]).map(SortedSetCommand::Remove), reply::flag)
    }

    /// Removes members in one step. Returns the number that existed.
    pub fn remove_all(&self, members: impl IntoIterator<Item = impl Encode<C>>) -> Operation<u64> {
        self.request(encode_all::<C>(members).map(SortedSetCommand::Remove), reply::count)
    }

    /// Removes the members whose scores are in a range. Returns their number.
    pub fn remove_by_score(&self, scores: impl RangeBounds<f64>) -> Operation<u64> {
        self.request(between(&scores).map(SortedSetCommand::RemoveRange), reply::count)
    }

    /// Removes the member with the lowest score, and returns it with its score.
    pub fn pop_min(&self) -> Operation<Option<(C::Value, f64)>> {
        self.pop(End::Front)
    }

    /// Removes the member with the highest score, and returns it with its score.
    pub fn pop_max(&self) -> Operation<Option<(C::Value, f64)>> {
        self.pop(End::Back)
    }

    /// A member's score.
    pub fn score(&self, member: impl Encode<C>) -> Operation<Option<f64>> {
        self.request(encode_all::<C>([member]).map(SortedSetCommand::Scores), |reply| {
            let Reply::OptionalScores(mut scores) = reply else { return Err(Unfit::Reply) };
            Ok(scores.pop().flatten().map(Score::get))
        })
    }

    /// A member's rank. The lowest score has rank 0.
    pub fn rank(&self, member: impl Encode<C>) -> Operation<Option<u64>> {
        self.rank_from(End::Front, member)
    }

    /// A member's index in [`top`](Self::top). The highest score has rank 0.
    pub fn rank_from_top(&self, member: impl Encode<C>) -> Operation<Option<u64>> {
        self.rank_from(End::Back, member)
    }

    /// The members from the rank `first` to `last`, inclusive, with their scores. Negative ranks count from
    /// the highest score, so `range(0, -1)` is the whole set.
    pub fn range(&self, first: i64, last: i64) -> Operation<Vec<(C::Value, f64)>> {
        self.read(Ok(MemberRange::Ranks(first, last)), End::Front, None)
    }

    /// The members whose scores are in a range, lowest first.
    pub fn range_by_score(&self, scores: impl RangeBounds<f64>) -> Operation<Vec<(C::Value, f64)>> {
        self.read(between(&scores), End::Front, None)
    }

    /// The `count` members with the highest scores, highest first.
    pub fn top(&self, count: u64) -> Operation<Vec<(C::Value, f64)>> {
        self.read(between(&(..)), End::Back, Some(count))
    }

    /// The number of members.
    pub fn len(&self) -> Operation<u64> {
        self.request(Ok(SortedSetCommand::Length), reply::count)
    }

    /// Reads all members with their scores, however many, in no order.
    pub fn scan(&self) -> Elements<(C::Value, f64)> {
        Elements::new(&self.place, Kind::SortedSet, |member, score| {
            let score = Score::from_bytes(&score).ok_or(Unfit::Reply)?;
            Ok((reply::decode::<C>(member)?, score.get()))
        })
    }

    key_calls!();

    fn pop(&self, from: End) -> Operation<Option<(C::Value, f64)>> {
        self.request(Ok(SortedSetCommand::Pop { from, count: 1 }), |reply| Ok(scored::<C>(reply)?.pop()))
    }

    fn rank_from(&self, from: End, member: impl Encode<C>) -> Operation<Option<u64>> {
        self.request(encode::<C>(member).map(|member| SortedSetCommand::Rank { member, from }), |reply| {
            match reply {
                Reply::Rank(rank, _) => Ok(Some(rank)),
                Reply::Nil => Ok(None),
                _ => Err(Unfit::Reply),
            }
        })
    }

    fn read(
        &self,
        range: Result<MemberRange>,
        from: End,
        limit: Option<u64>,
    ) -> Operation<Vec<(C::Value, f64)>> {
        self.request(range.map(|range| SortedSetCommand::Range { range, from, skip: 0, limit }), scored::<C>)
    }

    fn request<T>(&self, command: Result<SortedSetCommand>, finish: Finish<T>) -> Operation<T> {
        self.place.request(command.map(Command::SortedSet), finish)
    }
}

fn score(number: f64) -> Result<Score> {
    Score::new(number).ok_or_else(|| Error::new(ErrorKind::InvalidInput, "a score cannot be NaN"))
}

fn add<C: Codec>(members: impl IntoIterator<Item = (impl Encode<C>, f64)>) -> Result<SortedSetCommand> {
    let members = members.into_iter().map(|(member, number)| Ok((encode::<C>(member)?, score(number)?)));
    let members = members.collect::<Result<_>>()?;
    let presence = Presence::Any;
    let comparison = Comparison::Any;
    Ok(SortedSetCommand::Add { members, presence, comparison, counts_changed: false })
}

fn between(scores: &impl RangeBounds<f64>) -> Result<MemberRange> {
    let bound = |bound: ops::Bound<&f64>, unbounded| match bound {
        ops::Bound::Included(number) => score(*number).map(Bound::Included),
        ops::Bound::Excluded(number) => score(*number).map(Bound::Excluded),
        ops::Bound::Unbounded => Ok(unbounded),
    };
    let lower = bound(scores.start_bound(), Bound::Lowest)?;
    Ok(MemberRange::Scores(lower, bound(scores.end_bound(), Bound::Highest)?))
}

fn scored<C: Codec>(reply: Reply) -> Result<Vec<(C::Value, f64)>, Unfit> {
    let Reply::Scored(members) = reply else { return Err(Unfit::Reply) };
    members.into_iter().map(|(member, score)| Ok((reply::decode::<C>(member)?, score.get()))).collect()
}
