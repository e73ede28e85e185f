//! Restores from repositories that lack an older generation, or its last segment.

use super::shortfalls::warnings_at;
use super::*;
use crate::backup::repository::Lineage;
use crate::output::utc_ms;

/// What the writers of the later generations have recorded.
type Recording = fn(Lineage) -> Option<Lineage>;

/// Each removed path, a time whose point it held, the last point before it, and the words of the reports.
const REMOVALS: [(&str, u64, u64, &str); 2] = [
    ("0000000002", 12, 2, "generation 2 is missing"),
    ("0000000001/0000000002", 2, 1, "generation 1 lacks its segments after number 1"),
];

/// Three generations of two rounds each, without `removed`.
fn history_without(removed: &str, record: Recording) -> History {
    let mut history = History::new();
    for start_ms in [0, 10, 20] {
        history.start_ms = start_ms;
        history.last.progress.complete_ms = Some(start_ms + 1);
        history.append(Round, vec![put("a", "first"), BatchEnd]);
        history.append(Round, vec![put("a", "second"), BatchEnd]);
        history.last = history.last.next_origin();
        history.last.progress.lineage = history.last.progress.lineage.and_then(record);
        history.last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(1)));
    }
    let path = history.directory.path().join(removed);
    if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }.unwrap();
    history
}

async fn losses(history: &History) -> Vec<bool> {
    let absences = Repository::open(history.url()).unwrap().absences().await.unwrap();
    absences.iter().map(|absence| absence.is_loss).collect()
}

async fn is_complete(history: &History, before_ms: u64) -> bool {
    history.verified(Round, before_ms).await.unwrap().keyspaces()[0].is_complete
}

#[tokio::test]
async fn lost_segments_fail_the_restores_of_their_period() {
    let recordings: [Recording; 2] = [Some, |it| Some(Lineage { keep_for_ms: Some(u64::MAX / 2), ..it })];
    for record in recordings {
        for (removed, lost_ms, intact_ms, words) in REMOVALS {
            let history = history_without(removed, record);
            assert_eq!(losses(&history).await, [true]);
            let VerifiedPoints { points, shortfall } = history.select(Round, lost_ms, false).await.unwrap();
            let line = shortfall.unwrap().line;
            assert!(
                line.contains(words) && line.contains(&format!("--before {}", utc_ms(intact_ms))),
                "{line}"
            );
            assert!(!points[0].keyspaces()[0].is_complete);
            assert!(history.select(Round, lost_ms, true).await.is_err());
            assert!(is_complete(&history, intact_ms).await);
            assert!(is_complete(&history, 21).await);
        }
    }
}

#[tokio::test]
async fn segments_that_may_have_expired_only_make_a_point_incomplete() {
    for (removed, lost_ms, intact_ms, words) in REMOVALS {
        let history = history_without(removed, |it| Some(Lineage { keep_for_ms: Some(5), ..it }));
        assert_eq!(losses(&history).await, [false]);
        assert!(!is_complete(&history, lost_ms).await);
        assert!(warnings_at(&history, lost_ms).await.contains(words));
        assert!(is_complete(&history, intact_ms).await);
        assert!(is_complete(&history, 21).await);
    }
}

#[tokio::test]
async fn repository_without_a_lineage_shows_no_loss() {
    let history = history_without("0000000002", |_| None);
    assert_eq!(losses(&history).await, [false]);
    assert!(!is_complete(&history, 12).await);
}

#[tokio::test]
async fn oldest_generation_may_be_deleted() {
    let history = history_without("0000000001", Some);
    assert!(losses(&history).await.is_empty());
    assert!(is_complete(&history, 11).await);
}
