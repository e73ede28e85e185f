//! Tests the bytes of runs, their bounds, and that they carry every message unchanged.

use super::*;
use crate::replicate::ReplicaReply;
use crate::tests::samples::{bodies, envelope, node};
use anser_model::GcGeneration;
use proptest::prelude::*;

const NOW: Tick = Tick(500_000);

fn durable(seq: u64) -> Envelope {
    Envelope { op: OpId { generation: 7, seq }, ..envelope(Body::Replicated(ReplicaReply::Durable)) }
}

fn state(bytes: usize) -> Envelope {
    let state = vec![1; bytes].into();
    envelope(Body::Replicated(ReplicaReply::State { state, gc_generation: GcGeneration(0) }))
}

fn encoded(messages: &[Envelope]) -> Bytes {
    let mut encoder = RunEncoder::with_capacity(0);
    messages.iter().for_each(|message| encoder.push(message, NOW).unwrap());
    encoder.finish()
}

fn decoded(content: &[u8]) -> Result<Vec<Envelope>, FrameError> {
    let mut messages = Vec::new();
    decode(content, node(1), node(2), NOW, &mut messages).map(|()| messages)
}

/// The messages of each run.
fn runs_in(mut bytes: &[u8]) -> Vec<Vec<Envelope>> {
    let mut runs = Vec::new();
    while let Some((prefix, rest)) = bytes.split_first_chunk() {
        let (content, rest) = rest.split_at(u32::from_le_bytes(*prefix) as usize);
        assert!(is_run(content) && LENGTH_BYTES + content.len() <= LANE_FRAME_BYTES_MAX);
        runs.push(decoded(content).unwrap());
        bytes = rest;
    }
    runs
}

fn run_lengths(messages: &[Envelope]) -> Vec<usize> {
    let runs = runs_in(&encoded(messages));
    assert_eq!(runs.concat(), messages);
    runs.iter().map(Vec::len).collect()
}

#[test]
fn run_matches_golden_bytes() {
    let golden = [
        &[24, 0, 0, 0, 0x82, 1, 2, 7, 3][..],
        &[0, 0xac, 0x02, 5, 0x80, 0x89, 0x7a, 2, 1],
        &[0, 0xac, 0x02, 0x80, 0x01, 0x80, 0x89, 0x7a, 2, 1],
    ];
    let messages = [durable(5), durable(128)];
    assert_eq!(encoded(&messages), golden.concat());
    assert_eq!(runs_in(&golden.concat()), [messages]);
}

#[test]
fn every_kind_of_message_survives_a_run() {
    let messages: Vec<Envelope> = bodies().into_iter().map(envelope).collect();
    assert!(run_lengths(&messages).len() < messages.len() / 4);
}

#[test]
fn message_with_another_header_starts_a_run() {
    let others = [
        Envelope { ring_version: RingVersion(4), ..durable(3) },
        Envelope { op: OpId { generation: 8, seq: 3 }, ..durable(3) },
        Envelope { from: Address { role: Role::Hints, ..durable(3).from }, ..durable(3) },
        Envelope { to: Address { role: Role::Hints, ..durable(3).to }, ..durable(3) },
    ];
    for other in others {
        assert_eq!(run_lengths(&[durable(1), durable(2), other, durable(4)]), [2, 1, 1]);
    }
    let later = Envelope { deadline: Tick(u64::MAX), ..durable(2) };
    assert_eq!(run_lengths(&[durable(1), later]), [2]);
}

#[test]
fn full_run_takes_no_further_message() {
    assert_eq!(run_lengths(&vec![durable(1); MESSAGES_MAX + 1]), [MESSAGES_MAX, 1]);
    assert_eq!(run_lengths(&[state(FULL_BYTES), durable(1)]), [1, 1]);
    assert_eq!(run_lengths(&[state(1000), state(LANE_FRAME_BYTES_MAX - 100)]), [1, 1]);
}

#[test]
fn large_message_does_not_hold_back_the_small_ones_before_it() {
    assert_eq!(run_lengths(&[durable(1), durable(2), state(FULL_BYTES), durable(3)]), [2, 1, 1]);
}

#[test]
fn message_that_fits_no_lane_leaves_the_others_intact() {
    let mut encoder = RunEncoder::with_capacity(0);
    encoder.push(&durable(1), NOW).unwrap();
    let refused = encoder.push(&state(LANE_FRAME_BYTES_MAX), NOW);
    assert!(matches!(refused, Err(FrameError::TooLong(_))), "{refused:?}");
    encoder.push(&durable(2), NOW).unwrap();
    assert_eq!(runs_in(&encoder.finish()).concat(), [durable(1), durable(2)]);
}

#[test]
fn empty_truncated_and_overlong_runs_are_rejected() {
    let one = encoded(&[durable(1)]).slice(LENGTH_BYTES..);
    assert!((0..one.len()).all(|length| decoded(&one[..length]).is_err()));
    let (header, message) = one.split_at(5);
    let of = |count| decoded(&[header, &message.repeat(count)].concat());
    assert_eq!(of(MESSAGES_MAX).unwrap().len(), MESSAGES_MAX);
    assert_eq!(of(MESSAGES_MAX + 1), Err(FrameError::Malformed));
}

proptest! {
    #[test]
    fn arbitrary_bytes_yield_messages_or_an_error(bytes in prop::collection::vec(0u8..24, 0..100)) {
        if let Ok(messages) = decoded(&[&[RUN_VERSION], bytes.as_slice()].concat()) {
            prop_assert_eq!(runs_in(&encoded(&messages)).concat(), messages);
        }
    }
}
