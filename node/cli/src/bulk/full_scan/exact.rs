//! Saves an exact point: the keys in which a snapshot may differ from the last round of a feed.
//!
//! Invariant: every key and piece comes from the snapshot. If that is lost, the point is abandoned.

use super::source::PieceSource;
use super::{FullScanArgs, PiecesEnd, needs_pieces, read_pieces, warn_of_lost_pages};
use crate::bulk::saved::SavedKey;
use crate::bulk::saved::TornCollections;
use crate::failure::Failure;
use anser_client::feed::{FeedCursor, FeedPosition};
use anser_client::scan::ScanEntry;
use anser_client::scan::snapshot::{ExactEntry, Snapshot, SnapshotPieces};
use anser_client::types::StoredCollection;
use anser_client::{Error, ErrorKind, Key, KeyspaceName};

/// A key or a piece of an exact point. It replaces any earlier state of its key.
pub struct ExactChange {
    pub position: FeedPosition,
    pub key: Key,
    /// `None` if the key is absent.
    pub saved: Option<SavedKey>,
}

/// How the read of an exact point has ended.
pub enum ExactEnd {
    /// `lost` has the collections with lost pages, which the user has allowed.
    Complete { lost: TornCollections },
    /// The changes so far must be ignored.
    Abandoned(Failure),
}

/// Passes the changes of one keyspace to `each`, and fails only if that does. `cursor` must have ended a
/// round of the whole keyspace before the snapshot was taken.
pub async fn read_exact_point(
    snapshot: &Snapshot,
    keyspace: &KeyspaceName,
    cursor: &FeedCursor,
    args: &FullScanArgs,
    mut each: impl AsyncFnMut(ExactChange) -> Result<(), Failure>,
) -> Result<ExactEnd, Failure> {
    let mut has_saving_failed = false;
    let save = async |change: ExactChange| {
        let result = each(change).await;
        has_saving_failed = result.is_err();
        result
    };
    let read = Box::pin(read_keys(snapshot, keyspace, cursor, args, save)).await;
    match read {
        Ok(lost) => Ok(ExactEnd::Complete { lost }),
        Err(failure) if has_saving_failed => Err(failure),
        Err(failure) => Ok(ExactEnd::Abandoned(failure.at(format_args!("keyspace {keyspace}")))),
    }
}

/// Returns the collections with lost pages.
async fn read_keys(
    snapshot: &Snapshot,
    keyspace: &KeyspaceName,
    cursor: &FeedCursor,
    args: &FullScanArgs,
    mut each: impl AsyncFnMut(ExactChange) -> Result<(), Failure>,
) -> Result<TornCollections, Failure> {
    let mut scan = snapshot.changes_since(keyspace, cursor)?;
    let mut lost = TornCollections::default();
    while let Some(ExactEntry { position, key, content, .. }) = scan.next().await? {
        let Some((entry, mut pieces)) = content else {
            each(ExactChange { position, key, saved: None }).await?;
            continue;
        };
        if !needs_pieces(&entry) {
            each(ExactChange { position, key, saved: Some(entry.into()) }).await?;
            continue;
        }
        let mut save = async |saved: SavedKey| {
            each(ExactChange { position: position.clone(), key: saved.key.clone(), saved: Some(saved) }).await
        };
        if read_pieces(&mut pieces, args, keyspace, entry.into(), &mut save).await? == PiecesEnd::LostPage {
            warn_of_lost_pages(keyspace, &key);
            lost.add(keyspace, key);
        }
    }
    Ok(lost)
}

impl PieceSource for SnapshotPieces {
    async fn next_piece(&mut self, _: &Key) -> Result<Result<Option<StoredCollection>, Error>, Failure> {
        match self.next().await {
            Err(error) if error.kind() != ErrorKind::DataLost => Err(error.into()),
            piece => Ok(piece),
        }
    }

    fn skip_to_header(&mut self) {
        SnapshotPieces::skip_to_header(self);
    }

    async fn replacement(&self, _: &Key) -> Result<Option<ScanEntry>, Failure> {
        Err(Failure::bug("a pinned collection changed its type"))
    }
}
