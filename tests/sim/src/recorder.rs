//! The record of a run: its event log, the results of its checks, and its coverage.

mod checks;
mod coverage;
mod event_log;
mod trace;

pub(crate) use checks::Invariant;
pub use checks::Violation;
pub(crate) use coverage::{Injected, Situation};
use event_log::EventLog;
pub(crate) use trace::TraceEvent;

/// Collects everything that a run reports.
pub(crate) struct Recorder {
    /// A copy of the kernel's clock, so that checks need no access to the event queue.
    now: u64,
    pub event_log: EventLog,
    violation: Option<Violation>,
    checks: [u64; Invariant::ALL.len()],
    faults: [u64; Injected::ALL.len()],
    situations: [u64; Situation::ALL.len()],
    /// Events for a scenario's trace; `None` outside scenarios.
    pub traced: Option<Vec<TraceEvent>>,
}

impl Recorder {
    pub fn new(now: u64, keeps_lines: bool) -> Recorder {
        Recorder {
            now,
            event_log: EventLog::new(keeps_lines),
            violation: None,
            checks: [0; Invariant::ALL.len()],
            faults: [0; Injected::ALL.len()],
            situations: [0; Situation::ALL.len()],
            traced: None,
        }
    }

    /// The virtual time, in microseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Follows the kernel's clock.
    pub fn advance_to(&mut self, now: u64) {
        self.now = now;
    }

    /// Appends a line to the event log, if its text is kept.
    pub fn log(&mut self, line: impl FnOnce() -> String) {
        self.event_log.line(self.now, line);
    }

    /// Records an event if a scenario is tracing.
    pub fn trace(&mut self, event: impl FnOnce() -> TraceEvent) {
        if let Some(traced) = &mut self.traced {
            traced.push(event());
        }
    }

    /// Records the result of an invariant check.
    pub fn verify(&mut self, invariant: Invariant, result: Result<(), String>) {
        self.checks[invariant as usize] += 1;
        if let Err(message) = result {
            self.log(|| format!("VIOLATION {}: {message}", invariant.name()));
            self.violation.get_or_insert(Violation { invariant: invariant.name(), at_us: self.now, message });
        }
    }

    /// The first violation, which ends the run.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Counts an injected fault.
    pub fn count_fault(&mut self, fault: Injected) {
        self.faults[fault as usize] += 1;
    }

    /// Counts an occurrence of a situation.
    pub fn sometimes(&mut self, situation: Situation) {
        self.sometimes_if(situation, true);
    }

    /// Counts a situation if it occurs.
    pub fn sometimes_if(&mut self, situation: Situation, occurs: bool) {
        self.situations[situation as usize] += u64::from(occurs);
    }

    /// The number of evaluations of each invariant.
    pub fn checks(&self) -> Vec<(&'static str, u64)> {
        Invariant::names().zip(self.checks).collect()
    }

    /// The number of injections of each fault.
    pub fn faults(&self) -> Vec<(&'static str, u64)> {
        Injected::names().zip(self.faults).collect()
    }

    /// The number of occurrences of each situation.
    pub fn situations(&self) -> Vec<(&'static str, u64)> {
        Situation::names().zip(self.situations).collect()
    }
}
