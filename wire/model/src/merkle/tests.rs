//! Golden fingerprints and unit tests of Merkle trees. The algebraic laws are in `tests/properties`.

use super::*;
use crate::VersionBody;
use crate::id::{DotAuthor, InstanceId, NodeId, RequestId};
use crate::ring::KeyPosition;
use crate::state::{Supersedes, Write};
use crate::{Hlc, state};
use bytes::Bytes;

const ACTOR: DotAuthor = DotAuthor { node: NodeId([7; 16]), life: InstanceId(3) };

fn minted(bodies: &[VersionBody]) -> KeyState {
    let mut state = KeyState::default();
    for (body, seq) in bodies.iter().zip(1..) {
        let rid = RequestId { writer: 1, seq };
        let write = Write {
            rid,
            issued: Hlc(seq),
            expires: None,
            body: body.clone(),
            seen: Supersedes::Nothing,
            retry: false,
        };
        assert!(matches!(state.mint(ACTOR, seq, &write), Ok(state::Minted::New(_))));
    }
    state
}

#[test]
fn fingerprints_are_golden() {
    let value = VersionBody::Value(Bytes::from_static(b"v"));
    let one = minted(std::slice::from_ref(&value));
    let two = minted(&[value, VersionBody::Tombstone]);
    let fingerprints = [Fingerprint::of(b"key", &one), Fingerprint::of(b"key", &two)];
    assert_eq!(fingerprints.map(|fingerprint| format!("{:032x}", fingerprint.0)), GOLDEN);
    assert_eq!(
        fingerprints.map(|fingerprint| format!("{:016x}", short(fingerprint.0))),
        GOLDEN.map(|golden| &golden[16..])
    );
}

const GOLDEN: [&str; 2] = ["41ee634e493fe0ecffd4dc06afc9934f", "883ccc8f2652fb68d15822824b260b45"];

#[test]
fn fingerprint_covers_only_the_key_and_live_dots() {
    let of = |text: &'static str| minted(&[VersionBody::Value(Bytes::from_static(text.as_bytes()))]);
    assert_eq!(Fingerprint::of(b"k", &of("a")), Fingerprint::of(b"k", &of("b")), "the value is excluded");
    assert_ne!(Fingerprint::of(b"k", &of("a")), Fingerprint::of(b"l", &of("a")));
    assert_ne!(Fingerprint::of(b"k", &of("a")), Fingerprint::of(b"k", &minted(&[VersionBody::Tombstone])));
    assert_eq!(Fingerprint::of(b"k", &KeyState::default()), Fingerprint::NONE);
}

#[test]
fn depth_grows_with_the_key_count() {
    let depths = [0, 64, 65, 1024, 1025, 16 << 10, 4 << 20, (4 << 20) + 1, 1 << 30, u64::MAX].map(depth_for);
    assert_eq!(depths, [0, 0, 1, 1, 2, 2, 3, 4, 5, 6]);
}

#[test]
fn leaves_cover_ranges_of_key_positions() {
    assert_eq!(MerkleTree::positions(0, 0), KeyPosition(0)..=KeyPosition(u32::MAX));
    assert_eq!(MerkleTree::positions(1, 15), KeyPosition(0xf000_0000)..=KeyPosition(u32::MAX));
    assert_eq!(MerkleTree::positions(6, 1), KeyPosition(0x100)..=KeyPosition(0x1ff));
    for depth in 0..=DEPTH_MAX {
        for position in [0, 1, 0x1234_5678, u32::MAX].map(KeyPosition) {
            assert!(
                MerkleTree::positions(depth, leaf_of(position, depth)).contains(&position),
                "{depth} {position:?}"
            );
        }
    }
}

#[test]
fn delta_leaves_are_sorted_and_in_range() {
    let one = HashSum { hash: 1, keys: 1 };
    assert!(MerkleDelta::from_parts(1, alloc::vec![(3, one), (15, one)]).is_some());
    assert_eq!(MerkleDelta::from_parts(1, alloc::vec![(3, one), (16, one)]), None);
    assert_eq!(MerkleDelta::from_parts(1, alloc::vec![(3, one), (3, one)]), None);
    assert_eq!(MerkleDelta::from_parts(DEPTH_MAX + 1, Vec::new()), None);
    let mut delta = MerkleDelta::new(1);
    delta.push(KeyPosition(0), one);
    delta.push(KeyPosition(5), -one);
    assert!(delta.leaves().is_empty(), "changes that cancel out are not stored");
}

#[test]
fn nodes_outside_the_tree_are_empty() {
    let mut tree = MerkleTree::new(1);
    tree.change(KeyPosition(0), HashSum { hash: 9, keys: 1 });
    assert_eq!(tree.node(0, 0), tree.root());
    assert!(
        [tree.node(2, 0), tree.node(1, 16), tree.node(0, 1), tree.node(1, u32::MAX)]
            .iter()
            .all(HashSum::is_zero)
    );
    assert_eq!((tree.children(0, 0).len(), tree.children(1, 0).len()), (FAN_OUT, 0));
    assert!(!MerkleTree::new(2).apply(&MerkleDelta::new(1)), "the delta is too coarse");
}

#[test]
fn delta_entry_takes_28_bytes() {
    assert_eq!(size_of::<(u32, HashSum)>(), 28);
}
