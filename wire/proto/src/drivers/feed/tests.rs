//! Tests of the driver against scripted replies, and of the cursor's format.
//!
//! I-300: a round adopts only checkpoints of its first poll, and none that covers an unread change.

use super::*;
use crate::checkpoint::Checkpoint;
use crate::checkpoint::ShardId;
use crate::feed::read::{FeedKey, FeedPage, FeedPoll, PolledShard};
use crate::queries::range::Boundary;
use anser_model::ring::DcName;
use anser_model::{InstanceId, Key, NodeId, PartitionId};
use xxhash_rust::xxh3::xxh3_64;

const PARTITIONS: u16 = 8;

/// Three nodes with one shard each. Every partition has the keys `a` and `b`, in one group and on two pages.
struct Cluster {
    poll: FeedPoll,
    /// The partition whose pages the last node misses.
    missed: Option<u16>,
    failing: Option<u16>,
}

struct Consumer {
    driver: FeedDriver<()>,
    calls: Vec<FeedCall>,
    calls_max: usize,
    now: Duration,
}

impl Cluster {
    fn at(lsn: u64, has_continuous: bool) -> Cluster {
        let all: Vec<_> = (0..PARTITIONS).map(PartitionId).collect();
        let shard = |node| PolledShard {
            id: ShardId { node: NodeId([node; 16]), index: 0, count: 1 },
            checkpoint: Checkpoint { instance: InstanceId(7), lsn, counter: 4, missed: None },
            named: all.clone(),
            has_continuous,
        };
        let poll = FeedPoll {
            site: None,
            partitions: PARTITIONS,
            is_grouped: true,
            retention_ms: 60_000,
            shards: (1..=3).map(shard).collect(),
            to_read: all,
            removed: Vec::new(),
        };
        Cluster { poll, missed: None, failing: None }
    }

    fn reply(&self, request: &FeedRequest) -> Result<FeedReply, ()> {
        let FeedAction::Page(page) = &request.action else { return Ok(FeedReply::Poll(self.poll.clone())) };
        if self.failing == Some(page.partition.0) {
            return Err(());
        }
        let is_first = page.from.key.is_empty();
        let key = Key::new(if is_first { "a" } else { "b" }).unwrap();
        let answers = if self.missed == Some(page.partition.0) { 2 } else { 3 };
        Ok(FeedReply::Page(FeedPage {
            next: is_first.then(|| Boundary::above(0, &key)),
            changes: vec![FeedKey { position: 0, key, content: None }],
            is_resync: request.checkpoints.is_empty(),
            answered: (1..=answers).map(|node| NodeId([node; 16])).collect(),
        }))
    }

    /// One batch of a new consumer.
    fn read(&self, start: FeedStart, events_max: usize) -> RawBatch {
        Consumer::new(start, FeedOptions { events_max, ..FeedOptions::default() }).batch(self).unwrap()
    }
}

impl Consumer {
    fn new(start: FeedStart, options: FeedOptions) -> Consumer {
        let driver = FeedDriver::new(source(), start, options).unwrap();
        Consumer { driver, calls: Vec::new(), calls_max: 0, now: Duration::ZERO }
    }

    /// The newest request is answered first.
    fn batch(&mut self, cluster: &Cluster) -> Result<RawBatch, FeedError<()>> {
        loop {
            match self.driver.next(self.now) {
                FeedStep::Send(call) => self.calls.push(call),
                FeedStep::Wait => {
                    self.calls_max = self.calls_max.max(self.calls.len());
                    let call = self.calls.pop().unwrap();
                    self.driver.on_reply(call.id, cluster.reply(&call.request));
                }
                FeedStep::Pause(pause) => self.now += pause,
                FeedStep::Batch(batch) => return Ok(batch),
                FeedStep::Failed(error) => return Err(error),
            }
        }
    }
}

fn source() -> FeedSource {
    FeedSource { cluster: ClusterId([9; 16]), keyspace: KeyspaceName::default(), keyspace_id: KeyspaceId(5) }
}

fn after(batch: &RawBatch) -> FeedStart {
    FeedStart::After(batch.cursor.to_string().parse().unwrap())
}

/// A cursor with every shard at LSN 10.
fn caught_up() -> FeedStart {
    after(&Cluster::at(10, false).read(FeedStart::Now, 100))
}

fn keys(batch: &RawBatch) -> String {
    let key = |change: &RawChange| format!("{}{}", change.position.partition, change.key);
    batch.changes.iter().map(key).collect::<Vec<_>>().join(" ")
}

fn resyncs(batch: &RawBatch) -> Vec<String> {
    batch.resyncs.iter().map(|range| format!("{}..{}", range.start, range.end)).collect()
}

fn lsns(batch: &RawBatch) -> Vec<u64> {
    batch.cursor.checkpoints.values().map(|checkpoint| checkpoint.lsn).collect()
}

fn missed_by_last(batch: &RawBatch) -> Vec<u16> {
    let (_, checkpoint) = batch.cursor.checkpoints.last_key_value().unwrap();
    (0..PARTITIONS).filter(|partition| checkpoint.has_missed(PartitionId(*partition))).collect()
}

/// I-301: a batch has whole pages in the order of their positions, and its cursor follows the last.
#[test]
fn concurrent_pages_are_reported_in_order() {
    let mut cluster = Cluster::at(10, false);
    cluster.poll.to_read = [1, 2, 5].map(PartitionId).to_vec();
    let mut consumer = Consumer::new(FeedStart::Beginning, FeedOptions::default());
    let batch = consumer.batch(&cluster).unwrap();
    assert_eq!(keys(&batch), "1a 1b 2a 2b 5a 5b");
    assert_eq!(resyncs(&batch), ["000100000000..000300000000", "000500000000..000600000000"]);
    assert!(batch.begins_round && batch.is_caught_up && consumer.calls_max > 1);
    assert!(consumer.batch(&cluster).unwrap().resyncs.is_empty());
    assert_eq!(consumer.now, Duration::from_secs(1));
}

#[test]
fn cursor_continues_within_a_group_unless_it_is_rounded_down() {
    let mut cluster = Cluster::at(10, false);
    let first = cluster.read(FeedStart::Beginning, 1);
    assert_eq!(resyncs(&first), ["000000000000..0000000000006100"]);
    assert_eq!(keys(&cluster.read(after(&first), 1)), "0b");
    assert_eq!(keys(&cluster.read(FeedStart::After(first.cursor.without_key()), 1)), "0a");
    cluster.poll.to_read.remove(0);
    assert_eq!(keys(&cluster.read(after(&first), 1)), "1a");
}

#[test]
fn round_adopts_the_checkpoints_of_its_first_poll() {
    let first = Cluster::at(20, true).read(caught_up(), 1);
    assert_eq!(lsns(&first), [10, 10, 10]);
    assert_eq!(lsns(&Cluster::at(30, true).read(after(&first), 100)), [20, 20, 20]);
}

#[test]
fn shard_that_misses_a_named_page_keeps_its_checkpoint() {
    let mut cluster = Cluster { missed: Some(3), ..Cluster::at(20, true) };
    assert_eq!(lsns(&cluster.read(caught_up(), 100)), [20, 20, 10]);
    cluster.poll.shards[2].named.remove(3);
    assert_eq!(lsns(&cluster.read(caught_up(), 100)), [20, 20, 20]);
}

#[test]
fn shard_that_misses_a_later_poll_keeps_its_checkpoint() {
    let mut cluster = Cluster::at(20, true);
    let first = cluster.read(caught_up(), 1);
    cluster.poll.shards.pop();
    cluster.poll.to_read.clear();
    assert_eq!(lsns(&cluster.read(after(&first), 100)), [20, 20, 10]);
}

#[test]
fn new_shard_advances_and_lists_its_missed_partitions() {
    let cluster = Cluster { missed: Some(3), ..Cluster::at(20, false) };
    let batch = cluster.read(caught_up(), 100);
    assert_eq!(lsns(&batch), [20, 20, 20]);
    assert_eq!(missed_by_last(&batch), [3]);

    let mut cluster = Cluster::at(20, false);
    let first = cluster.read(caught_up(), 10);
    cluster.poll.shards.pop();
    assert_eq!(missed_by_last(&cluster.read(after(&first), 100)), [5, 6, 7]);
}

/// I-302: after a failure, a feed continues from the cursor of its last batch.
#[test]
fn failed_page_is_read_again_after_the_pages_before_it() {
    let cluster = Cluster { failing: Some(2), ..Cluster::at(20, true) };
    let mut consumer = Consumer::new(caught_up(), FeedOptions::default());
    assert_eq!(keys(&consumer.batch(&cluster).unwrap()), "0a 0b 1a 1b");
    assert_eq!(consumer.batch(&cluster), Err(FeedError::Request(())));
    consumer.now += Duration::from_secs(61);
    let rest = consumer.batch(&Cluster::at(30, true)).unwrap();
    assert!(keys(&rest).starts_with("2a 2b 3a") && !rest.begins_round && rest.outlasts_retention);
    assert_eq!(lsns(&rest), [20, 20, 20]);
}

#[test]
fn round_outlasts_the_retention_although_each_batch_has_its_own_driver() {
    let cluster = Cluster::at(20, false);
    let mut start = FeedStart::Beginning;
    // The clock of the second driver is behind. The fourth ends the round.
    for (now_s, events_max, outlasts) in
        [(100, 1, false), (90, 1, false), (160, 1, false), (161, 100, true), (162, 1, false)]
    {
        let mut consumer = Consumer::new(start, FeedOptions { events_max, ..FeedOptions::default() });
        consumer.now = Duration::from_secs(now_s);
        let batch = consumer.batch(&cluster).unwrap();
        assert_eq!(batch.outlasts_retention, outlasts, "at {now_s} s");
        start = after(&batch);
    }
}

#[test]
fn another_site_begins_a_first_round() {
    let mut cluster = Cluster::at(20, true);
    let first = cluster.read(caught_up(), 5);
    cluster.poll.site = DcName::new("west").ok();
    let empty = cluster.read(after(&first), 100);
    assert!(empty.begins_round && empty.changes.is_empty() && empty.resyncs.is_empty());
    let batch = cluster.read(after(&empty), 100);
    assert_eq!(resyncs(&batch), ["000000000000..000800000000"]);
}

#[test]
fn shortfall_names_the_site_to_which_a_cursor_is_bound() {
    let mut cluster = Cluster::at(10, false);
    cluster.poll.site = DcName::new("west").ok();
    let cursor = cluster.read(FeedStart::Now, 1).cursor;
    for is_local in [true, false] {
        let text = source().request(&cursor, FeedAction::Poll { is_local }).explain_shortfall(1, 2);
        assert!(text.contains("1 of the 2 replicas"), "{text}");
        assert_eq!(text.contains("data centre west"), is_local, "{text}");
        assert_eq!(text.contains("level quorum"), is_local, "{text}");
    }
}

#[test]
fn checkpoints_of_former_shards_are_dropped() {
    let mut cluster = Cluster::at(20, true);
    cluster.poll.removed = vec![cluster.poll.shards.remove(0).id.node];
    cluster.poll.shards[0].id.count = 2;
    assert_eq!(lsns(&cluster.read(caught_up(), 100)), [20, 20]);
}

/// I-303: a cursor is accepted only for its cluster and keyspace, and for parts within its own.
#[test]
fn cursor_is_valid_only_within_its_keyspace_and_part() {
    let part =
        |index, count| FeedOptions { part: FeedPart::new(index, count).unwrap(), ..FeedOptions::default() };
    let batch = Consumer::new(caught_up(), part(1, 4)).batch(&Cluster::at(20, true)).unwrap();
    assert_eq!(keys(&batch), "2a 2b 3a 3b");
    let refusal = |source, options| FeedDriver::<()>::new(source, after(&batch), options).err();
    assert_eq!(refusal(source(), part(3, 8)), None);
    for other in [part(0, 1), part(0, 4), part(4, 8)] {
        assert_eq!(refusal(source(), other), Some(BadCursor::OtherPart));
    }
    for other in [
        FeedSource { cluster: ClusterId([8; 16]), ..source() },
        FeedSource { keyspace_id: KeyspaceId(6), ..source() },
    ] {
        assert_eq!(refusal(other, part(1, 4)), Some(BadCursor::OtherKeyspace));
    }
}

#[test]
fn cursor_has_its_golden_bytes_and_detects_changes() {
    let mut cluster = Cluster { missed: Some(0), ..Cluster::at(10, false) };
    cluster.poll.shards.drain(..2);
    cluster.poll.site = DcName::new("w").ok();
    let cursor = cluster.read(after(&cluster.read(FeedStart::Now, 1)), 1).cursor;
    let shard = [&[1][..], &[3; 16], &[1, 1, 0, 7, 10, 4]].concat();
    let head = [&[1][..], &[9; 16], &[5, 0, 1, 1, 1, b'w']].concat();
    let mut golden = [&head[..], &shard, &[0, 1, 0, 0, 2, b'a', 0], &shard, &[1, 0, 0, 0, 0]].concat();
    let seal = |content: &[u8]| [content, &xxh3_64(content).to_le_bytes()].concat();
    let bytes = seal(&golden);
    assert_eq!(cursor.to_bytes(), bytes);
    assert_eq!(FeedCursor::from_bytes(&bytes), Ok(cursor));
    for at in 0..bytes.len() {
        let mut altered = bytes.clone();
        altered[at] ^= 1;
        assert_eq!(FeedCursor::from_bytes(&altered), Err(BadCursor::Malformed));
        assert_eq!(FeedCursor::from_bytes(&bytes[..at]), Err(BadCursor::Malformed));
    }
    golden[0] = 2;
    assert_eq!(FeedCursor::from_bytes(&seal(&golden)), Err(BadCursor::UnknownVersion(2)));
}
