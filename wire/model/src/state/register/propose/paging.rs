//! The life of a paged collection in its register: freezing edits, installing trees and retiring them. Also
//! the life of a page in its own register.
//!
//! Invariant (I-70): the tuples below a paged value or draft change only when that value's own edits are
//! frozen. Invariant (I-72): a pending flush outlives its value, since only its result names all its pages.

use super::{Batch, Request};
use crate::hlc::Hlc;
use crate::state::register::{Proposal, RETIRED_MAX};
use crate::types::operation::{
    Command, DRAFT_EXTRA_BYTES, Entry, PageCommand, Paged, Reply, Revision, Value,
};
use crate::types::pages::{FlushId, FrozenEdits};
use alloc::boxed::Box;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

impl Request {
    /// The step of a flush or a sweep that the request takes, if any.
    pub fn page_command(&self) -> Option<&PageCommand> {
        match self.commands.as_slice() {
            [Command::Page(command)] => Some(command),
            _ => None,
        }
    }

    /// Whether the request must wait while its key has too many edits. A transaction waits before it locks
    /// the key, since a locked key freezes none.
    pub fn waits_for_flush(&self) -> bool {
        match self.is_under_lock() {
            true => self.new_claim().is_some(),
            false => self.commands.iter().any(Command::edits_elements),
        }
    }
}

impl Proposal {
    pub(super) fn maintain(&mut self, batch: &Batch<'_>, command: &PageCommand) -> Reply {
        let is_paged = self.is_paged();
        match (command, &mut self.backing) {
            (PageCommand::Write { content, pending_at }, _) => {
                return self.write_page(batch, content, *pending_at);
            }
            (PageCommand::Delete, _) => {
                self.entry = None;
                self.revision = batch.next_revision(self.revision);
            }
            (PageCommand::Install { flush, tree }, Some(backing)) => {
                if backing.frozen.take_if(|frozen| frozen.flush == *flush).is_some() {
                    backing.replace_tree(*tree, batch.proposer.clock.ms());
                }
            }
            (PageCommand::Abandon(flush), Some(backing)) => {
                backing.frozen.take_if(|frozen| frozen.flush == *flush && !is_paged);
            }
            (PageCommand::Forget(root), Some(backing)) => {
                if backing.retired.first().is_some_and(|oldest| oldest.tree.id == *root) {
                    backing.retired.remove(0);
                }
            }
            (_, None) => {}
        }
        Reply::Done
    }

    fn write_page(&mut self, batch: &Batch<'_>, content: &Bytes, pending_at: Hlc) -> Reply {
        if self.entry.is_some() {
            return Reply::Done;
        }
        // A read of an absent page leaves a proposal too, but no revision.
        let is_deleted = self.revision != Revision::default();
        let may_be_collected = pending_at <= batch.proposer.floor;
        if is_deleted || may_be_collected {
            return Reply::Aborted;
        }
        self.revision = batch.next_revision(self.revision);
        self.entry = Some(Entry {
            value: Value::Bytes(content.clone()),
            revision: self.revision,
            expires_at_ms: None,
        });
        Reply::Done
    }

    /// Whether the key has too many edits for further ones, until a flush or a sweep ends.
    pub(super) fn is_backlogged(&self, batch: &Batch<'_>) -> bool {
        let bytes_max = batch.paging.sizes.unwrap_or_default().backlog_bytes;
        let is_large = |value: &Value| !matches!(value, Value::Bytes(_)) && value.stored_bytes() > bytes_max;
        self.has_pending_upkeep() && self.entry.as_ref().is_some_and(|entry| is_large(&entry.value))
    }

    /// The size by which a draft may exceed the usual limit on edits (I-356).
    pub(super) fn extra_draft_bytes(&self, batch: &Batch<'_>) -> usize {
        if !batch.paging.is_extended() {
            return 0;
        }
        let value_bytes = self.entry.as_ref().map_or(0, |entry| entry.value.stored_bytes());
        DRAFT_EXTRA_BYTES.saturating_sub(value_bytes + self.frozen_bytes())
    }

    /// The size of the edits of the pending flush.
    pub(super) fn frozen_bytes(&self) -> usize {
        let frozen = self.backing.as_ref().and_then(|backing| backing.frozen.as_ref());
        frozen.map_or(0, |frozen| frozen.edits.bytes())
    }

    /// Whether a flush or a sweep is pending.
    pub(super) fn has_pending_upkeep(&self) -> bool {
        self.backing.as_ref().is_some_and(|backing| backing.pending_since_ms().is_some())
    }

    /// Retires a tree that nothing uses.
    pub(super) fn retire_unused(&mut self, now_ms: u64) {
        let is_paged = self.is_paged();
        let Some(backing) = &mut self.backing else { return };
        if !is_paged && backing.frozen.is_none() {
            backing.replace_tree(None, now_ms);
        }
        self.backing.take_if(|backing| backing.is_empty());
    }

    /// Starts a flush if one is due. Not under an intent, whose draft is a layer over the same tuples.
    pub(super) fn freeze_if_due(&mut self, batch: &Batch<'_>) {
        let time_ms = batch.proposer.clock.ms();
        self.retire_unused(time_ms);
        let is_busy =
            self.backing.as_ref().is_some_and(|it| it.frozen.is_some() || it.retired.len() >= RETIRED_MAX);
        if is_busy || self.intent().is_some() {
            return;
        }
        let Some(sizes) = batch.paging.sizes else { return };
        let is_due_early = self.is_flush_due_early(sizes, batch.proposer.room);
        let Some(Entry { value, .. }) = &mut self.entry else { return };
        let edits = match value {
            Value::Collection(collection)
                if is_due_early || collection.payload_bytes() > sizes.unpaged_bytes =>
            {
                let mut paged = Paged::of(collection);
                let edits = paged.take_edits();
                *value = Value::Paged(Box::new(paged));
                edits
            }
            Value::Paged(paged) if is_due_early || paged.unflushed_bytes() > sizes.edits_bytes => {
                paged.take_edits()
            }
            _ => return,
        };
        // A proposal freezes at most once, since a flush begins only after the decision.
        let flush = FlushId([self.id.ballot.time.0, self.id.ballot.owner, self.id.seq]);
        let records_sizes = sizes.extensions.is_some_and(|it| value.payload_bytes() > it.unsized_bytes);
        self.backing.get_or_insert_default().frozen =
            Some(FrozenEdits { flush, time_ms, page_bytes: sizes.page_bytes, records_sizes, edits });
    }

    /// Random choices in a paged value do not depend on the time, so each proposal needs its own seed.
    pub(super) fn first_writer(&self) -> u64 {
        let ballot = self.id.ballot;
        if !self.is_paged() {
            return ballot.owner;
        }
        xxh3_64_with_seed([ballot.time.0, self.id.seq].map(u64::to_le_bytes).as_flattened(), ballot.owner)
    }

    /// A draft can be paged only if the value is, which does not change under an intent.
    fn is_paged(&self) -> bool {
        self.entry.as_ref().is_some_and(|entry| entry.value.is_paged())
    }
}
