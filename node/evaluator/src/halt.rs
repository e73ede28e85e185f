//! The reasons why an evaluation ends without changes.

use anser_model::types::operation::Rejection;
use anser_proto::consensus::limits::TransactionLimit;
use anser_resp::ErrorReply;

/// The size limit of the replies to one command or block. It leaves room for 64 MiB of jobs with their
/// overhead, and still fits the least limit on the buffers of all connections.
pub const REPLY_BYTES_MAX: usize = 80 << 20;
/// The limit on the memory of an evaluation's writes. Each takes more than its data, which has a lower limit.
pub const WRITTEN_BYTES_MAX: usize = 128 << 20;

/// Why an evaluation has no changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// It needs a key, a page or a listing that it lacks.
    Missing,
    /// It cannot succeed on these values.
    Refused(Refusal),
}

/// An error that Redis would not have returned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A command on one key has met a [limit](Rejection::is_limit).
    #[error(transparent)]
    Rejected(Rejection),
    /// A request is refused with this error reply.
    #[error("{0}")]
    Request(ErrorReply),
    /// The replies exceed their limit.
    #[error("the reply exceeds the limit of {} MiB; read fewer values at a time", REPLY_BYTES_MAX >> 20)]
    Replies,
    /// The writes exceed their limit.
    #[error("the writes exceed the limit of {} MiB; split them", WRITTEN_BYTES_MAX >> 20)]
    Writes,
    /// The writes to one collection need more memory than the node has.
    #[error(
        "the writes to one collection exceed the {mib} MiB that this node's memory allows; \
         split them, or raise [limits] memory on all nodes"
    )]
    Memory {
        /// The limit on one draft.
        mib: usize,
    },
    /// The keys exceed a limit of transactions.
    #[error("{0}; split it")]
    Keys(TransactionLimit),
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Halt {
        Halt::Refused(refusal)
    }
}
