//! Error replies. Where Redis 7.2 has the same error, the text is the same, since clients compare it.

use crate::error_reply::ErrorClass;
use crate::frame::Frame;
use anser_model::types::operation::{Rejection, StreamRejection};
use std::fmt::Display;

/// The most bytes of a client's input that an error repeats.
pub(crate) const EXCERPT_BYTES_MAX: usize = 128;

/// An error with the code `ERR` that Redis has too.
pub(crate) fn error(text: impl Display) -> Frame {
    error_of(ErrorClass::Ordinary, text)
}

/// An error of any class, with the code `ERR`.
pub(crate) fn error_of(class: ErrorClass, text: impl Display) -> Frame {
    Frame::error_of(class, format!("ERR {text}"))
}

/// The refusal of a request beyond a limit that Redis lacks.
pub(crate) fn limit(text: impl Display) -> Frame {
    error_of(ErrorClass::Limit, text)
}

pub(crate) fn syntax() -> Frame {
    error("syntax error")
}

pub(crate) fn arity(name: &str) -> Frame {
    error_of(ErrorClass::Arity, format_args!("wrong number of arguments for '{name}' command"))
}

/// A client's input as part of an error: shortened, valid UTF-8, and on one line.
pub(crate) fn excerpt(input: &[u8]) -> String {
    String::from_utf8_lossy(input.get(..EXCERPT_BYTES_MAX).unwrap_or(input)).replace(['\r', '\n'], " ")
}

impl From<Rejection> for Frame {
    fn from(rejection: Rejection) -> Frame {
        match rejection {
            Rejection::WrongType => {
                Frame::error("WRONGTYPE Operation against a key holding the wrong kind of value")
            }
            Rejection::NotAnInteger => error("value is not an integer or out of range"),
            Rejection::Overflow => error("increment or decrement would overflow"),
            Rejection::NotADecimal => error("value is not a valid float"),
            Rejection::FieldNotAnInteger => error("hash value is not an integer"),
            Rejection::FieldNotADecimal => error("hash value is not a float"),
            Rejection::DecimalOverflow => error("increment would produce NaN or Infinity"),
            Rejection::ScoreNotANumber => error("resulting score is not a number (NaN)"),
            Rejection::NotASketch => Frame::error("WRONGTYPE Key is not a valid HyperLogLog string value."),
            Rejection::CorruptSketch => Frame::error("INVALIDOBJ Corrupted HLL object detected"),
            Rejection::Stream(rejection) => of_stream(rejection),
            Rejection::NoSuchKey => error("no such key"),
            Rejection::IndexOutOfRange => error("index out of range"),
            Rejection::RevisionTooLarge
            | Rejection::CollectionTooLarge
            | Rejection::ValueTooLarge { .. }
            | Rejection::TooManyElements
            | Rejection::PagedTooLarge
            | Rejection::ReplyTooLarge => limit(rejection),
        }
    }
}

fn of_stream(rejection: StreamRejection) -> Frame {
    let text = match rejection {
        // Each command on a group has its own text, which names the group.
        StreamRejection::NoGroup => return Frame::error(format!("NOGROUP {rejection}")),
        StreamRejection::GroupExists => return Frame::error("BUSYGROUP Consumer Group name already exists"),
        StreamRejection::NameTooLong => return limit(rejection),
        StreamRejection::Malformed => return error_of(ErrorClass::Other, rejection),
        StreamRejection::IdTooSmall => {
            "The ID specified in XADD is equal or smaller than the target stream top item"
        }
        StreamRejection::IdsExhausted => {
            "The stream has exhausted the last possible ID, unable to add more items"
        }
        StreamRejection::LastIdBelowEntry => {
            "The ID specified in XSETID is smaller than the target stream top item"
        }
        StreamRejection::LastIdBelowDeleted => {
            "The ID specified in XSETID is smaller than current max_deleted_entry_id"
        }
        StreamRejection::AddedBelowLength => {
            "The entries_added specified in XSETID is smaller than the target stream length"
        }
    };
    error(text)
}
