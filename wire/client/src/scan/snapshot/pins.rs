//! The requests that read one keyspace from the pins of a snapshot.

use crate::error::{Error, ErrorKind, Result, unexpected};
use crate::scan::source::{Fetched, PageSource, ScannedKeyspace, check_end};
use anser_model::{Key, PartitionId};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::prefetch::Fetch;
use anser_proto::drivers::snapshot::{ContentReader, ReadStep, Unresolvable};
use anser_proto::queries::snapshot::{
    Cut, PinQuorum, PinnedKey, ReadKeys, ReadPages, SnapshotReply, SnapshotRequest,
};
use std::sync::Arc;

/// The pins of one keyspace.
pub(super) struct Pins {
    pub scope: ScannedKeyspace,
    pub cut: Arc<Cut>,
}

impl Pins {
    /// Repeats a read of a key's content until it has all its pages. Each turn adds a page of a finite tree.
    pub async fn read<T>(
        &self,
        key: &Key,
        reader: &mut ContentReader,
        read: impl Fn(&mut ContentReader) -> Result<ReadStep<T>, Unresolvable>,
    ) -> Result<T> {
        loop {
            let references = match read(reader).map_err(unresolvable)? {
                ReadStep::Done(result) => return Ok(result),
                ReadStep::Load(references) => references,
            };
            let keyspace_id = self.scope.space.keyspace;
            let (partition, _) = self.scope.record.position_of(keyspace_id, key);
            let request = SnapshotRequest::ReadPages(ReadPages {
                keyspace: self.scope.name.clone(),
                keyspace_id,
                partition,
                key: key.clone(),
                pages: references.clone(),
                quorum: self.quorum(partition)?,
            });
            match self.send(partition, None, request).await? {
                SnapshotReply::Pages(pages) => reader.add_pages(&references, pages).map_err(unresolvable)?,
                other => return Err(unexpected(&other, false)),
            }
        }
    }

    pub fn quorum(&self, partition: PartitionId) -> Result<PinQuorum> {
        self.cut.quorum(self.scope.space.keyspace, partition).ok_or_else(lost)
    }

    pub async fn send(
        &self,
        partition: PartitionId,
        fetch: Option<&Fetch>,
        request: SnapshotRequest,
    ) -> Result<SnapshotReply> {
        match self.scope.send(partition, fetch, ClientRequest::Snapshot(Box::new(request))).await? {
            Outcome::Snapshot(reply) if *reply == SnapshotReply::Lost => Err(lost()),
            Outcome::Snapshot(reply) => Ok(*reply),
            other => Err(unexpected(&other, false)),
        }
    }
}

impl PageSource for Pins {
    type Entry = PinnedKey;

    fn scope(&self) -> &ScannedKeyspace {
        &self.scope
    }

    fn position(entry: &PinnedKey) -> u32 {
        entry.position
    }

    async fn page(&self, fetch: &Fetch) -> Result<Fetched<PinnedKey>> {
        let keys = self.scope.selection(fetch);
        let request = SnapshotRequest::ReadKeys(ReadKeys {
            keyspace: self.scope.name.clone(),
            keys: keys.clone(),
            from: fetch.from.clone(),
            quorum: self.quorum(keys.partition)?,
        });
        let page = match self.send(keys.partition, Some(fetch), request).await? {
            SnapshotReply::Keys(page) => page,
            other => return Err(unexpected(&other, false)),
        };
        check_end(page.next.as_ref(), &keys, &fetch.from)?;
        let payload_bytes = page.entries.iter().map(PinnedKey::payload_bytes).sum();
        Ok(Fetched { entries: page.entries, next: page.next, unread: Vec::new(), payload_bytes })
    }
}

pub(super) fn unresolvable(why: Unresolvable) -> Error {
    let kind = match why {
        Unresolvable::TooManyTransactions => ErrorKind::Unavailable,
        Unresolvable::Malformed => ErrorKind::Internal,
    };
    Error::new(kind, why)
}

fn lost() -> Error {
    let message = "most replicas of a partition have given it up, after a restart, corruption, a lack of \
                   disk space or a minute without contact; their logs say why";
    Error::new(ErrorKind::Unavailable, message)
}
