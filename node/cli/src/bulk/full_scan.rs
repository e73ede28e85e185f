//! The scan behind `backup` and `export`: it waits for hinted handoff, then reads every reachable replica.
//!
//! Invariant: it returns every earlier acknowledged write that reached one of the replicas read, or a newer
//! version. The replicas and hints that it could not include are recorded in [`Omissions`]. A linearizable
//! keyspace has none: it uses no hints, and a majority of its replicas has every acknowledged write. A
//! collection that changes between its pieces is recorded too. One with lost pages fails the scan, unless the
//! user allows its omission.

mod changes;
mod exact;
mod snapshots;
mod source;

use super::saved::{BackupPart, SavedKeyspace, TornCollections};
use super::saved::{Piece, SavedKey, is_stream};
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use crate::parse;
use anser_client::scan::ScanEntry;
use anser_client::{Client, ErrorKind, Key, KeyspaceName, Level};
use anser_model::types::operation::MERGED_BYTES_MAX;
pub use changes::{ChangeEnd, read_change};
pub use exact::{ExactChange, ExactEnd, read_exact_point};
pub use snapshots::{SnapshotChoice, Snapshots};
use source::{KeySource, KeyStream, PieceSource};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The interval between requests for the number of undelivered hints. It exceeds the 200 ms by which a
/// node's count can lag behind its writes.
const HINT_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The progress bar is updated once per this many keys.
const KEYS_PER_UPDATE: u64 = 64;

/// The options of a full scan.
#[derive(Debug, clap::Args)]
pub struct FullScanArgs {
    /// Fail unless this many replicas of every key can be read; all reachable replicas are read regardless
    #[arg(long, value_name = "LEVEL", value_parser = parse::level, default_value = "quorum")]
    pub consistency: Level,
    /// Read only the I-th of N equal shares of the keys, with I from 1 to N
    #[arg(long, value_name = "I/N", default_value_t = BackupPart::ALL)]
    pub part: BackupPart,
    /// How long to wait for hinted handoff before reading
    #[arg(long, value_name = "DURATION", value_parser = anser_node::duration::parse, default_value = "30s")]
    hint_wait: Duration,
    /// Timeout per page of keys, including retries
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "30s")]
    pub timeout: Duration,
    /// Warn of a collection with lost pages instead of failing; its copy is then missing or incomplete
    #[arg(long)]
    allow_lost_pages: bool,
}

impl FullScanArgs {
    /// Fails at a collection with lost pages, unless the user has allowed an incomplete copy.
    fn check_lost_pages(&self, keyspace: &KeyspaceName, key: &Key) -> Result<(), Failure> {
        if self.allow_lost_pages {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "the collection {keyspace}/{} has lost pages; delete the key, restore it from an earlier backup, \
             or pass --allow-lost-pages to save the other keys",
            output::key(key)
        )))
    }
}

/// The ways in which a scan may differ from the data.
#[derive(Debug, Default)]
pub(crate) struct Omissions {
    /// The nodes whose replicas or hints were not all read.
    pub unread_nodes: BTreeSet<String>,
    /// The hints that no live replica had fetched.
    pub undelivered_hints: u64,
    pub torn: TornCollections,
    /// The collections with lost pages.
    pub lost: TornCollections,
}

/// A scan of some keyspaces.
pub(crate) struct FullScan<'a> {
    client: &'a Client,
    args: &'a FullScanArgs,
    /// Whether to draw a progress bar, which would garble other output on the same terminal.
    pub shows_progress: bool,
    pub omissions: Omissions,
}

impl<'a> FullScan<'a> {
    /// Waits, for a bounded time, until live replicas have fetched the hints of `keyspaces`.
    pub async fn prepare(client: &'a Client, args: &'a FullScanArgs, keyspaces: &[SavedKeyspace]) -> Self {
        let scan = FullScan { client, args, shows_progress: true, omissions: Omissions::default() };
        let available = keyspaces.iter().filter(|keyspace| !keyspace.is_linearizable);
        let keyspaces: Vec<KeyspaceName> = available.map(|keyspace| keyspace.name.clone()).collect();
        if keyspaces.is_empty() {
            return scan;
        }
        let started = Instant::now();
        // An immediate count could miss the hints of the latest acknowledged writes.
        tokio::time::sleep(HINT_POLL_INTERVAL).await;
        let mut hints = client.undelivered_hints(&keyspaces).await;
        if hints.count > 0 {
            let wait = anser_node::duration::format(args.hint_wait);
            output::note(&format!("waiting up to {wait} for the handoff of {} hints", hints.count));
        }
        while hints.count > 0 && started.elapsed() < args.hint_wait {
            tokio::time::sleep(HINT_POLL_INTERVAL).await;
            hints = client.undelivered_hints(&keyspaces).await;
        }
        let unread_nodes = hints.silent.iter().map(ToString::to_string).collect();
        let omissions = Omissions { unread_nodes, undelivered_hints: hints.count, ..Omissions::default() };
        FullScan { omissions, ..scan }
    }

    /// Passes each key of a keyspace to `each`. The keys come from the snapshot if that includes them.
    pub async fn read(
        &mut self,
        definition: &SavedKeyspace,
        snapshots: &mut Snapshots,
        each: impl AsyncFnMut(SavedKey) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let read = self.read_keys(definition, snapshots, each).await;
        snapshots.close(&definition.name, matches!(read, Ok(KeyStream::Snapshot(_)))).await;
        let KeyStream::Scan(scan) = read? else { return Ok(()) };
        if !scan.is_complete() {
            return Err(Failure::bug(format!("the scan of keyspace {} ended early", definition.name)));
        }
        self.omissions.unread_nodes.extend(scan.unread().into_iter().map(|replica| replica.name));
        Ok(())
    }

    /// Returns the source of the last key.
    async fn read_keys(
        &mut self,
        SavedKeyspace { name: keyspace, is_linearizable, .. }: &SavedKeyspace,
        snapshots: &mut Snapshots,
        mut each: impl AsyncFnMut(SavedKey) -> Result<(), Failure>,
    ) -> Result<KeyStream, Failure> {
        let at = |failure: Failure| failure.at(format_args!("keyspace {keyspace}"));
        let mut source = self.open(keyspace, snapshots).await.map_err(at)?;
        let bar = self.shows_progress.then(|| progress::ShareBar::new(keyspace.to_string()));
        let mut keys = 0;
        while let Some(entry) = source.next_key().await.map_err(at)? {
            if entry.revision().is_some() != *is_linearizable {
                let line =
                    format!("keyspace {keyspace} was dropped and created again in another mode; try again");
                return Err(Failure::usage(line));
            }
            if needs_pieces(&entry) {
                let key = entry.key.clone();
                let end = read_pieces(&mut source, self.args, keyspace, entry.into(), &mut each).await?;
                if end == PiecesEnd::LostPage {
                    self.omissions.add_lost(keyspace, &key);
                } else if source.is_torn() {
                    self.omissions.torn.add(keyspace, key);
                }
            } else {
                each(entry.into()).await?;
            }
            keys += 1;
            if let Some(bar) = bar.as_ref()
                && keys % KEYS_PER_UPDATE == 1
            {
                bar.set(source.progress(), keys);
            }
        }
        Ok(source.keys)
    }

    async fn open<'s>(
        &self,
        keyspace: &KeyspaceName,
        snapshots: &'s mut Snapshots,
    ) -> Result<KeySource<'s>, Failure> {
        let FullScanArgs { consistency, part, timeout, .. } = *self.args;
        let handle = self.client.keyspace(keyspace.as_str()).with_timeout(timeout);
        let keys = match snapshots.open(self.client, keyspace, timeout).await? {
            Some(scan) => KeyStream::Snapshot(Box::new(scan)),
            None => {
                let scan = handle.scan().with_large().all_reachable().level(consistency).timeout(timeout);
                KeyStream::Scan(Box::new(scan.part(u32::from(part.number) - 1, u32::from(part.count))))
            }
        };
        Ok(KeySource::new(handle, keys, snapshots))
    }
}

/// Whether a key is saved as several pieces.
pub(crate) fn needs_pieces(entry: &ScanEntry) -> bool {
    // New positions can make a list too large to be written back in one request.
    let is_oversized = entry.collections.iter().any(|it| it.elements().payload_bytes() > MERGED_BYTES_MAX);
    let is_linearizable = entry.revision().is_some();
    entry.large.is_some() || (is_oversized && is_linearizable)
}

/// Where the read of a collection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PiecesEnd {
    LastPiece,
    LostPage,
}

/// Passes on the pieces of a large collection, all with the expiry time of the first.
async fn read_pieces(
    source: &mut impl PieceSource,
    args: &FullScanArgs,
    keyspace: &KeyspaceName,
    SavedKey { key, revision, .. }: SavedKey,
    each: &mut impl AsyncFnMut(SavedKey) -> Result<(), Failure>,
) -> Result<PiecesEnd, Failure> {
    let mut next = match source.next_piece(&key).await? {
        Err(error) if error.kind() == ErrorKind::WrongType => {
            read_replacement(source.replacement(&key).await?, each).await?;
            return Ok(PiecesEnd::LastPiece);
        }
        Err(error) if error.kind() == ErrorKind::DataLost => {
            args.check_lost_pages(keyspace, &key)?;
            return Ok(PiecesEnd::LostPage);
        }
        first => first?,
    };
    let expires_at_ms = next.as_ref().and_then(|first| first.expires_at_ms);
    let mut offset = 0;
    let mut end = PiecesEnd::LastPiece;
    while let Some(mut collection) = next {
        next = match source.next_piece(&key).await? {
            Err(error) if error.kind() == ErrorKind::DataLost => {
                args.check_lost_pages(keyspace, &key)?;
                // Earlier pieces cannot be taken back, so the collection ends here.
                end = PiecesEnd::LostPage;
                if is_stream(&collection) { source.stream_header(&key).await? } else { None }
            }
            piece => piece?,
        };
        collection.expires_at_ms = expires_at_ms;
        let piece = Some(Piece { offset, is_last: next.is_none() });
        offset += collection.len();
        each(SavedKey {
            key: key.clone(),
            versions: Vec::new(),
            collections: vec![collection],
            revision,
            piece,
        })
        .await?;
    }
    Ok(end)
}

/// Passes on the value that has replaced a large collection since the scan listed it.
async fn read_replacement(
    entry: Option<ScanEntry>,
    each: &mut impl AsyncFnMut(SavedKey) -> Result<(), Failure>,
) -> Result<(), Failure> {
    match entry {
        Some(entry) if needs_pieces(&entry) => {
            let line = "a large collection changed its type twice while it was read; try again";
            Err(Failure::new(FailureKind::Conflict, line))
        }
        Some(entry) => each(entry.into()).await,
        None => Ok(()),
    }
}

fn warn_of_lost_pages(keyspace: &KeyspaceName, key: &Key) {
    output::note(&format!(
        "warning: the collection {keyspace}/{} has lost pages, so its copy is missing or incomplete; delete \
         the key, or restore it from an earlier backup",
        output::key(key)
    ));
}

impl Omissions {
    /// Records a collection with lost pages. If the record has no room for its key, warns at once.
    fn add_lost(&mut self, keyspace: &KeyspaceName, key: &Key) {
        self.lost.add(keyspace, key.clone());
        if self.lost.unnamed() > 0 {
            warn_of_lost_pages(keyspace, key);
        }
    }

    /// Prints a warning for each kind of omission.
    pub fn warn(&self) {
        if !self.unread_nodes.is_empty() {
            let names: Vec<_> =
                self.unread_nodes.iter().map(|name| name.escape_debug().to_string()).collect();
            output::note(&format!(
                "warning: some replicas or hints on {} were not read; writes that reached only those are missing",
                names.join(", ")
            ));
        }
        if self.undelivered_hints > 0 {
            output::note(&format!(
                "warning: {} hints were undelivered; writes that only fallback nodes held are missing",
                self.undelivered_hints
            ));
        }
        for (keyspace, key) in &self.torn.named {
            output::note(&format!(
                "warning: the collection {keyspace}/{} was changed or deleted while it was read; its copy can \
                 lack elements, or mix several of its states",
                output::key(key)
            ));
        }
        let unnamed = self.torn.unnamed();
        if unnamed > 0 {
            output::note(&format!("warning: {unnamed} more collections were changed while they were read"));
        }
        for (keyspace, key) in &self.lost.named {
            warn_of_lost_pages(keyspace, key);
        }
        if self.lost.unnamed() > 0 {
            output::note(&format!("warning: {} more collections have lost pages", self.lost.unnamed()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        scan: FullScanArgs,
    }

    #[test]
    fn lost_pages_fail_a_backup_unless_they_are_allowed() {
        let check = |line: &str| {
            let args = CommandLine::parse_from(line.split(' ')).scan;
            args.check_lost_pages(&KeyspaceName::default(), &Key::new("jobs").unwrap())
        };
        let failure = check("backup").unwrap_err();
        assert_eq!(failure.kind, FailureKind::Usage);
        assert!(failure.line.contains("default/jobs"), "{failure}");
        assert_eq!(check("backup --allow-lost-pages"), Ok(()));
    }
}
