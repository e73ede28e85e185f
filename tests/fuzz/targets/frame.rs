//! Fuzzes the decoders of network frames, runs, handshakes and ring records: any input is rejected or
//! survives a round trip. Compressed batches and the application of ring deltas are checked only for panics.
#![no_main]

use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::frame::run::{self, RunEncoder};
use anser_proto::hello::Hello;
use anser_proto::quorum::gossip::Gossip;
use anser_proto::{Body, Tick, batch, frame};
use bytes::{Bytes, BytesMut};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let decode = |content: &[u8]| frame::decode(content, NodeId([1; 16]), NodeId([2; 16]), Tick(0));
    let shared =
        frame::decode_shared(&Bytes::copy_from_slice(input), NodeId([1; 16]), NodeId([2; 16]), Tick(0));
    assert_eq!(shared, decode(input));
    let op = frame::peek(input).map(|header| header.op);
    if let Ok(envelope) = decode(input) {
        assert_eq!(op, Some(envelope.op));
        if let Body::Gossip(Gossip::PushRingDelta { delta, .. }) = &envelope.body {
            let _ = delta.apply(input);
        }
        let mut encoded = BytesMut::new();
        frame::encode(&envelope, Tick(0), &mut encoded).unwrap();
        assert_eq!(
            frame::encode_shared(&envelope, Tick(0), frame::FRAME_BYTES_MAX).unwrap().concat(),
            encoded
        );
        assert_eq!(decode(&encoded[frame::LENGTH_BYTES..]), Ok(envelope));
    }
    let mut messages = Vec::new();
    let _ = run::decode(input, NodeId([1; 16]), NodeId([2; 16]), Tick(0), &mut messages);
    for message in messages {
        let mut encoder = RunEncoder::with_capacity(0);
        if encoder.push(&message, Tick(0)).is_ok() {
            let content = encoder.finish().slice(frame::LENGTH_BYTES..);
            let mut again = Vec::new();
            run::decode(&content, NodeId([1; 16]), NodeId([2; 16]), Tick(0), &mut again).unwrap();
            assert_eq!(again, [message]);
        }
    }
    let _ = batch::unpack(input, frame::FRAME_BYTES_MAX, |content| decode(content).map(drop));
    if let Ok(hello) = Hello::decode(input) {
        assert_eq!(Hello::decode(&hello.encode().unwrap()), Ok(hello));
    }
    if let Ok(record) = Record::decode(input) {
        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }
});
