//! The rows of a file as a source of the bulk writer.

use super::reader::QueuedRow;
use super::record::InputPosition;
use super::tally::ImportTally;
use crate::bulk::siblings::KeyModel;
use crate::bulk::writer::{BulkJob, BulkKeyspace, Content, JobOutcome, JobSource, queue};
use crate::failure::Failure;
use crate::output;
use indicatif::ProgressBar;
use std::sync::Arc;
use std::time::Instant;

/// An import, or its verification.
pub(super) struct Import {
    pub target: Arc<BulkKeyspace>,
    pub verifies: bool,
    pub rows: queue::QueueReceiver<QueuedRow>,
    pub tally: ImportTally,
    pub bar: ProgressBar,
    pub started: Instant,
}

/// A row in flight.
pub(super) struct StartedRow {
    position: InputPosition,
    has_siblings: bool,
}

impl JobSource for Import {
    type Tag = StartedRow;

    async fn next(&mut self) -> Result<Option<BulkJob<StartedRow>>, Failure> {
        while let Some(QueuedRow { position, row, repeated }) = self.rows.next().await {
            self.tally.take(position, repeated);
            match row {
                Err(reason) => self.count(position, Err(Failure::usage(reason)))?,
                Ok(_) if repeated && self.verifies => self.tally.skip(position),
                Ok(row) => {
                    let has_siblings = matches!(&row.content, Content::Versions(all, _) if all.len() > 1);
                    let tag = StartedRow { position, has_siblings };
                    return Ok(Some(match self.verifies {
                        true => BulkJob::verify(tag, &self.target, row, 0),
                        false => BulkJob::store(tag, &self.target, row),
                    }));
                }
            }
        }
        Ok(None)
    }

    fn record(&mut self, outcome: JobOutcome<StartedRow>) -> Result<(), Failure> {
        let JobOutcome { tag, key, result, is_inherited } = outcome;
        let keeps_newest = self.target.model.get() == Some(KeyModel::LastWriteWins);
        self.tally.resolved += u64::from(result.is_ok() && tag.has_siblings && keeps_newest);
        match result.map_err(|error| error.failure.at(output::key(&key))) {
            Err(failure) if is_inherited => {
                self.tally.failed_with_earlier_row(tag.position, failure);
                Ok(())
            }
            result => self.count(tag.position, result),
        }
    }
}

impl Import {
    /// Records a row's outcome, and ends the import after too many consecutive failures.
    fn count(&mut self, position: InputPosition, result: Result<(), Failure>) -> Result<(), Failure> {
        match result {
            Ok(()) => self.tally.done(position),
            Err(failure) => self.tally.failed(position, failure),
        }
        if !self.bar.is_hidden() {
            let rows = self.tally.done;
            let rate = rows as f64 / self.started.elapsed().as_secs_f64().max(f64::EPSILON);
            self.bar.set_message(format!("{rows} rows, {rate:.0} rows/s"));
        }
        if self.tally.should_abort() { self.tally.end() } else { Ok(()) }
    }
}
