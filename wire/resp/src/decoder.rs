//! Splits a connection's bytes into requests: arrays of bulk strings, and inline commands.
//!
//! Invariant: the work is linear in the input, however it is split, and memory follows the bytes received,
//! never an announced length. The result does not depend on how the input is split.
//!
//! Not the decoder of the `redis-protocol` crate, since it is recursive, so that 16 KiB of nested arrays
//! overflow a 2 MiB stack in a debug build. It also parses an incomplete frame again after every read: for
//! 20,000 arguments in pieces of 1,400 bytes it takes 60 times as long as this decoder.

mod inline;

use crate::error_reply::ErrorClass;
use crate::frame::Frame;
use anser_model::key::VALUE_BYTES_MAX;
use bytes::{Buf, Bytes, BytesMut};

/// The longest line that announces a length: a marker, a 64-bit number and a line break.
const HEADER_BYTES_MAX: usize = 23;
/// The most arguments for which memory is reserved before they arrive.
const ARGUMENTS_RESERVED_MAX: usize = 16;
/// Smaller arguments are copied, so that a retained key does not keep the whole read buffer allocated.
const SHARED_BYTES_MIN: usize = 32 * 1024;

/// The limits on one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The size of all arguments together, in bytes.
    pub frame_bytes_max: usize,
    /// The number of arguments, including the command's name.
    pub arguments_max: usize,
    /// The length of an inline command, in bytes.
    pub line_bytes_max: usize,
}

impl Limits {
    /// The limits for a client that has not authenticated.
    pub const BEFORE_LOGIN: Limits =
        Limits { frame_bytes_max: 16 * 1024, arguments_max: 64, line_bytes_max: 16 * 1024 };
    /// The limits for other clients. A value of up to twice the largest size gets an ordinary error,
    /// instead of closing the connection.
    pub const AFTER_LOGIN: Limits =
        Limits { frame_bytes_max: 2 * VALUE_BYTES_MAX, arguments_max: 256 * 1024, line_bytes_max: 64 * 1024 };
}

/// Why the input is not a request. The connection must be closed, since the next request cannot be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// An array's length is not a number.
    #[error("invalid multibulk length")]
    BadArrayLength,
    /// A string's length is not a number, or is negative.
    #[error("invalid bulk length")]
    BadBulkLength,
    /// An array's element starts with this byte, and so is not a string.
    #[error("expected '$', got '{}'", .0.escape_ascii())]
    NotABulk(u8),
    /// A string is longer than announced.
    #[error("expected a line break after the bulk string")]
    UnterminatedBulk,
    /// An inline command has an unclosed quote, or text directly after a closing one.
    #[error("unbalanced quotes in request")]
    UnbalancedQuotes,
    /// An inline command exceeds this limit.
    #[error("too big inline request; the limit is {0} bytes")]
    LineTooLong(usize),
    /// The number of arguments exceeds this limit.
    #[error("invalid multibulk length; the limit is {0} arguments")]
    TooManyArguments(usize),
    /// The arguments' size exceeds this limit.
    #[error("invalid bulk length; the limit is {0} bytes per request")]
    FrameTooLarge(usize),
    /// The command is `POST` or `Host:`. A web page may be trying to send commands in a request's body.
    #[error("the client sent an HTTP request")]
    Http,
}

impl DecodeError {
    /// The reply to send before closing the connection. An HTTP client gets none.
    pub fn frame(&self) -> Option<Frame> {
        let class = match self {
            DecodeError::Http => return None,
            DecodeError::LineTooLong(_)
            | DecodeError::TooManyArguments(_)
            | DecodeError::FrameTooLarge(_) => ErrorClass::Limit,
            _ => ErrorClass::Ordinary,
        };
        Some(Frame::error_of(class, format!("ERR Protocol error: {self}")))
    }
}

/// The decoding state of one connection.
#[derive(Clone, Debug)]
pub struct Decoder {
    limits: Limits,
    /// The complete arguments of the current array.
    arguments: Vec<Bytes>,
    /// The size of `arguments`.
    frame_bytes: usize,
    /// The number of arguments that the current array lacks; 0 between requests.
    missing: usize,
    /// The length of the input's prefix that is known to have no line break.
    searched_bytes: usize,
}

impl Decoder {
    /// A decoder for a new connection.
    pub fn new(limits: Limits) -> Decoder {
        Decoder { limits, arguments: Vec::new(), frame_bytes: 0, missing: 0, searched_bytes: 0 }
    }

    /// Changes the limits for the input that has not been decoded yet.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// The memory held for an incomplete request, apart from the caller's buffer. 0 between requests.
    pub fn held_bytes(&self) -> usize {
        self.frame_bytes + self.arguments.capacity() * size_of::<Bytes>()
    }

    /// Removes the next request from `input` and returns its arguments, of which there is at least one.
    ///
    /// `None` means that the request is incomplete: append to `input` and call again.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Vec<Bytes>>, DecodeError> {
        loop {
            let has_advanced = match input.first() {
                None => false,
                Some(_) if self.missing > 0 => self.bulk(input)?,
                Some(b'*') => self.array(input)?,
                Some(_) => self.inline(input)?,
            };
            if !has_advanced {
                return Ok(None);
            }
            if let (0, Some(name)) = (self.missing, self.arguments.first()) {
                if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
                    return Err(DecodeError::Http);
                }
                self.frame_bytes = 0;
                return Ok(Some(std::mem::take(&mut self.arguments)));
            }
        }
    }

    fn array(&mut self, input: &mut BytesMut) -> Result<bool, DecodeError> {
        let Some((count, header_bytes)) = header(input, DecodeError::BadArrayLength)? else {
            return Ok(false);
        };
        // Redis ignores empty and null arrays.
        let count = usize::try_from(count).unwrap_or(0);
        if count > self.limits.arguments_max {
            return Err(DecodeError::TooManyArguments(self.limits.arguments_max));
        }
        input.advance(header_bytes);
        self.missing = count;
        self.arguments = Vec::with_capacity(count.min(ARGUMENTS_RESERVED_MAX));
        Ok(true)
    }

    fn bulk(&mut self, input: &mut BytesMut) -> Result<bool, DecodeError> {
        if let Some(&marker) = input.first().filter(|&&marker| marker != b'$') {
            return Err(DecodeError::NotABulk(marker));
        }
        let Some((length, header_bytes)) = header(input, DecodeError::BadBulkLength)? else {
            return Ok(false);
        };
        let length = usize::try_from(length).map_err(|_| DecodeError::BadBulkLength)?;
        if length > self.limits.frame_bytes_max.saturating_sub(self.frame_bytes) {
            return Err(DecodeError::FrameTooLarge(self.limits.frame_bytes_max));
        }
        let Some(rest) = input.get(header_bytes..header_bytes + length + 2) else { return Ok(false) };
        let content = rest.strip_suffix(b"\r\n").ok_or(DecodeError::UnterminatedBulk)?;
        if length < SHARED_BYTES_MIN {
            self.arguments.push(Bytes::copy_from_slice(content));
            input.advance(header_bytes + length + 2);
        } else {
            input.advance(header_bytes);
            self.arguments.push(input.split_to(length).freeze());
            input.advance(2);
        }
        self.frame_bytes += length;
        self.missing -= 1;
        Ok(true)
    }

    fn inline(&mut self, input: &mut BytesMut) -> Result<bool, DecodeError> {
        let window = input.len().min(self.limits.line_bytes_max);
        let unsearched = input.get(self.searched_bytes..window).unwrap_or_default();
        let Some(offset) = unsearched.iter().position(|&byte| byte == b'\n') else {
            if window == self.limits.line_bytes_max {
                return Err(DecodeError::LineTooLong(window));
            }
            self.searched_bytes = window;
            return Ok(false);
        };
        let line = input.split_to(std::mem::take(&mut self.searched_bytes) + offset + 1);
        self.arguments = inline::split(&line).ok_or(DecodeError::UnbalancedQuotes)?;
        if self.arguments.len() > self.limits.arguments_max {
            return Err(DecodeError::TooManyArguments(self.limits.arguments_max));
        }
        Ok(true)
    }
}

/// Reads a line such as `*3` or `$5`. Returns its number and its size, or `None` if it is incomplete.
fn header(input: &[u8], error: DecodeError) -> Result<Option<(i64, usize)>, DecodeError> {
    // Most lengths have one or two digits.
    let value = |digit: u8| i64::from(digit - b'0');
    match *input {
        [_, ones @ b'0'..=b'9', b'\r', b'\n', ..] => return Ok(Some((value(ones), 4))),
        [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            return Ok(Some((10 * value(tens) + value(ones), 5)));
        }
        _ => {}
    }
    let Some(end) = input.iter().take(HEADER_BYTES_MAX).position(|&byte| byte == b'\n') else {
        return if input.len() < HEADER_BYTES_MAX { Ok(None) } else { Err(error) };
    };
    let digits = input.get(1..end).and_then(|line| line.strip_suffix(b"\r"));
    Ok(Some((digits.and_then(crate::number::integer).ok_or(error)?, end + 1)))
}
