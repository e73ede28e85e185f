//! Streams in a backup.

use super::*;

/// The records of [`streams_sample`]. Every release from 0.6.0 must read them.
const GOLDEN_STREAMS: &str = include_str!("../golden_streams.txt");
const ITEMS: [&str; 5] = [
    r#"{"group":"g","last_delivered_id":"1-0","entries_read":1}"#,
    r#"{"group":"g","consumer":"c","seen_ms":6,"active_ms":5}"#,
    r#"{"group":"g","consumer":"c","pending_id":"1-0","delivered_ms":5,"deliveries":2}"#,
    r#"{"id":"1-0","fields":[["f","v"],["f",""]]}"#,
    r#"{"last_id":"2-0","max_deleted_id":"2-0","entries_added":2}"#,
];

fn stream(key: &[u8], items: &[&str], piece: Option<Piece>) -> BackupEntry {
    let text = format!(r#"{{"type":"stream","items":[{}]}}"#, items.join(","));
    let mut stream = entry(1, key, &[]);
    stream.saved.collections.push(StoredCollection::new(Collection::from_json(&text).unwrap(), Some(5)));
    stream.saved.revision = Some(Revision::new(7));
    stream.saved.piece = piece;
    stream
}

/// A backup with an empty stream, and one in two pieces.
fn streams_sample() -> DecodedBackup {
    let entries = vec![
        stream(b"e", &ITEMS[4..], None),
        stream(b"s", &ITEMS[..3], Some(Piece { offset: 0, is_last: false })),
        stream(b"s", &ITEMS[3..], Some(Piece { offset: 3, is_last: true })),
    ];
    (linearizable_sample().0, entries, BackupSummary { keys: 2, ..BackupSummary::default() })
}

#[test]
fn streams_encode_to_their_golden_bytes_and_back() {
    let file = encode(&streams_sample());
    let mut reader = BlockReader::open(file.as_slice()).unwrap();
    let records: Vec<u8> = std::iter::from_fn(|| reader.next().ok()).flatten().collect();
    assert_eq!(hex(&records), hex(&from_hex(GOLDEN_STREAMS)));
    assert_eq!(decode(&file).unwrap(), streams_sample());
}

#[test]
fn stream_that_lacks_a_piece_is_refused() {
    for missing in [1, 2] {
        let (header, mut entries, summary) = streams_sample();
        entries.remove(missing);
        let error = decode(&encode(&(header, entries, summary))).unwrap_err().to_string();
        assert!(error.contains("is missing"), "{error}");
    }
}

#[test]
fn invalid_streams_are_refused() {
    let open =
        || Record::Stream { key: Key::new("k").unwrap(), expires_at_ms: None, revision: 1, piece: None };
    let element = |name| Record::Element { name: Bytes::from_static(name), content: Bytes::new() };
    let hidden = Record::HiddenCollection { kind: Kind::Stream, expires_at_ms: None };
    for (keyspace, records, expected) in [
        (0, vec![open()], "mode of its keyspace"),
        (0, vec![hidden], "a stream is out of place"),
        (1, vec![open()], "invalid elements"),
        (1, vec![open(), element(b"\x05")], "invalid elements"),
        (1, vec![open(), element(b"\x03")], "invalid elements"),
    ] {
        let start = [linearizable_sample().0.into_record(), Record::Keyspace(keyspace)].into_iter();
        let error = refusal(&Vec::from_iter(start.chain(records).chain([Record::Keyspace(0)])));
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
