//! Tests of the keyspaces without a feed.
//!
//! I-452: a slice of a copy may end within a collection, which the keyspace's next batch continues. Also
//! checked by `restore/point/tests.rs` and `tests/repository/copies.py`.
//!
//! I-386: a selected keyspace that exists is either in a round's header, or recorded as omitted.
//!
//! I-387: the copy of a keyspace without a feed replaces all its earlier keys, and becomes a point only once
//! it has ended. Also checked by `tests/repository/copies.py`.

use super::{BANK, CLUSTER, add_round, complete, empty, piece, scope, start};
use crate::backup::format::SegmentItem;
use crate::backup::repository::continuous::appender::Appender;
use crate::backup::repository::continuous::copier::RunningCopy;
use crate::backup::repository::continuous::generations::resume;
use crate::backup::repository::continuous::inspection::verify;
use crate::backup::repository::continuous::scope::BackupScope;
use crate::backup::repository::{Progress, RepositoryScope, SegmentKind};
use crate::bulk::full_scan::Omissions;
use anser_model::KeyspaceId;
use std::time::Duration;
use tokio::sync::mpsc;

const BANK_ID: KeyspaceId = KeyspaceId(2);

/// The scope if the linearizable keyspace has no feed, after these saved rounds.
fn without_feed(kind: RepositoryScope, saved: &Progress) -> BackupScope {
    let mut scope = BackupScope { kind, ..scope() };
    scope.feedless = vec![(scope.ids.remove(BANK), scope.header.keyspaces.remove(BANK))];
    scope.keep_saved(saved);
    scope
}

fn copying() -> BackupScope {
    without_feed(RepositoryScope::All, &Progress::default())
}

async fn begin_copy(appender: &mut Appender) {
    appender.begin_round(&copying()).await.unwrap();
    appender.begin_copy(BANK).unwrap();
    for offset in 0..2 {
        appender.add(BANK, piece(offset)).await.unwrap();
    }
    appender.end_copy_batch(BANK);
}

#[tokio::test]
async fn repository_keeps_the_scope_of_its_first_writer_and_records_omissions() {
    let (_directory, repository) = empty();
    assert_eq!(resume(&repository, CLUSTER, false).await.unwrap().scope, RepositoryScope::All);
    let old = without_feed(RepositoryScope::Feeds, &Progress::default());
    add_round(&mut start(&repository).await, &old, &[0]).await;
    let resumed = resume(&repository, CLUSTER, false).await.unwrap();
    assert_eq!(resumed.scope, RepositoryScope::Feeds);
    assert_eq!(resumed.current.omitted_names(&[]).await, Ok(vec![old.feedless[0].1.name.clone()]));
}

#[tokio::test]
async fn copy_delays_no_round_and_keeps_its_own_times() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    begin_copy(&mut appender).await;
    add_round(&mut appender, &copying(), &[0]).await;
    let first = appender.stored.progress.clone();
    assert!(first.complete_ms.is_some() && first.keyspaces[BANK].round.is_none());
    appender.end_copy(BANK, &Omissions::default());
    appender.store().await.unwrap();
    assert_eq!(appender.stored.progress.later_weight, 0, "a first copy would start generations without end");
    for _ in 0..2 {
        add_round(&mut appender, &copying(), &[0]).await;
    }
    let progress = &appender.stored.progress;
    let copy = progress.keyspaces[BANK].round.unwrap();
    assert_eq!((copy.first_segment, copy.last_segment), (1, 4));
    assert!(copy.started_ms < first.newest_round.unwrap().ended_ms);
    assert_eq!(progress.covered_ms(SegmentKind::Round), Some(progress.newest_round.unwrap().ended_ms));
}

#[tokio::test]
async fn exact_point_of_a_copy_includes_no_later_unfinished_copy() {
    for (begins_another, has_exact) in [(false, true), (true, false)] {
        let (_directory, repository) = empty();
        let mut appender = start(&repository).await;
        begin_copy(&mut appender).await;
        appender.end_copy(BANK, &Omissions::default());
        add_round(&mut appender, &copying(), &[0]).await;
        if begins_another {
            begin_copy(&mut appender).await;
            add_round(&mut appender, &copying(), &[0]).await;
        }
        assert_eq!(appender.store_exact_copy().await, Ok(has_exact));
        assert_eq!(appender.store_exact_copy().await, Ok(false));
        assert_eq!(appender.stored.progress.keyspaces[BANK].exact.is_some(), has_exact);
    }
}

#[tokio::test]
async fn keyspace_that_loses_its_feed_fails_instead_of_being_copied() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, 0).await;
    let scope = without_feed(RepositoryScope::All, &appender.progress);
    assert!(scope.ids.contains(&BANK_ID) && !scope.is_copied(BANK_ID));
    assert_eq!(scope.omissions().len(), 1);
}

#[tokio::test]
async fn loss_of_the_last_feed_stops_no_copy() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    add_round(&mut appender, &copying(), &[0]).await;
    let mut scope = BackupScope { kind: RepositoryScope::All, ..scope() };
    scope.feedless = scope.ids.drain(..).zip(scope.header.keyspaces.drain(..)).collect();
    scope.keep_saved(&appender.progress);
    assert!(scope.is_copied(BANK_ID) && scope.omissions().len() == 1);
    assert_eq!(scope.check_not_empty(), Ok(()));
    scope.ids.retain(|id| *id == BANK_ID);
    assert!(scope.check_not_empty().is_err(), "the followed keyspace is no longer selected");
}

#[tokio::test]
async fn copy_outlasts_a_failed_upload() {
    const KEYS: usize = 3;
    let (directory, repository) = empty();
    let mut appender = start(&repository).await;
    appender.segment_bytes = 1;
    appender.begin_round(&copying()).await.unwrap();
    appender.begin_copy(BANK).unwrap();
    let (sender, items) = mpsc::channel(KEYS);
    for _ in 0..KEYS {
        let SegmentItem::Key { position, mut saved } = piece(0) else { unreachable!() };
        saved.piece = None;
        sender.try_send(SegmentItem::Key { position, saved }).unwrap();
    }
    let mut copy = RunningCopy::new(BANK_ID, Box::pin(async { Ok(Omissions::default()) }), items);
    let obstacle = directory.path().join("0000000001");
    std::fs::write(&obstacle, "").unwrap();
    assert!(copy.append_to(&mut appender, BANK, Duration::MAX).await.unwrap().is_none());
    appender.prepare_batch().await.unwrap_err();
    std::fs::remove_file(obstacle).unwrap();
    add_round(&mut appender, &copying(), &[0]).await;
    while copy.append_to(&mut appender, BANK, Duration::MAX).await.unwrap().is_none() {
        appender.prepare_batch().await.unwrap();
    }
    assert_eq!(verify(directory.path().to_str().unwrap(), &[]).await.unwrap().changes, KEYS as u64);
}

#[tokio::test]
async fn slice_of_a_copy_ends_within_a_collection() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    appender.begin_round(&copying()).await.unwrap();
    appender.begin_copy(BANK).unwrap();
    let (sender, items) = mpsc::channel(1);
    sender.try_send(piece(0)).unwrap();
    let mut copy = RunningCopy::new(BANK_ID, Box::pin(std::future::pending()), items);
    let slice = copy.append_to(&mut appender, BANK, Duration::from_millis(100));
    assert!(tokio::time::timeout(Duration::from_secs(30), slice).await.unwrap().unwrap().is_none());
    add_round(&mut appender, &copying(), &[0]).await;
    assert_eq!(repository.preamble(&repository.generation(1).await.unwrap(), 1).await.unwrap().batches, 1);
}

#[test]
fn denied_keyspace_is_recorded_as_omitted() {
    let mut scope = copying();
    assert!(scope.is_copied(BANK_ID) && scope.omissions().is_empty());
    scope.deny(BANK_ID);
    scope.keep_saved(&Progress::default());
    assert_eq!(scope.omitted()[0].0, BANK_ID);
    assert!(scope.omissions()[0].line.contains("grant"));
}
