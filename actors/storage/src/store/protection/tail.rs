//! The content of the tail files: frames with the keys of durable records, and with the generations of
//! durable slot writes. Each frame is true by itself, so a torn or damaged file only knows less.

use crate::record;
use crate::store::frame::{Frame, RecordKey, Salt, SlotGenerations};
use crate::store::log::LogEntry;
use crate::store::log_files::{LogFile, LogFiles};
use crate::store::tree_store::StoreError;
use alloc::vec::Vec;

/// The keys in one frame, which is then smaller than a disk block.
const FRAME_KEYS_MAX: usize = 128;

/// Appends the frames that name these records.
pub(super) fn put_keys<'a>(out: &mut Vec<u8>, salt: Salt, entries: impl Iterator<Item = LogEntry<&'a [u8]>>) {
    let mut entries = entries.peekable();
    while entries.peek().is_some() {
        let keys = entries.by_ref().take(FRAME_KEYS_MAX).map(|entry| RecordKey {
            shard: entry.shard,
            lsn: entry.lsn,
            loss: record::loss_of(entry.bytes),
        });
        Frame::Keys(keys.collect()).put(out, salt);
    }
}

/// Replaces the whole tail with one file.
pub(crate) fn rewrite<'a>(
    files: &mut impl LogFiles,
    salt: Salt,
    generations: SlotGenerations,
    entries: impl Iterator<Item = LogEntry<&'a [u8]>>,
) -> Result<(), StoreError> {
    let mut content = Vec::new();
    Frame::Generations(generations).put(&mut content, salt);
    put_keys(&mut content, salt, entries);
    files.replace(LogFile::StartTail, &content)?;
    for file in files.list()? {
        if matches!(file, LogFile::Tail(_)) {
            files.delete(file)?;
        }
    }
    Ok(())
}
