//! Turns the reply of a command into a frame.
//!
//! Every [`Reply`] has a plain frame. Several Redis commands share one [`Command`], and differ in the `Shape`
//! that they then give to that frame.
//!
//! [`Command`]: anser_model::types::operation::Command

pub(crate) mod stream;

use crate::error_reply::ErrorClass;
use crate::errors::error_of;
use crate::frame::Frame;
use crate::number;
use crate::pattern::Pattern;
use anser_model::Key;
use anser_model::types::operation::{Kind, Rejection, Reply, Score};
use anser_model::types::sketch::Sketch;
use bytes::Bytes;
use stream::{StreamForm, StreamShape};

/// Turns the reply of a command, which may be a rejection, into the request's reply.
#[derive(Clone, Debug, PartialEq)]
pub struct Render(pub(crate) Shape);

/// The difference between a request's reply and the plain frame.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Shape {
    Plain,
    /// `OK`.
    Ok,
    /// 0 for `Nil`, and otherwise 1.
    Flag,
    /// Milliseconds rounded to seconds. Negative numbers are codes.
    Seconds,
    /// The first element or name, or null.
    First,
    /// Whether the first element exists.
    FirstExists,
    /// The length of the first element.
    FirstLength,
    /// Decimal strings as numbers.
    Integers,
    /// An array, which may be null.
    NullableArray,
    Set,
    Map,
    /// Pairs without their values or scores.
    Names,
    /// Pairs as a flat array in both protocols.
    Flat,
    /// The size of a key and its value, given the value or its summary.
    Size {
        key_bytes: usize,
    },
    /// A page of a scan, with the names that match.
    Page(Option<Box<Pattern>>),
    /// A reply about a stream's groups, whose errors name the key and the group.
    Stream(Box<StreamShape>),
    /// The error of a bad argument, given the key's `Kind`.
    Deferred(Box<Deferred>),
    /// The error of a source of `PFMERGE`, unless the read of the destination has one too.
    BadSource(Box<Frame>),
}

/// A bad argument that Redis only reports for an existing key of the right type.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Deferred {
    pub kind: Kind,
    pub if_absent: Frame,
    pub error: Frame,
}

impl Render {
    /// The request's reply.
    pub fn frame(&self, reply: Reply) -> Frame {
        if let (Shape::Deferred(deferred), Reply::Kind(kind)) = (&self.0, &reply) {
            return match kind {
                None => deferred.if_absent.clone(),
                Some(kind) if *kind == deferred.kind => deferred.error.clone(),
                Some(_) => Rejection::WrongType.into(),
            };
        }
        if let Shape::BadSource(error) = &self.0 {
            return sketch_in(reply).err().unwrap_or_else(|| Frame::clone(error));
        }
        if let Shape::Stream(shape) = &self.0 {
            return shape.frame(reply);
        }
        if let Shape::Size { key_bytes } = self.0 {
            return match reply {
                Reply::Value(None) => Frame::Null,
                Reply::Value(Some(entry)) => Frame::count(key_bytes + entry.value.payload_bytes()),
                Reply::Summary(summary) => Frame::count(summary.bytes.saturating_add(key_bytes as u64)),
                other => plain(other),
            };
        }
        let cursor = if let Reply::Scanned { cursor, .. } = reply { cursor } else { 0 };
        match (&self.0, plain(reply)) {
            (Shape::Plain, frame) | (_, frame @ Frame::Error(_)) => frame,
            (Shape::Ok, _) => Frame::OK,
            (Shape::Flag, frame) => Frame::count(frame != Frame::Null),
            (Shape::Seconds, Frame::Integer(ms @ 0..)) => Frame::Integer(ms.saturating_add(500) / 1000),
            (Shape::First, frame) => first(frame),
            (Shape::FirstExists, frame) => Frame::count(first(frame) != Frame::Null),
            (Shape::FirstLength, frame) => {
                Frame::count(if let Frame::Bulk(bytes) = first(frame) { bytes.len() } else { 0 })
            }
            (Shape::Integers, Frame::Array(items)) => Frame::Array(items.into_iter().map(integer).collect()),
            (Shape::NullableArray, Frame::Null) => Frame::NullArray,
            (Shape::Set, Frame::Array(members)) => Frame::Set(members),
            (Shape::Map, Frame::Pairs(pairs)) => Frame::Map(pairs),
            (Shape::Names, Frame::Pairs(pairs)) => {
                Frame::Array(pairs.into_iter().map(|pair| pair.0).collect())
            }
            (Shape::Flat, Frame::Pairs(pairs)) => {
                Frame::Array(pairs.into_iter().flat_map(<[Frame; 2]>::from).collect())
            }
            (Shape::Page(pattern), frame) => matching_page(cursor, frame, pattern.as_deref()),
            (_, frame) => frame,
        }
    }
}

/// The name of a type in Redis.
pub fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Map => "hash",
        Kind::SortedSet => "zset",
        Kind::Set => "set",
        Kind::List => "list",
        Kind::Stream => "stream",
        Kind::String => "string",
    }
}

pub(crate) fn plain(reply: Reply) -> Frame {
    fn array<T>(items: Vec<T>, frame: impl Fn(T) -> Frame) -> Frame {
        Frame::Array(items.into_iter().map(frame).collect())
    }
    match reply {
        Reply::Done => Frame::OK,
        Reply::Nil => Frame::Null,
        Reply::Rejected(rejection) => rejection.into(),
        Reply::Integer(number) => Frame::Integer(number),
        Reply::Bytes(bytes) => Frame::Bulk(bytes),
        Reply::Score(score) => Frame::Double(score),
        Reply::Rank(rank, score) => Frame::Array(vec![Frame::count(rank), Frame::Double(score)]),
        Reply::Integers(numbers) => array(numbers, Frame::Integer),
        Reply::Items(items) => array(items, Frame::Bulk),
        Reply::OptionalItems(items) => array(items, |item| item.map_or(Frame::Null, Frame::Bulk)),
        Reply::OptionalScores(scores) => array(scores, |score| score.map_or(Frame::Null, Frame::Double)),
        Reply::Pairs(pairs) => Frame::Pairs(
            pairs.into_iter().map(|(field, value)| (Frame::Bulk(field), Frame::Bulk(value))).collect(),
        ),
        Reply::Scored(members) => Frame::Pairs(members.into_iter().map(scored).collect()),
        Reply::Stream(reply) => stream::frame(*reply, &StreamForm::Plain),
        Reply::Kind(kind) => Frame::status(kind.map_or("none", type_name)),
        Reply::Scanned { elements, .. } => plain(match elements.kind() {
            Kind::Set => Reply::Items(elements.names().cloned().collect()),
            Kind::SortedSet => Reply::Scored(elements.scored()),
            _ => Reply::Pairs(elements.iter().cloned().collect()),
        }),
        Reply::Value(_)
        | Reply::Summary(_)
        | Reply::Piece(_)
        | Reply::Image(_)
        | Reply::Pages(_)
        | Reply::Written { .. }
        | Reply::Deleted { .. }
        | Reply::ConditionFailed { .. }
        | Reply::Number { .. }
        | Reply::Skipped
        | Reply::Observed(_)
        | Reply::Inspected(_)
        | Reply::Committed
        | Reply::Aborted => unexpected(),
    }
}

/// The frame of a reply that the command cannot have.
pub(crate) fn unexpected() -> Frame {
    let text = "the reply does not match the command; check that all nodes run the same version";
    error_of(ErrorClass::Other, text)
}

/// The sketch in the reply to a read of a string, or else the request's error. An absent key is empty.
pub(crate) fn sketch_in(reply: Reply) -> Result<Sketch, Frame> {
    match reply {
        Reply::Nil => Ok(Sketch::default()),
        Reply::Bytes(string) => Sketch::decode(&string).map_err(|why| Frame::from(Rejection::from(why))),
        Reply::Rejected(why) => Err(why.into()),
        _ => Err(unexpected()),
    }
}

fn scored((member, score): (Bytes, Score)) -> (Frame, Frame) {
    (Frame::Bulk(member), Frame::Double(score))
}

fn integer(frame: Frame) -> Frame {
    let Frame::Bulk(digits) = &frame else { return frame };
    number::integer(digits).map_or_else(unexpected, Frame::Integer)
}

fn first(frame: Frame) -> Frame {
    match frame {
        Frame::Array(items) => items.into_iter().next().unwrap_or(Frame::Null),
        Frame::Pairs(pairs) => pairs.into_iter().next().map_or(Frame::Null, |(name, _)| name),
        other => other,
    }
}

/// The reply of a pop over several keys; `None` if it removed nothing.
pub(crate) fn popped(key: &Key, reply: Reply, is_nested: bool) -> Option<Frame> {
    let elements: Vec<Frame> = match plain(reply) {
        Frame::Null => return None,
        Frame::Array(items) => items,
        Frame::Pairs(pairs) if is_nested => {
            pairs.into_iter().map(|(a, b)| Frame::Array(vec![a, b])).collect()
        }
        Frame::Pairs(pairs) => pairs.into_iter().flat_map(<[Frame; 2]>::from).collect(),
        error => return Some(error),
    };
    if elements.is_empty() {
        return None;
    }
    let elements = if is_nested { vec![Frame::Array(elements)] } else { elements };
    Some(Frame::Array([Frame::Bulk(key.as_bytes().clone())].into_iter().chain(elements).collect()))
}

pub(crate) fn page(cursor: u64, items: impl IntoIterator<Item = Frame>) -> Frame {
    Frame::Array(vec![Frame::bulk(cursor.to_string()), Frame::Array(items.into_iter().collect())])
}

fn matching_page(cursor: u64, frame: Frame, pattern: Option<&Pattern>) -> Frame {
    let matches = |name: &Frame| matches!(name, Frame::Bulk(name) if pattern.is_none_or(|p| p.matches(name)));
    match frame {
        Frame::Array(members) => page(cursor, members.into_iter().filter(matches)),
        // Scans return scores as strings, even in RESP3.
        Frame::Pairs(pairs) => page(
            cursor,
            pairs.into_iter().filter(|(name, _)| matches(name)).flat_map(|(a, b)| [a, b.into_resp2()]),
        ),
        other => other,
    }
}
