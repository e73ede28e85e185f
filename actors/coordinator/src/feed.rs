//! The coordinator's part of a change feed: the [`poll`] of all shards, and each [`page`] of changes.
//!
//! A page collects the [`answers`] of the replicas in its [`scope`], and reaches a [`verdict`] on each key.
//! Its [`report`] is sent after the [`write_back`] of every state that a majority lacks.
//!
//! Invariants I-294 to I-299. Deliberately absent: any state between requests, since the client keeps the
//! cursor.

mod answers;
pub(crate) mod page;
pub(crate) mod poll;
mod report;
mod scope;
mod verdict;
mod write_back;

use alloc::boxed::Box;
use anser_proto::client::Outcome;
use anser_proto::feed::read::FeedReply;

pub(crate) fn outcome(reply: FeedReply) -> Outcome {
    Outcome::Feed(Box::new(reply))
}
