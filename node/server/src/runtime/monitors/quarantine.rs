//! Tracks the quarantined directories, and reports when they block a rebuild or a new cluster.
//!
//! Deliberately absent: their deletion. Only an operator can know that their data exists elsewhere.

use crate::disk;
use crate::runtime::facts::Facts;
use crate::runtime::switchboard::Switchboard;
use anser_host::EffectSink as _;
use anser_machine::{Fact, SpaceLevel};
use anser_quic::LogLimiter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Sender;

/// Also the time in which a node usually learns its cluster, so that an ordinary rebuild logs no warning.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Whether a rebuild waits for disk space, of which the quarantined directories take some.
fn blocks_rebuild(facts: &Facts, quarantined: &[PathBuf]) -> bool {
    let (_, joining, alone) = facts.copies();
    !quarantined.is_empty() && joining > alone && facts.space.level != SpaceLevel::Enough
}

/// The paths as text.
pub(crate) fn displayed(paths: &[PathBuf]) -> Vec<String> {
    paths.iter().map(|path| path.display().to_string()).collect()
}

fn list(paths: &[PathBuf]) -> String {
    displayed(paths).join(", ")
}

/// The end of a message about a lack of disk space; empty without quarantined directories.
pub(crate) fn space_advice(quarantined: &[PathBuf]) -> String {
    if quarantined.is_empty() {
        return String::new();
    }
    format!(
        "; save the quarantined directories to another disk with `anser store salvage`, and then delete them: {}",
        list(quarantined)
    )
}

/// The reason why a node without a ring record waits, with the remedy.
pub(crate) fn no_cluster_reason(quarantined: &[PathBuf]) -> String {
    format!(
        "this node has a new data directory, because the previous one was quarantined as {}; it is waiting to \
         learn its cluster from the seeds ([cluster] seeds), and refuses to start a new one; if no member is \
         left, save the data with `anser store salvage`, run `anser init --ignore-quarantine`, and restore it",
        list(quarantined)
    )
}

/// Records the gauges for one scrape. Their label lets an alert name the directories.
pub(crate) fn record_gauge(facts: &Facts, quarantined: &[PathBuf]) {
    let is_blocked = u8::from(blocks_rebuild(facts, quarantined));
    metrics::gauge!("anser_quarantine_blocks_rebuild", "directories" => list(quarantined))
        .set(f64::from(is_blocked));
    metrics::gauge!("anser_quarantined_directories", "directories" => list(quarantined))
        .set(quarantined.len() as f64);
}

/// Keeps `known` current, and logs what the directories block, until none is left. Only a start adds one.
pub(crate) async fn watch(data_dir: PathBuf, known: Sender<Vec<PathBuf>>, switchboard: Arc<Switchboard>) {
    let warnings = LogLimiter::default();
    let mut published: Vec<PathBuf> = Vec::new();
    while !known.borrow().is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let dir = data_dir.clone();
        let listed = tokio::task::spawn_blocking(move || disk::quarantined_directories(&dir)).await;
        let Ok(quarantined) = listed else { return };
        let facts = switchboard.peers().facts();
        if blocks_rebuild(&facts, &quarantined) && warnings.admit("space").is_some() {
            tracing::warn!("the rebuild lacks disk space{}", space_advice(&quarantined));
        }
        if facts.record.is_none() && !quarantined.is_empty() && warnings.admit("cluster").is_some() {
            tracing::warn!("{}", no_cluster_reason(&quarantined));
        }
        if quarantined != published {
            switchboard.publish(Fact::QuarantineChanged(displayed(&quarantined).into()));
            published.clone_from(&quarantined);
        }
        known.send_replace(quarantined);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::{DiskSpace, ReplicaSummary};
    use anser_model::PartitionId;

    #[test]
    fn gauge_names_the_directory_that_blocks_a_rebuild() {
        let facts = |joining: u16, level| {
            let copies = ReplicaSummary {
                joining: (0..joining).map(PartitionId).collect(),
                ..ReplicaSummary::default()
            };
            Facts {
                copies: [(0, copies.into())].into(),
                space: DiskSpace { level, free_bytes: 0, writable_bytes: 0 },
                ..Facts::default()
            }
        };
        let quarantined = [PathBuf::from("/data.aside-1")];
        let page = crate::metrics::snapshot(|| record_gauge(&facts(1, SpaceLevel::Low), &quarantined));
        assert!(page.contains("anser_quarantine_blocks_rebuild{directories=\"/data.aside-1\"} 1"), "{page}");
        assert!(!blocks_rebuild(&facts(1, SpaceLevel::Low), &[]));
        assert!(!blocks_rebuild(&facts(0, SpaceLevel::Low), &quarantined));
        assert!(!blocks_rebuild(&facts(1, SpaceLevel::Enough), &quarantined));
    }
}
