//! Finds the access rules that a restore applies.
//!
//! They are the newest intact ones, so that an earlier point does not readmit a revoked name. Only a keyspace
//! that has been dropped since takes its grants from the point.

use super::segments::header_of;
use crate::backup::repository::{AgeIdentity, Generation, Progress, Repository, SegmentError};
use crate::backup::restore::access::SavedRules;
use crate::failure::Failure;
use crate::output;
use anser_client::KeyspaceName;
use anser_model::KeyspaceId;

/// Most segments in which access rules are sought, if they are damaged.
const ACCESS_SEGMENTS_MAX: usize = 16;

/// The access rules of one segment, and the keyspaces that it knows.
pub(super) struct SegmentRules {
    pub rules: SavedRules,
    names: Vec<KeyspaceName>,
    progress: Progress,
}

impl SegmentRules {
    pub async fn newest(
        repository: &Repository,
        identities: &[AgeIdentity],
    ) -> Result<Option<SegmentRules>, Failure> {
        let Some((generation, last)) = repository.find_access(warn_of_older_access).await? else {
            return Ok(None);
        };
        SegmentRules::at(repository, &generation, last, identities).await
    }

    /// The last intact rules of a generation, up to the segment `last`.
    pub async fn at(
        repository: &Repository,
        generation: &Generation,
        last: u64,
        identities: &[AgeIdentity],
    ) -> Result<Option<SegmentRules>, Failure> {
        let mut number = last;
        for _ in 0..ACCESS_SEGMENTS_MAX {
            number = match repository.fetch(generation, number, None).await {
                Ok(segment) => match segment.preamble.progress.access {
                    Some(access) if access.segment == number => {
                        let header = header_of(&segment, identities).await?;
                        let rules = SavedRules::of_segment(&header, access.time_ms);
                        let names = header.keyspaces.into_iter().map(|saved| saved.name).collect();
                        return Ok(Some(SegmentRules { rules, names, progress: segment.preamble.progress }));
                    }
                    // Its writer could not read the rules. It names the last segment that has them.
                    earlier => earlier.map_or(0, |access| access.segment),
                },
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                Err(damage) => {
                    warn_of_older_access(damage);
                    number.saturating_sub(1)
                }
            };
            if number == 0 {
                break;
            }
        }
        Ok(None)
    }

    /// Whether these rules are from after a keyspace was dropped. They still cover one that is no longer
    /// saved, and a new one of the same name.
    pub fn lacks(&self, id: KeyspaceId, name: &KeyspaceName) -> bool {
        !self.names.contains(name)
            && !self.progress.existing.contains(&id)
            && self.rules.grants_of(name).is_empty()
    }
}

fn warn_of_older_access(damage: SegmentError) {
    output::note(&format!(
        "warning: {damage}, so older grants and revocations are restored; check `anser access`"
    ));
}
