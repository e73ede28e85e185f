//! The part of a preamble that follows its first encoding, within the same hash.
//!
//! Readers ignore the bytes after the last part that they know. Release 0.6.0 thus restores a repository with
//! annexes, and a later release can append another part. A segment without an annex has the default values,
//! except for its copied keyspaces.

use super::Ancestry;
use super::defect::Defect;
use super::progress::{Gap, OmittedKeyspaces, Progress, RepositoryScope, SiteChange, UnreadReplicas};
use anser_model::KeyspaceId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;

#[derive(Serialize, Deserialize)]
struct Annex {
    version: u8,
    scope: RepositoryScope,
    omitted: OmittedKeyspaces,
    existing: Vec<KeyspaceId>,
    gaps: Vec<Gap>,
    /// In the order of the preamble's keyspaces.
    keyspaces: Vec<KeyspaceAnnex>,
    ring_version: Option<u64>,
    parts_found: usize,
}

#[derive(Serialize, Deserialize)]
struct KeyspaceAnnex {
    is_copied: bool,
    site_change: Option<SiteChange>,
}

/// Appends the annex of `progress` to an encoded preamble.
pub(super) fn append(progress: &Progress, encoded: Vec<u8>) -> postcard::Result<Vec<u8>> {
    let keyspaces = progress
        .keyspaces
        .iter()
        .map(|known| KeyspaceAnnex { is_copied: known.is_copied, site_change: known.site_change.clone() });
    let annex = Annex {
        version: VERSION,
        scope: progress.scope,
        omitted: progress.omitted.clone(),
        existing: progress.existing.clone(),
        gaps: progress.gaps.clone(),
        keyspaces: keyspaces.collect(),
        ring_version: progress.ring_version,
        parts_found: progress.parts_found,
    };
    let unread: Vec<UnreadReplicas> = progress.keyspaces.iter().map(|known| known.unread).collect();
    let parts = (annex, progress.lineage, progress.timeline, Some(&progress.ancestry), Some(unread));
    postcard::to_extend(&parts, encoded)
}

/// Completes `progress` from the bytes that follow its preamble.
pub(super) fn apply(bytes: &[u8], progress: &mut Progress) -> Result<(), Defect> {
    match bytes.first() {
        None => {
            recognize_copies(progress);
            return Ok(());
        }
        Some(&VERSION) => {}
        Some(&version) => return Err(Defect::Version(version)),
    }
    let (annex, rest) = postcard::take_from_bytes::<Annex>(bytes).map_err(|_| Defect::Corrupt)?;
    let (lineage, rest) = take_part(rest)?;
    progress.lineage = lineage;
    let (timeline, rest) = take_part(rest)?;
    progress.timeline = timeline;
    let (ancestry, rest) = take_part::<Ancestry>(rest)?;
    progress.ancestry = ancestry.unwrap_or_default();
    let unread = take_part::<Vec<UnreadReplicas>>(rest)?.0.unwrap_or_default();
    for (known, unread) in progress.keyspaces.iter_mut().zip(unread) {
        known.unread = unread;
    }
    if annex.keyspaces.len() != progress.keyspaces.len() {
        return Err(Defect::Corrupt);
    }
    progress.scope = annex.scope;
    progress.omitted = annex.omitted;
    progress.existing = annex.existing;
    progress.gaps = annex.gaps;
    progress.ring_version = annex.ring_version;
    progress.parts_found = annex.parts_found;
    for (known, annexed) in progress.keyspaces.iter_mut().zip(annex.keyspaces) {
        known.is_copied = annexed.is_copied;
        known.site_change = annexed.site_change;
    }
    Ok(())
}

/// Decodes a part after the annex, which a segment may lack.
fn take_part<T: DeserializeOwned>(bytes: &[u8]) -> Result<(Option<T>, &[u8]), Defect> {
    if bytes.is_empty() {
        return Ok((None, bytes));
    }
    postcard::take_from_bytes(bytes).map_err(|_| Defect::Corrupt)
}

/// A writer of release 0.6.0 drops the annex, but keeps the keyspaces. Only a copy leaves a round without a
/// cursor.
fn recognize_copies(progress: &mut Progress) {
    for known in &mut progress.keyspaces {
        if known.round.is_some() && known.cursor.is_none() {
            known.is_copied = true;
            progress.scope = RepositoryScope::All;
        }
    }
}
