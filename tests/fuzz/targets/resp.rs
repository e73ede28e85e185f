//! Fuzzes the Redis protocol: decodes a connection's input, then parses, executes and renders each request.
#![no_main]

use anser_model::Key;
use anser_model::types::operation::{Command, Entry, Environment, Revision, execute};
use anser_resp::{Action, DecodeError, Decoder, Frame, Limits, Pop, Protocol, parse};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;

const NOW_MS: u64 = 1_800_000_000_000;

fn decode(input: &[u8], piece_bytes: usize) -> (Vec<Vec<Bytes>>, Option<DecodeError>) {
    let mut decoder = Decoder::new(Limits::BEFORE_LOGIN);
    let mut buffer = BytesMut::new();
    let mut requests = Vec::new();
    for piece in input.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        while let Some(decoded) = decoder.decode(&mut buffer).transpose() {
            match decoded {
                Ok(request) => requests.push(request),
                Err(error) => return (requests, Some(error)),
            }
        }
    }
    (requests, None)
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let decoded = decode(input, usize::MAX);
    assert_eq!(decoded, decode(input, 1 + input.len() % 7), "the result depends on the split");

    let mut entries = BTreeMap::<Key, Option<Entry>>::new();
    let mut revision = 0;
    let mut run = |key: &Key, command: &Command| {
        revision += 1;
        let environment = Environment {
            next_revision: Revision(revision),
            now_ms: NOW_MS + revision,
            default_ttl_ms: None,
            writer: 1,
            value_bytes_max: 1 << 16,
            can_page: false,
        };
        execute(command, entries.entry(key.clone()).or_default(), &environment).0
    };
    for request in decoded.0 {
        let frame = match parse(&request, NOW_MS) {
            Err(frame) | Ok(Action::Reply(frame)) => frame,
            Ok(Action::Key { key, command, render }) => render.frame(run(&key, &command)),
            Ok(Action::Keys { parts, combine }) => {
                combine.frame(parts.iter().map(|(key, command)| run(key, command)).collect())
            }
            Ok(Action::StreamRead(read)) => read.run(|key, command| Ok::<_, ()>(run(key, command))).unwrap(),
            Ok(Action::Pop(pop)) => {
                pop.keys.iter().find_map(|key| pop.frame(key, run(key, &pop.command))).unwrap_or(Pop::NOTHING)
            }
            Ok(_) => continue,
        };
        if let Frame::Error(text) = &frame {
            assert!(!text.contains(&b'\r') && !text.contains(&b'\n'), "an error has a line break");
        }
        frame.encode(Protocol::Resp2, &mut BytesMut::new());
        frame.encode(Protocol::Resp3, &mut BytesMut::new());
    }
});
