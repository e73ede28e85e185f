//! Turns keys into the bytes of a backup file. Performs no I/O.

use super::blocks::{BLOCK_BYTES, BlockEncoder};
use super::records::{BackupHeader, BackupSummary, FeedRecord, Record};
use crate::bulk::saved::SavedKey;
use anser_client::{Revision, StoredValue};
use anser_model::types::operation::Kind;
use bytes::Bytes;
use std::mem;

/// Encodes one backup. Its methods return the next bytes of the file, which are often none.
#[derive(Debug, Default)]
pub struct BackupEncoder {
    blocks: BlockEncoder,
    /// The records of the open block.
    content: Vec<u8>,
    /// A `Copy` or `Skip` whose count can still grow.
    run: Option<Record>,
    keys: u64,
}

impl BackupEncoder {
    /// Starts a file. The header has a block of its own, so that a reader of a pipe can start immediately.
    pub fn start(mut header: BackupHeader) -> (BackupEncoder, Vec<u8>) {
        let mut encoder = BackupEncoder::default();
        let access = mem::take(&mut header.access);
        if let Some(base) = header.base.take() {
            encoder.append(&Record::Base(base));
        }
        encoder.append(&header.into_record());
        if !access.is_empty() {
            encoder.append(&Record::Access(access));
        }
        let bytes = encoder.close_block();
        (encoder, bytes)
    }

    /// Selects the keyspace of the following keys, by its index in the header.
    pub fn keyspace(&mut self, index: usize) {
        self.append(&Record::Keyspace(index));
    }

    /// Adds a key. It must have a revision exactly if its keyspace is linearizable.
    #[must_use]
    pub fn key(&mut self, saved: SavedKey) -> Vec<u8> {
        self.keys += u64::from(!saved.is_continuation());
        let SavedKey { key, versions, collections, revision, piece } = saved;
        let mut key = Some(key);
        let mut bytes = Vec::new();
        let revision = revision.map(Revision::get);
        for collection in collections {
            let kind = collection.elements().kind();
            let expires_at_ms = collection.expires_at_ms;
            self.append(&match (key.take(), piece, revision) {
                (Some(key), _, Some(revision)) if kind == Kind::Stream => {
                    Record::Stream { key, expires_at_ms, revision, piece }
                }
                (Some(key), Some(piece), _) => Record::Piece { key, kind, expires_at_ms, revision, piece },
                (Some(key), None, _) => Record::Collection { key, kind, expires_at_ms, revision },
                (None, ..) => Record::HiddenCollection { kind, expires_at_ms },
            });
            for (name, content) in collection.elements().iter().cloned() {
                let name = if kind == Kind::List { Bytes::new() } else { name };
                self.append(&Record::Element { name, content });
                self.close_full_block(&mut bytes);
            }
        }
        for StoredValue { value, expires_at_ms, .. } in versions {
            self.append(&match (key.take(), revision) {
                (Some(key), None) => Record::Key { key, value, expires_at_ms },
                (Some(key), Some(revision)) => Record::Register { key, value, expires_at_ms, revision },
                (None, _) => Record::Sibling { value, expires_at_ms },
            });
            self.close_full_block(&mut bytes);
        }
        bytes
    }

    pub(super) fn feed_record(&mut self, record: FeedRecord) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.append(&Record::Feed(record));
        self.close_full_block(&mut bytes);
        bytes
    }

    /// Adds the next key of the base.
    #[must_use]
    pub fn copy(&mut self) -> Vec<u8> {
        self.keys += 1;
        let mut bytes = Vec::new();
        if let Some(Record::Copy(count)) = &mut self.run {
            *count += 1;
        } else {
            self.end_run();
            self.close_full_block(&mut bytes);
            self.run = Some(Record::Copy(1));
        }
        bytes
    }

    /// Leaves out the next key or piece of the base.
    pub fn skip(&mut self) {
        if let Some(Record::Skip(count)) = &mut self.run {
            *count += 1;
        } else {
            self.end_run();
            self.run = Some(Record::Skip(1));
        }
    }

    /// The number of keys added so far.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Completes the file.
    #[must_use]
    pub fn finish(mut self, summary: BackupSummary) -> Vec<u8> {
        for name in &summary.dropped_keyspaces {
            self.append(&Record::Dropped(name.clone()));
        }
        if let Some(snapshot) = &summary.snapshot {
            self.append(&Record::Snapshot(snapshot.clone()));
        }
        if summary.torn.count > 0 {
            self.append(&Record::Torn(summary.torn.clone()));
        }
        if summary.lost.count > 0 {
            self.append(&Record::Lost(summary.lost.clone()));
        }
        self.append(&Record::End(summary));
        self.close_block()
    }

    fn end_run(&mut self) {
        if let Some(run) = self.run.take() {
            self.append(&run);
        }
    }

    fn append(&mut self, record: &Record) {
        self.end_run();
        match postcard::to_extend(record, mem::take(&mut self.content)) {
            Ok(content) => self.content = content,
            Err(error) => unreachable!("postcard encodes every record into a vector: {error}"),
        }
    }

    fn close_full_block(&mut self, out: &mut Vec<u8>) {
        if self.content.len() >= BLOCK_BYTES {
            out.append(&mut self.close_block());
        }
    }

    fn close_block(&mut self) -> Vec<u8> {
        let bytes = self.blocks.encode(&self.content);
        self.content.clear();
        bytes
    }
}
