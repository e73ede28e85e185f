//! The reads that shards request: blocks, and the hashes of their keys.

use super::{Disk, DiskEffects, DiskTask};
use anser_machine::{DiskRequest, Feedback, FetchId, TableId};
use anser_storage::store::{index_copy, recovery};

impl Disk {
    /// Completes the first queued read, and starts the next.
    pub(super) fn end_fetch(&mut self, outcome: &mut DiskEffects) {
        match self.fetches.pop_front() {
            Some((origin, DiskRequest::Fetch { ticket, table, block, count, .. })) => {
                outcome.answers.push((origin, self.fetch_blocks(ticket, table, block, count)));
            }
            Some((origin, DiskRequest::FetchKeyHashes { ticket, table, blocks })) => {
                let copy = self.manifest.entry_of(table).and_then(|entry| entry.copy);
                let hashes = copy.and_then(|copy| index_copy::read_hashes(&self.volumes, copy, blocks).ok());
                outcome.answers.push((origin, Feedback::KeyHashes { ticket, hashes }));
            }
            _ => {}
        }
        if !self.fetches.is_empty() {
            outcome.tasks.push((self.read_us(), DiskTask::Fetch));
        }
    }

    fn fetch_blocks(&mut self, ticket: FetchId, table: TableId, block: u32, count: u32) -> Feedback {
        let bad = self.rng.chance(self.health.bad_blocks);
        let gone = !self.manifest.lists(table) && !self.pins.deferred().contains_key(&table);
        let read =
            recovery::read_blocks_by(table, block, count, &mut |number| self.volumes.chunk(table, number));
        if self.volumes.has_errors
            && let Ok(content) = &read
        {
            // The result is shorter if a later block is corrupt.
            let original = recovery::read_blocks(&self.volumes.written, table, block, count);
            let fine = original.is_ok_and(|original| original.starts_with(content));
            self.note_corrupt_read(fine, || format!("block {block} of table {}", table.0));
        }
        match read {
            Ok(blocks) if !bad && !gone => Feedback::Fetched { ticket, blocks },
            _ if gone => Feedback::TableGone { ticket },
            Ok(_) => Feedback::BlockUnreadable { ticket },
            Err(_) if self.was_corrupted() => Feedback::FetchFailed { ticket },
            Err(error) => panic!("a stored block is unreadable: {error}"),
        }
    }
}
