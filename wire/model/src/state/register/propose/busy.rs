//! Decides when a busy list or stream is flushed before it reaches the usual sizes.
//!
//! Every proposal logs and sends all unflushed elements. Neighbouring elements share their pages, so a flush
//! of a queue costs about the same for any number of them. The total is least if a flush starts once the
//! proposals have repeated as many bytes as it costs.
//!
//! Invariant (I-377): only lists and streams are flushed early, and only while there is disk space. Paging
//! would change the scans of the other types, and their scattered edits cost a page each.

use super::Room;
use crate::state::register::Proposal;
use crate::types::operation::{Kind, Value};
use crate::types::pages::{PageRef, PageSizes};

/// A key with this many recent results is busy.
const BUSY_RESULTS: usize = 32;
/// A busy key is paged from the usual size divided by this number.
const BUSY_PARTS: usize = 8;
/// A shorter queue is likely to be empty again before its flush has saved anything.
const ELEMENTS_MIN: usize = 8;
/// The cost of a flush and of its sweep, in full pages. More than half of it stands for their rounds.
const FLUSH_COST_PAGES: usize = 6;

impl Proposal {
    /// Whether an early flush would save bytes. It starts with the extensions, so that the nodes of the
    /// previous release meet no smaller paged collection than they create.
    pub(super) fn is_flush_due_early(&self, sizes: PageSizes, room: Room) -> bool {
        let Some(value) = self.entry().map(|entry| &entry.value) else { return false };
        let is_queue = matches!(value.kind(), Kind::List | Kind::Stream);
        if !is_queue || room != Room::Enough || sizes.extensions.is_none() {
            return false;
        }
        match value {
            Value::Bytes(_) => false,
            // While an earlier value is being swept, the queue has just been empty.
            Value::Collection(collection) => {
                collection.payload_bytes() > sizes.unpaged_bytes / BUSY_PARTS
                    && collection.len() >= ELEMENTS_MIN
                    && self.backing.is_none()
                    && self.recent.len() >= BUSY_RESULTS
            }
            Value::Paged(paged) => {
                self.avoidable_bytes(paged.edits.bytes()) > (FLUSH_COST_PAGES * sizes.page_bytes) as u64
            }
        }
    }

    /// Estimates the bytes that the proposals since the last flush have repeated, if the edits grew evenly.
    /// Retired trees are deducted, since proposals repeat those too, and earlier flushes would add to them.
    fn avoidable_bytes(&self, edits_bytes: usize) -> u64 {
        let retired = self.backing.as_ref().map_or(0, |backing| backing.retired.len());
        let average_bytes = (edits_bytes / 2).saturating_sub(retired * PageRef::ENCODED_BYTES);
        self.proposals_since_flush().saturating_mul(average_bytes as u64)
    }

    /// Counts only the proposals of the current ballot.
    fn proposals_since_flush(&self) -> u64 {
        let ballot = self.id.ballot;
        let tree = self.backing.as_ref().and_then(|backing| backing.tree);
        match tree.map(|tree| tree.id.flush.0) {
            Some([time, owner, seq]) if time == ballot.time.0 && owner == ballot.owner => {
                self.id.seq.saturating_sub(seq)
            }
            _ => self.id.seq,
        }
    }
}
