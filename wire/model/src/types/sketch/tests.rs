//! Sketches against values that were recorded from Redis 7.2.11 (I-270), and their lattice laws.

use super::{BUCKETS, BadSketch, Sketch};
use alloc::borrow::Cow;
use core::ops::Range;

/// The elements have many lengths, and bytes with the high bit.
fn sketch_of(numbers: Range<usize>) -> Sketch {
    let mut sketch = Sketch::default();
    for number in numbers {
        let mut element = number.to_string().into_bytes();
        element.resize(element.len() + number % 20, 0xe9);
        sketch.insert(&element);
    }
    sketch
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// I-270: the same elements give a sketch the same buckets and count as in Redis 7.2, and each reads the
/// strings of the other.
#[test]
fn strings_and_counts_equal_those_of_redis() {
    for (elements, count, length, checksum) in [
        (0, 0, 18, 0x524b_c36d_036c_0579),
        (1, 1, 21, 0x09b3_a6ff_a7c5_6d77),
        (20, 20, 76, 0x7373_f974_bd03_4fce),
        (1_000, 991, 1_888, 0xb92f_bcea_21e3_9729),
        (1_600, 1_590, 2_864, 0xad14_63a2_841c_6cce),
        (1_700, 1_696, 12_304, 0xf0f4_df86_5d14_ff74),
        (7_000, 7_063, 12_304, 0xdb25_f14c_a1a5_7fd8),
        (100_000, 100_675, 12_304, 0xc5de_f8a8_e22e_c5e8),
    ] {
        let sketch = sketch_of(0..elements);
        let string = sketch.encode();
        assert_eq!((sketch.count(), string.len(), fnv1a(&string)), (count, length, checksum), "{elements}");
        assert!(Sketch::decode(&string).unwrap().ranks == sketch.ranks, "{elements}");
        assert_eq!(Sketch::cached_count(&string), None);
    }
}

#[test]
fn extreme_ranks_are_counted_as_in_redis() {
    for (least, distinct, count) in
        [(0, 64, 375_261), (1, 1, 23_637), (30, 22, 139_539_823_917_546), (47, 5, 4_341_871_085_967_996_416)]
    {
        let ranks: Vec<u8> = (0..BUCKETS).map(|index| (least + index % distinct) as u8).collect();
        let string = Sketch { ranks, is_dense: false }.encode();
        assert_eq!(Sketch::decode(&string).unwrap().count(), count);
    }
    assert_eq!(Sketch { ranks: vec![51; BUCKETS], is_dense: true }.count(), i64::MAX);
}

#[test]
fn string_that_redis_has_counted_is_read() {
    let hex = include_str!("golden.txt").trim();
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    let string: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
    assert_eq!(Sketch::decode(&string), Ok(sketch_of(0..20)));
    assert_eq!(Sketch::cached_count(&string), Some(20));
}

#[test]
fn rank_beyond_the_sparse_encoding_makes_a_sketch_dense() {
    for (rank, length) in [(32, 20), (33, Sketch::BYTES_MAX)] {
        let mut sketch = Sketch::default();
        sketch.ranks[..5].fill(rank);
        let string = sketch.encode();
        assert_eq!(string.len(), length);
        assert!(Sketch::decode(&string).unwrap().ranks == sketch.ranks);
    }
}

#[test]
fn damaged_strings_are_rejected() {
    let empty = Sketch::default().encode().to_vec();
    let changed = |at: usize, byte: u8| {
        let mut string = empty.clone();
        string[at] = byte;
        string
    };
    for (string, error) in [
        (empty[..15].to_vec(), BadSketch::Header),
        (changed(0, b'h'), BadSketch::Header),
        (changed(4, 0), BadSketch::Header),
        (changed(4, 2), BadSketch::Header),
        (empty[..16].to_vec(), BadSketch::Runs),
        (empty[..17].to_vec(), BadSketch::Runs),
        (changed(17, 0xfe), BadSketch::Runs),
        ([empty.clone(), vec![0x80]].concat(), BadSketch::Runs),
    ] {
        assert_eq!(Sketch::decode(&string), Err(error), "{string:?}");
        assert!(!Sketch::is_valid(&string));
    }
}

#[test]
fn union_is_commutative_associative_and_idempotent() {
    let joined = |left: &Sketch, right: &Sketch| {
        let mut both = left.clone();
        both.merge(right);
        both
    };
    let [a, b, c] =
        [0..50, 30..3000, 2990..3100].map(|range| Sketch::decode(&sketch_of(range).encode()).unwrap());
    let all = joined(&joined(&a, &b), &c);
    assert_eq!(all.encode(), sketch_of(0..3100).encode());
    assert_eq!(all, joined(&a, &joined(&b, &c)));
    assert_eq!(joined(&a, &b), joined(&b, &a));
    assert_eq!(all, joined(&all, &b));
}

#[test]
fn insertion_into_a_dense_string_equals_that_into_its_sketch() {
    let mut sketch = sketch_of(0..7_000);
    let mut string = sketch.encode().to_vec();
    string[8..16].copy_from_slice(&sketch.count().to_le_bytes());
    let elements = Vec::from_iter((0..20_000).map(|number| bytes::Bytes::from(number.to_string())));
    for element in &elements {
        sketch.insert(element);
    }
    let changed = Sketch::insert_dense(&string, &elements).unwrap();
    assert_eq!(changed[..], sketch.encode()[..]);
    assert!(matches!(Sketch::insert_dense(&changed, &elements), Some(Cow::Borrowed(_))));
    assert!(Sketch::insert_dense(&sketch_of(0..9).encode(), &elements).is_none());
}
