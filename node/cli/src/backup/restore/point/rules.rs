//! Finds the access rules that a restore applies.
//!
//! They are the newest intact ones, so that an earlier point does not readmit a revoked name. Only a keyspace
//! that has been dropped since takes its grants from the point. A rollback of the cluster undoes rules, so a
//! point from before it also gets the restrictions of the last rules before it.
//!
//! Invariant (I-482): a damaged segment counts as a loss of rules, unless an intact one has its ring version.

use super::segments::header_of;
use crate::backup::repository::search::AccessLoss;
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

/// What a restore does with the access rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RulesUse {
    /// It names them in its report, for which the point's rules serve.
    Report,
    /// It also advises the grants that a new keyspace lacks.
    Advice,
    Restore,
}

/// A sign that newer rules than the restored ones were saved.
pub(super) struct DamagedRules {
    /// When the hidden rules were saved; `u64::MAX` if the damage hides that too.
    pub time_ms: u64,
    /// False if a healthy repository can look the same.
    pub is_proven: bool,
    cause: String,
}

impl From<AccessLoss> for DamagedRules {
    fn from(loss: AccessLoss) -> DamagedRules {
        match loss {
            AccessLoss::Damaged(damage) => {
                DamagedRules { time_ms: u64::MAX, is_proven: true, cause: damage.to_string() }
            }
            AccessLoss::Recorded { time_ms } => {
                let time = output::utc_ms(time_ms);
                let cause = format!("the segment with the grants and revocations of {time} is lost");
                DamagedRules { time_ms, is_proven: true, cause }
            }
            AccessLoss::Unrecorded { generation } => {
                let cause = format!("generation {generation} is missing, perhaps because of --keep-for");
                DamagedRules { time_ms: u64::MAX, is_proven: false, cause }
            }
        }
    }
}

impl DamagedRules {
    pub fn statement(&self) -> String {
        format!(
            "{}, so only older grants and revocations can be restored, which may admit a name that was revoked \
             since; check `anser access list`, or pass --no-access",
            self.cause
        )
    }

    pub fn warn(self) {
        output::note(&format!("warning: {}", self.statement()));
    }
}

impl SegmentRules {
    /// The last rules before each rollback that follows a generation, and then the newest rules.
    pub async fn since(
        repository: &Repository,
        generation: u64,
        identities: &[AgeIdentity],
        damaged: &mut Vec<DamagedRules>,
    ) -> Result<Vec<SegmentRules>, Failure> {
        let mut found = Vec::new();
        let mut end = u64::MAX;
        // Each pass lowers `end`, so the loop ends.
        while generation < end
            && let Some(rules) = SegmentRules::newest(repository, end, identities, damaged).await?
        {
            end = rules.progress.ancestry.first_generation.min(end - 1);
            found.push(rules);
        }
        found.reverse();
        Ok(found)
    }

    /// The newest intact rules of the generations below `end`. `damaged` gets the newer ones.
    async fn newest(
        repository: &Repository,
        end: u64,
        identities: &[AgeIdentity],
        damaged: &mut Vec<DamagedRules>,
    ) -> Result<Option<SegmentRules>, Failure> {
        let mut losses = Vec::new();
        let found = repository.find_access_before(end, |loss| losses.push(loss)).await?;
        for loss in losses {
            let has_saved_rules = found.is_some() || matches!(loss, AccessLoss::Recorded { .. });
            let rules = DamagedRules::from(loss);
            damaged.push(DamagedRules { is_proven: rules.is_proven && has_saved_rules, ..rules });
        }
        let Some((generation, access)) = found else { return Ok(None) };
        let mut newer = Vec::new();
        let on_damage = |rules| newer.push(DamagedRules { time_ms: access.time_ms, ..rules });
        let intact = SegmentRules::at(repository, &generation, access.segment, identities, on_damage).await?;
        // Any change of the rules raises the ring version, which the preamble of a damaged body still shows.
        if !newer.is_empty()
            && let Some(version) = intact.as_ref().and_then(|intact| intact.progress.ring_version)
            && let Ok(preamble) = repository.preamble(&generation, access.segment).await
            && preamble.progress.ring_version == Some(version)
        {
            newer.clear();
        }
        damaged.append(&mut newer);
        Ok(intact)
    }

    /// The last intact rules of a generation, up to the segment `last`.
    pub async fn at(
        repository: &Repository,
        generation: &Generation,
        last: u64,
        identities: &[AgeIdentity],
        mut on_damage: impl FnMut(DamagedRules),
    ) -> Result<Option<SegmentRules>, Failure> {
        let mut number = last;
        for _ in 0..ACCESS_SEGMENTS_MAX {
            number = match repository.fetch(generation, number, None).await {
                Ok(segment) => match segment.preamble.progress.access {
                    Some(access) if access.segment == number => {
                        let header = header_of(&segment, identities).await?;
                        let mut rules = SavedRules::of_segment(&header, access.time_ms);
                        let progress = segment.preamble.progress;
                        rules.ring_version = progress.ring_version;
                        rules.follows_rollback = progress.ancestry.first_generation > 0;
                        let names = header.keyspaces.into_iter().map(|saved| saved.name).collect();
                        return Ok(Some(SegmentRules { rules, names, progress }));
                    }
                    // Its writer could not read the rules. It names the last segment that has them.
                    earlier => earlier.map_or(0, |access| access.segment),
                },
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                Err(damage) => {
                    on_damage(AccessLoss::Damaged(damage).into());
                    number.saturating_sub(1)
                }
            };
            if number == 0 {
                break;
            }
        }
        Ok(None)
    }

    /// Whether these rules need earlier ones, for keyspaces of a point in this generation.
    pub fn need_earlier(&self, generation: u64, keyspaces: &[(KeyspaceId, KeyspaceName)]) -> bool {
        self.undo(generation) || keyspaces.iter().any(|(id, _)| self.follow_drop(*id))
    }

    /// These rules, with what they lack of `earlier` ones for keyspaces of a point in this generation.
    pub fn completed(
        &self,
        earlier: &SavedRules,
        generation: u64,
        keyspaces: &[(KeyspaceId, KeyspaceName)],
    ) -> SavedRules {
        let mut rules = self.rules.clone();
        let is_undone = self.undo(generation);
        if is_undone {
            rules.restrict_again(earlier, keyspaces.iter().map(|(_, name)| name));
        }
        // After a rollback, a keyspace of the same name and ID may be a new one.
        for (_, name) in keyspaces.iter().filter(|(id, _)| is_undone || self.follow_drop(*id)) {
            if self.names.contains(name) || !self.rules.grants_of(name).is_empty() {
                rules.keep_replaced(name, earlier);
            } else {
                rules.revive(name, earlier);
            }
        }
        rules
    }

    /// Whether the cluster was rolled back between this generation and these rules.
    fn undo(&self, generation: u64) -> bool {
        generation < self.progress.ancestry.first_generation
    }

    /// Whether these rules are from after a keyspace was dropped, and not just left out of the backup.
    fn follow_drop(&self, id: KeyspaceId) -> bool {
        !self.progress.existing.contains(&id) && self.progress.keyspaces.iter().all(|known| known.id != id)
    }
}
