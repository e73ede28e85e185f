//! The short record of a large delivery from a stream: its first ID, its last ID and a hash of its entries.
//!
//! A few whole deliveries would evict all other results, so that retries on a busy stream were *unknown*.
//! A kept reply needs no such record, so it serves the clients and clusters before protocol 7.
//! Invariant (I-33): a retry gets exactly the entries of the first attempt, or no result.

use super::{Batch, Request};
use crate::state::register::Proposal;
use crate::types::operation::{Command, End, GroupCommand, Reply, StreamCommand, StreamReply};
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64;

/// A delivery up to this size is recorded whole, which also works if its entries are deleted meanwhile.
/// It is the average size of a result in a register that keeps as many as it can.
const WHOLE_BYTES_MAX: usize = 512;

impl Request {
    /// The record that stands for `replies`, if they are a large delivery.
    pub(super) fn delivery_record(&self, replies: &[Reply]) -> Option<[Reply; 3]> {
        let [reply @ Reply::Stream(content)] = replies else { return None };
        let StreamReply::Entries(entries) = &**content else { return None };
        if !self.delivers_new_entries() || reply.payload_bytes() <= WHOLE_BYTES_MAX {
            return None;
        }
        let first = StreamReply::Id(entries.first()?.id);
        let last = StreamReply::Id(entries.last()?.id);
        let hash = xxh3_64(&postcard::to_allocvec(entries).ok()?);
        Some([first.into(), last.into(), Reply::Integer(hash.cast_signed())])
    }

    /// Whether the only reply of the request consists of consecutive entries.
    fn delivers_new_entries(&self) -> bool {
        let [Command::Stream { command, .. }] = self.commands.as_slice() else { return false };
        matches!(**command, StreamCommand::Group { command: GroupCommand::ReadNew { .. }, .. })
    }
}

impl Proposal {
    /// Reads the entries of a delivery's record again; `None` if they have changed. Any other record is
    /// returned as it is.
    pub(super) fn expand_record(
        &mut self,
        batch: &mut Batch<'_>,
        request: &Request,
        recorded: Vec<Reply>,
    ) -> Option<Vec<Reply>> {
        let (first, last) = match recorded.as_slice() {
            [Reply::Stream(first), Reply::Stream(last), _] if request.delivers_new_entries() => (first, last),
            _ => return Some(recorded),
        };
        let (&StreamReply::Id(first), &StreamReply::Id(last)) = (&**first, &**last) else { return None };
        let read = [StreamCommand::Range { first, last, from: End::Front, count: u64::MAX }.into()];
        let now_ms = batch.proposer.clock.ms();
        let replies = batch.run(&read, &mut self.entry, &mut self.revision, self.backing.as_deref(), now_ms);
        let is_unchanged = recorded == request.delivery_record(&replies)?;
        is_unchanged.then_some(replies)
    }
}
