//! Saves a key that a feed has reported. A large collection comes without its elements, which are read here.

use super::snapshots::{SnapshotChoice, Snapshots};
use super::source::{KeySource, KeyStream};
use super::{FullScanArgs, PiecesEnd, needs_pieces, read_pieces, warn_of_lost_pages};
use crate::bulk::saved::SavedKey;
use crate::bulk::saved::SavedKeyspace;
use crate::failure::Failure;
use anser_client::Client;
use anser_client::scan::ScanEntry;

/// How a changed key was saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeEnd {
    Whole,
    /// Not at all, since its collection has been deleted meanwhile.
    Deleted,
    /// Its collection changed between its pieces.
    Torn,
    /// Partly or not at all, as the user has allowed for a collection with lost pages.
    LostPage,
}

/// Passes a key to `each`, whole or in pieces.
pub async fn read_change(
    client: &Client,
    args: &FullScanArgs,
    keyspace: &SavedKeyspace,
    entry: ScanEntry,
    mut each: impl AsyncFnMut(SavedKey) -> Result<(), Failure>,
) -> Result<ChangeEnd, Failure> {
    if entry.revision().is_some() != keyspace.is_linearizable {
        return Err(Failure::usage("it was dropped and created again in another mode"));
    }
    if !needs_pieces(&entry) {
        return each(entry.into()).await.map(|()| ChangeEnd::Whole);
    }
    let key = entry.key.clone();
    let handle = client.keyspace(keyspace.name.as_str()).with_timeout(args.timeout);
    // Only pieces are read from this source, so its scan never starts.
    let keys = KeyStream::Scan(Box::new(handle.scan()));
    let mut snapshots = Snapshots::new(SnapshotChoice::Off);
    let mut source = KeySource::new(handle, keys, &mut snapshots);
    let mut exists = false;
    let mut save = async |saved: SavedKey| {
        exists = true;
        each(saved).await
    };
    let end = Box::pin(read_pieces(&mut source, args, &keyspace.name, entry.into(), &mut save)).await?;
    Ok(match end {
        PiecesEnd::LostPage => {
            warn_of_lost_pages(&keyspace.name, &key);
            ChangeEnd::LostPage
        }
        PiecesEnd::LastPiece if !exists => ChangeEnd::Deleted,
        PiecesEnd::LastPiece if source.is_torn() => ChangeEnd::Torn,
        PiecesEnd::LastPiece => ChangeEnd::Whole,
    })
}
