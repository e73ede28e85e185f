//! The commands with which nodes maintain the pages of a collection. Clients may not send them.
//!
//! Each is alone in its request, and idempotent. None changes a collection's value or revision.

use crate::hlc::Hlc;
use crate::types::pages::{FlushId, PageId, PageRef};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One step of a flush or a sweep. The first two are for a page's key, and the others for the collection's.
/// Reply: `Done`, unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageCommand {
    /// Stores a page. Reply: `Aborted` if the page may have been deleted.
    Write {
        /// The encoded page.
        content: Bytes,
        /// A time at which the flush was still pending.
        pending_at: Hlc,
    },
    /// Replaces a page with a tombstone.
    Delete,
    /// Replaces the tree and the frozen edits with their merge, if this flush is pending.
    Install {
        /// The flush.
        flush: FlushId,
        /// Its result, whose pages must all be decided.
        tree: Option<PageRef>,
    },
    /// Ends a flush whose old tree has lost a page, if it is pending and its collection was deleted.
    Abandon(FlushId),
    /// Removes the oldest retired tree, if it has this root.
    Forget(PageId),
}

impl PageCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Write { content, .. } => content.len(),
            Self::Delete | Self::Install { .. } | Self::Abandon(_) | Self::Forget(_) => 0,
        }
    }
}
