//! Checks the choice of points, and retention, on seeded [histories](history) with wrong clocks, killed
//! writers, failing keyspaces, damage and missing objects. The survey reads real segments from a directory.
//!
//! I-390: no restored point ended after the requested time. A time that two generations claim is refused,
//! unless the user names one.
//!
//! I-391: a restore fails, after restoring the rest, if a selected keyspace does not get its last point of
//! the requested time, or if the access rules of that time are lost. Segments that retention may have deleted
//! only make the point incomplete. Also checked by `restore/point/tests/shortfalls.rs` and
//! `restore/point/tests/absences.rs`.

mod history;

use super::*;
use crate::backup::repository::Defect;
use crate::backup::repository::SegmentKind::{self, Exact, Round};
use crate::backup::repository::retention::{GenerationState, RetentionRule, choose_expired};
use anser_model::KeyspaceId;
use fastrand::Rng;
use history::{BANK, CARTS, History, LOGS, START_MS, TruePoint};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

const SEEDS: u64 = 200;
const QUERIES: usize = 6;
const SERIES: [(KeyspaceId, SegmentKind); 4] = [(CARTS, Round), (BANK, Round), (BANK, Exact), (LOGS, Round)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Body,
    Preamble,
    Missing,
}

/// A history's repository.
struct Vault {
    history: History,
    directory: tempfile::TempDir,
    repository: Repository,
    faults: BTreeMap<(u64, u64), Fault>,
    rng: Rng,
}

/// The point and the loss of each series that the requested time has.
type Restored = Vec<((KeyspaceId, SegmentKind), Option<TruePoint>, Loss)>;

impl Vault {
    fn new(seed: u64, has_wrong_clocks: bool) -> Vault {
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::open(directory.path().to_str().unwrap()).unwrap();
        let history = History::random(seed, has_wrong_clocks);
        let vault =
            Vault { history, directory, repository, faults: BTreeMap::new(), rng: Rng::with_seed(!seed) };
        for mut segment in vault.history.segments.clone() {
            let path = vault.path(segment.generation, segment.number);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, segment.seal(b"body")).unwrap();
        }
        vault
    }

    fn path(&self, generation: u64, number: u64) -> PathBuf {
        self.directory.path().join(format!("{generation:010}/{number:010}"))
    }

    /// Damages up to three segments.
    fn damage(&mut self, faults: &[Fault]) {
        let segments = &self.history.segments;
        for _ in 0..self.rng.usize(..4) {
            let Some(&Preamble { generation, number, .. }) = self.rng.choice(segments) else { return };
            let fault = *self.rng.choice(faults).unwrap();
            // The loss of a generation's last segment leaves no trace.
            let is_last = !segments.iter().any(|it| it.generation == generation && it.number > number);
            if self.faults.contains_key(&(generation, number)) || (is_last && fault == Fault::Missing) {
                continue;
            }
            let path = self.path(generation, number);
            let mut bytes = fs::read(&path).unwrap();
            let at = if fault == Fault::Body { bytes.len() - 1 } else { 20 };
            bytes[at] ^= 1;
            if fault == Fault::Missing { fs::remove_file(path) } else { fs::write(path, bytes) }.unwrap();
            self.faults.insert((generation, number), fault);
        }
    }

    /// A time from `start_ms` on, between two steps of the history.
    fn time_from(&mut self, start_ms: u64) -> u64 {
        self.rng.u64(start_ms / 1000..=self.history.now_ms / 1000) * 1000 + 500
    }

    /// The first damaged segment that a point needs.
    fn obstacle(&self, point: &TruePoint) -> Option<u64> {
        let segments = self.history.segments.iter().filter(|it| it.generation == point.generation);
        let mut earlier = segments.filter(|segment| segment.number <= point.last_segment);
        let obstacle = earlier.find(|segment| match self.faults.get(&(point.generation, segment.number)) {
            Some(Fault::Body) => segment.kind == Round || segment.number >= point.first_segment,
            fault => fault.is_some(),
        });
        obstacle.map(|segment| segment.number)
    }

    /// The stored points of a series that truly ended by a time.
    fn points(&self, series: (KeyspaceId, SegmentKind), before_ms: u64) -> impl Iterator<Item = TruePoint> {
        let ledger = self.history.ledger.iter().copied();
        ledger.filter(move |point| (point.id, point.kind) == series && point.ended_ms <= before_ms)
    }

    /// Chooses as a restore does, which finds the damage of bodies only when it reads them.
    async fn restore(&self, before_ms: Option<u64>) -> Result<Restored, NoChoice> {
        let query = PointQuery { before_ms, generation: None };
        let mut survey = Survey::open(self.repository.clone()).await.unwrap();
        loop {
            let choice = choose(&survey.views(query).await.unwrap(), query)?;
            let mut restored = Restored::new();
            for series @ (id, kind) in SERIES {
                let Some(keyspace) = choice.keyspaces.iter().find(|it| it.id == id) else { continue };
                let PointChoice { intact, loss } = keyspace.of_kind(kind);
                let point = intact.map(|StoredPoint { generation, point }| {
                    let is_it =
                        |it: &TruePoint| (it.generation, it.last_segment) == (generation, point.last_segment);
                    self.points(series, u64::MAX).find(is_it).unwrap()
                });
                restored.push((series, point, loss));
            }
            let mut points = restored.iter().filter_map(|(_, point, _)| point.as_ref());
            let found = points.find_map(|point| Some((point.generation, self.obstacle(point)?)));
            let Some((generation, segment)) = found else { return Ok(restored) };
            let damage = Damage { generation, segment, defect: Defect::Corrupt, description: String::new() };
            assert!(survey.add_damage(damage).await.unwrap(), "known damage was chosen again");
        }
    }

    /// Deletes what retention lets expire. Returns the numbers of those generations.
    async fn expire(&self, start_ms: u64) -> Vec<u64> {
        let mut states = Vec::new();
        for number in self.repository.generations().await.unwrap() {
            let generation = self.repository.generation(number).await.unwrap();
            let last = self.repository.last_readable(&generation, drop).await.unwrap();
            states.push(GenerationState {
                number,
                last_ms: last.as_ref().map_or(0, |last| last.time_ms),
                aged_ms: u64::MAX,
                last: last.map(|last| last.progress).unwrap_or_default(),
                at_start: self.repository.progress_at(&generation, start_ms).await.unwrap(),
                is_intact: self.faults.keys().all(|(damaged, _)| *damaged != number),
            });
        }
        let rule = RetentionRule { start_ms, existing: &[CARTS, BANK, LOGS], access_generation: None };
        let mut deleted = Vec::new();
        while let Some(expired) = choose_expired(&states, rule) {
            states.retain(|state| state.number != expired.generation);
            fs::remove_dir_all(self.path(expired.generation, 1).parent().unwrap()).unwrap();
            deleted.push(expired.generation);
        }
        deleted
    }
}

#[tokio::test]
async fn restore_never_returns_a_state_from_after_its_time() {
    let mut refusals = 0;
    for seed in 0..SEEDS {
        let mut vault = Vault::new(seed, true);
        // Only the preambles show a wrong clock.
        vault.damage(&[Fault::Body]);
        for _ in 0..QUERIES {
            let before_ms = vault.time_from(START_MS);
            let restored = vault.restore(Some(before_ms)).await;
            refusals += u64::from(matches!(restored, Err(NoChoice::Ambiguous { .. })));
            for point in restored.unwrap_or_default().into_iter().filter_map(|(_, point, _)| point) {
                assert!(point.ended_ms <= before_ms, "seed {seed}: {point:?} for {before_ms}");
            }
        }
        assert!(!matches!(vault.restore(None).await, Err(NoChoice::Ambiguous { .. })), "seed {seed}");
    }
    assert!(refusals > 0);
}

#[tokio::test]
async fn restore_returns_the_newest_intact_point_and_admits_a_loss() {
    let mut losses = 0;
    for seed in 0..SEEDS {
        let mut vault = Vault::new(seed, false);
        vault.damage(&[Fault::Body, Fault::Preamble, Fault::Missing]);
        for _ in 0..QUERIES {
            let before_ms = vault.time_from(START_MS);
            let case = format!("seed {seed}, time {before_ms}, {:?}", vault.faults);
            let restored = vault.restore(Some(before_ms)).await;
            assert!(!matches!(restored, Err(NoChoice::Ambiguous { .. })), "{case}");
            let restored = restored.unwrap_or_default();
            for series in SERIES {
                let found = restored.iter().find(|(it, ..)| *it == series);
                let (point, loss) = found.map_or((None, Loss::Nothing), |(_, point, loss)| (*point, *loss));
                let intact = vault.points(series, before_ms).filter(|point| vault.obstacle(point).is_none());
                assert_eq!(point, intact.max_by_key(|point| point.started_ms), "{case}");
                assert!(loss == Loss::Nothing || !vault.faults.is_empty(), "{case}");
                losses += u64::from(loss != Loss::Nothing);
                let Some(point) = point.filter(|_| loss == Loss::Nothing) else { continue };
                // Only a generation that was written at the same time can lose a newer point unnoticed.
                for newer in vault.points(series, before_ms).filter(|it| it.started_ms > point.started_ms) {
                    assert!(
                        were_concurrent(&vault.history, &point, &newer),
                        "{case}: {point:?} for {newer:?}"
                    );
                }
            }
        }
    }
    assert!(losses > 0);
}

/// Whether the generations of two points were both being written when `newer` ended.
fn were_concurrent(history: &History, point: &TruePoint, newer: &TruePoint) -> bool {
    let times_ms =
        || history.segments.iter().filter(|it| it.generation == point.generation).map(|it| it.time_ms);
    point.generation != newer.generation
        && times_ms().any(|time_ms| time_ms < newer.ended_ms)
        && times_ms().any(|time_ms| time_ms > newer.ended_ms || point.generation > newer.generation)
}

#[tokio::test]
async fn retention_changes_no_restore_within_its_period() {
    let mut deletions = 0;
    for seed in 0..2 * SEEDS {
        let has_wrong_clocks = seed % 2 == 0;
        let mut vault = Vault::new(seed, has_wrong_clocks);
        vault.damage(if has_wrong_clocks { &[Fault::Body] } else { &[Fault::Body, Fault::Missing] });
        let start_ms = vault.time_from(START_MS);
        let mut earlier = Vec::new();
        for before_ms in [start_ms, vault.time_from(start_ms), u64::MAX] {
            earlier.push((before_ms, vault.restore(Some(before_ms)).await.ok()));
        }
        let deleted = vault.expire(start_ms).await;
        deletions += deleted.len();
        for point in vault.history.ledger.iter().filter(|point| deleted.contains(&point.generation)) {
            assert!(has_wrong_clocks || point.ended_ms <= start_ms, "seed {seed}: {point:?} is deleted");
        }
        for (before_ms, earlier) in earlier.into_iter().filter(|_| !deleted.is_empty()) {
            let case = format!("seed {seed}, period from {start_ms}, time {before_ms}, deleted {deleted:?}");
            let later = vault.restore(Some(before_ms)).await.unwrap_or_default();
            let has_expired = |(_, _, loss): &(_, _, Loss)| matches!(loss, Loss::ExpiredPoints(_));
            assert!(has_wrong_clocks || !later.iter().any(has_expired), "{case}: {later:?}");
            let points = |restored: Restored| restored.into_iter().filter_map(|(_, point, _)| point);
            let later: Vec<TruePoint> = points(later).collect();
            assert!(later.iter().all(|point| point.ended_ms <= before_ms), "{case}: {later:?}");
            for point in points(earlier.unwrap_or_default()) {
                assert!(later.contains(&point), "{case}: {point:?} is lost");
            }
        }
    }
    assert!(deletions > 0);
}
