//! The errors and sizes of replies.
//!
//! Invariant: a command fails with `UNKNOWN` if any of its parts may have written.

use crate::cause::Cause;
use crate::store::StoreError;
pub(crate) use anser_evaluator::REPLY_BYTES_MAX;
use anser_evaluator::Refusal;
use anser_proto::objection::Objection;
use anser_resp::{ErrorClass, ErrorReply, Frame};

/// A connection closes beyond this size of unread output, if it is a subscriber or has stopped reading.
pub(crate) const UNREAD_BYTES_MAX: usize = 64 << 20;

/// The most keys of one command, and of the reply of `KEYS`, so that one `DEL` can delete them all.
pub(crate) const COMMAND_KEYS_MAX: usize = 100_000;

/// The joint result of a command or transaction that takes several requests.
#[derive(Debug, Default)]
pub(crate) struct JointResult {
    has_written: bool,
    error: Option<StoreError>,
}

impl JointResult {
    /// Records the result of a request, and returns its value.
    pub(crate) fn record<T>(&mut self, is_write: bool, result: Result<T, StoreError>) -> Option<T> {
        self.has_written |= is_write && result.is_ok();
        let keep = |error: StoreError| {
            if self.error.is_none() || error.is_unknown() {
                self.error = Some(error);
            }
        };
        result.map_err(keep).ok()
    }

    pub(crate) fn has_written(&self) -> bool {
        self.has_written
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    /// The error of the whole, if a part failed.
    pub(crate) fn error(&self) -> Option<Frame> {
        let error = self.error.as_ref()?;
        Some(if self.has_written && !error.is_unknown() {
            let class = error.cause().report().class;
            let reason = error.to_string().replace("nothing was changed", "that key was not changed");
            Frame::error_of(class, format!("UNKNOWN only some keys were written; for another key: {reason}"))
        } else {
            error.frame()
        })
    }
}

/// Whether a reply is the frame of a [damaged key's error](StoreError::is_damaged_key).
pub(crate) fn reports_damaged_key(error: &ErrorReply) -> bool {
    error.message().ends_with(Objection::DamagedKey.to_string().as_bytes())
}

/// The error of a command or transaction that stops because its parts have returned [`REPLY_BYTES_MAX`].
pub(crate) fn replies_too_large() -> StoreError {
    StoreError::refused(Cause::Limit, Refusal::Replies)
}

/// The error of a read whose reply does not fit the buffers of all connections.
pub(crate) fn no_room() -> StoreError {
    StoreError::refused(
        Cause::Overloaded,
        "too many large replies are in transit; nothing was changed; retry later or reduce concurrency",
    )
}

/// The error of a command that would add to the replies that its client has stopped reading.
pub(crate) fn unread_replies() -> StoreError {
    StoreError::refused(
        Cause::Overloaded,
        "this connection has too many unread replies; nothing was changed; read them, and send shorter pipelines",
    )
}

/// The error that replaces a reply beyond [`REPLY_BYTES_MAX`], after its command has run.
pub(crate) fn reply_too_large() -> Frame {
    let limit = REPLY_BYTES_MAX >> 20;
    let text = format!("UNKNOWN the command ran, but its reply exceeds the limit of {limit} MiB");
    Frame::error_of(ErrorClass::Limit, text)
}

/// The memory of a frame, which is also about the size of its encoding or more.
pub(crate) fn frame_bytes(frame: &Frame) -> usize {
    let content = match frame {
        Frame::Simple(bytes) | Frame::Bulk(bytes) | Frame::Verbatim(bytes) => bytes.len(),
        Frame::Error(error) => error.len(),
        Frame::Scripted(value) => frame_bytes(&value.to_resp2()),
        Frame::Integer(_) | Frame::Double(_) | Frame::Null | Frame::NullArray => 0,
        Frame::Array(items) | Frame::Set(items) | Frame::Push(items) | Frame::Several(items) => {
            items.iter().map(frame_bytes).sum()
        }
        Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::NestedMap(pairs) => {
            pairs.iter().map(|(first, second)| frame_bytes(first) + frame_bytes(second)).sum()
        }
    };
    size_of::<Frame>() + content
}

/// The number of a frame's elements at all levels, with the frame itself.
pub(crate) fn count_frames(frame: &Frame) -> usize {
    let elements: usize = match frame {
        Frame::Array(items) | Frame::Set(items) | Frame::Push(items) | Frame::Several(items) => {
            items.iter().map(count_frames).sum()
        }
        Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::NestedMap(pairs) => {
            pairs.iter().map(|(first, second)| count_frames(first) + count_frames(second)).sum()
        }
        _ => 0,
    };
    1 + elements
}

#[cfg(test)]
mod tests {
    use super::{Frame, JointResult, StoreError};

    #[test]
    fn whole_invites_a_retry_only_if_no_part_may_have_written() {
        let failed = Err(StoreError::Overloaded);
        let unknown = Err(StoreError::Unknown(String::new()));
        let cases = [
            ([(true, Ok(())), (true, Ok(()))], None),
            ([(false, Ok(())), (true, failed.clone())], Some("TRYAGAIN")),
            ([(true, Ok(())), (false, failed.clone())], Some("UNKNOWN")),
            ([(true, failed.clone()), (true, Ok(()))], Some("UNKNOWN")),
            ([(true, failed.clone()), (true, unknown.clone())], Some("UNKNOWN")),
            ([(true, unknown), (true, failed)], Some("UNKNOWN")),
        ];
        for (results, code) in cases {
            let mut parts = JointResult::default();
            results.into_iter().for_each(|(is_write, result)| _ = parts.record(is_write, result));
            match (parts.error(), code) {
                (Some(Frame::Error(text)), Some(code)) => {
                    assert!(text.starts_with(code.as_bytes()), "{parts:?}")
                }
                (error, code) => assert_eq!((error, code), (None, None)),
            }
        }
    }
}
