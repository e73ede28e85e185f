//! Tests of the whole crate, through a minimal server that keeps its keys in memory.

mod codec;
mod commands;
mod patterns;

use crate::{Action, DecodeError, Decoder, Frame, Limits, Pop, Protocol, parse};
use anser_model::Key;
use anser_model::types::operation::{Command, Entry, Environment, Reply, Revision, execute};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;

const NOW_MS: u64 = 1_800_000_000_123;

#[derive(Default)]
struct Server {
    entries: BTreeMap<Key, Option<Entry>>,
    revision: u64,
}

impl Server {
    fn execute(&mut self, key: &Key, command: &Command) -> Reply {
        self.revision += 1;
        let environment = Environment {
            next_revision: Revision(self.revision),
            now_ms: NOW_MS,
            default_ttl_ms: None,
            writer: 1,
            value_bytes_max: 1 << 16,
            can_page: false,
        };
        execute(command, self.entries.entry(key.clone()).or_default(), &environment).0
    }

    /// The reply to a request. An action that needs a real gateway gets its `Debug` form as a status.
    fn run(&mut self, arguments: &[Bytes]) -> Frame {
        match parse(arguments, NOW_MS) {
            Err(frame) | Ok(Action::Reply(frame)) => frame,
            Ok(Action::Key { key, command, render }) => render.frame(self.execute(&key, &command)),
            Ok(Action::Keys { parts, combine }) => {
                combine.frame(parts.iter().map(|(key, command)| self.execute(key, command)).collect())
            }
            Ok(Action::StreamRead(read)) => {
                read.run(|key, command| Ok::<_, ()>(self.execute(key, command))).unwrap()
            }
            Ok(Action::Pop(pop)) => {
                let popped = pop.keys.iter().find_map(|key| pop.frame(key, self.execute(key, &pop.command)));
                popped.unwrap_or(Pop::NOTHING)
            }
            Ok(Action::Compound { compound, .. }) => {
                compound.run(|key, command| Ok::<_, ()>(self.execute(key, &command))).unwrap()
            }
            Ok(action) => Frame::Simple(format!("{action:?}").into()),
        }
    }
}

/// The requests in an input that arrives in pieces, and the error that ends it.
fn decode<'a>(
    limits: Limits,
    pieces: impl IntoIterator<Item = &'a [u8]>,
) -> (Vec<Vec<Bytes>>, Option<DecodeError>) {
    let mut decoder = Decoder::new(limits);
    let mut input = BytesMut::new();
    let mut requests = Vec::new();
    for piece in pieces {
        input.extend_from_slice(piece);
        loop {
            match decoder.decode(&mut input) {
                Ok(Some(request)) => requests.push(request),
                Ok(None) => break,
                Err(error) => return (requests, Some(error)),
            }
        }
    }
    (requests, None)
}

/// The arguments of an inline command.
fn words(line: &str) -> Vec<Bytes> {
    decode(Limits::AFTER_LOGIN, [line.as_bytes(), b"\n"]).0.remove(0)
}

fn encode(frame: &Frame, protocol: Protocol) -> BytesMut {
    let mut out = BytesMut::new();
    frame.encode(protocol, &mut out);
    out
}

/// A frame's encoding, with spaces for line breaks.
fn shown(frame: &Frame, protocol: Protocol) -> String {
    String::from_utf8_lossy(&encode(frame, protocol)).replace("\r\n", " ").trim_end().to_owned()
}
