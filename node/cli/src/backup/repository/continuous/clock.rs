//! The time by which a writer dates segments and deletes generations.
//!
//! Invariant (I-385): it yields a time only while this machine's clock and the nodes' agree, and while the
//! repository is not dated ahead of both. Its times never go back, across all generations.
//!
//! Invariant (I-451): only `--misdated` with the newest generation sets them back, or clears the doubt about
//! a clock that has jumped back. It starts a generation and an epoch. Also checked by
//! `repository/continuous/tests/wrong_clocks.rs`.

use crate::backup::repository::{MachineTime, Preamble, Timeline};
use crate::clock::{CLOCK_ERROR_MS_MAX, disagreement, now_ms};
use crate::failure::{Failure, FailureKind};
use crate::{output, platform};
use anser_client::Client;
use indicatif::HumanDuration;
use rustix::time::clock_gettime;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Reads the clocks of the writer's machine.
pub(super) type Machine = Rc<dyn Fn() -> MachineTime>;

/// The clock of one writer, which its generations share.
pub(super) struct WriterClock {
    machine: Machine,
    keep_for_ms: u64,
    /// The nodes' time, and the uptime at which it was sampled.
    nodes_ms: Cell<u64>,
    sampled_at_ms: Cell<u64>,
    /// The newest time in the repository, or that was given out for it.
    newest_ms: Cell<u64>,
    /// The newest generation that has a segment.
    generation: Cell<u64>,
    /// As of the last time that was given out.
    timeline: Cell<Timeline>,
    /// The generation that the last warning of a clock that may be behind has named.
    warned_generation: Cell<Option<u64>>,
}

/// The time at which a repository ends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RepositoryTime {
    newest_ms: u64,
    generation: u64,
    timeline: Option<Timeline>,
}

/// The time by which generations expire.
#[derive(Clone, Copy, Debug)]
pub(super) struct PresentTime {
    /// By the slower clock, so that the faster one expires nothing.
    pub wall_ms: u64,
    pub timeline: Timeline,
}

/// The times that a writer compares.
#[derive(Clone, Copy, Debug)]
struct ClockReadings {
    local_ms: u64,
    nodes_ms: u64,
    newest_ms: u64,
    generation: u64,
}

/// The machine of this process. If its boot is unknown, each process counts as another boot.
pub(super) fn this_machine() -> Machine {
    let boot = platform::boot_id().map_or_else(|| fastrand::u64(..), |id| xxhash_rust::xxh3::xxh3_64(&id));
    Rc::new(move || {
        let uptime = Duration::try_from(clock_gettime(platform::UPTIME)).unwrap_or_default();
        MachineTime { boot, uptime_ms: millis(uptime), wall_ms: now_ms() }
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl RepositoryTime {
    /// Takes the last segment of a generation into account.
    pub fn include(&mut self, last: &Preamble) {
        self.generation = self.generation.max(last.generation);
        if last.time_ms >= self.newest_ms {
            self.newest_ms = last.time_ms;
            self.timeline = last.progress.timeline;
        }
    }

    pub fn epoch(&self) -> u32 {
        self.timeline.map_or(0, |timeline| timeline.epoch)
    }
}

impl WriterClock {
    pub fn new(
        machine: Machine,
        nodes_ms: u64,
        end: RepositoryTime,
        keep_for: Option<Duration>,
    ) -> WriterClock {
        let now = machine();
        WriterClock {
            machine,
            keep_for_ms: keep_for.map_or(0, millis),
            nodes_ms: Cell::new(nodes_ms),
            sampled_at_ms: Cell::new(now.uptime_ms),
            newest_ms: Cell::new(end.newest_ms),
            generation: Cell::new(end.generation),
            timeline: Cell::new(end.timeline.unwrap_or(Timeline::start(now))),
            warned_generation: Cell::new(None),
        }
    }

    /// Applies `--misdated`, and returns whether a new generation must start. It has no effect unless the
    /// repository ends with that generation, so a forgotten option cannot accept a later fault.
    pub fn accept_present(&self, misdated: Option<u64>) -> bool {
        let now = (self.machine)();
        let readings = self.read(now);
        let generation = readings.generation;
        if misdated != Some(generation) || disagreement(readings.local_ms, readings.nodes_ms).is_some() {
            return false;
        }
        let mut timeline = self.timeline.get();
        timeline.advance(now, self.keep_for_ms);
        if readings.is_repository_ahead() {
            output::note(&format!(
                "generation {generation} is dated ahead, until {}, so a new one starts at the present time; a \
                 restore of a time that both claim needs --generation",
                output::utc_ms(self.newest_ms.replace(0))
            ));
        } else if timeline.behind_ms > 0 {
            output::note(&format!("the clocks count as right again after generation {generation}"));
        } else {
            return false;
        }
        self.timeline.set(Timeline { epoch: timeline.epoch.saturating_add(1), behind_ms: 0, ..timeline });
        true
    }

    /// Asks the nodes for their time. If none answers, the last sample stays.
    pub async fn sample(&self, client: &Client) {
        if let Some(nodes_ms) = client.sample_cluster_time_ms().await {
            self.set_nodes_ms(nodes_ms);
        }
    }

    pub fn set_nodes_ms(&self, nodes_ms: u64) {
        self.nodes_ms.set(nodes_ms);
        self.sampled_at_ms.set((self.machine)().uptime_ms);
    }

    pub fn note_stored(&self, generation: u64) {
        self.generation.set(self.generation.get().max(generation));
    }

    /// The time for a segment or a point. It is later than all earlier ones.
    pub fn next_ms(&self) -> Result<u64, Failure> {
        let now = (self.machine)();
        let time_ms = self.read(now).agreed_ms()?;
        self.newest_ms.set(time_ms);
        self.advance(now);
        Ok(time_ms)
    }

    pub fn present(&self) -> Result<PresentTime, Failure> {
        let now = (self.machine)();
        let readings = self.read(now);
        readings.agreed_ms()?;
        self.advance(now);
        Ok(PresentTime { wall_ms: readings.local_ms.min(readings.nodes_ms), timeline: self.timeline() })
    }

    pub fn timeline(&self) -> Timeline {
        self.timeline.get()
    }

    fn advance(&self, now: MachineTime) {
        let mut timeline = self.timeline.get();
        if let Some(warning) = describe_jump(&timeline, now) {
            output::note(&warning);
        }
        timeline.advance(now, self.keep_for_ms);
        self.timeline.set(timeline);
        let generation = self.generation.get();
        if timeline.behind_ms > 0 && self.warned_generation.replace(Some(generation)) != Some(generation) {
            output::note(&format!(
                "warning: the clocks have jumped back, and may be {} behind, so --before can need --generation; \
                 correct them or, if they are right, start the writer with --misdated {generation}",
                HumanDuration(Duration::from_millis(timeline.behind_ms))
            ));
        }
    }

    fn read(&self, now: MachineTime) -> ClockReadings {
        let elapsed_ms = now.uptime_ms.saturating_sub(self.sampled_at_ms.get());
        ClockReadings {
            local_ms: now.wall_ms,
            nodes_ms: self.nodes_ms.get().saturating_add(elapsed_ms),
            newest_ms: self.newest_ms.get(),
            generation: self.generation.get(),
        }
    }
}

/// The warning of a jump of the wall clock. Nothing shows whether it was a fault or a correction.
fn describe_jump(timeline: &Timeline, now: MachineTime) -> Option<String> {
    let expected_ms = timeline.reading.wall_ms.saturating_add(timeline.uptime_until(now)?);
    let jump_ms = Some(now.wall_ms.abs_diff(expected_ms)).filter(|jump_ms| *jump_ms > CLOCK_ERROR_MS_MAX)?;
    let direction = if now.wall_ms < expected_ms { "back" } else { "ahead" };
    Some(format!(
        "warning: the clocks of this machine and the nodes have jumped {direction} by {}; if they are wrong \
         now, so are the times of the new points",
        HumanDuration(Duration::from_millis(jump_ms))
    ))
}

impl ClockReadings {
    fn is_repository_ahead(self) -> bool {
        self.newest_ms > self.local_ms.max(self.nodes_ms).saturating_add(CLOCK_ERROR_MS_MAX)
    }

    /// The latest of the times, so that a point has no write from after its time by either clock.
    fn agreed_ms(self) -> Result<u64, Failure> {
        let ClockReadings { local_ms, nodes_ms, newest_ms, generation } = self;
        let latest_ms = local_ms.max(nodes_ms);
        let line = if let Some(difference) = disagreement(local_ms, nodes_ms) {
            format!("{difference}; correct the wrong clock")
        } else if self.is_repository_ahead() {
            format!(
                "the newest segment is dated {}, but the clocks of this machine and the nodes show {}; correct \
                 the clocks or, if they are right, start the writer with --misdated {generation}",
                output::utc_ms(newest_ms),
                output::utc_ms(latest_ms)
            )
        } else {
            return Ok(latest_ms.max(newest_ms.saturating_add(1)));
        };
        Err(Failure::new(FailureKind::Unavailable, line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_needs_two_clocks_and_never_goes_back() {
        for (local_s, nodes_s, newest_s, expected) in [
            (1000, 1000, 0, Ok(1_000_000)),
            (950, 1000, 0, Ok(1_000_000)),
            (1050, 1000, 0, Ok(1_050_000)),
            (1000, 1000, 1050, Ok(1_050_001)),
            (900, 1000, 0, Err("behind the nodes")),
            (1100, 1000, 0, Err("ahead of the nodes")),
            (1000, 1000, 1100, Err("--misdated 1")),
        ] {
            let readings = ClockReadings {
                local_ms: local_s * 1000,
                nodes_ms: nodes_s * 1000,
                newest_ms: newest_s * 1000,
                generation: 1,
            };
            match expected {
                Ok(time_ms) => assert_eq!(readings.agreed_ms(), Ok(time_ms), "{readings:?}"),
                Err(words) => assert!(readings.agreed_ms().unwrap_err().line.contains(words), "{readings:?}"),
            }
        }
    }
}
