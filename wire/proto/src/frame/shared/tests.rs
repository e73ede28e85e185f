//! Tests that sharing changes neither bytes nor messages, and applies only to a value that fills its frame.

use super::*;
use crate::client::ContextArg;
use crate::frame::{self, FRAME_BYTES_MAX};
use crate::tests::samples::{bodies, envelope, node};

const NOW: Tick = Tick(0);
const LARGE_BYTES: usize = 40_000;

fn with_value(mut body: Body, bytes: usize) -> Envelope {
    if let Some(value) = sole_value!(&mut body) {
        *value = (0..=u8::MAX).cycle().take(bytes).collect();
    }
    envelope(body)
}

fn put(value_bytes: usize, token_bytes: usize) -> Envelope {
    let put = bodies().into_iter().find_map(|body| match body {
        Body::Client(ClientRequest::Put(put)) => Some(put),
        _ => None,
    });
    let mut put = put.unwrap();
    put.body = anser_model::VersionBody::Value(vec![7; value_bytes].into());
    put.context = ContextArg::Token("t".repeat(token_bytes));
    envelope(Body::ForwardPut(put))
}

fn encoded(envelope: &Envelope) -> Bytes {
    let mut frame = BytesMut::new();
    frame::encode(envelope, NOW, &mut frame).unwrap();
    frame.freeze()
}

/// Checks the round trip of a message, and returns whether the result keeps the frame allocated.
fn pins_its_frame(sent: &Envelope) -> bool {
    let frame = encoded(sent);
    assert_eq!(encode_shared(sent, NOW, FRAME_BYTES_MAX).unwrap().concat(), frame);
    let received = decode_shared(&frame.slice(LENGTH_BYTES..), node(1), node(2), NOW).unwrap();
    assert_eq!(&received, sent);
    !frame.is_unique()
}

#[test]
fn large_value_is_copied_in_neither_direction() {
    let mut shared = 0;
    for sent in bodies().into_iter().map(|body| with_value(body, LARGE_BYTES)) {
        let value = sole_value!(&sent.body);
        assert_eq!(pins_its_frame(&sent), value.is_some());
        if let Some(value) = value {
            assert_eq!(encode_shared(&sent, NOW, FRAME_BYTES_MAX).unwrap()[1].as_ptr(), value.as_ptr());
            shared += 1;
        }
    }
    assert!(shared >= 4, "{shared}");
}

#[test]
fn value_does_not_pin_a_frame_that_another_field_fills() {
    for value_bytes in (0..200).chain([LARGE_BYTES]) {
        assert!(!pins_its_frame(&put(value_bytes, LARGE_BYTES)), "{value_bytes} bytes");
    }
}

#[test]
fn size_limit_includes_the_value() {
    let sent = put(LARGE_BYTES, 0);
    let bytes = encoded(&sent).len();
    assert!(encode_shared(&sent, NOW, bytes).is_ok());
    assert_eq!(encode_shared(&sent, NOW, bytes - 1), Err(FrameError::TooLong(bytes - LENGTH_BYTES)));
}

#[test]
fn damaged_frame_decodes_as_it_does_without_sharing() {
    let content = encoded(&put(3000, 3)).slice(LENGTH_BYTES..);
    let check = |content: Bytes| {
        let expected = frame::decode(&content, node(1), node(2), NOW);
        assert_eq!(decode_shared(&content, node(1), node(2), NOW), expected);
    };
    check([&content[..], &[0]].concat().into());
    for at in 0..content.len() {
        check(content.slice(..at));
        for bit in [0x01, 0x80] {
            let mut flipped = content.to_vec();
            flipped[at] ^= bit;
            check(flipped.into());
        }
    }
}
