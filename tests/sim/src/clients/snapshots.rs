//! The state of a client that takes snapshots, and reads them with the SDK's own resolver.

use crate::oracle::snapshots::{RoundMirror, SnapshotContents};
use anser_model::{Key, KeyspaceId, PartitionId};
use anser_proto::drivers::snapshot::{ContentReader, ExactResolver, Resolver};
use anser_proto::queries::range::Boundary;
use anser_proto::queries::snapshot::{Cut, SnapshotRequest};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct SnapshotClient {
    /// The request in flight.
    pub request: Option<SnapshotRequest>,
    pub reading: Option<Reading>,
    /// The latest mirror before the cut that is being taken.
    pub mirror: Option<RoundMirror>,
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
    /// Whether only one majority of each partition's pins is read, so that all reads agree.
    pub has_fixed_quorums: bool,
    /// The exact point that is read after the keyspaces.
    pub exact: Option<ExactReading>,
}

/// An exact point that is being applied to a mirror.
#[derive(Debug)]
pub(crate) struct ExactReading {
    pub mirror: RoundMirror,
    pub resolver: ExactResolver,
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
            has_fixed_quorums: false,
            exact: None,
        }
    }

    /// Continues with the next keyspace.
    pub fn end_keyspace(&mut self) {
        self.keyspaces.pop_front();
        self.partition = PartitionId(0);
        self.resolver = Resolver::new(self.cut.time_ms);
    }
}
