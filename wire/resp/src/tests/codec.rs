//! Decoding and encoding, also compared with the `redis-protocol` crate.

use super::{decode, encode};
use crate::{DecodeError, Decoder, Frame, Limits, Protocol};
use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use redis_protocol::resp2::{self, types::OwnedFrame};

const SMALL: Limits = Limits { frame_bytes_max: 16, arguments_max: 4, line_bytes_max: 32 };

#[test]
fn requests_are_split_into_arguments() {
    let cases: [(&str, &[&[&str]]); 9] = [
        ("*2\r\n$3\r\nGET\r\n$0\r\n\r\n*1\r\n$2\r\n\r\n\r\n", &[&["GET", ""], &["\r\n"]]),
        ("*0\r\n*-1\r\n\r\n  \nPING\n", &[&["PING"]]),
        (" a \t b\r\nc\n*1\r\n$1\r\nd", &[&["a", "b"], &["c"]]),
        ("\"a b\" '' x\"y z\"\r\n", &[&["a b", "", "xy z"]]),
        ("\"\\x41\\n\\\"\\xZ\\\\\"\n", &[&["A\n\"xZ\\"]]),
        ("'a\\'b\\n\"'\n", &[&["a'b\\n\""]]),
        ("a\\n\n", &[&["a\\n"]]),
        ("*1\r\n$16\r\n0123456789abcdef\r\n*1\r\n$1\r\na\r\n", &[&["0123456789abcdef"], &["a"]]),
        ("get post\n", &[&["get", "post"]]),
    ];
    for (input, expected) in cases {
        let (requests, error) = decode(SMALL, input.as_bytes().chunks(1));
        assert!(requests == expected && error.is_none(), "{input:?}: {requests:?} {error:?}");
    }
}

#[test]
fn malformed_and_oversized_requests_are_errors() {
    let cases = [
        ("*x\r\n", DecodeError::BadArrayLength),
        ("*1\n", DecodeError::BadArrayLength),
        ("*11111111111111111111111111", DecodeError::BadArrayLength),
        ("*5\r\n", DecodeError::TooManyArguments(4)),
        ("a b c d e\n", DecodeError::TooManyArguments(4)),
        ("*1\r\n*1\r\n", DecodeError::NotABulk(b'*')),
        ("*1\r\n$-1\r\n", DecodeError::BadBulkLength),
        ("*1\r\n$1\r\nabc", DecodeError::UnterminatedBulk),
        ("*1\r\n$9223372036854775807\r\n", DecodeError::FrameTooLarge(16)),
        ("*2\r\n$9\r\n123456789\r\n$8\r\n", DecodeError::FrameTooLarge(16)),
        ("0123456789abcdef0123456789abcdef\n", DecodeError::LineTooLong(32)),
        ("\"a\n", DecodeError::UnbalancedQuotes),
        ("'a'b\n", DecodeError::UnbalancedQuotes),
        ("POST / HTTP/1.1\r\nFLUSHALL\r\n", DecodeError::Http),
        ("Host: localhost\r\n", DecodeError::Http),
    ];
    for (input, error) in cases {
        assert_eq!(decode(SMALL, [input.as_bytes()]), (vec![], Some(error)), "{input:?}");
        assert_eq!(error.frame().is_none(), error == DecodeError::Http);
    }
}

#[test]
fn announced_lengths_allocate_nothing() {
    let mut decoder = Decoder::new(Limits::AFTER_LOGIN);
    let mut input = BytesMut::from("*200000\r\n$30000000\r\nab");
    assert_eq!(decoder.decode(&mut input), Ok(None));
    assert!(decoder.held_bytes() + input.capacity() < 1024);
}

/// Parsing the request again after each piece would take hours.
#[test]
fn large_request_in_small_pieces_is_parsed_once() {
    let mut arguments = vec![Bytes::from("a"); 100_000];
    arguments.insert(7, vec![b'\n'; 1 << 20].into());
    let input = encode(&Frame::Array(arguments.iter().cloned().map(Frame::Bulk).collect()), Protocol::Resp2);
    assert!(decode(Limits::AFTER_LOGIN, input.chunks(13)) == (vec![arguments], None));
}

#[test]
fn line_breaks_cannot_end_an_error_or_a_status() {
    assert_eq!(encode(&Frame::error("ERR a\r\n+OK"), Protocol::Resp2), "-ERR a  +OK\r\n");
    assert_eq!(encode(&Frame::status("a\n"), Protocol::Resp3), "+a \r\n");
}

#[test]
fn verbatim_text_is_a_string_in_resp2() {
    assert_eq!(encode(&Frame::Verbatim("ab".into()), Protocol::Resp2), "$2\r\nab\r\n");
    assert_eq!(encode(&Frame::Verbatim("ab".into()), Protocol::Resp3), "=6\r\ntxt:ab\r\n");
}

proptest! {
    #[test]
    fn result_does_not_depend_on_the_split(
        tokens in vec(prop_oneof![
            9 => select(vec!["*1\r\n", "*2\r\n", "$1\r\na\r\n", "$2\r\n", "\r\n", "\n", " ", "a", "\"", "'", "\\"])
                .prop_map(Vec::from),
            1 => vec(any::<u8>(), 0..20),
        ], 0..40),
        cuts in vec(1..9usize, 0..40),
    ) {
        let input = tokens.concat();
        let mut rest = &input[..];
        let mut pieces: Vec<_> = cuts.iter().filter_map(|cut| rest.split_off(..*cut)).collect();
        pieces.push(rest);
        prop_assert_eq!(decode(SMALL, pieces), decode(SMALL, [&input[..]]));
    }

    #[test]
    fn requests_of_another_encoder_are_decoded(arguments in vec(vec(any::<u8>(), 0..40), 1..20), size in 1..50usize) {
        let frame = OwnedFrame::Array(arguments.iter().cloned().map(OwnedFrame::BulkString).collect());
        let mut input = vec![0; 2048];
        let length = resp2::encode::encode(&mut input, &frame, false).unwrap();
        let expected = arguments.into_iter().map(Bytes::from).collect();
        prop_assert_eq!(decode(Limits::BEFORE_LOGIN, input[..length].chunks(size)), (vec![expected], None));
    }

    #[test]
    fn integers_are_decimal(number in prop_oneof![any::<i64>(), -101..102i64, Just(i64::MIN)]) {
        prop_assert_eq!(encode(&Frame::Integer(number), Protocol::Resp2), format!(":{number}\r\n"));
    }
}
