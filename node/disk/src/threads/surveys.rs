//! Runs the [surveys](Surveys) of damaged volumes: at once during a shard's recovery, and otherwise for about
//! half of the SSTable thread's time.
//!
//! Deliberately absent: retries after I/O errors, which would take seconds for each block.

use crate::store::Store;
use anser_machine::{DamagedPart, Feedback, TableId};
use anser_storage::store::{StoreError, SurveyReport, Surveys};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "anser_node::disk::volumes";
/// The shortest turn between other work, and the pause after a turn.
const TURN: Duration = Duration::from_millis(5);
/// A recovery waits this long for the surveys. They then continue while the shard serves.
const RECOVERY_WAIT_MAX: Duration = Duration::from_secs(10);

/// The surveys, and the time of their last turn.
#[derive(Debug, Default)]
pub(super) struct Surveyor {
    pub surveys: Surveys,
    paused_at: Option<Instant>,
}

impl Surveyor {
    /// Takes over the suspects that reads have found, and returns whether any are left.
    pub fn has_work(&mut self, store: &Store) -> bool {
        self.surveys.suspect(store.trees.tables.volumes.take_suspects());
        self.surveys.has_suspects()
    }

    /// The time until the next turn, if one is needed.
    pub fn pause_left(&self) -> Option<Duration> {
        let pause = self.paused_at.map_or(Duration::ZERO, |since| TURN.saturating_sub(since.elapsed()));
        self.surveys.has_suspects().then_some(pause)
    }

    /// Takes a turn if it is due. It lasts as long as the preceding work `took`, so jobs cannot starve it.
    pub fn take_turn(&mut self, store: &Store, took: Duration) -> Result<(), StoreError> {
        if self.has_work(store) && self.pause_left() == Some(Duration::ZERO) {
            self.run(store, took.max(TURN), |shard, feedback| store.port.notify_shard(shard, feedback))?;
            // Without work left there is no pause, or frequent scrubs would keep the rewrites waiting.
            self.paused_at = self.surveys.has_suspects().then(Instant::now);
        }
        Ok(())
    }

    /// Returns the damage of a shard whose indexes were just read. See [`Surveys::on_recovery`].
    pub fn recover(
        &mut self,
        store: &Store,
        shard: u32,
        unreadable: BTreeSet<TableId>,
    ) -> Result<Vec<Feedback>, StoreError> {
        self.surveys.on_recovery(shard, unreadable);
        let mut damage = Vec::new();
        self.run(store, RECOVERY_WAIT_MAX, |owner, feedback| {
            if owner == shard {
                damage.push(feedback);
            } else {
                store.port.notify_shard(owner, feedback);
            }
        })?;
        Ok(damage)
    }

    fn run(
        &mut self,
        store: &Store,
        limit: Duration,
        mut notify: impl FnMut(u32, Feedback),
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        // Tables are dropped only by this thread, so the manifest need not stay locked during a step.
        while self.has_work(store) && self.surveys.select(&store.manifest()) && began.elapsed() < limit {
            let Some(report) = self.surveys.step(&store.trees.tables)? else { continue };
            log_cost(&report);
            store.trees.tables.volumes.restore_index(&report);
            let shard = report.shard;
            if let Some(feedback) = self.surveys.feedback(report) {
                notify(shard, feedback);
            }
        }
        Ok(())
    }
}

fn log_cost(report: &SurveyReport) {
    let table = report.sstable.0;
    let shard = report.shard;
    if report.is_copy_lost {
        tracing::warn!(
            target: LOG_TARGET,
            "the index copy of SSTable {table} is corrupt or missing, which costs no key"
        );
    }
    let Some(first) = report.damage.first() else { return };
    let lost = match first.part {
        DamagedPart::Index => "its index, and so all its keys".to_owned(),
        DamagedPart::Block(_) | DamagedPart::Value { .. } => {
            format!("the keys in {} blocks", report.damage.len())
        }
    };
    tracing::warn!(target: LOG_TARGET, "SSTable {table} of shard {shard} is corrupt, and has lost {lost}");
}
