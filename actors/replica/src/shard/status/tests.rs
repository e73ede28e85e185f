//! The cell of copies: what it holds, byte by byte, and when.

use super::*;
use anser_model::{GcGeneration, Hlc};

const OWN: DirectoryId = DirectoryId([1; 16]);
const FORMER: DirectoryId = DirectoryId([2; 16]);

fn partitions(numbers: &[u16]) -> impl Iterator<Item = PartitionId> {
    numbers.iter().copied().map(PartitionId)
}

fn joining(copies: &Copies) -> Vec<u16> {
    copies.joining().iter().map(|partition| partition.0).collect()
}

#[test]
fn copies_are_rebuilt_once_for_whichever_former_directory_the_ring_names() {
    let filled = |seats: &[DirectoryId]| {
        let mut copies = Copies::default();
        seats.iter().for_each(|ring| copies.fill(OWN, *ring, partitions(&[3])));
        joining(&copies) == [3]
    };
    let another = DirectoryId([3; 16]);
    assert!(!filled(&[OWN]) && filled(&[FORMER]));
    assert!(filled(&[OWN, FORMER]), "another process took its name");
    let mut copies = Copies::default();
    copies.fill(OWN, FORMER, partitions(&[3]));
    copies.finish(PartitionId(3));
    copies.begin_save();
    copies.saved();
    for ring in [another, FORMER, OWN, OWN] {
        copies.fill(OWN, ring, partitions(&[3]));
        assert_eq!(joining(&copies), [], "it was refilled when that one was gone");
    }
}

#[test]
fn one_that_joins_asks_once_what_is_fenced_off() {
    let mut copies = Copies::default();
    copies.arrive();
    copies.fill(OWN, OWN, partitions(&[]));
    assert_eq!(copies.fence(), None);
    copies.raise(Fence::default());
    copies.arrive();
    assert_eq!(copies.fence(), Some(Fence::default()), "it has a seat");
}

#[test]
fn the_cell_has_its_golden_bytes_and_comes_back() {
    let mut copies = Copies::default();
    copies.fill(OWN, FORMER, partitions(&[3, 300]));
    copies.lose(1, partitions(&[17]));
    let cell = copies.begin_save();
    let content = [&[1][..], &[2; 16], &[3, 3, 17, 0xac, 2, 1, 1]].concat();
    assert_eq!(cell, [&[2][..], &content, &[0, 0]].concat(), "nobody has told what is fenced off");
    copies.raise(Fence::default());
    assert_eq!(copies.begin_save(), [&[1][..], &content].concat(), "as version 1 reads it");
    copies.raise(Fence { gc_generation: GcGeneration(300), floor: Hlc(5) });
    assert!(!copies.is_fence_durable());
    let cell = copies.begin_save();
    assert_eq!(cell, [&[2][..], &content, &[1, 0xac, 2, 5, 0]].concat());
    (0..3).for_each(|_| _ = copies.saved());
    assert!(copies.is_fence_durable());
    let mut restored = Copies::restored(Some(&cell)).unwrap();
    assert_eq!((joining(&restored), restored.begin_drops()), (vec![3, 17, 300], vec![1]));
    assert!(restored.begin_drops().is_empty(), "once");
    assert_eq!(restored.fence(), Some(Fence { gc_generation: GcGeneration(300), floor: Hlc(5) }));
    assert!(restored.is_fence_durable());
    for bad in [&b""[..], b"\x03\x00\x00\x00", b"\x01\x00\x00", b"\x01\x00\x00\x00\x00"] {
        assert!(Copies::restored(Some(bad)).is_err(), "{bad:?}");
    }
    assert_eq!(joining(&Copies::restored(None).unwrap()), []);
}

#[test]
fn a_directory_that_is_not_the_rings_holds_nothing_that_was_promised() {
    let held = || partitions(&[0, 2]);
    let mut copies = Copies::default();
    copies.fill(OWN, OWN, held());
    assert!(copies.serves(PartitionId(0)));
    copies.fill(OWN, FORMER, held());
    assert_eq!(joining(&copies), [0, 2]);
    copies.finish(PartitionId(0));
    assert_eq!(joining(&copies), [0, 2], "not durable yet");
    let cell = copies.begin_save();
    assert!(copies.saved());
    assert_eq!(joining(&copies), [2]);
    let mut restored = Copies::restored(Some(&cell)).unwrap();
    restored.fill(OWN, FORMER, held());
    assert_eq!(joining(&restored), [2]);
}

#[test]
fn what_is_rebuilt_while_another_is_saved_waits_for_its_own_save() {
    let mut copies = Copies::default();
    copies.fill(OWN, FORMER, partitions(&[0, 1]));
    copies.finish(PartitionId(0));
    copies.begin_save();
    copies.finish(PartitionId(1));
    assert!(copies.saved() && copies.is_save_due());
    assert_eq!(joining(&copies), [1]);
    copies.begin_save();
    assert!(copies.saved() && !copies.is_save_due());
    assert_eq!(joining(&copies), []);
}

#[test]
fn what_is_lost_while_it_is_saved_as_rebuilt_is_lost() {
    let mut copies = Copies::default();
    copies.fill(OWN, FORMER, partitions(&[0, 1]));
    copies.finish(PartitionId(0));
    assert!(copies.is_save_due());
    copies.begin_save();
    assert!(!copies.is_save_due());
    copies.lose(0, partitions(&[0]));
    let cell = copies.begin_save();
    copies.finish(PartitionId(1));
    assert!(!copies.saved());
    assert_eq!(
        (joining(&copies), copies.begin_drops()),
        (vec![0, 1], vec![]),
        "that it is lost is not durable"
    );
    copies.saved();
    assert_eq!((copies.begin_drops(), joining(&copies)), (vec![0], vec![0, 1]));
    assert_eq!(joining(&Copies::restored(Some(&cell)).unwrap()), [0, 1]);
}

#[test]
fn tables_are_dropped_between_two_saves() {
    let mut copies = Copies::default();
    copies.lose(4, partitions(&[64]));
    assert!(copies.is_void(4) && copies.begin_drops().is_empty());
    copies.begin_save();
    copies.saved();
    assert_eq!(copies.begin_drops(), [4]);
    assert!(copies.is_void(4) && copies.is_wiping());
    copies.dropped(4);
    assert!(!copies.is_void(4) && copies.is_wiping(), "a crash now would drop what is written now");
    copies.begin_save();
    copies.saved();
    assert!(!copies.is_wiping());
    assert_eq!(joining(&copies), [64]);
}
