//! Runs the writer's own clock, resumption, appender and retention through seeded histories, in which a clock
//! that the writer and the nodes share jumps, the machine reboots, and the writer is killed. A ledger has the
//! true times of the points.
//!
//! I-451: only `--misdated` with the newest generation sets a repository's times back, or clears the doubt
//! about a clock that has jumped back. It starts a generation and an epoch.

use super::{BANK, CLUSTER, add_batch, scope};
use crate::backup::repository::continuous::appender::Appender;
use crate::backup::repository::continuous::clock::WriterClock;
use crate::backup::repository::continuous::expiry::Expiry;
use crate::backup::repository::continuous::generations::{needs_successor, resume};
use crate::backup::repository::search::{Loss, NoChoice, PointQuery, Survey, choose};
use crate::backup::repository::timeline::STEPS_IGNORED;
use crate::backup::repository::{MachineTime, Repository, SegmentKind};
use fastrand::Rng;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SEEDS: u64 = 12;
const RUNS: usize = 24;
const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 8760 * HOUR_MS;
const KEEP_FOR_MS: u64 = 12 * HOUR_MS;
const START_MS: u64 = 50 * YEAR_MS;

/// The true time, and what the machine shows.
#[derive(Clone, Copy)]
struct World {
    true_ms: u64,
    booted_ms: u64,
    /// The error of the shared clock.
    ahead_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct TruePoint {
    generation: u64,
    segment: u64,
    kind: SegmentKind,
    ended_ms: u64,
}

struct History {
    _directory: tempfile::TempDir,
    repository: Repository,
    world: Rc<Cell<World>>,
    rng: Rng,
    ledger: Vec<TruePoint>,
    segments_until_kill: usize,
    /// The last value of `--misdated`, which the operator forgets to remove.
    misdated: Option<u64>,
    postponements: usize,
    /// The generation of the last segment.
    last_written: u64,
    /// The boot of the last point.
    last_boot: u64,
}

/// The run was refused or killed.
struct Ended;

impl World {
    fn machine(self) -> MachineTime {
        let wall_ms = self.true_ms.saturating_add_signed(self.ahead_ms);
        MachineTime { boot: self.booted_ms, uptime_ms: self.true_ms - self.booted_ms, wall_ms }
    }
}

impl History {
    fn new(seed: u64) -> History {
        // Each segment is synced, which is slow on a disk.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        History {
            repository: Repository::open(directory.path().to_str().unwrap()).unwrap(),
            _directory: directory,
            world: Rc::new(Cell::new(World { true_ms: START_MS, booted_ms: 0, ahead_ms: 0 })),
            rng: Rng::with_seed(seed),
            ledger: Vec::new(),
            segments_until_kill: usize::MAX,
            misdated: None,
            postponements: 0,
            last_written: 0,
            last_boot: 0,
        }
    }

    fn change(&self, change: impl FnOnce(&mut World)) {
        let mut world = self.world.get();
        change(&mut world);
        self.world.set(world);
    }

    fn true_ms(&self) -> u64 {
        self.world.get().true_ms
    }

    /// A single run. The operator passes `--misdated` whenever the clock is right and the writer asks for it.
    async fn run(&mut self) -> Result<(), Ended> {
        let keep_for = Duration::from_millis(KEEP_FOR_MS);
        let mut resumption = resume(&self.repository, CLUSTER, false).await.unwrap();
        let world = Rc::clone(&self.world);
        let machine = Rc::new(move || world.get().machine());
        let nodes_ms = machine().wall_ms;
        let clock = Rc::new(WriterClock::new(machine, nodes_ms, resumption.time, Some(keep_for)));
        if let Err(refusal) = clock.present()
            && self.world.get().ahead_ms == 0
        {
            self.misdated = refusal.line.rsplit(' ').next().unwrap().parse().ok();
        }
        if self.world.get().ahead_ms == 0 && clock.timeline().behind_ms > 0 && self.rng.bool() {
            self.misdated = self.repository.generations().await.unwrap().last().copied();
        }
        if clock.accept_present(self.misdated) {
            resumption.leave_generations();
        }
        let now = clock.present().map_err(|_| Ended)?;
        let open = |stored| Appender::new(&self.repository, &[], &clock, stored, &scope());
        let mut current = open(resumption.current);
        let mut next = resumption.next.map(open);
        current.note_retention(keep_for);
        self.take_turn(&mut current).await?;
        if next.is_none() && needs_successor(&current.stored, Some(keep_for / 3), now.wall_ms) {
            next = Some(current.successor(&scope()));
        }
        if let Some(next) = &mut next {
            next.note_predecessor(&current.stored);
            next.note_retention(keep_for);
            self.take_turn(next).await?;
        }
        let mut expiry = Expiry::new(self.repository.clone(), keep_for);
        expiry.existing = scope().existing;
        expiry.run(clock.present().unwrap(), Duration::MAX).await.unwrap();
        self.postponements += usize::from(expiry.postponed.is_some());
        Ok(())
    }

    async fn take_turn(&mut self, appender: &mut Appender) -> Result<(), Ended> {
        // A resumed round is followed by another.
        for _ in 0..=usize::from(appender.progress.open_round.is_some()) {
            appender.begin_round(&scope()).await.unwrap();
            if self.rng.u8(..4) == 0 {
                self.work()?;
                add_batch(appender, "middle").await;
                appender.store().await.unwrap();
                self.last_written = appender.stored.generation;
            }
            self.work()?;
            for keyspace in [0, BANK] {
                appender.end_batch(keyspace, "end".to_owned(), true);
            }
            appender.end_round(true).await.unwrap();
            self.record(appender);
        }
        let start = appender.begin_exact().unwrap();
        self.work()?;
        appender.end_exact(&[BANK], start, appender.clock.next_ms().unwrap()).await.unwrap();
        self.record(appender);
        Ok(())
    }

    /// Spends the time for a segment.
    fn work(&mut self) -> Result<(), Ended> {
        self.segments_until_kill = self.segments_until_kill.checked_sub(1).ok_or(Ended)?;
        self.change(|world| world.true_ms += 2000);
        Ok(())
    }

    fn record(&mut self, appender: &Appender) {
        let stored = &appender.stored;
        self.last_written = stored.generation;
        self.last_boot = self.world.get().booted_ms;
        let ended_ms = self.true_ms();
        self.ledger.push(TruePoint {
            generation: stored.generation,
            segment: stored.number,
            kind: stored.kind,
            ended_ms,
        });
    }

    /// The last point of a kind that truly ended by a time.
    fn last_by(&self, kind: SegmentKind, before_ms: u64) -> Option<TruePoint> {
        self.ledger.iter().rfind(|point| point.kind == kind && point.ended_ms <= before_ms).copied()
    }

    /// The round and the exact point that a restore gives the linearizable keyspace.
    async fn restore(&self, before_ms: Option<u64>) -> Result<Vec<TruePoint>, NoChoice> {
        let query = PointQuery { before_ms, generation: None };
        let mut survey = Survey::open(self.repository.clone()).await.unwrap();
        let choice = choose(&survey.views(query).await.unwrap(), query)?;
        let bank = choice.keyspaces[BANK];
        assert!(
            !matches!(bank.round.loss, Loss::LastPoint(_)),
            "an expired generation is taken for a lost one"
        );
        let points = [bank.round, bank.exact].into_iter().filter_map(|point| point.intact).map(|stored| {
            let place = (stored.generation, stored.point.last_segment);
            *self.ledger.iter().find(|point| (point.generation, point.segment) == place).unwrap()
        });
        Ok(points.collect())
    }

    /// Checks that the period has all its points, and the last ones before it.
    async fn check_retention(&self, case: &str) {
        let generations = self.repository.generations().await.unwrap();
        let start_ms = self.true_ms() - KEEP_FOR_MS;
        let last = [SegmentKind::Round, SegmentKind::Exact].map(|kind| self.last_by(kind, start_ms));
        let within = self.ledger.iter().filter(|point| point.ended_ms > start_ms);
        for point in within.chain(last.iter().flatten()) {
            assert!(generations.contains(&point.generation), "{case}: {point:?} is deleted");
        }
    }

    /// Returns whether the time was ambiguous.
    async fn check_restore(&mut self, case: &str) -> bool {
        let earliest_ms = if self.rng.bool() { START_MS } else { self.true_ms() - 60_000 };
        let before_ms = self.rng.u64(earliest_ms..=self.true_ms());
        let restored = self.restore(Some(before_ms)).await;
        for point in restored.iter().flatten() {
            assert!(point.ended_ms <= before_ms, "{case}: {point:?} for {before_ms}");
        }
        restored.err().and_then(NoChoice::newer_claimant).is_some()
    }
}

#[tokio::test]
async fn shared_clock_neither_deletes_nor_misdates_history() {
    let mut ambiguities = 0;
    let mut postponements = 0;
    for seed in 0..SEEDS {
        let mut history = History::new(seed);
        let mut boots = 0;
        history.run().await.ok().unwrap();
        for run in 0..RUNS {
            let case = format!("seed {seed}, run {run}");
            let rng = &mut history.rng;
            let pause_ms = rng.u64(1..4 * HOUR_MS);
            let reboots = boots < STEPS_IGNORED && rng.u8(..5) == 0;
            let error_ms = history.world.get().ahead_ms;
            let ahead_ms = match rng.u8(..8) {
                0 => error_ms.max(0) + rng.i64(1..20) * HOUR_MS.cast_signed(),
                1 => error_ms.max(0) + YEAR_MS.cast_signed(),
                2 => -YEAR_MS.cast_signed(),
                3 | 4 => error_ms,
                5 => -rng.i64(2..60) * 60_000,
                _ => 0,
            };
            // After a reboot, only a clock that is behind the newest segment shows.
            let is_hidden = reboots || history.last_boot != history.world.get().booted_ms;
            let is_accepted = history.misdated >= Some(history.last_written);
            let is_slow = (-HOUR_MS.cast_signed()..0).contains(&ahead_ms);
            let ahead_ms = if is_slow && (is_hidden || is_accepted) { 0 } else { ahead_ms };
            history.segments_until_kill = if rng.u8(..3) == 0 { rng.usize(..6) } else { usize::MAX };
            boots += u64::from(reboots);
            history.change(|world| {
                world.booted_ms = if reboots { world.true_ms } else { world.booted_ms };
                world.true_ms += pause_ms;
                world.ahead_ms = ahead_ms;
            });
            let is_finished = history.run().await.is_ok();
            assert!(is_finished || ahead_ms != 0 || history.segments_until_kill == 0, "{case}: backups stop");
            history.check_retention(&case).await;
            ambiguities += usize::from(history.check_restore(&case).await);
            let access = history.repository.find_access(|loss| panic!("{case}: {loss:?}")).await.unwrap();
            assert_eq!(access.unwrap().0.number, history.last_written, "{case}: the access rules are old");
            let newest = history.restore(None).await.unwrap();
            let last = history.last_by(SegmentKind::Round, u64::MAX).unwrap();
            assert!(!is_finished || newest[0].ended_ms == last.ended_ms, "{case}: {newest:?} for {last:?}");
        }
        postponements += history.postponements;
        // Two periods with a right clock remove every trace of the faults.
        history.segments_until_kill = usize::MAX;
        let faults_end_ms = history.true_ms();
        for _ in 0..5 {
            history.change(|world| {
                *world = World { true_ms: world.true_ms + 6 * HOUR_MS, ahead_ms: 0, ..*world }
            });
            history.run().await.ok().unwrap();
        }
        let oldest = history.repository.generations().await.unwrap()[0];
        let last = history.last_by(SegmentKind::Round, faults_end_ms).unwrap();
        assert!(oldest > last.generation, "seed {seed}: generation {oldest} stays");
        let restored = history.restore(Some(history.true_ms() - KEEP_FOR_MS)).await;
        assert!(matches!(restored, Ok(_) | Err(NoChoice::Doubtful { .. })), "seed {seed}: {restored:?}");
    }
    assert!(ambiguities > 0 && postponements > 0);
}

#[tokio::test]
async fn job_that_boots_for_each_run_expires_history_later() {
    let mut history = History::new(0);
    for _ in 0..12 {
        history.run().await.ok().unwrap();
        history.check_retention("nightly").await;
        history.change(|world| {
            world.true_ms += 24 * HOUR_MS;
            world.booted_ms = world.true_ms;
        });
    }
    assert_eq!(history.repository.generations().await.unwrap()[0], 4);
}

#[tokio::test]
async fn misdated_accepts_one_jump_back() {
    let mut history = History::new(0);
    history.run().await.ok().unwrap();
    // The option, the hours by which the clock is behind, and whether the new point is doubted.
    for (misdated, hours, is_doubted) in [(None, 1, true), (Some(1), 1, false), (Some(1), 2, true)] {
        history.misdated = misdated;
        history.change(|world| {
            world.true_ms += 2 * HOUR_MS;
            world.ahead_ms = -hours * HOUR_MS.cast_signed();
        });
        history.run().await.ok().unwrap();
        let restored = history.restore(Some(history.world.get().machine().wall_ms + 1000)).await;
        assert_eq!(matches!(restored, Err(NoChoice::Doubtful { .. })), is_doubted, "{restored:?}");
    }
}
