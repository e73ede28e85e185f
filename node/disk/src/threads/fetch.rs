//! The `anser-fetch-N` threads, which read SSTable blocks and the hashes of their keys from the disk.

use crate::jobs::{FetchJob, FetchSubject, Origin, TableJob};
use crate::sled_trees::errors::guarded;
use crate::sled_trees::garbage;
use crate::store::Store;
use crate::table_store::TableStore;
use anser_machine::Feedback;
use anser_storage::store::{StoreError, index_copy};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::threads::fetch";

/// Maximum number of jobs that a thread takes and answers together.
const BATCH_MAX: usize = 16;
/// Completed reads are delivered after this long, so that slow reads in the same batch do not delay them.
const REPLY_DELAY_MAX: Duration = Duration::from_millis(1);
/// A thread collects sled's garbage once per this many blocks.
const COLLECT_EVERY_BLOCKS: usize = 16;

type Replies = BTreeMap<Origin, Vec<Feedback>>;

/// Runs until the queue is closed and empty.
pub(super) fn run(store: &Store, reader: usize) {
    store.port.fetch.pin_to_processor(reader);
    let mut read_since = 0;
    while let Some(jobs) = store.port.fetch.take(reader, BATCH_MAX) {
        let mut answers = Replies::new();
        let mut since = Instant::now();
        for job in jobs {
            let answer = match read(store, &job) {
                Ok(ReadOutcome::Done(answer)) => answer,
                Ok(ReadOutcome::Transient(reason)) => {
                    tracing::warn!(target: LOG_TARGET, "{reason}; retrying");
                    store.port.retry.push([job]);
                    continue;
                }
                Err(error) => return store.port.fail(&error),
            };
            if let Feedback::Fetched { blocks, .. } = &answer {
                read_since += blocks.len();
            }
            answers.entry(job.origin).or_default().push(answer);
            if since.elapsed() >= REPLY_DELAY_MAX {
                since = Instant::now();
                send_replies(store, &mut answers);
            }
        }
        send_replies(store, &mut answers);
        (0..read_since / COLLECT_EVERY_BLOCKS).for_each(|_| garbage::collect());
        read_since %= COLLECT_EVERY_BLOCKS;
    }
}

fn send_replies(store: &Store, answers: &mut Replies) {
    while let Some((origin, feedback)) = answers.pop_first() {
        store.port.feed(origin, feedback);
    }
}

/// The outcome of a block read.
pub(super) enum ReadOutcome {
    /// The reply for the shard.
    Done(Feedback),
    /// An I/O error that may be transient.
    Transient(String),
}

/// Reads hashes from an index copy. No error stops the store, since the shard can do without the hashes.
fn read_key_hashes(store: &Store, job: &FetchJob, blocks: RangeInclusive<u32>) -> ReadOutcome {
    let copy = store.manifest().entry_of(job.table).and_then(|entry| entry.copy);
    let read = copy
        .and_then(|copy| store.with_table(copy.id(), |tables| index_copy::read_hashes(tables, copy, blocks)));
    let hashes = match read {
        None => None,
        Some(Ok(hashes)) => Some(hashes),
        Some(Err(StoreError::Unreadable(reason))) => return ReadOutcome::Transient(reason),
        Some(Err(error)) => {
            let table = job.table.0;
            tracing::warn!(target: LOG_TARGET, "cannot read the index copy of SSTable {table}: {error}");
            None
        }
    };
    ReadOutcome::Done(Feedback::KeyHashes { ticket: job.ticket, hashes })
}

/// Executes a job. An error other than corruption or `EIO` stops the store, or fails only this
/// read if the disk is unwritable. No stored data is discarded.
pub(super) fn read(store: &Store, job: &FetchJob) -> Result<ReadOutcome, StoreError> {
    let ticket = job.ticket;
    let (first, count, chunks) = match &job.subject {
        FetchSubject::Blocks { first, count, chunks } => (*first, *count, *chunks),
        FetchSubject::KeyHashes(blocks) => return Ok(read_key_hashes(store, job, blocks.clone())),
    };
    let blocks = |tables: &TableStore| {
        let _later = garbage::postpone();
        guarded(|| tables.blocks(job.table, first, count, chunks))
    };
    match store.with_table(job.table, blocks) {
        None => Ok(ReadOutcome::Done(Feedback::TableGone { ticket })),
        Some(Ok(blocks)) => Ok(ReadOutcome::Done(Feedback::Fetched { ticket, blocks })),
        Some(Err(StoreError::Unreadable(reason))) => Ok(ReadOutcome::Transient(reason)),
        Some(Err(error @ StoreError::Corrupt(_))) => {
            tracing::error!(target: LOG_TARGET, "{error}");
            store.port.tables.push([TableJob::DamageFound]);
            Ok(ReadOutcome::Done(Feedback::FetchFailed { ticket }))
        }
        Some(Err(error @ StoreError::Failed(_))) => {
            // The disk may have become unwritable, which no writer has reported yet.
            if store.port.accepts_writes() {
                store.write_failed(&error);
            }
            if store.port.has_failed() {
                return Err(error);
            }
            // The shard must first learn that it cannot rebuild. Otherwise it would open a hole.
            store.port.refuse(job.origin);
            Ok(ReadOutcome::Done(Feedback::FetchFailed { ticket }))
        }
    }
}
