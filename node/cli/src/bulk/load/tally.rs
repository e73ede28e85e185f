//! Counts the outcomes of rows, and derives the failure report, the resume position and the exit status.

use super::record::InputPosition;
use crate::failure::{Failure, FailureKind};
use std::collections::BTreeSet;

/// Maximum number of failures that are listed.
const LISTED_MAX: usize = 10;
/// The import stops after this many consecutive failures: the cluster is down, or the file is the wrong one.
const CONSECUTIVE_FAILURES_MAX: u64 = 200;

/// The outcomes of the rows processed so far.
#[derive(Debug, Default)]
pub(super) struct ImportTally {
    pub done: u64,
    pub failed: u64,
    /// Rows with a duplicate key.
    pub repeated: u64,
    /// Rows with siblings in a last-write-wins keyspace, which keeps only the newest.
    pub resolved: u64,
    taken: Option<(InputPosition, InputPosition)>,
    /// The rows that were taken, and have no outcome yet.
    unfinished: BTreeSet<InputPosition>,
    first_failed: Option<InputPosition>,
    consecutive_failures: u64,
    listed: Vec<String>,
    worst: Option<Failure>,
    /// Whether any failure was caused by the input. `transient_failure` is set if a retry may fix any.
    input_failure: bool,
    transient_failure: bool,
}

impl ImportTally {
    /// Records that a row was taken from the reader.
    pub fn take(&mut self, position: InputPosition, repeated: bool) {
        let (first, last) = self.taken.unwrap_or((position, position));
        self.taken = Some((first.min(position), last.max(position)));
        self.unfinished.insert(position);
        self.repeated += u64::from(repeated);
    }

    /// Whether no row was started.
    pub fn is_empty(&self) -> bool {
        self.taken.is_none()
    }

    /// Records a row that needs no request.
    pub fn skip(&mut self, position: InputPosition) {
        self.unfinished.remove(&position);
    }

    /// Records a row that was stored or verified.
    pub fn done(&mut self, position: InputPosition) {
        self.unfinished.remove(&position);
        self.done += 1;
        self.consecutive_failures = 0;
    }

    /// Records a row that failed, or whose outcome is unknown.
    pub fn failed(&mut self, position: InputPosition, failure: Failure) {
        self.consecutive_failures += 1;
        self.failed_with_earlier_row(position, failure);
    }

    /// Records a row that failed with an earlier piece of its collection. That says nothing new about the
    /// cluster or the file, so it does not count towards the consecutive failures.
    pub fn failed_with_earlier_row(&mut self, position: InputPosition, failure: Failure) {
        self.unfinished.remove(&position);
        self.failed += 1;
        self.first_failed = Some(self.first_failed.map_or(position, |first| first.min(position)));
        match failure.kind {
            FailureKind::Usage => self.input_failure = true,
            FailureKind::Missing | FailureKind::Conflict | FailureKind::Bug => {}
            FailureKind::Unavailable
            | FailureKind::Unknown
            | FailureKind::NotAllowed
            | FailureKind::Unreachable
            | FailureKind::Interrupted => self.transient_failure = true,
        }
        if self.listed.len() < LISTED_MAX {
            self.listed.push(format!("{position}: {failure}"));
        }
        let unknown = failure.kind == FailureKind::Unknown;
        let known_before = self.worst.as_ref().is_some_and(|worst| worst.kind != FailureKind::Unknown);
        if self.worst.is_none() || (unknown && known_before) {
            self.worst = Some(failure.at(position));
        }
    }

    /// Whether the import should stop because of too many consecutive failures.
    pub fn should_abort(&self) -> bool {
        self.consecutive_failures >= CONSECUTIVE_FAILURES_MAX
    }

    /// One line for each of the first failures, and one for the number of the rest.
    pub fn report(&self) -> impl Iterator<Item = String> + '_ {
        let more = self.failed.saturating_sub(self.listed.len() as u64);
        let more = (more > 0).then(|| format!("and {more} more"));
        self.listed.iter().cloned().chain(more)
    }

    /// The `--from` value that misses no row; `None` if all rows succeeded or none was started.
    pub fn resume_from(&self, stopped: bool) -> Option<u64> {
        let next = if stopped { self.taken.map(|(_, last)| last.number() + 1) } else { None };
        let missed = self.first_failed.iter().chain(self.unfinished.first());
        missed.map(|position| position.number()).chain(next).min()
    }

    /// Advice on resuming, if that would skip some rows and could succeed. Running again does not fix a value
    /// that differs.
    pub fn advice(&self, stopped: bool, file_is_broken: bool) -> Option<String> {
        let from = self.resume_from(stopped)?;
        let helps = stopped || self.input_failure || self.transient_failure;
        let first = self.taken.map(|(first, _)| first.number());
        let condition = if self.input_failure || file_is_broken { " after fixing the file" } else { "" };
        (helps && first.is_some_and(|first| first < from))
            .then(|| format!("to resume, run again with --from {from}{condition}"))
    }

    /// The result of the import: the first unknown outcome if there is one, and otherwise the first failure.
    pub fn end(&self) -> Result<(), Failure> {
        match &self.worst {
            None => Ok(()),
            Some(worst) => Err(Failure::new(
                worst.kind,
                format!("{} of {} rows failed: {worst}", self.failed, self.failed + self.done),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(kind: FailureKind) -> Failure {
        Failure::new(kind, "why")
    }

    fn taken(rows: u64) -> ImportTally {
        let mut tally = ImportTally::default();
        for line in 1..=rows {
            tally.take(InputPosition::Line(line), false);
            tally.skip(InputPosition::Line(line));
        }
        tally
    }

    #[test]
    fn load_without_failures_succeeds() {
        let mut tally = taken(1);
        tally.done(InputPosition::Line(1));
        assert_eq!(tally.end(), Ok(()));
        assert_eq!(tally.resume_from(false), None);
        assert_eq!(tally.resume_from(true), Some(2));
        assert_eq!(taken(0).resume_from(true), None);
    }

    #[test]
    fn resumes_at_the_first_failed_row() {
        let mut tally = taken(9);
        tally.failed(InputPosition::Line(7), failure(FailureKind::Usage));
        tally.failed(InputPosition::Line(4), failure(FailureKind::Unavailable));
        assert_eq!(tally.resume_from(false), Some(4));
        assert_eq!(tally.resume_from(true), Some(4));
    }

    #[test]
    fn resumes_at_the_first_row_that_an_interruption_abandoned() {
        let mut tally = taken(3);
        (4..=6).for_each(|line| tally.take(InputPosition::Line(line), false));
        tally.done(InputPosition::Line(4));
        tally.done(InputPosition::Line(6));
        assert_eq!(tally.resume_from(true), Some(5));
    }

    #[test]
    fn resuming_is_advised_only_where_it_helps() {
        let advice = |position, kind, stopped| {
            let mut tally = taken(9);
            tally.failed(InputPosition::Line(position), failure(kind));
            tally.advice(stopped, false)
        };
        let at_4 = "to resume, run again with --from 4";
        assert_eq!(advice(4, FailureKind::Unreachable, false).unwrap(), at_4);
        assert_eq!(advice(4, FailureKind::Usage, false).unwrap(), format!("{at_4} after fixing the file"));
        assert_eq!(advice(4, FailureKind::Missing, true).unwrap(), at_4);
        assert_eq!(advice(4, FailureKind::Conflict, false), None, "a value that differs will differ again");
        assert_eq!(advice(1, FailureKind::Unreachable, true), None, "resuming would skip no row");
    }

    #[test]
    fn an_unknown_row_decides_the_exit_status() {
        let mut tally = ImportTally::default();
        tally.failed(InputPosition::Line(1), failure(FailureKind::Usage));
        assert_eq!(tally.end().unwrap_err().kind, FailureKind::Usage);
        tally.failed(InputPosition::Line(2), failure(FailureKind::Unknown));
        tally.failed(InputPosition::Line(3), failure(FailureKind::Usage));
        assert_eq!(tally.end().unwrap_err().kind, FailureKind::Unknown);
    }

    #[test]
    fn later_pieces_of_a_failed_collection_do_not_abort() {
        let mut tally = ImportTally::default();
        tally.failed(InputPosition::Line(1), failure(FailureKind::Conflict));
        for line in 2..=2 * CONSECUTIVE_FAILURES_MAX {
            tally.failed_with_earlier_row(InputPosition::Line(line), failure(FailureKind::Conflict));
        }
        assert!(!tally.should_abort());
        assert_eq!(tally.failed, 2 * CONSECUTIVE_FAILURES_MAX);
        assert_eq!(tally.resume_from(false), Some(1));
    }

    #[test]
    fn report_is_bounded_and_only_consecutive_failures_abort() {
        let mut tally = ImportTally::default();
        for line in 0..CONSECUTIVE_FAILURES_MAX {
            assert!(!tally.should_abort());
            tally.failed(InputPosition::Line(line), failure(FailureKind::Unreachable));
        }
        assert!(tally.should_abort());
        assert_eq!(tally.report().count(), LISTED_MAX + 1);
        tally.done(InputPosition::Line(1));
        assert!(!tally.should_abort());
    }
}
