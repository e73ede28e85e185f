//! Tracks the log entries that a shard has appended since recovery and not yet flushed.

use anser_machine::Lsn;
use std::collections::VecDeque;

/// The positions and sizes of a shard's unflushed log entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnflushedLog {
    entries: VecDeque<(Lsn, usize)>,
    bytes: usize,
}

impl UnflushedLog {
    /// Records an entry, and returns the total number of unflushed bytes.
    pub fn append(&mut self, lsn: Lsn, bytes: usize) -> usize {
        self.entries.push_back((lsn, bytes));
        self.bytes += bytes;
        self.bytes
    }

    /// Records that SSTables cover the log through a position.
    pub fn written(&mut self, through: Lsn) {
        while let Some((lsn, bytes)) = self.entries.front().copied()
            && lsn <= through
        {
            self.entries.pop_front();
            self.bytes -= bytes;
        }
    }
}
