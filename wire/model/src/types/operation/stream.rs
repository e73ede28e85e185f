//! The values of streams: IDs, stored records, and the replies to [commands](super::StreamCommand).
//!
//! A stream is one collection, with its entries and its consumer groups, so each command takes one round of
//! consensus. Deliberately absent: streams in available keyspaces, since a merged entry could appear behind a
//! reader's position.

mod id;
mod pieces;
mod record;
mod rejection;
mod reply;
pub(super) mod tuple;
mod unflushed;

pub use id::StreamId;
pub use pieces::StreamCopy;
pub use record::{
    ConsumerTimes, GroupPosition, PendingEntry, STREAM_NAME_BYTES_MAX, StreamEntry, StreamHeader,
    StreamRecord,
};
pub use rejection::StreamRejection;
pub use reply::{ConsumerInfo, GroupInfo, StreamInfo, StreamReply};
