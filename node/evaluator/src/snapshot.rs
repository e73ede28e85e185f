//! The keys that an evaluation can use: copies of their contents, with the loaded pages of large collections.

use crate::key_map::KeyMap;
use anser_model::Key;
use anser_model::types::operation::{DecodedImage, Entry};
use anser_model::types::pages::Pages;
use std::sync::Arc;

/// The loaded keys. A clone shares their values.
#[derive(Clone, Debug, Default)]
pub struct LoadedKeys {
    pub(crate) sources: KeyMap<LoadedKey>,
    /// Whether any other key is guessed to be absent. Otherwise it halts the evaluation.
    pub(crate) is_open: bool,
}

/// Provides the replies to the commands on one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadedKey {
    pub(crate) copy: Arc<DecodedImage>,
    pub(crate) pages: Pages,
    /// Whether the evaluation has changed the copy. Its revision is then a placeholder.
    pub(crate) is_written: bool,
}

impl LoadedKeys {
    /// Adds a key's content. `None` is an absent key.
    pub fn add_copy(&mut self, key: Key, entry: Option<Entry>) {
        self.sources.get_or_insert_default(key).copy = Arc::new(DecodedImage::unpaged(entry));
    }

    /// The content of a key; `None` if it is absent or has no copy.
    pub(crate) fn entry(&self, key: &Key) -> Option<&Entry> {
        self.sources.get(key)?.copy.entry.as_ref()
    }
}
