//! Golden bytes of every message, which keep the frames of different releases compatible.
//!
//! `UPDATE=1 cargo test -p anser-proto` regenerates `golden.txt`. Changing an existing line requires a new
//! frame version.

use super::names::name;
use super::samples::{bodies, envelope, node};
use crate::frame::{self, LENGTH_BYTES};
use crate::hello::{Hello, Purpose};
use crate::queries::scan::KeyContent;
use crate::{Envelope, Tick};
use anser_model::types::operation::{Kind, Revision, Summary};
use anser_model::{ClusterId, DirectoryId, Member};
use bytes::BytesMut;
use std::collections::BTreeSet;
use std::fmt::Write;

const NOW: Tick = Tick(1_000_000);

fn frame_of(envelope: &Envelope) -> BytesMut {
    let mut bytes = BytesMut::new();
    frame::encode(envelope, NOW, &mut bytes).unwrap();
    bytes
}

fn hellos() -> Vec<(String, Hello)> {
    let node = Hello {
        cluster_name: "prod".into(),
        cluster: Some(ClusterId([9; 16])),
        member: Some(Member { node: node(1), folder: DirectoryId([2; 16]) }),
        boot: 77,
        purpose: Purpose::Control,
        bulk_port: Some(7401),
    };
    let client =
        Hello { cluster: None, member: None, bulk_port: None, purpose: Purpose::Session, ..node.clone() };
    let purposes =
        [Purpose::Data, Purpose::Bulk, Purpose::Backlog].map(|purpose| Hello { purpose, ..node.clone() });
    let [data, bulk, backlog] = purposes;
    [("control", node), ("data", data), ("bulk", bulk), ("session", client), ("backlog", backlog)]
        .map(|(name, hello)| (format!("hello {name}"), hello))
        .to_vec()
}

fn line(text: &mut String, name: &str, bytes: &[u8]) {
    write!(text, "{name}: ").unwrap();
    bytes.iter().for_each(|byte| write!(text, "{byte:02x}").unwrap());
    text.push('\n');
}

fn is_update() -> bool {
    std::env::var_os("UPDATE").is_some()
}

/// The current encodings, in the format of `golden.txt`.
fn encoded_samples() -> String {
    let mut text = String::new();
    for (name, hello) in hellos() {
        line(&mut text, &name, &hello.encode().unwrap());
    }
    for body in bodies() {
        line(&mut text, &name(&body), &frame_of(&envelope(body)));
    }
    text
}

#[test]
fn every_message_encodes_to_its_golden_bytes() {
    let text = encoded_samples();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/golden.txt");
    if is_update() {
        std::fs::write(path, &text).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap();
    for (ours, theirs) in text.lines().zip(golden.lines()) {
        assert_eq!(ours, theirs);
    }
    assert_eq!(text.lines().count(), golden.lines().count(), "messages are missing");
}

#[test]
fn golden_bytes_decode_to_their_messages() {
    let golden = if is_update() { encoded_samples() } else { include_str!("golden.txt").to_owned() };
    let bytes_of = |name: &str| -> Vec<u8> {
        let line = golden.lines().find(|line| line.split_once(": ").is_some_and(|(known, _)| known == name));
        let hex = line.unwrap_or_else(|| panic!("no {name}")).split_once(": ").unwrap().1;
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    };
    for body in bodies() {
        let sent = envelope(body);
        let bytes = bytes_of(&name(&sent.body));
        let read = frame::decode(&bytes[LENGTH_BYTES..], node(1), node(2), NOW).unwrap();
        assert_eq!(read, sent);
    }
    for (name, hello) in hellos() {
        assert_eq!(Hello::decode(&bytes_of(&name)).unwrap(), hello);
    }
}

#[test]
fn samples_cover_every_variant_once() {
    let names: Vec<String> = bodies().iter().map(name).collect();
    let distinct: BTreeSet<&String> = names.iter().collect();
    assert_eq!(distinct.len(), names.len());
    // The number of names that `name` can return. Raise it with every new name.
    assert_eq!(names.len(), 385);
}

#[test]
fn large_collection_in_a_scan_has_its_golden_bytes() {
    let summary =
        Summary { kind: Kind::List, length: 6, bytes: 7, revision: Revision(8), expires_at_ms: Some(9) };
    assert_eq!(postcard::to_allocvec(&KeyContent::Large(summary)).unwrap(), [5, 3, 6, 7, 8, 1, 9]);
}
