//! Reads the backups once without writing, to count their selected keys exactly.

use super::others::KeyLists;
use super::report::Consistency;
use super::selection::KeySelection;
use super::source::OpenedBackup;
use crate::backup::contents::KeyCounts;
use crate::backup::format::BackupSummary;
use crate::bulk::saved::SavedKeyspace;
use crate::failure::Failure;
use crate::output::progress;

/// What is known of the backups only at their ends.
#[derive(Default)]
pub(super) struct Survey {
    pub consistency: Consistency,
    /// The summary of each backup.
    pub summaries: Vec<BackupSummary>,
}

impl Survey {
    /// Sets the counts of each backup, and adds its keys to `lists`.
    pub async fn run(
        sources: &mut [OpenedBackup],
        selection: &KeySelection,
        definitions: &[SavedKeyspace],
        mut lists: Option<&mut KeyLists>,
    ) -> Result<Survey, Failure> {
        let mut survey = Survey::default();
        for source in sources {
            let targets = selection.target_indexes(source, definitions);
            let summary = count(source, selection, &targets, lists.as_deref_mut()).await;
            let summary =
                summary.map_err(|failure| failure.at(source.path.display()).and("nothing changed"))?;
            survey.consistency.add(source, &targets, definitions, &summary);
            survey.summaries.push(summary);
        }
        Ok(survey)
    }
}

async fn count(
    source: &mut OpenedBackup,
    selection: &KeySelection,
    targets: &[Option<usize>],
    mut lists: Option<&mut KeyLists>,
) -> Result<BackupSummary, Failure> {
    // The bar is cleared when it is dropped.
    let bar = progress::bar("counting", None, false);
    let mut counts = vec![KeyCounts::default(); targets.len()];
    let mut batches = source.read(&bar)?;
    while let Some(entry) = batches.next().await? {
        let Some(&Some(target)) = targets.get(entry.keyspace) else { continue };
        if entry.saved.is_continuation() || !selection.has_key(&entry.saved.key) {
            continue;
        }
        if let Some(counts) = counts.get_mut(entry.keyspace) {
            counts.add(&entry.saved);
        }
        if let Some(lists) = &mut lists {
            lists.add_saved(target, &entry.saved.key)?;
        }
        bar.inc(1);
    }
    source.keys = Some(counts);
    batches.finish().await
}
