//! A model of a repository's writer, which keeps a ledger of the true times of its points.
//!
//! It acts as release 0.6.0 does, which trusts its own clock.

use crate::backup::repository::{KeyspaceProgress, Point, PointStart, Preamble, SegmentKind};
use crate::bulk::saved::BackupPart;
use anser_model::KeyspaceId;
use fastrand::Rng;

pub(super) const CARTS: KeyspaceId = KeyspaceId(1);
/// The linearizable keyspace.
pub(super) const BANK: KeyspaceId = KeyspaceId(2);
/// The keyspace that is created during the history.
pub(super) const LOGS: KeyspaceId = KeyspaceId(3);
pub(super) const START_MS: u64 = 1_000_000_000;
/// The error of a wrong clock. It exceeds the length of a history, so it leaves a trace.
const CLOCK_ERROR_MS: i64 = 86_400_000;
const RUNS: usize = 10;

/// A keyspace's point, with its true times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TruePoint {
    pub id: KeyspaceId,
    pub kind: SegmentKind,
    pub generation: u64,
    pub first_segment: u64,
    pub last_segment: u64,
    pub started_ms: u64,
    pub ended_ms: u64,
}

pub(super) struct History {
    pub segments: Vec<Preamble>,
    pub ledger: Vec<TruePoint>,
    pub now_ms: u64,
    rng: Rng,
    current: OpenGeneration,
    next: Option<OpenGeneration>,
    keyspaces: Vec<KeyspaceId>,
    /// The faults of the present run.
    clock_error_ms: i64,
    failing: Option<KeyspaceId>,
    segments_until_kill: usize,
}

#[derive(Clone)]
struct OpenGeneration {
    last: Preamble,
    /// The true start of the unfinished round.
    round_started_ms: u64,
}

/// The run was killed.
struct Killed;

/// A failing test prints the stored times, relative to the start.
impl Drop for History {
    fn drop(&mut self) {
        for segment in self.segments.iter().filter(|_| std::thread::panicking()) {
            let Preamble { generation, number, kind, time_ms, progress, .. } = segment;
            let points =
                self.ledger.iter().filter(|it| (it.generation, it.last_segment) == (*generation, *number));
            let points: Vec<_> = points.map(|point| (point.id.0, point.ended_ms - START_MS)).collect();
            let time_ms = i128::from(*time_ms) - i128::from(START_MS);
            let is_complete = progress.complete_ms.is_some();
            println!(
                "{generation}/{number} {kind:?} at {time_ms}, complete: {is_complete}, true ends: {points:?}"
            );
        }
    }
}

impl History {
    pub fn random(seed: u64, has_wrong_clocks: bool) -> History {
        let last = Preamble::origin("01".to_owned(), BackupPart::ALL, 1);
        let mut history = History {
            segments: Vec::new(),
            ledger: Vec::new(),
            now_ms: START_MS,
            rng: Rng::with_seed(seed),
            current: OpenGeneration { last, round_started_ms: 0 },
            next: None,
            keyspaces: vec![CARTS, BANK],
            clock_error_ms: 0,
            failing: None,
            segments_until_kill: 0,
        };
        for _ in 0..RUNS {
            history.draw_faults(has_wrong_clocks);
            _ = history.run();
            history.now_ms += history.rng.u64(1..60) * 1000;
        }
        history
    }

    fn draw_faults(&mut self, has_wrong_clocks: bool) {
        let rng = &mut self.rng;
        // No reader can tell that the very first times of a repository are wrong.
        let may_err = has_wrong_clocks && self.current.last.progress.complete_ms.is_some();
        self.clock_error_ms = match rng.u8(..8) {
            0 if may_err => CLOCK_ERROR_MS,
            1 if may_err => -CLOCK_ERROR_MS,
            2 if may_err => 2 * CLOCK_ERROR_MS,
            _ => 0,
        };
        self.failing = (rng.u8(..5) == 0).then(|| self.keyspaces[rng.usize(..self.keyspaces.len())]);
        let is_killed = rng.u8(..3) == 0;
        self.segments_until_kill = if is_killed { rng.usize(..5) } else { usize::MAX };
        if !self.keyspaces.contains(&LOGS) && rng.u8(..6) == 0 {
            self.keyspaces.push(LOGS);
        }
    }

    fn run(&mut self) -> Result<(), Killed> {
        self.take_turn(false)?;
        let last = &self.current.last;
        let is_dated_ahead = last.time_ms > self.clock_ms() + 60_000;
        if self.next.is_none()
            && last.progress.complete_ms.is_some()
            && (is_dated_ahead || self.rng.u8(..3) == 0)
        {
            let mut last = last.next_origin();
            last.progress.lineage = None;
            self.next = Some(OpenGeneration { last, round_started_ms: 0 });
        }
        if self.next.is_none() {
            return Ok(());
        }
        // A long copy alternates with the rounds of its predecessor.
        if self.rng.bool() {
            self.store(true, SegmentKind::Round, false)?;
            self.take_turn(false)?;
        }
        let turn = self.take_turn(true);
        if let Some(next) = self.next.take_if(|next| next.last.progress.complete_ms.is_some()) {
            self.current = next;
        }
        turn
    }

    fn take_turn(&mut self, is_next: bool) -> Result<(), Killed> {
        for kind in [SegmentKind::Round, SegmentKind::Exact] {
            if kind == SegmentKind::Round && self.rng.u8(..3) == 0 {
                self.store(is_next, kind, false)?;
            }
            if kind == SegmentKind::Round || self.failing != Some(BANK) {
                self.store(is_next, kind, true)?;
            }
        }
        Ok(())
    }

    fn clock_ms(&self) -> u64 {
        self.now_ms.saturating_add_signed(self.clock_error_ms)
    }

    /// Stores a segment, which takes some seconds.
    fn store(&mut self, is_next: bool, kind: SegmentKind, is_point: bool) -> Result<(), Killed> {
        self.segments_until_kill = self.segments_until_kill.checked_sub(1).ok_or(Killed)?;
        let mut open = self.next.clone().filter(|_| is_next).unwrap_or_else(|| self.current.clone());
        let mut segment = Preamble { kind, ..open.last.successor() };
        let known = segment.progress.keyspaces.len();
        segment
            .progress
            .keyspaces
            .extend(self.keyspaces[known..].iter().map(|id| KeyspaceProgress::new(*id)));
        if segment.progress.open_round.is_none() {
            segment.progress.open_round =
                Some(PointStart { segment: segment.number, time_ms: self.clock_ms() });
            open.round_started_ms = self.now_ms;
        }
        self.now_ms += self.rng.u64(1..5) * 1000;
        segment.time_ms = self.clock_ms().max(open.last.time_ms + 1);
        if is_point {
            self.end_point(&mut segment, open.round_started_ms);
        }
        self.segments.push(segment.clone());
        open.last = segment;
        if is_next {
            self.next = Some(open);
        } else {
            self.current = open;
        }
        Ok(())
    }

    fn end_point(&mut self, segment: &mut Preamble, started_ms: u64) {
        let Preamble { kind, generation, number, time_ms, ref mut progress, .. } = *segment;
        let start = progress.open_round.take().unwrap();
        let first_segment = start.segment;
        let point =
            Point { first_segment, last_segment: number, started_ms: start.time_ms, ended_ms: time_ms };
        match kind {
            SegmentKind::Round => progress.add_round(point),
            SegmentKind::Exact => progress.newest_exact = Some(point),
        }
        for known in progress.keyspaces.iter_mut().filter(|known| self.failing != Some(known.id)) {
            match kind {
                SegmentKind::Round => known.round = Some(point),
                SegmentKind::Exact if known.id == BANK => known.exact = Some(point),
                SegmentKind::Exact => continue,
            }
            let ended_ms = self.now_ms;
            let id = known.id;
            self.ledger.push(TruePoint {
                id,
                kind,
                generation,
                first_segment,
                last_segment: number,
                started_ms,
                ended_ms,
            });
        }
        let has_points =
            |known: &KeyspaceProgress| known.round.is_some() && (known.id != BANK || known.exact.is_some());
        if progress.keyspaces.iter().all(has_points) {
            progress.complete_ms.get_or_insert(time_ms);
        }
    }
}
