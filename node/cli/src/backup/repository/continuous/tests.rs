//! Tests of a repository's writer, on a directory and without a cluster.

mod copies;
mod failing_keyspaces;
mod histories;
mod reports;
mod rollbacks;
mod wrong_clocks;

use super::appender::Appender;
use super::clock::{PresentTime, WriterClock, this_machine};
use super::expiry::Expiry;
use super::generations::{needs_successor, resume};
use super::metrics::WriterHealth;
use super::scope::BackupScope;
use super::*;
use crate::backup::format::SegmentItem;
use crate::backup::format::fuzzing::segment_header;
use crate::backup::repository::{Preamble, Repository, RepositoryScope, RingHistory, SegmentKind, Timeline};
use crate::bulk::saved::BackupPart;
use crate::bulk::saved::{Piece, SavedKey};
use crate::clock::now_ms;
use crate::failure::FailureKind;
use anser_client::feed::FeedCursor;
use anser_client::types::StoredCollection;
use anser_client::{Key, Revision};
use anser_model::KeyspaceId;
use anser_model::types::operation::Collection;
use anser_proto::feed::read::FeedPosition;
use bytes::Bytes;
use clap::Parser;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tempfile::TempDir;

const CLUSTER: &str = "0f";
/// The index of the linearizable keyspace.
const BANK: usize = 1;

fn scope() -> BackupScope {
    let ids = vec![KeyspaceId(1), KeyspaceId(2)];
    BackupScope {
        kind: RepositoryScope::Feeds,
        header: segment_header(),
        existing: ids.clone(),
        ids,
        feedless: Vec::new(),
        denied: BTreeSet::new(),
        absent: Vec::new(),
        saved: BTreeMap::new(),
        access_omitted: None,
        ring_version: 1,
        history: RingHistory::default(),
    }
}

fn empty() -> (TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let repository = Repository::open(directory.path().to_str().unwrap()).unwrap();
    (directory, repository)
}

/// A writer that has just started, within a round.
async fn start(repository: &Repository) -> Appender {
    let resumption = resume(repository, CLUSTER, false).await.unwrap();
    let clock = Rc::new(WriterClock::new(this_machine(), now_ms(), resumption.time, None));
    let mut appender = Appender::new(repository, &[], &clock, resumption.current, &scope());
    appender.begin_round(&scope()).await.unwrap();
    appender
}

/// A time after all stored ones. Those can be slightly ahead, since each is later than the previous one.
fn soon() -> PresentTime {
    confirmed(now_ms() + 1000)
}

/// A time at which only the dates keep a generation.
fn confirmed(wall_ms: u64) -> PresentTime {
    PresentTime { wall_ms, timeline: Timeline { confirmed_ms: u64::MAX, ..Timeline::default() } }
}

/// One of the two pieces of a list.
fn piece(offset: u64) -> SegmentItem {
    let saved = SavedKey {
        key: Key::new("jobs").unwrap(),
        versions: Vec::new(),
        collections: vec![StoredCollection::new(Collection::list([Bytes::from_static(b"job")]), None)],
        revision: Some(Revision::new(1)),
        piece: Some(Piece { offset, is_last: offset == 1 }),
    };
    SegmentItem::Key { position: FeedPosition::default(), saved }
}

async fn add_batch(appender: &mut Appender, cursor: &str) {
    for offset in 0..2 {
        appender.add(BANK, piece(offset)).await.unwrap();
    }
    appender.end_batch(BANK, cursor.to_owned(), false);
}

/// Stores a round that has read these keyspaces.
async fn add_round(appender: &mut Appender, scope: &BackupScope, keyspaces: &[usize]) {
    appender.begin_round(scope).await.unwrap();
    for keyspace in keyspaces {
        appender.end_batch(*keyspace, "end".to_owned(), true);
    }
    appender.end_round(true).await.unwrap();
}

/// The generations that the shortest retention leaves.
async fn retained(repository: &Repository) -> Vec<u64> {
    Expiry::new(repository.clone(), Duration::ZERO).run(soon(), Duration::MAX).await.unwrap();
    repository.generations().await.unwrap()
}

/// Stores a round and an exact point, the latter as if it had ended at `time_ms`.
async fn complete(appender: &mut Appender, time_ms: u64) {
    add_round(appender, &scope(), &[0, BANK]).await;
    add_exact(appender, time_ms).await;
}

async fn add_exact(appender: &mut Appender, time_ms: u64) {
    let start = appender.begin_exact().unwrap();
    appender.end_exact(&[BANK], start, time_ms).await.unwrap();
}

#[tokio::test]
async fn unfinished_batch_is_neither_covered_by_a_cursor_nor_continued() {
    let (directory, repository) = empty();
    let mut appender = start(&repository).await;
    appender.segment_bytes = 1;
    add_batch(&mut appender, "first").await;
    for offset in 0..2 {
        appender.add(BANK, piece(offset)).await.unwrap();
    }
    let restarted = start(&repository).await;
    assert_eq!(restarted.progress.keyspaces[BANK].cursor.as_deref(), Some("first"));
    assert_eq!(restarted.progress.open_round, appender.progress.open_round);
    // The read fails instead, and the batch is read again.
    appender.begin_round(&scope()).await.unwrap();
    add_batch(&mut appender, "second").await;
    appender.end_batch(BANK, "end".to_owned(), true);
    appender.end_round(false).await.unwrap();
    let generation = repository.generation(1).await.unwrap();
    let mut shapes = Vec::new();
    for number in 1..=generation.last() {
        let preamble = repository.preamble(&generation, number).await.unwrap();
        shapes.push((preamble.continues_batch, preamble.batches));
    }
    assert_eq!(shapes, [(false, 0), (true, 1), (false, 0), (false, 0), (true, 1)]);
    assert_eq!(inspection::verify(directory.path().to_str().unwrap(), &[]).await.unwrap().changes, 3);
}

#[tokio::test]
async fn abandoned_exact_point_and_idle_round_store_nothing() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    for _ in 0..2 {
        appender.begin_round(&scope()).await.unwrap();
        appender.end_round(false).await.unwrap();
    }
    appender.begin_exact().unwrap();
    appender.add(BANK, SegmentItem::BatchEnd).await.unwrap();
    appender.recover().await.unwrap();
    assert_eq!(appender.stored.number, 1);
}

#[tokio::test]
async fn recreated_keyspace_is_stored_without_its_old_cursor() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    add_batch(&mut appender, "first").await;
    appender.end_round(false).await.unwrap();
    appender.begin_round(&BackupScope { ids: vec![KeyspaceId(1), KeyspaceId(3)], ..scope() }).await.unwrap();
    appender.end_round(false).await.unwrap();
    assert_eq!(appender.stored.progress.keyspaces[BANK].cursor, None);
}

#[tokio::test]
async fn point_is_measured_only_once_its_upload_has_succeeded() {
    let (directory, repository) = empty();
    let mut appender = start(&repository).await;
    let has_no_point = |appender: &Appender| {
        metrics::render("r", appender, WriterHealth::default()).contains("\"round\"} 0\n")
    };
    let obstacle = directory.path().join("0000000001");
    std::fs::write(&obstacle, "").unwrap();
    appender.end_round(true).await.unwrap_err();
    assert!(has_no_point(&appender) && appender.unreported.is_none());
    std::fs::remove_file(obstacle).unwrap();
    appender.recover().await.unwrap();
    assert!(!has_no_point(&appender) && appender.unreported.is_some());
}

#[tokio::test]
async fn second_writer_is_displaced() {
    let (_directory, repository) = empty();
    let mut first = start(&repository).await;
    let mut second = start(&repository).await;
    add_batch(&mut first, "first").await;
    first.end_round(true).await.unwrap();
    assert_eq!(second.end_round(true).await.unwrap_err().kind, FailureKind::Conflict);
    assert!(second.is_displaced);
    assert_eq!(start(&repository).await.stored, first.stored);
}

#[tokio::test]
async fn writer_must_match_the_cluster_the_parts_and_the_encryption() {
    let (_directory, repository) = empty();
    let mut preamble = Preamble::origin(CLUSTER.to_owned(), BackupPart::ALL, 1).successor();
    preamble.is_encrypted = true;
    let segment = preamble.seal(b"secret");
    repository.create(&preamble, segment).await.unwrap();
    assert_eq!(resume(&repository, CLUSTER, true).await.unwrap().current, preamble);
    assert!(resume(&repository, CLUSTER, false).await.unwrap_err().line.contains("--recipient"));
    assert!(resume(&repository, "1e", true).await.unwrap_err().line.contains("another cluster"));
    let half = repository.with_part(BackupPart { number: 1, count: 2 });
    assert!(resume(&half, CLUSTER, true).await.unwrap_err().line.contains("number of parts"));
}

#[tokio::test]
async fn generation_stays_until_an_intact_successor_is_old_enough() {
    let (_directory, repository) = empty();
    let expire = async |keep_for_s: u64| {
        let later_ms = now_ms() + 360_000;
        Expiry::new(repository.clone(), Duration::from_secs(keep_for_s))
            .run(confirmed(later_ms), Duration::MAX)
            .await
            .unwrap();
        repository.generations().await.unwrap()
    };
    let mut first = start(&repository).await;
    complete(&mut first, 0).await;
    let mut second = first.successor(&scope());
    second.begin_round(&scope()).await.unwrap();
    second.end_round(true).await.unwrap();
    // Without an exact point, both are still written.
    let resumed = resume(&repository, CLUSTER, false).await.unwrap();
    assert_eq!(resumed.current, first.stored);
    assert_eq!(resumed.next.as_ref(), Some(&second.stored));
    assert_eq!(expire(0).await, [1, 2]);
    complete(&mut second, 0).await;
    repository.delete(2, 1).await.unwrap();
    assert_eq!(expire(0).await, [1, 2]);
    let mut third = start(&repository).await;
    complete(&mut third, now_ms()).await;
    assert_eq!(expire(720).await, [1, 2, 3]);
    assert_eq!(expire(180).await, [3]);
}

#[tokio::test]
async fn successor_with_a_corrupt_body_replaces_no_generation() {
    let (directory, repository) = empty();
    let mut first = start(&repository).await;
    complete(&mut first, 0).await;
    let mut second = first.successor(&scope());
    complete(&mut second, 0).await;
    complete(&mut second, 0).await;
    let path = directory.path().join("0000000002/0000000002");
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(path, bytes).unwrap();
    assert_eq!(retained(&repository).await, [1, 2]);
    complete(&mut second.successor(&scope()), 0).await;
    assert_eq!(retained(&repository).await, [3]);
}

#[tokio::test]
async fn access_rules_outlast_a_writer_that_cannot_read_them() {
    let (_directory, repository) = empty();
    complete(&mut start(&repository).await, 0).await;
    let restricted = BackupScope { access_omitted: Some(Failure::usage("no operator")), ..scope() };
    let mut appender = start(&repository).await;
    for _ in 0..3 {
        add_round(&mut appender, &restricted, &[0, BANK]).await;
        add_exact(&mut appender, 0).await;
        let (generation, access) = repository.find_access(drop).await.unwrap().unwrap();
        assert_eq!((generation.number, access.segment), (1, 2));
        appender = appender.successor(&restricted);
    }
    assert_eq!(retained(&repository).await, [1, 3]);
    complete(&mut appender, 0).await;
    assert_eq!(retained(&repository).await, [4]);
}

#[tokio::test]
async fn keyspace_that_is_behind_gets_no_point_and_keeps_its_start() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    appender.progress.open_round.as_mut().unwrap().time_ms = 7;
    add_round(&mut appender, &scope(), &[0]).await;
    let progress = &appender.stored.progress;
    assert!(progress.keyspaces[0].round.is_some() && progress.keyspaces[BANK].round.is_none());
    assert!(progress.complete_ms.is_none() && appender.snapshot_keyspaces().is_empty());
    assert_eq!(progress.covered_ms(SegmentKind::Round), Some(7));
    let mut restarted = start(&repository).await;
    add_round(&mut restarted, &scope(), &[0, BANK]).await;
    let point = restarted.stored.progress.keyspaces[BANK].round.unwrap();
    assert_eq!((point.started_ms, point.first_segment, point.last_segment), (7, 1, 2));
    assert_eq!(restarted.snapshot_keyspaces(), [BANK]);
}

/// A cursor without checkpoints, whose round continues at this key of a group.
fn cursor_at(key: &[u8]) -> FeedCursor {
    let mut bytes: Vec<u8> = vec![1; 17];
    bytes.extend([2, 0, 1, 0, 0, 1, 3, 4, key.len() as u8]);
    bytes.extend_from_slice(key);
    bytes.extend([0, 0]);
    let checksum = xxhash_rust::xxh3::xxh3_64(&bytes);
    bytes.extend(checksum.to_le_bytes());
    FeedCursor::from_bytes(&bytes).unwrap()
}

#[tokio::test]
async fn only_the_stored_cursor_is_rounded_down() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    add_batch(&mut appender, &cursor_at(b"secret").to_string()).await;
    appender.store().await.unwrap();
    assert_eq!(appender.cursor(BANK), Ok(Some(cursor_at(b"secret"))));
    assert_eq!(start(&repository).await.cursor(BANK), Ok(Some(cursor_at(b""))));
}

#[test]
fn weight_or_age_starts_a_generation() {
    for (first_mib, later_mib, now_s, expected) in [
        (1u64, 60u64, 100u64, false),
        (1, 70, 100, true),
        (80, 70, 100, false),
        (1, 1, 110, true),
        (1, 1, 30, false),
    ] {
        let mut newest = Preamble { time_ms: 100_000, ..Preamble::origin(String::new(), BackupPart::ALL, 1) };
        newest.progress.complete_ms = Some(100_000);
        newest.progress.first_weight = first_mib << 20;
        newest.progress.later_weight = later_mib << 20;
        assert_eq!(
            needs_successor(&newest, Some(Duration::from_secs(10)), now_s * 1000),
            expected,
            "{newest:?}"
        );
    }
}

#[test]
fn absent_old_or_future_point_exceeds_the_age() {
    let check = |newest_ms| listing::check_age(newest_ms, Duration::from_secs(600));
    assert_eq!(check(Some(now_ms())), Ok(()));
    for newest_ms in [None, Some(now_ms() - 700_000), Some(now_ms() + 700_000)] {
        assert_eq!(check(newest_ms).unwrap_err().kind, FailureKind::Unavailable);
    }
}

#[test]
fn options_of_files_and_of_repositories_do_not_mix() {
    for (line, is_valid) in [
        ("file --keep 2", true),
        ("--repository r --follow --every 1s --keyspace a b", true),
        ("--repository r --verify --identity key", true),
        ("--repository r --list --max-age 5m", true),
        ("--repository r --list --identity key", true),
        ("--repository r --identity key", false),
        ("--json", false),
        ("file --recipient age1", false),
        ("file --recipient age1 --keep 2", false),
        ("--repository r --keep 2", false),
        ("--repository r --max-age 5m", false),
    ] {
        let parsed = crate::Cli::try_parse_from(["anser", "backup"].into_iter().chain(line.split(' ')));
        assert_eq!(parsed.is_ok(), is_valid, "{line}");
    }
}

#[tokio::test]
async fn last_copy_stays_until_its_keyspace_is_dropped() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, 0).await;
    let other = BackupScope { ids: vec![KeyspaceId(1), KeyspaceId(3)], ..scope() };
    assert!(other.deselects(&appender.progress));
    for _ in 0..2 {
        appender = appender.successor(&other);
        add_round(&mut appender, &other, &[0, BANK]).await;
        add_exact(&mut appender, 0).await;
    }
    let mut expiry = Expiry::new(repository.clone(), Duration::ZERO);
    expiry.existing = scope().existing;
    expiry.run(soon(), Duration::MAX).await.unwrap();
    assert_eq!(repository.generations().await.unwrap(), [1, 3]);
    assert_eq!(retained(&repository).await, [3]);
}

#[tokio::test]
async fn saved_keyspace_stays_selected_without_its_feed() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    let mut reduced = scope();
    reduced.feedless = vec![(reduced.ids.remove(0), reduced.header.keyspaces.remove(0))];
    reduced.keep_saved(&appender.progress);
    assert_eq!(reduced.ids, [KeyspaceId(2)]);
    complete(&mut appender, 0).await;
    assert!(!reduced.deselects(&appender.progress));
    reduced.keep_saved(&appender.progress);
    assert_eq!((reduced.ids, reduced.header), (scope().ids, scope().header));
}

#[tokio::test]
async fn writer_notices_a_missing_segment() {
    for (missing, is_at_an_end) in [(1, true), (2, false), (4, true)] {
        let (_directory, repository) = empty();
        let mut appender = start(&repository).await;
        for lists in [false, true] {
            complete(&mut appender, 0).await;
            assert_eq!(appender.is_broken(lists).await, Ok(false));
        }
        repository.delete(1, missing).await.unwrap();
        assert_eq!(appender.is_broken(false).await, Ok(is_at_an_end));
        assert_eq!(appender.is_broken(true).await, Ok(true));
    }
}

#[tokio::test]
async fn writer_is_displaced_by_a_newer_generation() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, 0).await;
    assert_eq!(appender.check_newest().await, Ok(()));
    complete(&mut appender.successor(&scope()), 0).await;
    assert_eq!(appender.check_newest().await.unwrap_err().kind, FailureKind::Conflict);
    assert!(appender.is_displaced);
}

#[tokio::test]
async fn recent_round_of_a_keyspace_replaces_none_of_its_older_points() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    complete(&mut appender, 0).await;
    let mut successor = appender.successor(&scope());
    successor.progress.complete_ms = Some(0);
    complete(&mut successor, 0).await;
    // The period starts between the two generations.
    let now_ms = appender.stored.time_ms + 360_000;
    for (existing, remaining) in [(scope().existing, 2), (Vec::new(), 1)] {
        let mut expiry = Expiry::new(repository.clone(), Duration::from_secs(360));
        expiry.existing = existing;
        expiry.run(confirmed(now_ms), Duration::MAX).await.unwrap();
        assert_eq!(repository.generations().await.unwrap().len(), remaining);
    }
}

#[tokio::test]
async fn damaged_preamble_hides_no_later_generation_from_retention() {
    let (directory, repository) = empty();
    let mut appender = start(&repository).await;
    for _ in 0..3 {
        for _ in 0..3 {
            complete(&mut appender, 0).await;
        }
        appender = appender.successor(&scope());
    }
    // A binary search starts here.
    std::fs::write(directory.path().join("0000000002/0000000004"), "damaged").unwrap();
    let mut expiry = Expiry::new(repository.clone(), Duration::ZERO);
    expiry.existing = scope().existing;
    expiry.run(soon(), Duration::MAX).await.unwrap();
    assert_eq!(repository.generations().await.unwrap(), [3]);
}

#[tokio::test]
async fn truncated_first_copy_ends_its_generation_and_fails_the_listing() {
    let (directory, repository) = empty();
    let mut appender = start(&repository).await;
    for _ in 0..2 {
        complete(&mut appender, 0).await;
    }
    let path = directory.path().join("0000000001/0000000001");
    let bytes = std::fs::read(&path).unwrap();
    std::fs::write(path, &bytes[..bytes.len() - 1]).unwrap();
    assert_eq!(appender.is_broken(true).await, Ok(true));
    assert_eq!(start(&repository).await.stored.generation, 2);
    let url = directory.path().to_str().unwrap();
    listing::list(url, BackupPart::ALL, Some(Duration::MAX), &[]).await.unwrap_err();
}

#[tokio::test]
async fn round_records_unread_replicas_across_a_restart() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    appender.note_unread(true);
    add_batch(&mut appender, "first").await;
    appender.store().await.unwrap();
    let mut appender = start(&repository).await;
    for expected in [true, false] {
        appender.begin_round(&scope()).await.unwrap();
        appender.note_unread(false);
        appender.end_batch(0, "end".to_owned(), true);
        appender.end_round(false).await.unwrap();
        assert_eq!(appender.stored.progress.keyspaces[0].unread.in_round, expected);
    }
}
