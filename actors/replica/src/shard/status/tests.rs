//! Tests of the replica status: its stored bytes, and when each change takes effect.

use super::*;
use anser_machine::{DamagedTable, Lsn};
use anser_model::{GcGeneration, Hlc, InstanceId, KeyspaceId};
use anser_proto::checkpoint::Checkpoint;
use anser_proto::replicate::{KeySet, KeySpan};

const OWN: DirectoryId = DirectoryId([1; 16]);
const FORMER: DirectoryId = DirectoryId([2; 16]);

fn partitions(numbers: &[u16]) -> impl Iterator<Item = PartitionId> {
    numbers.iter().copied().map(PartitionId)
}

fn lost(status: &ReplicaStatus) -> Vec<u16> {
    status.lost.iter().map(|partition| partition.0).collect()
}

#[test]
fn replicas_are_rebuilt_once_whichever_former_directory_the_ring_names() {
    let is_lost_after = |named: &[DirectoryId]| {
        let mut status = ReplicaStatus::intact();
        named.iter().for_each(|ring| status.bind_directory(OWN, *ring, partitions(&[3])));
        lost(&status) == [3]
    };
    let another = DirectoryId([3; 16]);
    assert!(!is_lost_after(&[OWN]) && is_lost_after(&[FORMER]));
    assert!(is_lost_after(&[OWN, FORMER]), "another process used this node's identity");
    let mut status = ReplicaStatus::intact();
    status.bind_directory(OWN, FORMER, partitions(&[3]));
    status.finish_rebuild(PartitionId(3));
    status.begin_save();
    status.saved();
    for ring in [another, FORMER, OWN, OWN] {
        status.bind_directory(OWN, ring, partitions(&[3]));
        assert_eq!(lost(&status), [], "the rebuild happened after that directory was lost");
    }
}

#[test]
fn a_new_node_lacks_a_fence_only_until_it_has_learned_one() {
    let mut status = ReplicaStatus::intact();
    status.mark_new_node();
    status.bind_directory(OWN, OWN, partitions(&[]));
    assert_eq!(status.fence(), None);
    status.raise_fence(Fence::default());
    status.mark_new_node();
    assert_eq!(status.fence(), Some(Fence::default()), "the directory is bound to the ring");
}

#[test]
fn the_slot_matches_its_golden_bytes_and_round_trips() {
    let mut status = ReplicaStatus::intact();
    status.bind_directory(OWN, FORMER, partitions(&[3, 300]));
    status.lose(PartitionId(17));
    status.discarded.insert(1);
    let slot = status.begin_save();
    let content = [&[1][..], &[2; 16], &[3, 3, 17, 0xac, 2, 1, 1]].concat();
    assert_eq!(slot, [&[2][..], &content, &[0, 0]].concat(), "the fence is unknown");
    status.raise_fence(Fence::default());
    assert_eq!(status.begin_save(), [&[1][..], &content].concat(), "format 1");
    status.raise_fence(Fence { gc_generation: GcGeneration(300), floor: Hlc(5) });
    assert!(status.durable_fence().is_none());
    let slot = status.begin_save();
    assert_eq!(slot, [&[2][..], &content, &[1, 0xac, 2, 5, 0]].concat());
    (0..3).for_each(|_| _ = status.saved());
    assert!(status.durable_fence().is_some());
    let restored = ReplicaStatus::decode(Some(&slot)).unwrap();
    assert_eq!(lost(&restored), [3, 17, 300]);
    assert_eq!(restored.discarded, BTreeSet::from([1]));
    assert_eq!(restored.fence(), Some(Fence { gc_generation: GcGeneration(300), floor: Hlc(5) }));
    assert!(restored.durable_fence().is_some());
    for bad in [&b""[..], b"\x03\x00\x00\x00", b"\x01\x00\x00", b"\x01\x00\x00\x00\x00"] {
        assert!(ReplicaStatus::decode(Some(bad)).is_none(), "{bad:?}");
    }
    assert_eq!(lost(&ReplicaStatus::decode(None).unwrap()), []);
}

/// A saved status with a writer ID in partitions 3 and 300.
fn with_writers() -> ReplicaStatus {
    let mut status = ReplicaStatus::intact();
    status.bind_directory(OWN, OWN, partitions(&[3, 300]));
    status.writers.keep(PartitionId(3), 7);
    status.writers.keep(PartitionId(300), u64::MAX);
    ReplicaStatus::decode(Some(&status.begin_save())).unwrap()
}

fn writers(status: &ReplicaStatus) -> Vec<Option<u64>> {
    partitions(&[3, 300]).map(|partition| status.writers.get(partition)).collect()
}

#[test]
fn the_slot_has_format_3_only_while_there_are_writer_ids() {
    let mut status = with_writers();
    assert_eq!(writers(&status), [Some(7), Some(u64::MAX)]);
    let content = [&[1][..], &[1; 16], &[0, 0]].concat();
    let slot = status.begin_save();
    assert_eq!(slot, [&[3][..], &content, &[1, 0, 0, 0], &[2, 3, 7, 0xac, 2], &[0xff; 9], &[1]].concat());
    assert!((0..slot.len()).all(|cut| ReplicaStatus::decode(Some(&slot[..cut])).is_none()));
    status.writers.discard_all();
    assert_eq!(status.begin_save(), [&[1][..], &content].concat());
}

#[test]
fn the_save_that_records_a_loss_discards_the_writer_ids() {
    let saved = |mut status: ReplicaStatus| {
        assert!(status.is_save_due());
        writers(&ReplicaStatus::decode(Some(&status.begin_save())).unwrap())
    };
    let mut partly_lost = with_writers();
    partly_lost.lose(PartitionId(3));
    assert_eq!(saved(partly_lost), [None, Some(u64::MAX)]);
    let mut replaced = with_writers();
    replaced.bind_directory(OWN, FORMER, partitions(&[3]));
    assert_eq!(saved(replaced), [None, None], "hints have writer IDs too");
}

proptest::proptest! {
    #[test]
    fn arbitrary_slots_are_decoded_without_a_panic(format in 0..5_u8, rest: Vec<u8>) {
        ReplicaStatus::decode(Some(&[&[format][..], &rest].concat()));
    }
}

#[test]
fn a_directory_that_the_ring_does_not_name_has_lost_its_replicas() {
    let held = || partitions(&[0, 2]);
    let mut status = ReplicaStatus::intact();
    status.bind_directory(OWN, OWN, held());
    assert!(status.serves(PartitionId(0)));
    status.bind_directory(OWN, FORMER, held());
    assert_eq!(lost(&status), [0, 2]);
    status.finish_rebuild(PartitionId(0));
    assert_eq!(lost(&status), [0, 2], "not durable yet");
    let slot = status.begin_save();
    assert!(status.saved());
    assert_eq!(lost(&status), [2]);
    let mut restored = ReplicaStatus::decode(Some(&slot)).unwrap();
    restored.bind_directory(OWN, FORMER, held());
    assert_eq!(lost(&restored), [2]);
}

#[test]
fn a_rebuild_that_finishes_during_a_save_waits_for_the_next_save() {
    let mut status = ReplicaStatus::intact();
    status.bind_directory(OWN, FORMER, partitions(&[0, 1]));
    status.finish_rebuild(PartitionId(0));
    status.begin_save();
    status.finish_rebuild(PartitionId(1));
    assert!(status.saved() && status.is_save_due());
    assert_eq!(lost(&status), [1]);
    status.begin_save();
    assert!(status.saved() && !status.is_save_due());
    assert_eq!(lost(&status), []);
}

#[test]
fn a_loss_overrides_a_rebuild_that_is_being_saved() {
    let mut status = ReplicaStatus::intact();
    status.bind_directory(OWN, FORMER, partitions(&[0, 1]));
    status.finish_rebuild(PartitionId(0));
    assert!(status.is_save_due());
    status.begin_save();
    assert!(!status.is_save_due());
    status.lose(PartitionId(0));
    let slot = status.begin_save();
    status.finish_rebuild(PartitionId(1));
    assert!(!status.saved());
    status.saved();
    assert_eq!(lost(&status), [0, 1]);
    assert_eq!(lost(&ReplicaStatus::decode(Some(&slot)).unwrap()), [0, 1]);
}

#[test]
fn the_slot_with_holes_matches_its_golden_bytes_and_round_trips() {
    let mut status = ReplicaStatus::intact();
    let blocks = [(TableId(300), 5)].into();
    let damage = DamagedTable { id: TableId(300), group: 1, age: 9, is_index_lost: false, blocks };
    let keys =
        KeySpan { partition: PartitionId(17), from: Bytes::from_static(b"ab"), to: Bytes::from_static(b"c") };
    status.holes.add_damage(damage.clone());
    status.open_holes(
        HoleCause::Table,
        Some(damage.id),
        vec![LostKeys { span: keys.clone(), keys: KeySet::all() }],
    );
    let slot = status.begin_save();
    let before_holes = b"\x04\x00\x00\x00\x01\x00\x00\x00\x00";
    let holes = b"\x01\x11\x02ab\x01c\xac\x02\x00";
    let tables = b"\x01\xac\x02\x01\x09\x00\x01\xac\x02\x05";
    assert_eq!(slot, [&before_holes[..], holes, tables].concat());
    let mut restored = ReplicaStatus::decode(Some(&slot)).unwrap();
    assert!(restored.holes.unfilled().eq([(&keys, &KeySet::all())]));
    assert!(restored.holes.damaged_tables().eq([&damage]));
    assert!((0..slot.len()).all(|length| ReplicaStatus::decode(Some(&slot[..length])).is_none()));
    restored.holes.close(damage.id);
    assert_eq!(restored.begin_save(), [1, 0, 0, 0][..], "without holes, the slot has an older format");
}

#[test]
fn the_slot_with_keys_matches_its_golden_bytes_and_round_trips() {
    let mut status = ReplicaStatus::intact();
    status.lost_log_ends = 3;
    let span =
        KeySpan { partition: PartitionId(17), from: Bytes::from_static(b"ab"), to: Bytes::from_static(b"c") };
    status.open_holes(HoleCause::LogRecord, None, vec![LostKeys { span, keys: KeySet::from_iter([5, 6]) }]);
    status.holes.fill((PartitionId(17), 1), &KeySet::from_iter([6]));
    let slot = status.begin_save();
    let before_holes = b"\x05\x00\x00\x00\x01\x00\x00\x00\x00";
    let holes = b"\x01\x11\x02ab\x01c\x00\x00\x00";
    let cause = b"\x01\x00\x01\x00";
    let lost = b"\x01\x10\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x06";
    let rest = b"\x01\x01\x08\0\0\0\0\0\0\0\x06";
    assert_eq!(slot, [&before_holes[..], holes, cause, lost, rest, b"\x03"].concat());
    assert_eq!(ReplicaStatus::decode(Some(&slot)).unwrap().begin_save(), slot);
    assert!((0..slot.len()).all(|length| ReplicaStatus::decode(Some(&slot[..length])).is_none()));
}

proptest::proptest! {
    #[test]
    fn arbitrary_slots_decode_or_fail(format in 0..8_u8, rest in proptest::collection::vec(0..4_u8, 0..60)) {
        if let Some(mut status) = ReplicaStatus::decode(Some(&[&[format][..], &rest].concat())) {
            status.holes.repairs();
            proptest::prop_assert!(ReplicaStatus::decode(Some(&status.begin_save())).is_some());
        }
    }
}

const FEED_TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(2) };
const CHECKPOINT: Checkpoint = Checkpoint { instance: InstanceId(9), lsn: 7, counter: 1, missed: None };

fn with_feed() -> ReplicaStatus {
    let mut status = ReplicaStatus::intact();
    status.feeds.record_start(CHECKPOINT.instance, Lsn(4));
    status.feeds.enable(FEED_TREE.keyspace, Lsn(5));
    status.feeds.number(FEED_TREE);
    status.feeds.advance_horizon(FEED_TREE.keyspace, 1000, 300, Lsn(6));
    status
}

fn with_accepted_loss() -> ReplicaStatus {
    let mut status = ReplicaStatus::intact();
    status.lose(PartitionId(3));
    status.intact_sources.insert(PartitionId(3), [NodeId([7; 16])].into());
    status
}

#[test]
fn slot_with_an_accepted_loss_has_its_golden_bytes() {
    let before_feeds = b"\x07\x00\x01\x03\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00";
    let no_feeds = [0; 3];
    let no_holes = [0; 2];
    let slot = [&before_feeds[..], &no_feeds, b"\x01\x03\x01", &[7; 16], &no_holes].concat();
    assert_eq!(with_accepted_loss().begin_save(), slot);
    assert_eq!(ReplicaStatus::decode(Some(&slot)).unwrap().begin_save(), slot);
    assert!((0..slot.len()).all(|length| ReplicaStatus::decode(Some(&slot[..length])).is_none()));
}

#[test]
fn acceptance_ends_with_its_rebuild_and_covers_no_later_loss() {
    let endings: [fn(&mut ReplicaStatus); 3] = [
        |status| status.finish_rebuild(PartitionId(3)),
        |status| status.lose(PartitionId(3)),
        |status| status.bind_directory(OWN, FORMER, partitions(&[3])),
    ];
    for end in endings {
        let mut status = with_accepted_loss();
        end(&mut status);
        let restored = ReplicaStatus::decode(Some(&status.begin_save())).unwrap();
        assert_eq!(restored.intact_sources(PartitionId(3)), None);
    }
}

#[test]
fn slot_with_a_feed_has_its_golden_bytes() {
    let before_feeds = b"\x06\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00";
    let history_and_counter = b"\x01\x09\x04\x00\x01";
    let feed = b"\x01\x02\x05\x01\xac\x02\x06\x01\x03\x01";
    let slot = [&before_feeds[..], history_and_counter, feed].concat();
    assert_eq!(with_feed().begin_save(), slot);
    assert_eq!(ReplicaStatus::decode(Some(&slot)).unwrap().begin_save(), slot);
    assert!((0..slot.len()).all(|length| ReplicaStatus::decode(Some(&slot[..length])).is_none()));
}

/// I-288: a shard durably discards a replica's number before the replica can lose an entry, and never assigns
/// that number again. Also checked by `replica_that_returns_from_a_move_is_new`.
#[test]
fn save_of_a_loss_discards_only_the_affected_replica_numbers() {
    let survives = |event: &dyn Fn(&mut ReplicaStatus)| {
        let mut status = with_feed();
        event(&mut status);
        let mut restored = ReplicaStatus::decode(Some(&status.begin_save())).unwrap();
        restored.feeds.number(FEED_TREE);
        restored.feeds.is_continuous(FEED_TREE, &CHECKPOINT, Lsn(7))
    };
    let holes = [(2, KeySet::all(), false), (2, KeySet::none(), true), (1, KeySet::all(), true)];
    for (keyspace, keys, expected) in holes {
        let span = span::of_tree(TreeId { keyspace: KeyspaceId(keyspace), ..FEED_TREE });
        let hole = LostKeys { span, keys };
        let is_kept = survives(&|status| status.open_holes(HoleCause::LogRecord, None, vec![hole.clone()]));
        assert_eq!(is_kept, expected, "{hole:?}");
    }
    assert!(survives(&|status| status.lose(PartitionId(4))));
    assert!(!survives(&|status| status.lose(PartitionId(3))));
    assert!(!survives(&|status| status.bind_directory(OWN, FORMER, partitions(&[3]))));
}
