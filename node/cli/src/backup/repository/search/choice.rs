//! Chooses each keyspace's point for a requested time. [`choose`] is a pure function of the generations.
//!
//! Invariant (I-390): no chosen point ended after the requested time, and a time that two generations claim
//! is refused. Invariant (I-391): a choice says so if damage withholds a later point.
//! Invariant (I-480): a point is refused if a clock that may have been behind could put it after that time.

use crate::backup::repository::{Lineage, Point, Progress, SegmentKind};
use anser_model::KeyspaceId;
use std::fmt;

/// Times that go back by more than this come from a wrong clock.
pub const CLOCK_STEP_MS_MAX: u64 = 1000;

/// The state that a restore asks for.
#[derive(Clone, Copy, Debug, Default)]
pub struct PointQuery {
    /// `None` for the newest state.
    pub before_ms: Option<u64>,
    /// The generation whose clock the user trusts. Later generations are ignored.
    pub generation: Option<u64>,
}

/// What one generation offers for the requested time.
#[derive(Clone, Debug, Default)]
pub struct GenerationView {
    pub number: u64,
    /// `None` if none of its preambles can be read.
    pub period: Option<WritingPeriod>,
    /// Its progress at the last point that ended by that time, whether or not that is intact.
    pub saved: Option<Progress>,
    /// The same, before the first damage that each kind of point would have to read.
    pub intact_rounds: Option<Progress>,
    pub intact_exacts: Option<Progress>,
    /// Whether segments without a readable preamble may hold a later point than `saved`.
    pub hides_points: bool,
    /// The same, for segments that `--keep-for` may have deleted.
    pub has_expired_points: bool,
    /// `None` if a request for it has failed.
    pub extent: Option<GenerationExtent>,
    /// Its absent segments, if they may precede the requested time.
    pub absence: Option<Absence>,
    /// Whether a later point was passed over, since its writer's clock was behind.
    pub has_misdated_point: bool,
}

/// The times of a generation's first and last segment, and of its completion.
#[derive(Clone, Copy, Debug)]
pub struct WritingPeriod {
    pub first_ms: u64,
    pub last_ms: u64,
    pub complete_ms: Option<u64>,
    /// How often the repository's dates had been set back.
    pub epoch: u32,
}

/// How a generation ends.
#[derive(Clone, Copy, Debug, Default)]
pub struct GenerationExtent {
    /// 0 if it has no segment.
    pub last_segment: u64,
    /// The end of its last readable point; 0 if it has none.
    pub ended_ms: u64,
    pub lineage: Option<Lineage>,
}

/// The segments that a generation has had after its last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    pub generation: u64,
    /// The last segment that is left; 0 if there is none.
    pub last_segment: u64,
    /// Whether `--keep-for` cannot have deleted them.
    pub is_loss: bool,
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last_segment {
            0 => write!(f, "generation {} is missing", self.generation),
            last => write!(f, "generation {} lacks its segments after number {last}", self.generation),
        }
    }
}

/// The points for a requested time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The generation with the last point. It lists the keyspaces of that time.
    pub leading: u64,
    pub keyspaces: Vec<KeyspaceChoice>,
}

/// A keyspace's best point of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyspaceChoice {
    pub id: KeyspaceId,
    pub round: PointChoice,
    pub exact: PointChoice,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PointChoice {
    /// The intact point that started last.
    pub intact: Option<StoredPoint>,
    pub loss: Loss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredPoint {
    pub generation: u64,
    pub point: Point,
}

/// What damage costs a keyspace. The number is that of the damaged generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Nothing,
    /// The last point is intact, but it is a full copy during which the damaged generation got newer rounds.
    OverlappingPoints(u64),
    /// A later point may have been in segments that `--keep-for` may have deleted.
    ExpiredPoints(u64),
    /// The last point is damaged, or may be.
    LastPoint(u64),
}

/// Why no point is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoChoice {
    NoPoint,
    /// Only this damaged generation may have a point.
    Damaged(u64),
    /// One of the two was written with a wrong clock.
    Ambiguous {
        older: u64,
        newer: u64,
    },
    /// The point is later than the requested time if its writer's clock was this far behind.
    Doubtful {
        generation: u64,
        behind_ms: u64,
    },
}

impl NoChoice {
    /// If the user must choose a clock, the generation that trusts the later one.
    pub fn newer_claimant(self) -> Option<u64> {
        match self {
            NoChoice::Ambiguous { newer, .. } => Some(newer),
            NoChoice::Doubtful { generation, .. } => Some(generation),
            NoChoice::NoPoint | NoChoice::Damaged(_) => None,
        }
    }
}

type Candidate<'a> = (&'a GenerationView, Point);

/// Chooses among generations, which are in ascending order.
pub fn choose(views: &[GenerationView], query: PointQuery) -> Result<Choice, NoChoice> {
    let count = views.partition_point(|view| query.generation.is_none_or(|number| view.number <= number));
    let views = views.get(..count).unwrap_or_default();
    let before_ms = query.before_ms.unwrap_or(u64::MAX);
    let may_lead = |view: &GenerationView| query.generation.is_none_or(|number| view.number == number);
    let last_of = |view: &GenerationView| last_point(view.saved.as_ref().filter(|_| may_lead(view))?);
    let Some((leading, last)) = latest(views, last_of, |point| point.ended_ms) else {
        return Err(hiding(views, 0, before_ms, |view| view.hides_points)
            .map_or(NoChoice::NoPoint, NoChoice::Damaged));
    };
    if query.before_ms.is_some() && query.generation.is_none() {
        // Earlier generations supply only points that were written before the leading one's.
        let mut later = views.iter().filter(|view| view.number >= leading.number);
        later.try_for_each(|view| check_dates(views, view))?;
        let behind_ms = leading.saved.as_ref().and_then(|it| it.timeline).map_or(0, |it| it.behind_ms);
        if last.ended_ms.saturating_add(behind_ms) > before_ms {
            return Err(NoChoice::Doubtful { generation: leading.number, behind_ms });
        }
    }
    // Before a rollback, an ID may have been another keyspace's.
    let views =
        views.get(views.partition_point(|view| view.number < leading.first_related())..).unwrap_or_default();
    let listed = leading.saved.iter().flat_map(|progress| &progress.keyspaces);
    let keyspaces = listed.map(|known| KeyspaceChoice {
        id: known.id,
        round: choose_point(views, known.id, SegmentKind::Round, before_ms),
        exact: choose_point(views, known.id, SegmentKind::Exact, before_ms),
    });
    Ok(Choice { leading: leading.number, keyspaces: keyspaces.collect() })
}

/// Fails if a generation's point is dated before a segment that was written earlier. Such a point can hold
/// writes from after the requested time.
fn check_dates(views: &[GenerationView], newer: &GenerationView) -> Result<(), NoChoice> {
    let Some(point) = newer.saved.as_ref().and_then(last_point) else { return Ok(()) };
    let contradicts = |older: &&GenerationView| {
        is_misordered(views, older, newer) && older.period.is_some_and(|it| it.last_ms > point.ended_ms)
    };
    match views.iter().rfind(contradicts) {
        Some(older) => Err(NoChoice::Ambiguous { older: older.number, newer: newer.number }),
        None => Ok(()),
    }
}

fn choose_point(views: &[GenerationView], id: KeyspaceId, kind: SegmentKind, before_ms: u64) -> PointChoice {
    let point_in = |progress: Option<&Progress>| {
        let known = progress?.keyspaces.iter().find(|known| known.id == id)?;
        if kind == SegmentKind::Round { known.round } else { known.exact }
    };
    // A point has the writes up to its start, so a long full copy can be older than a round that ended first.
    let saved = latest(views, |view| point_in(view.saved.as_ref()), |point| point.started_ms);
    let intact = latest(views, |view| point_in(view.intact(kind)), |point| point.started_ms);
    let stored = |(view, point): Candidate<'_>| StoredPoint { generation: view.number, point };
    let saved = saved.map(stored);
    let intact = intact.map(stored);
    let first = intact.map_or(0, |intact| intact.generation);
    let hidden = hiding(views, first, before_ms, |view| view.hides_points);
    let expired = hiding(views, first, before_ms, |view| view.has_expired_points);
    let loss = match (hidden, saved) {
        (Some(number), _) => Loss::LastPoint(number),
        (None, Some(saved)) if intact != Some(saved) => {
            let follows = |copy: StoredPoint| {
                copy.generation > saved.generation && copy.point.ended_ms >= saved.point.ended_ms
            };
            if intact.is_some_and(follows) {
                Loss::OverlappingPoints(saved.generation)
            } else {
                Loss::LastPoint(saved.generation)
            }
        }
        (None, _) => expired.map_or(Loss::Nothing, Loss::ExpiredPoints),
    };
    PointChoice { intact, loss }
}

/// The point with the latest time. Where times contradict the order of the generations, that order decides.
fn latest(
    views: &[GenerationView],
    point_of: impl Fn(&GenerationView) -> Option<Point>,
    time_of: fn(Point) -> u64,
) -> Option<Candidate<'_>> {
    let mut best: Option<Candidate<'_>> = None;
    for view in views.iter().rev() {
        let Some(point) = point_of(view) else { continue };
        let is_later = |(newer, other): Candidate<'_>| {
            time_of(point) > time_of(other) && !is_misordered(views, view, newer)
        };
        if best.is_none_or(is_later) {
            best = Some((view, point));
        }
    }
    best
}

/// The newest generation, from `first` on, that `hides` points of which one may be the last.
fn hiding(
    views: &[GenerationView],
    first: u64,
    before_ms: u64,
    hides: fn(&GenerationView) -> bool,
) -> Option<u64> {
    let from_first = || views.iter().filter(move |view| view.number >= first);
    // A predecessor that was still being written has its own points of that time.
    let is_covered = |damaged: &GenerationView| {
        from_first().any(|older| {
            older.number < damaged.number
                && older.period.is_some_and(|period| period.last_ms >= before_ms)
                && !is_misordered(views, older, damaged)
        })
    };
    from_first().rfind(|view| hides(view) && !is_covered(view)).map(|view| view.number)
}

/// Whether a clock went back between two generations.
///
/// A generation starts once its predecessor is complete or given up, and the predecessor gets segments only
/// until that generation is complete.
fn is_misordered(views: &[GenerationView], older: &GenerationView, newer: &GenerationView) -> bool {
    let Some(old) = older.period else { return false };
    let precedes = |time_ms: u64, other_ms: u64| time_ms.saturating_add(CLOCK_STEP_MS_MAX) < other_ms;
    let successors = views.iter().filter(|view| older.number < view.number && view.number <= newer.number);
    successors.filter_map(|view| view.period).any(|new| {
        new.epoch > old.epoch
            || precedes(new.first_ms, old.complete_ms.unwrap_or(old.last_ms))
            || new.complete_ms.is_some_and(|complete_ms| precedes(complete_ms, old.last_ms))
    })
}

/// The point that was stored last, of either kind.
pub fn last_point(progress: &Progress) -> Option<Point> {
    progress.newest_round.into_iter().chain(progress.newest_exact).max_by_key(|point| point.last_segment)
}

/// The latest end of a point, of either kind.
pub fn end_ms(progress: &Progress) -> Option<u64> {
    progress.newest_round.into_iter().chain(progress.newest_exact).map(|point| point.ended_ms).max()
}

impl GenerationView {
    /// The oldest generation that no rollback of the cluster separates from this one.
    pub fn first_related(&self) -> u64 {
        self.saved.as_ref().map_or(0, |progress| progress.ancestry.first_generation)
    }

    /// Whether it had replaced the older generations by the requested time.
    pub fn is_complete_by(&self, before_ms: u64) -> bool {
        let complete_ms = self.saved.as_ref().and_then(|progress| progress.complete_ms);
        complete_ms.is_some_and(|time_ms| time_ms <= before_ms)
    }

    pub fn intact(&self, kind: SegmentKind) -> Option<&Progress> {
        match kind {
            SegmentKind::Round => self.intact_rounds.as_ref(),
            SegmentKind::Exact => self.intact_exacts.as_ref(),
        }
    }
}

impl KeyspaceChoice {
    pub fn of_kind(&self, kind: SegmentKind) -> PointChoice {
        match kind {
            SegmentKind::Round => self.round,
            SegmentKind::Exact => self.exact,
        }
    }
}

#[cfg(test)]
mod tests;
