//! Restores from repositories that lack an older generation, or its last segment.

use super::shortfalls::warnings_at;
use super::*;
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
        history.start_generation();
        history.last.progress.lineage = history.last.progress.lineage.and_then(record);
    }
    history.remove(removed);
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

async fn select_first_generation(history: &History) -> Result<VerifiedPoints, Failure> {
    let args = PointArgs { generation: Some(1), ..point_args(Round, 2) };
    history.select_with(&args, RulesUse::Report, false).await
}

#[tokio::test]
async fn requested_generation_shows_the_loss_of_its_last_segment() {
    let recordings: [(Recording, bool); 2] =
        [(Some, true), (|it| Some(Lineage { keep_for_ms: Some(5), ..it }), false)];
    for (record, is_loss) in recordings {
        let history = history_without("0000000001/0000000002", record);
        let VerifiedPoints { points, shortfall } = select_first_generation(&history).await.unwrap();
        assert!(!points[0].keyspaces()[0].is_complete);
        assert_eq!(shortfall.is_some(), is_loss);
    }
}

#[tokio::test]
async fn requested_generation_needs_the_record_of_its_successor() {
    let history = history_without("0000000001/0000000002", Some);
    // This release cannot read a segment of version 2.
    let mut newer = b"\x89ANSERSG\x02\0\0\0\0".to_vec();
    newer.extend(*blake3::hash(&newer).as_bytes());
    std::fs::write(history.directory.path().join("0000000002/0000000002"), newer).unwrap();
    assert!(select_first_generation(&history).await.map(drop).unwrap_err().line.contains("newer anser"));
}

#[tokio::test]
async fn old_copy_is_incomplete_if_a_newer_one_may_have_expired() {
    let mut history = history_without("0000000002", |it| Some(Lineage { keep_for_ms: Some(5), ..it }));
    history.remove("0000000003");
    // The keyspace has no copy yet in a generation that is complete without it.
    history.last.generation = 3;
    history.last.progress.lineage = None;
    history.last.progress.complete_ms = Some(21);
    history.last.progress.keyspaces[0].behind_since = Some(PointStart { segment: 0, time_ms: 12 });
    history.append(Round, vec![BatchEnd]);
    let point = history.verified(Round, 21).await.unwrap().keyspaces().remove(0);
    assert_eq!(point.generation, 1);
    assert!(!point.is_complete);
}
