//! Tests of new generations, retention and ages while one keyspace fails.

use super::{BANK, add_exact, add_round, complete, empty, retained, scope, start};
use crate::backup::repository::SegmentKind;
use crate::backup::repository::continuous::generations::recent_progress;
use crate::backup::repository::continuous::listing;
use crate::backup::repository::continuous::metrics::{self, WriterHealth};
use crate::backup::repository::continuous::scope::BackupScope;
use crate::bulk::saved::BackupPart;
use crate::clock::now_ms;
use crate::failure::FailureKind;
use anser_model::KeyspaceId;
use std::time::Duration;

const EXACT_EVERY: Duration = Duration::from_secs(300);

/// The scope once the linearizable keyspace has lost its feed.
fn without_feed() -> BackupScope {
    let mut scope = scope();
    scope.feedless = vec![(scope.ids.remove(BANK), scope.header.keyspaces.remove(BANK))];
    scope
}

#[tokio::test]
async fn keyspace_without_its_feed_ages_across_generations() {
    let (directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, 0).await;
    appender.progress.keyspaces[BANK].round.as_mut().unwrap().ended_ms = 7;
    add_round(&mut appender, &scope(), &[0]).await;
    repository.delete(1, 2).await.unwrap();
    for _ in 0..2 {
        let mut scope = without_feed();
        for progress in recent_progress(&repository, 0).await.unwrap() {
            scope.keep_saved(&progress);
        }
        appender = appender.successor(&scope);
        appender.find_stalled(&scope, EXACT_EVERY);
        add_round(&mut appender, &scope, &[0]).await;
        assert!(appender.stored.progress.complete_ms.is_some());
        assert_eq!(appender.stored.progress.covered_ms(SegmentKind::Round), Some(7));
        let url = directory.path().to_str().unwrap();
        let listed = listing::list(url, BackupPart::ALL, Some(EXACT_EVERY), &[]).await;
        assert_eq!(listed.unwrap_err().kind, FailureKind::Unavailable);
    }
}

#[tokio::test]
async fn keyspace_stalls_only_when_a_point_is_long_overdue() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, now_ms()).await;
    add_round(&mut appender, &scope(), &[BANK]).await;
    appender.find_stalled(&scope(), EXACT_EVERY);
    assert!(appender.stalled.is_empty());
    appender.progress.keyspaces[0].behind_since.as_mut().unwrap().time_ms = 0;
    add_exact(&mut appender, 0).await;
    appender.find_stalled(&scope(), EXACT_EVERY);
    assert_eq!(appender.stalled.get(&KeyspaceId(1)), Some(&SegmentKind::Round));
    assert_eq!(appender.stalled.get(&KeyspaceId(2)), Some(&SegmentKind::Exact));
}

#[tokio::test]
async fn long_copy_is_not_stalled_while_it_advances() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    add_round(&mut appender, &scope(), &[BANK]).await;
    appender.progress.keyspaces[0].behind_since.as_mut().unwrap().time_ms = 0;
    appender.end_batch(0, "further".to_owned(), false);
    appender.find_stalled(&scope(), EXACT_EVERY);
    assert!(appender.stalled.is_empty());
}

#[tokio::test]
async fn keyspace_without_snapshots_still_needs_its_round() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    appender.stalled.insert(KeyspaceId(2), SegmentKind::Exact);
    for (index, is_complete) in [(0, false), (BANK, true)] {
        add_round(&mut appender, &scope(), &[index]).await;
        assert_eq!(appender.stored.progress.complete_ms.is_some(), is_complete);
    }
}

#[tokio::test]
async fn retention_spares_only_the_last_points_of_a_stalled_keyspace() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, 0).await;
    // In the last generation, the keyspace returns, but without an exact point.
    for (read, expected) in [(vec![0], [1, 2]), (vec![0], [1, 3]), (vec![0, BANK], [1, 4])] {
        appender = appender.successor(&scope());
        appender.stalled.insert(KeyspaceId(2), SegmentKind::Round);
        add_round(&mut appender, &scope(), &read).await;
        assert_eq!(retained(&repository).await, expected);
    }
    add_exact(&mut appender, 0).await;
    assert_eq!(retained(&repository).await, [4]);
}

#[tokio::test]
async fn early_copy_of_a_failing_keyspace_replaces_no_later_point() {
    let (_directory, repository) = empty();
    let mut current = start(&repository).await;
    let mut next = current.successor(&scope());
    next.begin_round(&scope()).await.unwrap();
    next.end_batch(0, "early".to_owned(), true);
    complete(&mut current, 0).await;
    add_round(&mut current, &scope(), &[BANK]).await;
    next.stalled.insert(KeyspaceId(1), SegmentKind::Round);
    next.withdraw_behind(&current.progress);
    add_round(&mut next, &scope(), &[BANK]).await;
    add_exact(&mut next, 0).await;
    assert_eq!(retained(&repository).await, [1, 2]);
}

#[tokio::test]
async fn exact_point_covers_only_its_own_keyspaces() {
    let (_directory, repository) = empty();
    let mut both = scope();
    both.header.keyspaces[0] = both.header.keyspaces[BANK].clone();
    let mut appender = start(&repository).await;
    add_round(&mut appender, &both, &[0, BANK]).await;
    for (index, is_complete) in [(BANK, false), (0, true)] {
        let started = appender.begin_exact().unwrap();
        appender.end_exact(&[index], started, 5000).await.unwrap();
        assert_eq!(appender.stored.progress.complete_ms.is_some(), is_complete);
        assert_eq!(
            metrics::render("r", &appender, WriterHealth::default()).contains("\"exact\"} 5\n"),
            is_complete
        );
    }
}

#[tokio::test]
async fn keyspace_that_fails_right_after_a_copy_keeps_its_later_round() {
    let (_directory, repository) = empty();
    let mut current = start(&repository).await;
    let mut next = current.successor(&scope());
    next.begin_round(&scope()).await.unwrap();
    next.progress.open_round.as_mut().unwrap().time_ms = 7;
    complete(&mut current, 0).await;
    add_round(&mut next, &scope(), &[0, BANK]).await;
    let ended_ms = next.clock.next_ms().unwrap();
    add_exact(&mut next, ended_ms).await;
    add_round(&mut next, &scope(), &[BANK]).await;
    assert_eq!(retained(&repository).await, [1, 2]);
}
