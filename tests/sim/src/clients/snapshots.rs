//! The state of a client that takes snapshots, and reads them with the SDK's own resolver.

use crate::oracle::snapshots::SnapshotContents;
use anser_model::{Key, KeyspaceId, PartitionId};
use anser_proto::range::Boundary;
use anser_proto::snapshot::{ContentReader, Cut, Resolver, SnapshotRequest};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct SnapshotClient {
    /// The request in flight.
    pub request: Option<SnapshotRequest>,
    pub reading: Option<Reading>,
    /// Whether it must complete a snapshot although the faults are over.
    pub is_asked: bool,
    /// Whether it neither renews nor releases the pins of that snapshot.
    pub leaves_pins: bool,
}

/// A snapshot that is being read.
#[derive(Debug)]
pub(crate) struct Reading {
    pub cut: Cut,
    /// The keyspaces that remain, the current one first.
    pub keyspaces: VecDeque<KeyspaceId>,
    /// The start of the next page of keys.
    pub partition: PartitionId,
    pub from: Boundary,
    pub resolver: Resolver,
    /// The resolved keys whose pages may still be missing.
    pub unread: VecDeque<(Key, ContentReader)>,
    pub contents: SnapshotContents,
    /// The number of consecutive requests that have failed.
    pub failures: u32,
    pub renewed_at: u64,
    /// Whether only the release of the pins remains.
    pub has_ended: bool,
}

impl Reading {
    pub fn new(cut: Cut, keyspaces: VecDeque<KeyspaceId>, now: u64) -> Reading {
        Reading {
            resolver: Resolver::new(cut.time_ms),
            cut,
            keyspaces,
            partition: PartitionId(0),
            from: Boundary::default(),
            unread: VecDeque::new(),
            contents: SnapshotContents::new(),
            failures: 0,
            renewed_at: now,
            has_ended: false,
        }
    }

    /// Continues with the next keyspace.
    pub fn end_keyspace(&mut self) {
        self.keyspaces.pop_front();
        self.partition = PartitionId(0);
        self.resolver = Resolver::new(self.cut.time_ms);
    }
}
