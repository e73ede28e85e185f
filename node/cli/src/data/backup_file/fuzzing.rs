//! The entry point through which `tests/fuzz` reaches the backup reader.

use super::blocks::BlockEncoder;
use super::{BadBackup, Encoder, Entry, Header, Reader, Summary};

/// The content of a backup file.
pub(super) type Content = (Header, Vec<Entry>, Summary);

/// Reads `input` as a file, and again as the records of a block with correct checksums, which a fuzzer could
/// not guess. Returns whether either is a valid backup.
///
/// # Panics
/// If the content of a valid backup does not survive encoding and reading it again.
pub fn read_backup(input: &[u8]) -> bool {
    let block = BlockEncoder::default().encode(input);
    let valid: Vec<Content> = [input, &block].into_iter().filter_map(|file| decode(file).ok()).collect();
    for content in &valid {
        assert_eq!(decode(&encode(content)).ok().as_ref(), Some(content));
    }
    !valid.is_empty()
}

pub(super) fn decode(file: &[u8]) -> Result<Content, BadBackup> {
    let mut reader = Reader::open(file)?;
    let mut entries = Vec::new();
    while let Some(entry) = reader.next()? {
        entries.push(entry);
    }
    Ok((reader.header().clone(), entries, reader.summary().cloned().unwrap_or_default()))
}

pub(super) fn encode((header, entries, summary): &Content) -> Vec<u8> {
    let (mut encoder, mut file) = Encoder::start(header.clone());
    for entries in entries.chunk_by(|a, b| a.keyspace == b.keyspace) {
        entries.iter().take(1).for_each(|first| encoder.keyspace(first.keyspace));
        for entry in entries {
            file.extend(encoder.key(entry.saved.clone()));
        }
    }
    file.extend(encoder.finish(summary.clone()));
    file
}
