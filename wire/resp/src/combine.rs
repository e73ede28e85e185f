//! Combines the replies of a request that was split by key.

use crate::frame::Frame;
use anser_model::operation::Reply;

/// Turns the replies of a request's parts into the request's reply.
#[derive(Clone, Debug, PartialEq)]
pub struct Combine(());

impl Combine {
    /// The request's reply, given one reply per part, in order.
    pub fn frame(&self, replies: Vec<Reply>) -> Frame {
        Frame::count(replies.len())
    }
}
