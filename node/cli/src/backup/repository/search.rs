//! Finds the points and the access rules of a repository.
//!
//! A restore takes a [`Survey`] of the generations, and [`choose`]s among them.

mod absence;
mod choice;
#[cfg(test)]
mod properties;
mod survey;

use super::{Defect, Generation, Preamble, Repository, SavedAccess, SegmentError};
use crate::failure::Failure;
pub use choice::{
    Absence, CLOCK_STEP_MS_MAX, Choice, GenerationView, Loss, NoChoice, PointChoice, PointQuery, StoredPoint,
    choose, end_ms, last_point,
};
pub use survey::{Damage, Survey};

impl Repository {
    /// The generations after the oldest one that are missing, and those that lack their last segments.
    pub async fn absences(&self) -> Result<Vec<Absence>, Failure> {
        let views = Survey::open(self.clone()).await?.views(PointQuery::default()).await?;
        Ok(views.iter().filter_map(|view| view.absence).collect())
    }

    /// The latest `--before` that restores some keyspace, and needs none of these damaged segments. Each is
    /// given by its generation and its number. `None` if there is no such time.
    pub async fn intact_until(&self, damaged: &[(u64, u64)]) -> Result<Option<u64>, Failure> {
        let mut survey = Survey::open(self.clone()).await?;
        for &(generation, segment) in damaged {
            let defect = Defect::Corrupt;
            survey.add_damage(Damage { generation, segment, defect, description: String::new() }).await?;
        }
        let views = survey.views(PointQuery::default()).await?;
        let states = views.iter().rev().flat_map(|view| [&view.intact_rounds, &view.intact_exacts]);
        for point in states.flatten().filter_map(last_point) {
            let query = PointQuery { before_ms: Some(point.ended_ms), generation: None };
            let views = survey.views(query).await?;
            let choice = match choose(&views, query) {
                Err(NoChoice::Ambiguous { newer, .. }) => {
                    choose(&views, PointQuery { generation: Some(newer), ..query })
                }
                choice => choice,
            };
            let keyspaces = choice.map(|choice| choice.keyspaces).unwrap_or_default();
            let points = keyspaces.iter().flat_map(|keyspace| [keyspace.round, keyspace.exact]);
            let losses: Vec<Loss> = points.filter(|it| it.intact.is_some()).map(|it| it.loss).collect();
            if !losses.is_empty() && !losses.iter().any(|loss| matches!(loss, Loss::LastPoint(_))) {
                return Ok(Some(point.ended_ms));
            }
        }
        Ok(None)
    }

    /// The generation and the segment with the newest access rules. `on_damage` gets the
    /// damage that may hide newer ones.
    pub async fn find_access(
        &self,
        mut on_damage: impl FnMut(SegmentError),
    ) -> Result<Option<(Generation, SavedAccess)>, Failure> {
        let mut newest: Option<(Generation, SavedAccess)> = None;
        for number in self.generations().await?.into_iter().rev() {
            let generation = self.generation(number).await?;
            let Some(last) = self.last_readable(&generation, &mut on_damage).await? else { continue };
            if let Some(access) = last.progress.access
                && newest.as_ref().is_none_or(|(_, newest)| newest.time_ms < access.time_ms)
            {
                newest = Some((generation, access));
            }
            // The predecessor of an incomplete generation is still being written.
            if newest.is_some() && last.progress.complete_ms.is_some() {
                break;
            }
        }
        Ok(newest)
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
