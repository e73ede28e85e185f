//! The replicas' excerpts from their journals, which a new ticket of a range collects for its client.
//!
//! Invariant (I-83): the client gets a replica's new position only with all keys that precede it, or with the
//! news that they are unknown.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::{Key, NodeId};
use anser_proto::queries::watch::{ChangesReply, JournalExcerpt, JournalPosition, Ticket};

/// The answers so far.
#[derive(Debug)]
pub(super) struct Excerpts {
    replicas: Vec<(NodeId, Option<JournalPosition>)>,
    /// `None` once a replica could not name its changes.
    keys: Option<BTreeSet<Key>>,
    /// The size of the answers.
    pub bytes: usize,
}

impl Excerpts {
    pub fn new(replicas: &[NodeId]) -> Excerpts {
        let replicas = replicas.iter().map(|node| (*node, None)).collect();
        Excerpts { replicas, keys: Some(BTreeSet::new()), bytes: 0 }
    }

    pub fn add(&mut self, from: NodeId, excerpt: &JournalExcerpt) {
        let Some((_, position)) = self.replicas.iter_mut().find(|(node, _)| *node == from) else { return };
        *position = Some(excerpt.position);
        self.bytes += excerpt.payload_bytes();
        match (&mut self.keys, &excerpt.keys) {
            (Some(keys), Some(changed)) => keys.extend(changed.iter().cloned()),
            _ => self.keys = None,
        }
    }

    /// Omits a replica that serves no reads either.
    pub fn omit(&mut self, from: NodeId) {
        self.replicas.retain(|(node, _)| *node != from);
    }

    pub fn into_reply(self, ticket: Ticket, now_ms: u64) -> ChangesReply {
        let keys = self.keys.map(|keys| keys.into_iter().collect());
        ChangesReply { ticket, now_ms, replicas: self.replicas, keys }
    }
}
