//! Tests of the encoding of frames, and of scans of damaged bytes.

use super::*;
use crate::record::{HashedKey, LossRecord};
use crate::store::protection::SegmentSeals;
use anser_machine::Lsn;

const SALT: Salt = Salt(*b"the salt");

fn record(bytes: &[u8]) -> Frame<'_> {
    Frame::Record { segment: 7, shard: 3, lsn: Lsn(300), part: ValuePart::of(bytes, 0, usize::MAX) }
}

fn encoded(frame: &Frame<'_>, salt: Salt) -> Vec<u8> {
    let mut out = Vec::new();
    frame.put(&mut out, salt);
    out
}

/// The frames that a scan finds, encoded again.
fn scanned(bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    FrameScanner::new(&SALT).scan(bytes, bytes.len(), &mut |frame| found.push(encoded(&frame, SALT)));
    found
}

fn golden(name: &str) -> Vec<u8> {
    let hex = include_str!("golden.txt").lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn frames_and_seals_match_golden_bytes() {
    let trailer = PieceTrailer { segment: 7, number: 2, first: 1, is_last: true, durable: [(3, 299)].into() };
    let known = RecordKey {
        shard: 3,
        lsn: Lsn(1),
        loss: LossRecord::Key(HashedKey { prefix: *b"0123456789", hash: 5 }),
    };
    let frames = [
        ("record", record(b"record")),
        ("trailer", Frame::Trailer(trailer)),
        ("slot", Frame::Slot { name: 16, generation: 2, hash: 9, part: ValuePart::of(b"value", 1, 3) }),
        (
            "keys",
            Frame::Keys(vec![known, RecordKey { shard: 3, lsn: Lsn(2), loss: LossRecord::UnknownKeys }]),
        ),
        ("generations", Frame::Generations([(1, 4), (16, 2)].into())),
    ];
    for (name, frame) in frames {
        let stored = golden(name);
        assert_eq!(encoded(&frame, SALT), stored, "{name}");
        assert_eq!(Frame::take(&mut stored.as_slice()), Some(frame));
    }
    let seals = SegmentSeals { ends: [(7, LogEnds::from([(3, 300)]))].into(), unframed: [7].into() };
    assert_eq!(seals.encode(), golden("seals"));
    assert_eq!(SegmentSeals::decode(&golden("seals")), Some(seals));
}

#[test]
fn unknown_end_in_the_tail_matches_golden_bytes() {
    let frame = Frame::Keys(vec![RecordKey { shard: 3, lsn: Lsn(7), loss: LossRecord::UnknownEnd }]);
    let stored = encoded(&frame, SALT);
    assert_eq!(stored[HEADER_BYTES..][..4], [4, 3, 7, 2]);
    assert_eq!(Frame::take(&mut stored.as_slice()), Some(frame));
}

#[test]
fn one_flipped_bit_anywhere_is_corrected() {
    let frames = [encoded(&record(b"first"), SALT), encoded(&record(b"second"), SALT)];
    let intact = [&b"before"[..], &frames[0][..], &frames[1][..]].concat();
    for bit in 0..intact.len() * 8 {
        let mut damaged = intact.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(scanned(&damaged), frames, "bit {bit}");
    }
}

#[test]
fn larger_damage_costs_only_its_frame() {
    let first = encoded(&record(b"first"), SALT);
    let second = encoded(&record(b"second"), SALT);
    for at in 0..first.len() {
        let mut damaged = [&first[..], &second[..]].concat();
        damaged[at] ^= 0x55;
        assert_eq!(scanned(&damaged).concat(), second, "byte {at}");
    }
}

#[test]
fn damage_that_looks_like_one_bit_is_not_accepted() {
    let mut damaged = encoded(&record(b"record"), SALT);
    damaged.truncate(damaged.len() - 4);
    damaged[HEADER_BYTES + 8] ^= 0xff;
    crate::checksum::put_checksum(&mut damaged);
    damaged[HEADER_BYTES + 9] ^= 1;
    assert!(scanned(&damaged).is_empty());
}

/// I-185: a scan accepts only frames with the directory's salt, and only as they were written.
#[test]
fn frames_within_values_and_of_other_directories_are_ignored() {
    let inner = encoded(&record(b"inner"), SALT);
    let outer = encoded(&record(&inner), SALT);
    assert_eq!(scanned(&outer).concat(), outer);
    assert!(scanned(&encoded(&record(b"forged"), Salt(*b"the rest"))).is_empty());
}

#[test]
fn value_is_assembled_from_overlapping_parts_in_any_order() {
    let mut partial = PartialValue::default();
    let mut add = |offset, bytes| partial.add(ValuePart::of(b"0123456789", offset, bytes));
    assert_eq!(add(6, 4), None);
    assert_eq!(add(0, 4), None);
    assert_eq!(add(0, 2), None);
    assert_eq!(add(3, 4).unwrap(), "0123456789");
}

#[test]
fn largest_frame_is_corrected_by_one_bit_and_never_by_two() {
    let mut value = vec![7_u8; 60_000];
    let spare_bytes = FRAME_BYTES_MAX - encoded(&record(&value), SALT).len();
    value.resize(value.len() + spare_bytes, 7);
    let intact = encoded(&record(&value), SALT);
    assert_eq!(intact.len(), FRAME_BYTES_MAX);
    for at in [0, SALT_BYTES, HEADER_BYTES, 30_000, FRAME_BYTES_MAX - 1] {
        let mut damaged = intact.clone();
        damaged[at] ^= 1;
        assert!(scanned(&damaged).concat() == intact, "byte {at}");
        damaged[50_000] ^= 1;
        assert!(scanned(&damaged).is_empty(), "byte {at}");
    }
}

#[test]
fn unwritten_sector_of_a_bitmap_counts_as_torn() {
    let mut bitmap = [0_u8; 2000];
    bitmap[1000] = 1;
    let intact = encoded(&record(&bitmap), SALT);
    let mut torn = intact.clone();
    torn[512..1536].fill(0);
    let mut flipped = intact;
    flipped[700] = 1;
    for (bytes, possibly_torn) in [(torn, 1), (flipped, 0)] {
        let mut scanner = FrameScanner::new(&SALT);
        scanner.scan(&bytes, bytes.len(), &mut |_| ());
        assert_eq!((scanner.corrected, scanner.possibly_torn), (1, possibly_torn));
    }
}
