//! Reads a backup on a thread of its own, so that a slow file never stalls the runtime and its connections.

use super::chain::Chain;
use super::reader::BackupEntry;
use super::records::BackupSummary;
use crate::failure::Failure;
use std::collections::VecDeque;
use std::fs::File;
use tokio::sync::mpsc;

/// A batch ends at this many keys, or at [`BATCH_BYTES`].
const BATCH_KEYS_MAX: usize = 256;
const BATCH_BYTES: usize = 256 * 1024;
/// Number of batches that wait for the receiver.
const QUEUED_BATCHES_MAX: usize = 1;

/// A blocking source of the keys of a full backup.
pub trait EntryReader: Send + 'static {
    /// The next key. `None` means that the backup is complete and intact.
    fn next_entry(&mut self) -> Result<Option<BackupEntry>, Failure>;

    /// The summary, after the last key.
    fn final_summary(&self) -> BackupSummary;
}

impl EntryReader for Chain<File> {
    fn next_entry(&mut self) -> Result<Option<BackupEntry>, Failure> {
        Ok(self.next()?)
    }

    fn final_summary(&self) -> BackupSummary {
        self.summary().cloned().unwrap_or_default()
    }
}

/// The receiving side of the reader thread, which ends when this is dropped.
pub struct BackupBatches {
    queue: mpsc::Receiver<Result<Batch, Failure>>,
    current: Batch,
}

#[derive(Default)]
struct Batch {
    entries: VecDeque<BackupEntry>,
    /// Set in the last batch.
    summary: Option<BackupSummary>,
}

impl BackupBatches {
    pub fn start(mut reader: impl EntryReader) -> BackupBatches {
        let (sender, queue) = mpsc::channel(QUEUED_BATCHES_MAX);
        std::thread::spawn(move || {
            loop {
                let batch = read_batch(&mut reader);
                let has_more = batch.as_ref().is_ok_and(|batch| batch.summary.is_none());
                if sender.blocking_send(batch).is_err() || !has_more {
                    return;
                }
            }
        });
        BackupBatches { queue, current: Batch::default() }
    }

    /// The key that [`Self::next`] will return.
    pub async fn peek(&mut self) -> Result<Option<&BackupEntry>, Failure> {
        if self.current.entries.is_empty() && self.current.summary.is_none() {
            self.current =
                self.queue.recv().await.ok_or_else(|| Failure::bug("the reader thread panicked"))??;
        }
        Ok(self.current.entries.front())
    }

    /// The next key, or `None` at the end of an intact backup.
    pub async fn next(&mut self) -> Result<Option<BackupEntry>, Failure> {
        self.peek().await?;
        Ok(self.current.entries.pop_front())
    }

    /// Checks the rest of the backup, and returns its summary.
    pub async fn finish(mut self) -> Result<BackupSummary, Failure> {
        while self.next().await?.is_some() {}
        Ok(self.current.summary.unwrap_or_default())
    }
}

fn read_batch(reader: &mut impl EntryReader) -> Result<Batch, Failure> {
    let mut entries = VecDeque::new();
    let mut bytes = 0;
    while entries.len() < BATCH_KEYS_MAX && bytes < BATCH_BYTES {
        let Some(entry) = reader.next_entry()? else {
            return Ok(Batch { entries, summary: Some(reader.final_summary()) });
        };
        bytes += entry.saved.bytes();
        entries.push_back(entry);
    }
    Ok(Batch { entries, summary: None })
}
