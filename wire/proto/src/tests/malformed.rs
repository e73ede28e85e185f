//! Tests of malformed input: any bytes decode to a value or an error, in memory bounded by their length.

use super::samples::{bodies, envelope, node};
use crate::frame::{self, FRAME_BYTES_MAX, FRAME_VERSION, FrameError, LENGTH_BYTES};
use crate::hello::{HELLO_BYTES_MAX, Hello, Purpose};
use crate::{Envelope, Tick};
use bytes::BytesMut;
use proptest::prelude::*;
use std::time::{Duration, Instant};

fn decode(content: &[u8]) -> Result<Envelope, FrameError> {
    frame::decode(content, node(1), node(2), Tick(0))
}

fn content(index: usize) -> Vec<u8> {
    let mut out = BytesMut::new();
    frame::encode(&envelope(bodies().swap_remove(index)), Tick(0), &mut out).unwrap();
    out[LENGTH_BYTES..].to_vec()
}

proptest! {
    #[test]
    fn arbitrary_bytes_decode_or_fail(mut bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let _ = decode(&bytes);
        let _ = Hello::decode(&bytes);
        if let Some(first) = bytes.first_mut() {
            *first = FRAME_VERSION;
        }
        let _ = decode(&bytes);
        let _ = Hello::decode(&bytes);
    }

    #[test]
    fn corrupt_messages_decode_or_fail(
        index in 0..bodies().len(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = content(index);
        for (at, byte) in damage {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        let _ = decode(&bytes);
        let _ = decode(&bytes[..cut.index(bytes.len())]);
    }
}

/// Inserts the largest possible varint at every offset of every message.
#[test]
fn huge_length_fields_allocate_nothing() {
    let claim = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    let begun = Instant::now();
    let mut refused = 0;
    for index in 0..bodies().len() {
        let good = content(index);
        for at in 1..good.len() {
            let bytes = [&good[..at], &claim, &good[at..]].concat();
            refused += u32::from(decode(&bytes).is_err());
        }
    }
    assert!(refused > 1000);
    assert!(
        begun.elapsed() < Duration::from_secs(10),
        "decoding is slow, so it may allocate for a claimed length"
    );
}

#[test]
fn oversized_input_is_rejected_before_decoding() {
    // Zeroed pages use no memory until they are touched.
    let long = vec![0; frame::MERGED_FRAME_BYTES_MAX - LENGTH_BYTES + 1];
    assert_eq!(decode(&long), Err(FrameError::TooLong(long.len())));
    let long = vec![FRAME_VERSION; HELLO_BYTES_MAX + 1];
    assert_eq!(Hello::decode(&long), Err(FrameError::TooLong(long.len())));
}

#[test]
fn oversized_envelope_is_rejected_and_leaves_the_buffer_unchanged() {
    let state = bytes::Bytes::from(vec![0; FRAME_BYTES_MAX]);
    let place = crate::quorum::key_location::KeyLocation {
        keyspace: anser_model::KeyspaceId(1),
        partition: anser_model::PartitionId(1),
        gc_generation: anser_model::GcGeneration(1),
    };
    let key = anser_model::Key::new(&b"k"[..]).unwrap();
    let body = crate::Body::Replicate(crate::replicate::ReplicaRequest::StoreState { place, key, state });
    let mut out = BytesMut::from(&b"before"[..]);
    assert!(matches!(frame::encode(&envelope(body), Tick(0), &mut out), Err(FrameError::TooLong(_))));
    assert_eq!(&out[..], b"before");
}

#[test]
fn hello_with_the_longest_fields_fits_the_limit() {
    let hello = Hello {
        cluster_name: "x".repeat(63),
        cluster: Some(anser_model::ClusterId([255; 16])),
        member: Some(anser_model::Member { node: node(1), folder: anser_model::DirectoryId([255; 16]) }),
        boot: u64::MAX,
        purpose: Purpose::Session,
        bulk_port: Some(u16::MAX),
    };
    assert_eq!(Hello::decode(&hello.encode().unwrap()), Ok(hello.clone()));
    let too_long = Hello { cluster_name: "x".repeat(HELLO_BYTES_MAX), ..hello };
    assert!(matches!(too_long.encode(), Err(FrameError::TooLong(_))));
}

#[test]
fn a_truncated_frame_yields_its_own_operation_or_none() {
    let sent = envelope(crate::Body::Refused(crate::Refusal::Busy));
    let mut out = BytesMut::new();
    frame::encode(&sent, Tick(0), &mut out).unwrap();
    let mut seen: Vec<_> = (LENGTH_BYTES..out.len())
        .map(|end| frame::peek(&out[LENGTH_BYTES..end]).map(|header| header.op))
        .collect();
    seen.dedup();
    assert_eq!(seen, [None, Some(sent.op)]);
}
