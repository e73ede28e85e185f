//! Finds the newest entry of a stream without its pages, which a voting replica does not have in memory.

use super::id::StreamId;
use super::tuple::{TupleName, decode_id};
use crate::types::operation::{Kind, Value};
use crate::types::pages::Layer;

impl Value {
    /// The greatest ID among the entries in this value and its `frozen` edits, or `0-0`. `None` unless the
    /// value is a stream.
    pub(crate) fn last_unflushed_id(&self, frozen: Option<&Layer>) -> Option<StreamId> {
        // The entries directly precede the header.
        let last = match self {
            Value::Collection(stream) if stream.kind() == Kind::Stream => {
                stream.rank(TupleName::HEADER).checked_sub(1).and_then(|index| stream.at(index)).cloned()
            }
            Value::Paged(stream) if stream.kind == Kind::Stream => {
                let layers = frozen.into_iter().chain([&stream.edits]);
                layers.filter_map(|layer| layer.last_written_before(TupleName::HEADER)).max()
            }
            _ => return None,
        };
        let prefix = TupleName::entries().into_bytes();
        let entry = last.filter(|(name, _)| name.starts_with(&prefix));
        Some(entry.as_ref().map_or(StreamId::MIN, decode_id))
    }
}
