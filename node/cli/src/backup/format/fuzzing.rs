//! The entry point through which `tests/fuzz` reaches the backup reader.

use super::blocks::BlockEncoder;
use super::reader::BackupEntry;
use super::records::Record;
use super::{BackupEncoder, BackupHeader, BackupSummary, BadBackup, BaseId, CHAIN_FILES_MAX, Chain};
use crate::bulk::saved::is_stream;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use anser_client::access::AccessList;
use anser_client::keyspaces::Keyspace;
use anser_client::linearizable::Mode;
use anser_client::types::StoredCollection;
use std::path::{Path, PathBuf};

/// The content of a backup file.
pub(super) type DecodedBackup = (BackupHeader, Vec<BackupEntry>, BackupSummary);

/// Reads `input` as a file, and again as the records of a block with correct checksums, which a fuzzer could
/// not guess. Its two halves are also read as the records of a base and of an incremental backup, and
/// its text as an exported collection. Returns whether any of these is valid.
///
/// # Panics
/// If the content of a valid backup does not survive encoding and reading it again.
pub fn read_backup(input: &[u8]) -> bool {
    let block = BlockEncoder::default().encode(input);
    let results = [decode(input), decode(&block), decode_halves(input)];
    let valid: Vec<DecodedBackup> = results.into_iter().flatten().collect();
    for content in &valid {
        assert_eq!(decode(&encode(content)).ok().as_ref(), Some(content));
    }
    let entries = valid.iter().flat_map(|(_, entries, _)| entries);
    entries.flat_map(|entry| &entry.saved.collections).for_each(check_export);
    let imported = std::str::from_utf8(input).ok().and_then(StoredCollection::from_json);
    imported.iter().for_each(check_export);
    !valid.is_empty() || imported.is_some()
}

/// Asserts that a stream survives an export and an import.
fn check_export(collection: &StoredCollection) {
    if is_stream(collection) {
        let imported = StoredCollection::from_json(&collection.to_json());
        assert_eq!(imported.as_ref().map(StoredCollection::elements), Some(collection.elements()));
    }
}

fn decode_halves(input: &[u8]) -> Result<DecodedBackup, BadBackup> {
    let (base, edits) = input.split_at(input.len() / 2);
    let base = BlockEncoder::default().encode(base);
    let first = postcard::to_allocvec(&Record::Base(id_of(&base)?)).unwrap_or_default();
    decode_with_base(&BlockEncoder::default().encode(&[&first, edits].concat()), &base)
}

pub(super) fn id_of(file: &[u8]) -> Result<BaseId, BadBackup> {
    Ok(BaseId {
        name: "base".to_owned(),
        started_at_ms: decode(file)?.0.started_at_ms,
        bytes: file.len() as u64,
        checksum: file.last_chunk().copied().map_or(0, u32::from_le_bytes),
    })
}

pub(super) fn decode(file: &[u8]) -> Result<DecodedBackup, BadBackup> {
    decode_with_base(file, &[])
}

/// The content of the equivalent full backup.
pub(super) fn decode_with_base(file: &[u8], base: &[u8]) -> Result<DecodedBackup, BadBackup> {
    let mut chain =
        Chain::open_with(file, Path::new(""), CHAIN_FILES_MAX, &|_, _| Ok((PathBuf::new(), base)))?;
    let mut entries = Vec::new();
    while let Some(entry) = chain.next()? {
        entries.push(entry);
    }
    let header = BackupHeader { base: None, ..chain.header().clone() };
    Ok((header, entries, chain.summary().cloned().unwrap_or_default()))
}

pub(super) fn encode((header, entries, summary): &DecodedBackup) -> Vec<u8> {
    let (mut encoder, mut file) = BackupEncoder::start(header.clone());
    for entries in entries.chunk_by(|a, b| a.keyspace == b.keyspace) {
        entries.iter().take(1).for_each(|first| encoder.keyspace(first.keyspace));
        for entry in entries {
            file.extend(encoder.key(entry.saved.clone()));
        }
    }
    file.extend(encoder.finish(summary.clone()));
    file
}

/// A header with an available and a linearizable keyspace.
pub fn segment_header() -> BackupHeader {
    let keyspaces =
        [Mode::Available, Mode::Linearizable].map(|mode| SavedKeyspace::new(&Keyspace::first(), mode));
    BackupHeader {
        started_at_ms: 0,
        cluster_name: "prod".to_owned(),
        cluster_id: "0f".to_owned(),
        part: BackupPart::ALL,
        keyspaces: keyspaces.to_vec(),
        access: AccessList::default(),
        base: None,
    }
}

/// The body of a segment with [`segment_header`], these encoded records and correct checksums.
pub fn segment_body(records: &[u8]) -> Vec<u8> {
    let mut content = postcard::to_allocvec(&segment_header().into_record()).unwrap_or_default();
    content.extend_from_slice(records);
    BlockEncoder::default().encode(&content)
}
