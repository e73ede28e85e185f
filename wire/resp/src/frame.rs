//! Replies, and their encoding in RESP2 and RESP3.
//!
//! Invariant: a frame's content cannot add a reply, since line breaks in errors and statuses become spaces.
//!
//! Not the encoder of the `redis-protocol` crate, since it cannot write RESP2's null array, writes the score
//! 1e300 with 301 digits where Redis writes `1e+300`, and copies line breaks into errors. The tests use that
//! crate to decode this module's output.

mod encoder;

pub use encoder::FrameEncoder;

use crate::error_reply::{ErrorClass, ErrorReply};
use anser_model::types::operation::Score;
use bytes::{BufMut, Bytes, BytesMut};

/// The protocol version of a connection's replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The version of a new connection.
    #[default]
    Resp2,
    /// The version after `HELLO 3`.
    Resp3,
}

/// A reply, independent of the protocol version.
///
/// Encoding and dropping are recursive: code that builds frames from user input must limit their depth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A status, such as `OK`.
    Simple(Bytes),
    /// An error.
    Error(ErrorReply),
    /// A number.
    Integer(i64),
    /// A string.
    Bulk(Bytes),
    /// Text for display. RESP2: a string.
    Verbatim(Bytes),
    /// A score. RESP2: a string.
    Double(Score),
    /// A missing string.
    Null,
    /// A missing array, which RESP2 distinguishes from a missing string.
    NullArray,
    /// A sequence.
    Array(Vec<Frame>),
    /// Distinct elements. RESP2: an array.
    Set(Vec<Frame>),
    /// Keys with values. RESP2: a flat array.
    Map(Vec<(Frame, Frame)>),
    /// An array of two-element arrays. RESP2: a flat array.
    Pairs(Vec<(Frame, Frame)>),
    /// Keys with values. RESP2: an array of two-element arrays.
    NestedMap(Vec<(Frame, Frame)>),
    /// A message or confirmation of pub/sub. RESP2: an array.
    Push(Vec<Frame>),
    /// Several frames that answer one command. It is never part of another frame.
    Several(Vec<Frame>),
    /// A value of RESP3 that only a script can return.
    Scripted(Box<Scripted>),
}

/// The types of RESP3 that no command uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scripted {
    /// RESP2: 1 or 0.
    Boolean(bool),
    /// The double that is no score. RESP2: a string.
    NotANumber,
    /// The digits of an integer of any size. RESP2: a string.
    BigNumber(Bytes),
    /// Text for display. RESP2: a string.
    Verbatim {
        /// The format, such as `txt`.
        format: [u8; 3],
        /// The text.
        text: Bytes,
    },
}

impl Scripted {
    /// As in Redis, line breaks become spaces, and the digits are not checked.
    pub fn big_number(digits: &[u8]) -> Scripted {
        Scripted::BigNumber(digits.iter().copied().map(without_line_break).collect())
    }

    /// As in Redis, the format is cut or padded to three bytes.
    pub fn verbatim(name: &[u8], text: Bytes) -> Scripted {
        let format = std::array::from_fn(|index| name.get(index).copied().unwrap_or(b' '));
        Scripted::Verbatim { format, text }
    }

    /// The frame that a RESP2 client gets instead.
    pub fn to_resp2(&self) -> Frame {
        match self {
            Scripted::Boolean(flag) => Frame::Integer((*flag).into()),
            Scripted::NotANumber => Frame::bulk("nan"),
            Scripted::BigNumber(text) | Scripted::Verbatim { text, .. } => Frame::Bulk(text.clone()),
        }
    }

    fn encode_resp3(&self, out: &mut BytesMut) {
        match self {
            Scripted::Boolean(flag) => line(b'#', if *flag { b"t" } else { b"f" }, out),
            Scripted::NotANumber => line(b',', b"nan", out),
            Scripted::BigNumber(digits) => line(b'(', digits, out),
            Scripted::Verbatim { format, text } => string(b'=', &[&format[..], b":"].concat(), text, out),
        }
    }
}

impl From<Scripted> for Frame {
    fn from(value: Scripted) -> Frame {
        Frame::Scripted(Box::new(value))
    }
}

impl Frame {
    /// The status `OK`.
    pub const OK: Frame = Frame::status("OK");

    /// A status.
    pub const fn status(text: &'static str) -> Frame {
        Frame::Simple(Bytes::from_static(text.as_bytes()))
    }

    /// An error that Redis has too. The text starts with its code, such as `ERR`.
    pub fn error(text: impl Into<Bytes>) -> Frame {
        Frame::error_of(ErrorClass::Ordinary, text)
    }

    /// An error of any class. The text starts with its code.
    pub fn error_of(class: ErrorClass, text: impl Into<Bytes>) -> Frame {
        Frame::Error(ErrorReply { text: text.into(), class })
    }

    /// A string.
    pub fn bulk(bytes: impl Into<Bytes>) -> Frame {
        Frame::Bulk(bytes.into())
    }

    /// A number of things, saturated to the protocol's range.
    pub fn count(count: impl TryInto<i64>) -> Frame {
        Frame::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// A map with fixed names.
    pub(crate) fn fields(fields: impl IntoIterator<Item = (&'static str, Frame)>) -> Frame {
        Frame::Map(fields.into_iter().map(|(name, value)| (Frame::bulk(name), value)).collect())
    }

    /// Whether the frame is an error.
    pub fn is_error(&self) -> bool {
        matches!(self, Frame::Error(_))
    }

    /// The class of the frame, if it is an error.
    pub fn error_class(&self) -> Option<ErrorClass> {
        match self {
            Frame::Error(error) => Some(error.class),
            _ => None,
        }
    }

    /// Whether the frame is an error that Redis would not have returned.
    pub fn is_refusal(&self) -> bool {
        self.error_class().is_some_and(ErrorClass::is_refusal)
    }

    /// The frame as a RESP2 client sees it: without the types of RESP3.
    pub fn into_resp2(self) -> Frame {
        match self {
            Frame::Verbatim(text) => Frame::Bulk(text),
            Frame::Scripted(value) => value.to_resp2(),
            Frame::Double(score) => Frame::bulk(score.to_string()),
            Frame::Several(frames) => Frame::Several(frames.into_iter().map(Frame::into_resp2).collect()),
            Frame::Array(items) | Frame::Set(items) | Frame::Push(items) => {
                Frame::Array(items.into_iter().map(Frame::into_resp2).collect())
            }
            Frame::Map(pairs) | Frame::Pairs(pairs) => {
                Frame::Array(pairs.into_iter().flat_map(|(a, b)| [a.into_resp2(), b.into_resp2()]).collect())
            }
            Frame::NestedMap(pairs) => {
                Frame::Array(pairs.into_iter().map(|(a, b)| Frame::Array(vec![a, b]).into_resp2()).collect())
            }
            Frame::Simple(_)
            | Frame::Error(_)
            | Frame::Integer(_)
            | Frame::Bulk(_)
            | Frame::Null
            | Frame::NullArray => self,
        }
    }

    /// Appends the frame's encoding.
    pub fn encode(&self, protocol: Protocol, out: &mut BytesMut) {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Frame::Simple(text) => line(b'+', text, out),
            Frame::Error(text) => line(b'-', text, out),
            Frame::Integer(number) => header(b':', *number < 0, number.unsigned_abs(), out),
            Frame::Verbatim(text) if is_resp3 => string(b'=', b"txt:", text, out),
            Frame::Bulk(bytes) | Frame::Verbatim(bytes) => string(b'$', b"", bytes, out),
            Frame::Double(score) if is_resp3 => line(b',', score.to_string().as_bytes(), out),
            Frame::Double(score) => string(b'$', b"", score.to_string().as_bytes(), out),
            Frame::Scripted(value) if is_resp3 => value.encode_resp3(out),
            Frame::Scripted(value) => value.to_resp2().encode(protocol, out),
            Frame::Null | Frame::NullArray if is_resp3 => out.put_slice(b"_\r\n"),
            Frame::Null => out.put_slice(b"$-1\r\n"),
            Frame::NullArray => out.put_slice(b"*-1\r\n"),
            Frame::Array(items) | Frame::Set(items) | Frame::Push(items) | Frame::Several(items) => {
                self.encode_head(protocol, out);
                items.iter().for_each(|item| item.encode(protocol, out));
            }
            Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::NestedMap(pairs) => {
                self.encode_head(protocol, out);
                for (first, second) in pairs {
                    if self.nests_pairs(protocol) {
                        length(b'*', 2, out);
                    }
                    first.encode(protocol, out);
                    second.encode(protocol, out);
                }
            }
        }
    }

    /// Appends the line that precedes the frame's elements, if it has one.
    fn encode_head(&self, protocol: Protocol, out: &mut BytesMut) {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Frame::Set(items) if is_resp3 => length(b'~', items.len(), out),
            Frame::Push(items) if is_resp3 => length(b'>', items.len(), out),
            Frame::Array(items) | Frame::Set(items) | Frame::Push(items) => length(b'*', items.len(), out),
            Frame::Map(pairs) | Frame::NestedMap(pairs) if is_resp3 => length(b'%', pairs.len(), out),
            Frame::NestedMap(pairs) => length(b'*', pairs.len(), out),
            Frame::Pairs(pairs) if is_resp3 => length(b'*', pairs.len(), out),
            Frame::Map(pairs) | Frame::Pairs(pairs) => length(b'*', 2 * pairs.len(), out),
            _ => {}
        }
    }

    /// Whether each of the frame's pairs is an array of its own.
    fn nests_pairs(&self, protocol: Protocol) -> bool {
        matches!(
            (self, protocol),
            (Frame::Pairs(_), Protocol::Resp3) | (Frame::NestedMap(_), Protocol::Resp2)
        )
    }
}

fn line(marker: u8, text: &[u8], out: &mut BytesMut) {
    out.put_u8(marker);
    out.extend(text.iter().copied().map(without_line_break));
    out.put_slice(b"\r\n");
}

fn without_line_break(byte: u8) -> u8 {
    if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }
}

fn string(marker: u8, prefix: &[u8], bytes: &[u8], out: &mut BytesMut) {
    out.reserve(HEADER_BYTES_MAX + prefix.len() + bytes.len() + 2);
    length(marker, prefix.len() + bytes.len(), out);
    out.extend_from_slice(prefix);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn length(marker: u8, length: usize, out: &mut BytesMut) {
    header(marker, false, length as u64, out);
}

/// A marker, a sign, 20 digits and a line break.
const HEADER_BYTES_MAX: usize = 24;

/// Writes a number without `fmt`, since every element of every reply has one.
fn header(marker: u8, is_negative: bool, mut magnitude: u64, out: &mut BytesMut) {
    let mut buffer = [0; HEADER_BYTES_MAX];
    let mut slots = buffer.iter_mut().rev();
    let mut prepend = |byte| slots.next().into_iter().for_each(|slot| *slot = byte);
    prepend(b'\n');
    prepend(b'\r');
    for _ in 0..=magnitude.checked_ilog10().unwrap_or(0) {
        prepend(b'0' + (magnitude % 10) as u8);
        magnitude /= 10;
    }
    if is_negative {
        prepend(b'-');
    }
    prepend(marker);
    let start = slots.len();
    out.put_slice(buffer.get(start..).unwrap_or_default());
}
