//! The form in which a page returns its keys: with or without values, and with or without types.

use crate::get::shown;
use alloc::vec;
use anser_model::KeyState;
use anser_model::operation::{Entry, Kind};
use anser_proto::scan::{KeyContent, ScanRequest};

#[derive(Clone, Copy, Debug)]
pub(super) struct Form {
    has_values: bool,
    is_typed: bool,
}

impl Form {
    pub fn of(request: &ScanRequest) -> Form {
        Form { has_values: request.keys.has_values, is_typed: request.is_typed }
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
