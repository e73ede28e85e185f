//! The form in which a page returns its keys: their order and number, and whether they have values and types.

use crate::quorum::get::shown;
use alloc::boxed::Box;
use alloc::vec;
use anser_model::KeyState;
use anser_model::types::operation::{COMMAND_BYTES_MAX, Entry, Kind, Reply, Summary, Value};
use anser_proto::Body;
use anser_proto::client::{Failure, Outcome};
use anser_proto::queries::range::{PageOrder, RangeReply};
use anser_proto::queries::scan::KeyContent;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanForm {
    pub has_values: bool,
    pub is_typed: bool,
    pub order: PageOrder,
    /// Most keys to return.
    pub limit: usize,
}

/// A key of an available keyspace as a typed scan returns it; `None` if it does not exist at `now_ms`.
pub fn typed_content(state: &KeyState, now_ms: u64) -> Option<KeyContent> {
    ScanForm { has_values: true, is_typed: true, order: PageOrder::Positions, limit: 1 }
        .of_state(state, now_ms)
}

impl ScanForm {
    /// The reply with a page. If the limit cuts the page, it ends at the last returned key.
    pub fn reply(self, mut page: RangeReply) -> Outcome {
        if page.entries.len() > self.limit {
            page.entries.truncate(self.limit);
            page.next = page.entries.last().and_then(|last| self.order.end_after(last.position, &last.key));
        }
        match self.order {
            PageOrder::Positions => Outcome::Scan(page.into()),
            PageOrder::Ascending | PageOrder::Descending => Outcome::Range(Box::new(page)),
        }
    }

    /// The content of a key of an available keyspace; `None` if it does not exist at `now_ms`.
    pub fn of_state(self, state: &KeyState, now_ms: u64) -> Option<KeyContent> {
        match (self.has_values, self.is_typed) {
            (false, false) => state.is_visible(now_ms).then_some(KeyContent::Omitted),
            (false, true) => state.kind(now_ms).map(KeyContent::Kind),
            (true, true) if state.kind(now_ms)? != Kind::String => {
                let entry = state.view(now_ms)?;
                let Some(collections) = state.hidden(now_ms) else {
                    return Some(KeyContent::Collection(entry));
                };
                let strings = shown(state, now_ms).into_iter().skip(1 + collections.len()).collect();
                Some(KeyContent::Clash { entry, collections, strings })
            }
            (true, _) => Some(shown(state, now_ms)).filter(|it| !it.is_empty()).map(KeyContent::Values),
        }
    }

    /// The content of a decided key; `None` if it needs the pages of a collection.
    pub fn listed_content(self, entry: &Entry) -> Option<KeyContent> {
        if !entry.value.is_paged() && !entry.value.is_too_large_to_copy() {
            return Some(self.of_entry(entry.clone()));
        }
        (entry.value.payload_bytes() > self.paged_bytes_max()).then(|| self.of_summary(Summary::of(entry)))
    }

    /// The size of the largest paged collection whose elements are returned.
    pub fn paged_bytes_max(self) -> usize {
        if self.has_values { COMMAND_BYTES_MAX } else { 0 }
    }

    /// The content in the reply to a read through consensus; `None` if the key does not exist.
    pub fn of_read(self, body: Body) -> Result<Option<KeyContent>, Failure> {
        let Body::ForwardPutReply(reply) = body else { return Err(Failure::Overloaded) };
        let reply = match reply.outcome {
            Outcome::Executed(mut executed) => executed.replies.pop(),
            Outcome::Failed(failure) => return Err(failure),
            _ => None,
        };
        match reply {
            Some(Reply::Value(entry)) => Ok(entry.map(|entry| self.of_entry(entry))),
            Some(Reply::Summary(summary)) => Ok(Some(self.of_summary(summary))),
            _ => Err(Failure::NotReady),
        }
    }

    /// The content of a collection whose elements are not returned.
    pub fn of_summary(self, summary: Summary) -> KeyContent {
        let Summary { revision, expires_at_ms, .. } = summary;
        match (self.has_values, self.is_typed) {
            (false, false) => KeyContent::Omitted,
            (false, true) => KeyContent::Kind(summary.kind),
            (true, true) => KeyContent::Large(summary),
            (true, false) => self.of_entry(Entry {
                value: Value::Bytes(summary.to_json().into()),
                revision,
                expires_at_ms,
            }),
        }
    }

    /// The content of a key of a linearizable keyspace.
    pub fn of_entry(self, entry: Entry) -> KeyContent {
        match (self.has_values, self.is_typed) {
            (false, false) => KeyContent::Omitted,
            (false, true) => KeyContent::Kind(entry.value.kind()),
            (true, true) if entry.value.kind() != Kind::String => KeyContent::Collection(entry),
            (true, _) => KeyContent::Values(vec![entry.into()]),
        }
    }
}
