//! The keys that an evaluation can use: copies of their contents, with the loaded pages of large collections.

use crate::key_map::KeyMap;
use crate::replay::Replay;
use anser_model::Key;
use anser_model::operation::{Command, Content, Entry, Reply};
use anser_model::pages::Pages;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The loaded keys. A clone shares their values.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub(crate) sources: KeyMap<Source>,
    /// Whether any other key is guessed to be absent. Otherwise it halts the evaluation.
    pub(crate) is_open: bool,
}

/// Provides the replies to the commands on one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    /// Set for a large collection whose root is not available, and used first.
    pub(crate) replay: Option<Replay>,
    /// The key's content after the commands of the replay.
    pub(crate) copy: Option<Arc<Content>>,
    pub(crate) pages: Pages,
}

impl Snapshot {
    /// Adds a key's content, which includes the effects of its recorded commands. `None` is an absent key.
    pub fn add_copy(&mut self, key: Key, entry: Option<Entry>) {
        self.sources.get_or_insert_default(key).copy = Some(Arc::new(Content::unpaged(entry)));
    }

    /// Adds a key that is too large to copy. Its commands must be staged at its replicas.
    pub fn add_large(&mut self, key: Key) {
        self.sources.get_or_insert_default(key).replay.get_or_insert_default();
    }

    /// Records the reply of a staged command.
    pub fn record(&mut self, key: Key, command: Command, reply: Reply) {
        self.sources.get_or_insert_default(key).replay.get_or_insert_default().record(command, reply);
    }

    /// The content of a key; `None` if it is absent or has no copy.
    pub(crate) fn entry(&self, key: &Key) -> Option<&Entry> {
        self.sources.get(key)?.copy.as_ref()?.entry.as_ref()
    }

    /// The large keys that have no copy, in order.
    pub fn uncopied(&self) -> impl Iterator<Item = &Key> {
        let uncopied = self.sources.iter().filter(|(_, source)| source.copy.is_none());
        BTreeSet::from_iter(uncopied.map(|(key, _)| key)).into_iter()
    }
}
