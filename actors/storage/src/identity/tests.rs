//! Tests of the identity's text, and of the choice between its copies.
//!
//! I-205: from format 12, no fault in one copy of the identity changes the identity of a directory.

use super::IdentityCopy::{Corrupt, Missing, Unreadable, Valid};
use super::*;

const GOLDEN: &str = include_str!("golden.txt");
const CURRENT: IdentityRecord = IdentityRecord {
    directory: DirectoryId([2; 16]),
    node: NodeId([1; 16]),
    shards: 3,
    format: 12,
    is_empty: false,
    generation: 1,
};
const UNPAIRED: IdentityRecord = IdentityRecord { generation: 0, ..CURRENT };
const PREVIOUS: IdentityRecord = IdentityRecord { format: 11, ..UNPAIRED };

fn decode(stored: &[u8]) -> IdentityCopy {
    IdentityCopy::decode(stored, 6..=12)
}

#[test]
fn identity_has_its_golden_text() {
    assert_eq!(CURRENT.encode(), GOLDEN);
    assert_eq!(decode(GOLDEN.as_bytes()), Valid(CURRENT));
    assert!(!PREVIOUS.encode().contains("generation"), "release 0.5.0 accepts no further line");
}

#[test]
fn no_fault_in_one_copy_changes_the_identity() {
    let golden = GOLDEN.as_bytes();
    let empty = IdentityRecord { is_empty: true, ..PREVIOUS };
    let mut faulty = vec![Missing, Unreadable, Valid(PREVIOUS), Valid(empty), decode(&[0; 4096])];
    for position in 0..golden.len() {
        faulty.push(decode(&golden[..position]));
        for bit in 0..8 {
            let mut flipped = golden.to_vec();
            flipped[position] ^= 1 << bit;
            faulty.push(decode(&flipped));
        }
    }
    for fault in faulty {
        assert_ne!(fault, Valid(CURRENT));
        for copies in [[fault.clone(), Valid(CURRENT)], [Valid(CURRENT), fault]] {
            assert_eq!(choose(&copies), IdentityChoice::Use(CURRENT), "{copies:?}");
            assert!(!is_unpaired(&copies), "{copies:?}");
        }
    }
}

#[test]
fn each_step_of_a_raise_opens_and_is_no_damage() {
    for (copies, expected) in [
        ([Valid(PREVIOUS), Missing], PREVIOUS),
        ([Valid(UNPAIRED), Missing], UNPAIRED),
        ([Valid(UNPAIRED), Valid(CURRENT)], CURRENT),
    ] {
        assert_eq!(choose(&copies), IdentityChoice::Use(expected));
        assert!(is_unpaired(&copies), "{copies:?}");
    }
}

#[test]
fn doubtful_copies_yield_no_identity() {
    let newer = decode(IdentityRecord { format: 13, ..CURRENT }.encode().as_bytes());
    let foreign = IdentityRecord { directory: DirectoryId([9; 16]), ..CURRENT };
    for (copies, expected) in [
        ([Missing, Missing], IdentityChoice::Nothing),
        ([newer.clone(), Valid(CURRENT)], IdentityChoice::UnknownFormat("13".into())),
        ([Valid(CURRENT), newer], IdentityChoice::UnknownFormat("13".into())),
        ([Valid(foreign), Valid(CURRENT)], IdentityChoice::Conflict),
        ([Corrupt, Unreadable], IdentityChoice::Unreadable),
        ([Valid(PREVIOUS), Corrupt], IdentityChoice::Lost),
        ([Missing, Corrupt], IdentityChoice::Lost),
    ] {
        assert_eq!(choose(&copies), expected, "{copies:?}");
    }
}
