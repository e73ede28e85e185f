//! Finds the points and the access rules of a repository.
//!
//! A restore takes a [`Survey`] of the generations, and [`choose`]s among them.

mod absence;
mod choice;
#[cfg(test)]
mod properties;
mod survey;

use super::{Generation, Preamble, Repository, SavedAccess, SegmentError};
use crate::failure::Failure;
pub use choice::{
    Absence, CLOCK_STEP_MS_MAX, Choice, GenerationView, Loss, NoChoice, PointChoice, PointQuery, StoredPoint,
    choose, end_ms, last_point,
};
pub use survey::{Damage, Survey};

/// Why newer access rules than those that were found may have existed.
#[derive(Debug)]
pub enum AccessLoss {
    Damaged(SegmentError),
    /// A later generation records rules of this time, which no segment has any more.
    Recorded {
        time_ms: u64,
    },
    /// This generation is missing, and no later one records whether it had rules.
    Unrecorded {
        generation: u64,
    },
}

impl Repository {
    /// The generations after the oldest one that are missing, and those that lack their last segments.
    pub async fn absences(&self) -> Result<Vec<Absence>, Failure> {
        let views = Survey::open(self.clone()).await?.views(PointQuery::default()).await?;
        Ok(views.iter().filter_map(|view| view.absence).collect())
    }

    /// The latest `--before` that restores some keyspace, and needs no damaged segment. `None` if there is
    /// no such time.
    pub async fn intact_until(&self, damage: Option<Damage>) -> Result<Option<u64>, Failure> {
        let mut survey = Survey::open(self.clone()).await?;
        if let Some(damage) = damage {
            survey.add_damage(damage).await?;
        }
        let views = survey.views(PointQuery::default()).await?;
        let states = views.iter().rev().flat_map(|view| [&view.intact_rounds, &view.intact_exacts]);
        for point in states.flatten().filter_map(last_point) {
            let query = PointQuery { before_ms: Some(point.ended_ms), generation: None };
            let views = survey.views(query).await?;
            let generation = choose(&views, query).err().and_then(NoChoice::newer_claimant);
            let choice = choose(&views, PointQuery { generation, ..query });
            let keyspaces = choice.map(|choice| choice.keyspaces).unwrap_or_default();
            let points = keyspaces.iter().flat_map(|keyspace| [keyspace.round, keyspace.exact]);
            let losses: Vec<Loss> = points.filter(|it| it.intact.is_some()).map(|it| it.loss).collect();
            if !losses.is_empty() && !losses.iter().any(|loss| matches!(loss, Loss::LastPoint(_))) {
                return Ok(Some(point.ended_ms));
            }
        }
        Ok(None)
    }

    /// The generation and the segment with the newest access rules. `on_loss` gets each sign of newer ones
    /// (I-460).
    pub async fn find_access(
        &self,
        on_loss: impl FnMut(AccessLoss),
    ) -> Result<Option<(Generation, SavedAccess)>, Failure> {
        self.find_access_before(u64::MAX, on_loss).await
    }

    /// Like [`Self::find_access`], among the generations below `end`.
    pub async fn find_access_before(
        &self,
        end: u64,
        mut on_loss: impl FnMut(AccessLoss),
    ) -> Result<Option<(Generation, SavedAccess)>, Failure> {
        let mut newest: Option<(Generation, SavedAccess)> = None;
        let mut found = None;
        let mut recorded = None;
        let mut successor = (end < u64::MAX).then_some(end);
        for number in self.generations().await?.into_iter().rev().filter(|number| *number <= end) {
            let generation = self.generation(number).await?;
            if generation.segments.is_empty() {
                continue;
            }
            // Only this one records the date of the last rules before it.
            if number == end {
                let last = self.last_readable(&generation, drop).await?;
                recorded = last.and_then(|last| last.progress.lineage?.access);
                continue;
            }
            if recorded.is_none() && successor.is_some_and(|successor| number + 1 < successor) {
                on_loss(AccessLoss::Unrecorded { generation: number + 1 });
            }
            successor = Some(number);
            let last = self.last_readable(&generation, |damage| on_loss(AccessLoss::Damaged(damage))).await?;
            let Some(last) = last else { continue };
            recorded = recorded.max(last.progress.access_date());
            if found < last.progress.own_access_date() {
                found = last.progress.own_access_date();
                newest = last.progress.access.map(|access| (generation, access));
            }
            // The predecessor of an incomplete generation is still being written.
            if newest.is_some() && found == recorded && last.progress.complete_ms.is_some() {
                break;
            }
        }
        if let Some(date) = recorded.filter(|_| found < recorded) {
            on_loss(AccessLoss::Recorded { time_ms: date.time_ms });
        }
        Ok(newest)
    }

    /// When the newest access rules were saved, if the repository has lost them.
    pub async fn lost_access_ms(&self) -> Result<Option<u64>, Failure> {
        let mut lost_ms = None;
        self.find_access(|loss| {
            if let AccessLoss::Recorded { time_ms } = loss {
                lost_ms = Some(time_ms);
            }
        })
        .await?;
        Ok(lost_ms)
    }

    /// The last intact preamble of a generation. `on_damage` gets the damage of the later ones.
    pub async fn last_readable(
        &self,
        generation: &Generation,
        mut on_damage: impl FnMut(SegmentError),
    ) -> Result<Option<Preamble>, Failure> {
        for number in generation.segments.keys().rev() {
            match self.preamble(generation, *number).await {
                Ok(preamble) => return Ok(Some(preamble)),
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                Err(damage) => on_damage(damage),
            }
        }
        Ok(None)
    }
}
