//! Fuzzes the decoders of causal and revision tokens, both before and behind their MAC check, and that of a
//! watch's marker, before and behind its checksum.
#![no_main]

use anser_model::token::{BadToken, RevisionToken};
use anser_model::{Key, KeyspaceId, Token};
use anser_proto::drivers::watch::WatchMarker;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use xxhash_rust::xxh3::xxh3_64;

const SECRET: [u8; 32] = [7; 32];
const KEYSPACE: KeyspaceId = KeyspaceId(1);
const KEY: &str = "k";
const MAC_BYTES: usize = 16;

/// Seals arbitrary content as a node would. The fuzzer could never guess a valid MAC.
fn seal(version: u8, content: &[u8]) -> String {
    let mut hasher = blake3::Hasher::new_keyed(&SECRET);
    let key_bytes = (KEY.len() as u32).to_le_bytes();
    hasher.update(&[&[version][..], &KEYSPACE.0.to_le_bytes(), &key_bytes, KEY.as_bytes(), content].concat());
    URL_SAFE_NO_PAD.encode([&[version], content, &hasher.finalize().as_bytes()[..MAC_BYTES]].concat())
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let with_checksum = [input, &xxh3_64(input).to_le_bytes()].concat();
    for marker in [input, &with_checksum].into_iter().filter_map(WatchMarker::decode) {
        assert_eq!(WatchMarker::decode(&marker.encode()), Some(marker));
    }

    let key = Key::new(KEY).unwrap();
    let open = |text: &str| Token::open(text, &[SECRET], KEYSPACE, &key);
    assert!(open(&String::from_utf8_lossy(input)).is_err());
    assert!(open(&URL_SAFE_NO_PAD.encode(input)).is_err());
    let open_revision = |text: &str| RevisionToken::open(text, &[SECRET], KEYSPACE, &key);
    assert!(open_revision(&String::from_utf8_lossy(input)).is_err());
    assert!(open_revision(&URL_SAFE_NO_PAD.encode(input)).is_err());

    let Some((version, content)) = input.split_first() else { return };
    let sealed = seal(*version, content);
    if let Ok(token) = open_revision(&sealed) {
        assert_eq!(token.seal(&SECRET, KEYSPACE, &key), sealed);
        assert!(open(&sealed).is_err(), "a token is of one kind");
    }
    match open(&sealed) {
        Ok(token) => assert_eq!(open(&token.seal(&SECRET, KEYSPACE, &key)), Ok(token)),
        Err(error) => assert_ne!(error, BadToken::Forged, "`seal` no longer matches the token format"),
    }
});
