//! Turns the reply of a command into a frame.

use crate::frame::Frame;
use anser_model::Key;
use anser_model::operation::{Kind, Reply};
use bytes::Bytes;

/// Turns the reply of a command, which may be a rejection, into the request's reply.
#[derive(Clone, Debug, PartialEq)]
pub struct Render(());

impl Render {
    /// The request's reply.
    pub fn frame(&self, _reply: Reply) -> Frame {
        Frame::OK
    }
}

/// The name of a type in Redis.
pub fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Map => "hash",
        Kind::SortedSet => "zset",
        Kind::Set => "set",
        Kind::List => "list",
        Kind::String => "string",
    }
}

pub(crate) fn popped(_key: &Key, _reply: Reply, _is_nested: bool) -> Option<Frame> {
    None
}

pub(crate) fn page(cursor: u64, items: impl IntoIterator<Item = Bytes>) -> Frame {
    Frame::Array(vec![
        Frame::bulk(cursor.to_string()),
        Frame::Array(items.into_iter().map(Frame::Bulk).collect()),
    ])
}
