//! Merges the first round with the sorted later events, and keeps each key's state at the point.
//!
//! Invariant (I-314): of the finished batches, a key's last record wins, unless a later batch has
//! resynchronized its position.

use super::events::{EventEffect, EventOrder, EventPlace, EventReader, PassFindings, PointEvent};
use super::meter::ShareMeter;
use super::sorter::{EventSorter, SortedEvents, scratch_failure};
use crate::backup::format::{BackupEntry, BackupSummary, EntryReader};
use crate::failure::Failure;
use indicatif::ProgressBar;

/// The result of verifying a point.
pub(super) struct FirstPass {
    pub findings: PassFindings,
    /// All events except the presorted ones.
    sorted: SortedEvents,
}

/// A resynchronized range that the merge has entered.
struct OpenRange {
    end: EventPlace,
    batch: u64,
}

/// The second pass.
pub(super) struct MergedKeys {
    first_pass: FirstPass,
    first_round: EventReader,
    next_presorted: Option<PointEvent>,
    next_sorted: Option<PointEvent>,
    ranges: Vec<OpenRange>,
    /// The newest state of the current key.
    newest: Option<EventOrder>,
    meter: ShareMeter,
}

impl FirstPass {
    pub fn run(mut events: EventReader, mut sorter: EventSorter) -> Result<FirstPass, Failure> {
        while let Some(event) = events.next()? {
            if !events.take_if_presorted(&event) {
                sorter.add(event).map_err(scratch_failure)?;
            }
        }
        Ok(FirstPass { findings: events.finish(), sorted: sorter.finish().map_err(scratch_failure)? })
    }

    /// The input of a second pass. Only one such pass may run at a time.
    pub fn rewound(&self) -> Result<FirstPass, Failure> {
        Ok(FirstPass {
            findings: self.findings.clone(),
            sorted: self.sorted.restart().map_err(scratch_failure)?,
        })
    }
}

impl MergedKeys {
    pub fn new(first_pass: FirstPass, first_round: EventReader, bar: ProgressBar) -> MergedKeys {
        let meter = ShareMeter::new("restoring", first_pass.findings.events, bar);
        MergedKeys {
            first_pass,
            first_round,
            next_presorted: None,
            next_sorted: None,
            ranges: Vec::new(),
            newest: None,
            meter,
        }
    }

    fn next_event(&mut self) -> Result<Option<PointEvent>, Failure> {
        while self.next_presorted.is_none()
            && let Some(event) = self.first_round.next()?
        {
            if self.first_round.take_if_presorted(&event) {
                self.next_presorted = Some(event);
            }
        }
        if self.next_sorted.is_none() {
            self.next_sorted = self.first_pass.sorted.next().map_err(scratch_failure)?;
        }
        let is_next =
            |event: &mut PointEvent| self.next_sorted.as_ref().is_none_or(|other| event.order < other.order);
        let presorted = self.next_presorted.take_if(is_next);
        Ok(presorted.or_else(|| self.next_sorted.take()))
    }

    /// The key or piece of an event, if the point has it.
    fn apply(&mut self, PointEvent { order, batch, effect }: PointEvent) -> Option<BackupEntry> {
        if self.first_pass.findings.void_batches.contains(&batch) {
            return None;
        }
        let keyspace = order.place.keyspace;
        self.ranges.retain(|range| order.place < range.end);
        if self.ranges.iter().any(|range| range.batch > batch) && order.place.key.is_some() {
            return None;
        }
        if let EventEffect::Resync(position) = effect {
            let end = EventPlace { keyspace, position, key: None };
            if !self.ranges.iter().any(|range| range.batch >= batch && range.end >= end) {
                self.ranges.push(OpenRange { end, batch });
            }
            return None;
        }
        if self
            .newest
            .as_ref()
            .is_some_and(|newest| newest.place == order.place && newest.state != order.state)
        {
            return None;
        }
        let key = self.newest.insert(order).place.key.clone()?;
        let EventEffect::Store(content) = effect else { return None };
        Some(BackupEntry { keyspace, saved: content.into_saved(key) })
    }
}

impl EntryReader for MergedKeys {
    fn next_entry(&mut self) -> Result<Option<BackupEntry>, Failure> {
        while let Some(event) = self.next_event()? {
            self.meter.add(1);
            if let Some(entry) = self.apply(event) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    fn final_summary(&self) -> BackupSummary {
        self.first_pass.findings.summary.clone()
    }
}
