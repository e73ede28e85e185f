//! Restores points from repositories in a directory, without a cluster.
//!
//! I-313: a restore writes nothing before it has verified every segment of its points.
//!
//! I-314: a restored key has its last record in a finished batch, unless a later batch has resynchronized its
//! position.

mod absences;
mod access;
mod notices;
mod rollbacks;
mod shortfalls;

use super::events::{EventEffect, EventOrder, EventPlace, PointEvent};
use super::*;
use crate::backup::format::SegmentItem::{self, BatchEnd};
use crate::backup::format::{BackupEncoder, BackupSummary};
use crate::backup::repository::SegmentKind::{self, Exact, Round};
use crate::backup::repository::{KeyspaceProgress, Lineage, Point, PointStart, Preamble, SavedAccess};
use crate::bulk::saved::SavedKeyspace;
use crate::bulk::saved::{Piece, SavedKey};
use anser_client::access::AccessList;
use anser_client::keyspaces::Keyspace;
use anser_client::linearizable::Mode;
use anser_client::types::StoredCollection;
use anser_client::{Key, Revision, StoredValue};
use anser_model::types::operation::Collection;
use anser_model::{KeyspaceId, PartitionId};
use anser_proto::feed::read::FeedPosition;
use bytes::Bytes;
use std::cmp::Reverse;

/// A repository whose first keyspace, a linearizable one, gets the items. The time of each segment is its
/// number, plus `start_ms`.
struct History {
    directory: tempfile::TempDir,
    last: Preamble,
    start_ms: u64,
    /// That of the following segments.
    summary: BackupSummary,
    access: AccessList,
    saves_access: bool,
    /// The name of the keyspace, if it does not follow from the ID.
    name: Option<&'static str>,
    mode: Mode,
}

fn key(name: &'static str) -> Key {
    Key::new(name).unwrap()
}

fn position(name: &'static str) -> FeedPosition {
    FeedPosition::of_key(PartitionId(0), name.as_bytes()[0].into(), &key(name), false)
}

fn empty(name: &'static str) -> SavedKey {
    SavedKey {
        key: key(name),
        versions: Vec::new(),
        collections: Vec::new(),
        revision: Some(Revision::new(1)),
        piece: None,
    }
}

fn put(name: &'static str, value: &'static str) -> SegmentItem {
    let saved = SavedKey { versions: vec![StoredValue::new(value, None)], ..empty(name) };
    SegmentItem::Key { position: position(name), saved }
}

fn piece(name: &'static str, item: &'static str, offset: u64, is_last: bool) -> SegmentItem {
    let collections = vec![StoredCollection::new(Collection::list(std::iter::once(Bytes::from(item))), None)];
    let saved = SavedKey { collections, piece: Some(Piece { offset, is_last }), ..empty(name) };
    SegmentItem::Key { position: position(name), saved }
}

fn delete(name: &'static str) -> SegmentItem {
    SegmentItem::Deleted { position: position(name), key: key(name) }
}

fn resync(from: &'static str, to: &'static str) -> SegmentItem {
    SegmentItem::Resync { from: position(from), to: position(to) }
}

fn encode(items: Vec<SegmentItem>, history: &History) -> Vec<u8> {
    let definition = |known: &KeyspaceProgress| {
        let name = history.name.map_or_else(|| format!("db{}", known.id.0), str::to_owned);
        let name = KeyspaceName::new(name).unwrap();
        SavedKeyspace::new(&Keyspace { name, ..Keyspace::first() }, history.mode)
    };
    let (mut encoder, mut body) = BackupEncoder::start(BackupHeader {
        started_at_ms: 0,
        cluster_name: "test".to_owned(),
        cluster_id: "01".to_owned(),
        part: history.last.part,
        keyspaces: history.last.progress.keyspaces.iter().map(definition).collect(),
        access: history.access.clone(),
        base: None,
    });
    encoder.keyspace(0);
    for item in items {
        body.extend(encoder.item(item));
    }
    let keys = encoder.keys();
    body.extend(encoder.finish(BackupSummary { keys, ..history.summary.clone() }));
    body
}

fn point_args(kind: SegmentKind, before_ms: u64) -> PointArgs {
    PointArgs {
        repository: None,
        before: Some(RequestedTime::Absolute(before_ms)),
        generation: None,
        per_key: kind == Round,
        identity: Vec::new(),
        part: Vec::new(),
        scratch: None,
    }
}

impl History {
    fn new() -> History {
        let mut last = Preamble::origin("01".to_owned(), BackupPart::ALL, 1);
        last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(1)));
        History {
            directory: tempfile::tempdir().unwrap(),
            last,
            start_ms: 0,
            summary: BackupSummary::default(),
            access: AccessList::default(),
            saves_access: true,
            name: None,
            mode: Mode::Linearizable,
        }
    }

    fn url(&self) -> &str {
        self.directory.path().to_str().unwrap()
    }

    fn path(&self, number: u64) -> PathBuf {
        let part = match self.last.part {
            BackupPart::ALL => String::new(),
            BackupPart { number, count } => format!("part-{number}-of-{count}"),
        };
        self.directory.path().join(part).join(format!("{:010}/{number:010}", self.last.generation))
    }

    /// Appends a segment, which is a point if it ends a batch.
    fn append(&mut self, kind: SegmentKind, items: Vec<SegmentItem>) {
        let number = self.last.number + 1;
        let time_ms = self.start_ms + number;
        let mut next = Preamble { kind, time_ms, ..self.last.successor() };
        let point =
            Point { first_segment: number, last_segment: number, started_ms: time_ms, ended_ms: time_ms };
        match kind {
            _ if items.last() != Some(&BatchEnd) => {}
            Round => {
                next.progress.first_round.get_or_insert(point);
                next.progress.newest_round = Some(point);
            }
            Exact => next.progress.newest_exact = Some(point),
        }
        if next.progress.keyspaces[0].behind_since.is_none() {
            next.progress.keyspaces[0].round = next.progress.newest_round;
            next.progress.keyspaces[0].exact = next.progress.newest_exact;
        }
        if self.saves_access {
            next.progress.access = Some(SavedAccess { segment: number, time_ms });
        }
        std::fs::create_dir_all(self.path(number).parent().unwrap()).unwrap();
        std::fs::write(self.path(number), next.seal(&encode(items, self))).unwrap();
        self.last = Preamble { continues_batch: false, ..next };
    }

    fn start_generation(&mut self) {
        self.last = self.last.next_origin();
        self.last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(1)));
    }

    /// Removes a generation or a segment.
    fn remove(&self, path: &str) {
        let path = self.directory.path().join(path);
        if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }.unwrap();
    }

    async fn select(
        &self,
        kind: SegmentKind,
        before_ms: u64,
        overwrites: bool,
    ) -> Result<VerifiedPoints, Failure> {
        self.select_with(&point_args(kind, before_ms), RulesUse::Restore, overwrites).await
    }

    async fn select_with(
        &self,
        args: &PointArgs,
        rules: RulesUse,
        overwrites: bool,
    ) -> Result<VerifiedPoints, Failure> {
        let clock = NodesClock::default();
        let request = PointRequest { keyspaces: &[], rules, overwrites, retry_for: Duration::ZERO, clock };
        args.select(self.url(), request).await?.verify(clock).await
    }

    /// The point that lacks nothing.
    async fn verified(&self, kind: SegmentKind, before_ms: u64) -> Result<OpenedPoint, Failure> {
        let VerifiedPoints { mut points, shortfall } = self.select(kind, before_ms, false).await?;
        assert_eq!(points.len(), 1);
        shortfall.map_or(Ok(points.remove(0)), Err)
    }

    fn corrupt_body(&self, number: u64) {
        let mut bytes = std::fs::read(self.path(number)).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        std::fs::write(self.path(number), bytes).unwrap();
    }

    /// The keys and pieces of a point, as `key=value`.
    async fn restore(&self, kind: SegmentKind, before_ms: u64) -> String {
        let mut batches = self.verified(kind, before_ms).await.unwrap().read(&ProgressBar::hidden()).unwrap();
        let mut found = Vec::new();
        while let Some(entry) = batches.next().await.unwrap() {
            let SavedKey { key, versions, collections, .. } = entry.saved;
            let items = collections.iter().flat_map(|collection| collection.elements().contents());
            for value in versions.iter().map(|version| &version.value).chain(items) {
                found.push(format!("{key}={}", String::from_utf8_lossy(value)));
            }
        }
        assert_eq!(batches.finish().await.unwrap().snapshot.is_some(), kind == Exact);
        found.join(" ")
    }

    async fn refusal(&self, kind: SegmentKind) -> String {
        self.verified(kind, u64::MAX).await.map(drop).unwrap_err().line
    }
}

#[tokio::test]
async fn a_range_deletes_only_keys_of_earlier_batches() {
    let mut history = History::new();
    let keys = ["a", "b", "c", "d", "e"].map(|name| put(name, "1"));
    history.append(Round, keys.into_iter().chain([resync("a", "z"), BatchEnd]).collect());
    history.append(Round, vec![put("c", "2"), resync("b", "e"), BatchEnd]);
    history.append(Round, vec![delete("a"), put("d", "3"), put("e", "3"), BatchEnd]);
    assert_eq!(history.restore(Round, 1).await, "a=1 b=1 c=1 d=1 e=1");
    assert_eq!(history.restore(Round, 2).await, "a=1 c=2 e=1");
    assert_eq!(history.restore(Round, 3).await, "c=2 d=3 e=3");
}

#[tokio::test]
async fn an_exact_point_applies_only_to_itself() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "1"), put("b", "1"), BatchEnd]);
    assert!(history.refusal(Exact).await.contains("--per-key"));
    history.append(Exact, vec![put("a", "undecided"), delete("b"), put("a", "2"), BatchEnd]);
    history.append(Round, vec![put("c", "3"), BatchEnd]);
    history.append(Exact, vec![put("d", "4"), BatchEnd]);
    assert_eq!(history.restore(Exact, 3).await, "a=2");
    assert_eq!(history.restore(Exact, 4).await, "a=1 b=1 c=3 d=4");
    assert_eq!(history.restore(Round, 4).await, "a=1 b=1 c=3");
}

#[tokio::test]
async fn an_unfinished_batch_is_ignored_and_a_continued_one_is_whole() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "1"), BatchEnd, put("b", "1"), piece("c", "1", 0, false)]);
    history.append(Round, vec![piece("c", "2", 0, false)]);
    history.last.continues_batch = true;
    history.append(Round, vec![piece("c", "3", 1, true), put("d", "3"), BatchEnd]);
    history.append(Round, vec![delete("a"), resync("a", "z")]);
    history.append(Round, vec![piece("c", "5", 0, true), BatchEnd]);
    assert_eq!(history.restore(Round, 4).await, "a=1 c=2 c=3 d=3");
    assert_eq!(history.restore(Round, 5).await, "a=1 c=5 d=3");
    history.append(Round, vec![piece("c", "6", 0, false), BatchEnd]);
    assert!(history.refusal(Round).await.contains("a piece of a collection is missing"));
}

#[tokio::test]
async fn a_copy_continues_a_collection_in_its_next_batch() {
    let mut history = History::new();
    history.last.progress.keyspaces[0].is_copied = true;
    history.append(Round, vec![piece("b", "abandoned", 0, false), BatchEnd]);
    history.append(Round, vec![resync("a", "z"), BatchEnd, piece("c", "1", 0, false), BatchEnd]);
    history.append(Round, vec![BatchEnd]);
    history.append(Round, vec![piece("c", "2", 1, true), put("d", "2"), BatchEnd]);
    assert_eq!(history.restore(Round, 4).await, "c=1 c=2 d=2");
    history.append(Round, vec![piece("e", "1", 0, false), BatchEnd, piece("e", "3", 2, true), BatchEnd]);
    assert!(history.refusal(Round).await.contains("a piece of a collection is missing"));
}

#[tokio::test]
async fn a_keyspace_that_was_created_again_has_none_of_its_old_keys() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "1"), BatchEnd]);
    history.last.progress.keyspaces[0].id = KeyspaceId(2);
    history.append(Round, vec![put("b", "2"), BatchEnd]);
    assert_eq!(history.restore(Round, 1).await, "a=1");
    assert_eq!(history.restore(Round, 2).await, "b=2");
}

#[tokio::test]
async fn a_keyspace_that_is_behind_returns_to_its_own_point() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "1"), BatchEnd]);
    history.append(Exact, vec![put("a", "2"), BatchEnd]);
    history.last.progress.keyspaces[0].behind_since = Some(PointStart { segment: 3, time_ms: 3 });
    history.append(Round, vec![put("a", "3"), BatchEnd]);
    history.append(Exact, vec![BatchEnd]);
    assert_eq!(history.restore(Round, 4).await, "a=1");
    assert_eq!(history.restore(Exact, 4).await, "a=2");
    assert_eq!(history.verified(Round, 4).await.unwrap().dated_headers()[0].started_at_ms, 1);
    history.last.progress.keyspaces[0].round = None;
    history.append(Round, vec![BatchEnd]);
    assert!(history.refusal(Round).await.contains("unfinished"));
}

#[tokio::test]
async fn a_stalled_keyspace_returns_to_its_point_in_an_earlier_generation() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "1"), BatchEnd]);
    history.append(Exact, vec![put("a", "2"), BatchEnd]);
    for _ in 0..2 {
        history.last = history.last.next_origin();
        history.last.progress.complete_ms = Some(1);
        history.last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(1)));
        history.last.progress.keyspaces[0].behind_since = Some(PointStart { segment: 0, time_ms: 1 });
        history.append(Round, vec![put("b", "3"), BatchEnd]);
    }
    assert_eq!(history.restore(Round, 9).await, "a=1");
    history.last.progress.keyspaces[0].behind_since = None;
    history.append(Round, vec![BatchEnd]);
    assert_eq!(history.restore(Round, 9).await, "b=3");
    assert_eq!(history.restore(Exact, 9).await, "a=2");
}

#[tokio::test]
async fn a_full_copy_gives_way_to_a_round_that_was_stored_meanwhile() {
    let mut history = History::new();
    history.append(Round, vec![BatchEnd]);
    history.append(Round, vec![put("a", "old"), BatchEnd]);
    history.last = history.last.next_origin();
    history.last.progress.complete_ms = Some(2);
    history.last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(1)));
    history.append(Round, vec![put("a", "copy"), BatchEnd]);
    assert_eq!(history.restore(Round, 9).await, "a=old");
    history.append(Round, vec![put("a", "new"), BatchEnd]);
    assert_eq!(history.restore(Round, 9).await, "a=new");
}

#[tokio::test]
async fn a_foreign_segment_fails_either_pass() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "1"), BatchEnd]);
    history.append(Round, vec![BatchEnd]);
    let verified = history.verified(Round, 2).await.unwrap();
    let mut foreign = History::new();
    foreign.append(Round, vec![put("a", "foreign"), BatchEnd]);
    std::fs::copy(foreign.path(1), history.path(1)).unwrap();
    assert!(history.refusal(Round).await.contains("foreign"));
    assert!(verified.read(&ProgressBar::hidden()).unwrap().next().await.is_err());
}

#[tokio::test]
async fn incomplete_collections_are_counted_even_without_their_names() {
    let mut history = History::new();
    history.summary.torn.count = 2;
    history.summary.lost.count = 3;
    history.append(Round, vec![BatchEnd]);
    history.summary = BackupSummary::default();
    history.append(Exact, vec![BatchEnd]);
    for (kind, torn) in [(Round, 2), (Exact, 0)] {
        let summary = history.verified(kind, 2).await.unwrap().first_pass.findings.summary;
        assert_eq!((summary.torn.count, summary.lost.count), (torn, 3));
    }
}

#[tokio::test]
async fn a_point_can_be_read_again() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "1"), BatchEnd]);
    history.append(Round, vec![put("a", "2"), put("b", "2"), BatchEnd]);
    let point = history.verified(Round, 2).await.unwrap();
    assert_eq!(point.key_bounds()[0].all, 3);
    for _ in 0..2 {
        let mut batches = point.read(&ProgressBar::hidden()).unwrap();
        for name in [Some("a"), Some("b"), None] {
            assert_eq!(batches.next().await.unwrap().map(|entry| entry.saved.key), name.map(key));
        }
    }
}

#[tokio::test]
async fn access_rules_are_sought_before_a_damaged_generation() {
    let mut history = History::new();
    history.append(Round, vec![BatchEnd]);
    let damaged = history.directory.path().join("0000000002");
    std::fs::create_dir(&damaged).unwrap();
    std::fs::write(damaged.join("0000000001"), "damaged").unwrap();
    let repository = Repository::open(history.url()).unwrap();
    let mut damaged = Vec::new();
    assert_eq!(rules::SegmentRules::since(&repository, 1, &[], &mut damaged).await.unwrap().len(), 1);
    assert_eq!(damaged.len(), 1);
}

#[test]
fn events_are_sorted_through_several_levels_of_files() {
    let mut sorter = EventSorter::new(std::env::temp_dir(), 1);
    for number in (0..1100).map(|index| index * 7 % 1100) {
        let place = EventPlace { keyspace: 0, position: position("a"), key: Some(key("a")) };
        let order = EventOrder { place, state: Reverse(0), number };
        sorter.add(PointEvent { order, batch: 0, effect: EventEffect::Delete }).unwrap();
    }
    let mut sorted = sorter.finish().unwrap();
    assert!(std::iter::from_fn(|| sorted.next().unwrap()).map(|event| event.order.number).eq(0..1100));
}

#[test]
fn a_time_has_a_zone_or_is_a_duration() {
    assert_eq!(parse_time("1970-01-01T02:00:01.5+02:00"), Ok(RequestedTime::Absolute(1500)));
    assert_eq!(parse_time(&crate::output::utc_ms(86_400_007)), Ok(RequestedTime::Absolute(86_400_007)));
    assert_eq!(parse_time("1800000000040"), Ok(RequestedTime::Absolute(1_800_000_000_040)));
    let earliest_ms = now_ms() - 60_000;
    let Ok(RequestedTime::Relative(parsed_ms)) = parse_time("1m") else { panic!("1m is relative") };
    assert!((earliest_ms..=now_ms() - 60_000).contains(&parsed_ms));
    assert!(parse_time("2026-05-01T12:30:00").is_err());
}
