//! Tests of the backup format: golden bytes, round trips, and every way to truncate or corrupt a file.

mod incremental;
mod streams;

use super::blocks::{BLOCK_BYTES, BlockEncoder, BlockReader};
use super::fuzzing::{DecodedBackup, decode, encode, read_backup};
use super::reader::BackupEntry;
use super::records::Record;
use super::*;
use crate::bulk::saved::{BackupPart, SavedKeyspace, SavedSnapshot};
use crate::bulk::saved::{Piece, SavedKey};
use anser_client::access::{AccessList, Permission};
use anser_client::keyspaces::{Blind, DcName, Keyspace, KeyspaceOption, Replicas, SetOrder};
use anser_client::linearizable::Mode;
use anser_client::types::StoredCollection;
use anser_client::{Key, KeyspaceName, Revision, StoredValue};
use anser_model::key::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use anser_model::types::operation::{Collection, Kind};
use bytes::Bytes;
use std::io::Cursor;

/// A backup of [`sample`] in format 1. Every release must read it.
const GOLDEN: &str = include_str!("golden.txt");
/// A backup of [`linearizable_sample`] in format 1. Every release must read it.
const GOLDEN_LINEARIZABLE: &str = include_str!("golden_linearizable.txt");
/// The records of [`typed_sample`]. Every release must read them.
const GOLDEN_TYPED: &str = include_str!("golden_typed.txt");
/// The records of [`access_sample`]. Every release must read them.
const GOLDEN_ACCESS: &str = include_str!("golden_access.txt");
/// The records of [`pieces_sample`]. Every release must read them.
const GOLDEN_PIECES: &str = include_str!("golden_pieces.txt");
/// The records of [`snapshot_sample`]. Every release from 0.5.0 must read them.
const GOLDEN_SNAPSHOT: &str = include_str!("golden_snapshot.txt");

fn header() -> BackupHeader {
    let carts = Keyspace {
        name: KeyspaceName::new("carts").unwrap(),
        replicas: Replicas::Table(vec![(DcName::new("eu").unwrap(), 2)]),
        blind: Blind::Reject,
        ttl_ms: Some(60_000),
        ..Keyspace::first()
    };
    BackupHeader {
        started_at_ms: 1_700_000_000_000,
        cluster_name: "prod".to_owned(),
        cluster_id: "0f".to_owned(),
        part: BackupPart { number: 2, count: 3 },
        keyspaces: vec![
            SavedKeyspace::new(&Keyspace::first(), Mode::Available),
            SavedKeyspace::new(&carts, Mode::Available),
        ],
        access: AccessList::default(),
        base: None,
    }
}

fn entry(keyspace: usize, key: &[u8], versions: &[(&[u8], Option<u64>)]) -> BackupEntry {
    let version = |(value, expires): &(&[u8], _)| StoredValue::new(Bytes::copy_from_slice(value), *expires);
    let key = Key::new(key.to_vec()).unwrap();
    let versions = versions.iter().map(version).collect();
    BackupEntry {
        keyspace,
        saved: SavedKey { key, versions, collections: Vec::new(), revision: None, piece: None },
    }
}

fn content(entries: Vec<BackupEntry>) -> DecodedBackup {
    let keys = entries.len() as u64;
    (
        header(),
        entries,
        BackupSummary {
            keys,
            unread_nodes: vec!["n3".to_owned()],
            undelivered_hints: 4,
            ..BackupSummary::default()
        },
    )
}

fn sample() -> DecodedBackup {
    content(vec![
        entry(0, b"greeting", &[(b"hello", None)]),
        entry(0, b"\xff\0", &[(b"", Some(1_800_000_000_000))]),
        entry(1, b"ada", &[(b"bread", None), (b"\x89PNG", Some(5))]),
    ])
}

/// A backup whose second keyspace is linearizable.
fn linearizable_sample() -> DecodedBackup {
    let register = |key, version, revision| {
        let mut entry = entry(1, key, &[version]);
        entry.saved.revision = Some(Revision::new(revision));
        entry
    };
    let (mut header, entries, summary) = content(vec![
        entry(0, b"greeting", &[(b"hello", None)]),
        register(b"ada", (b"100", None), (1_700_000_000_000 << 16) + 1),
        register(b"lock", (b"", Some(1_800_000_000_000)), 7),
    ]);
    header.keyspaces[1].is_linearizable = true;
    (header, entries, summary)
}

/// A backup with every type, a key with several, and a collection in a linearizable keyspace.
fn typed_sample() -> DecodedBackup {
    let typed = |keyspace, key, texts: &[&str], strings: &[(&[u8], Option<u64>)]| {
        let mut entry = entry(keyspace, key, strings);
        entry.saved.collections =
            texts.iter().map(|text| StoredCollection::from_json(text).unwrap()).collect();
        entry
    };
    let map = r#"{"type":"map","items":[["f","v"]]}"#;
    let set = r#"{"type":"set","items":[{"base64":"/w=="}]}"#;
    let (mut header, mut entries, summary) = content(vec![
        typed(0, b"z", &[r#"{"type":"sorted_set","items":[["a",1.5],["b","-inf"]]}"#], &[]),
        typed(0, b"c", &[map, set], &[(b"7", None)]),
        typed(1, b"l", &[r#"{"type":"list","items":["b","a"]}"#], &[]),
    ]);
    header.keyspaces[1].is_linearizable = true;
    entries[2].saved.revision = Some(Revision::new(7));
    entries[2].saved.collections[0].expires_at_ms = Some(5);
    (header, entries, summary)
}

/// A backup with grants and a revocation, whose second keyspace was dropped after its first key.
fn access_sample() -> DecodedBackup {
    let (mut header, entries, mut summary) = content(vec![entry(1, b"ada", &[(b"bread", None)])]);
    let rules = serde_json::json!({
        "idle": { "Granted": {} },
        "leaked": "Revoked",
        "web": { "Granted": { "carts": "Write", "default": "Read" } },
    });
    header.access = serde_json::from_value(rules).unwrap();
    summary.dropped_keyspaces.insert(KeyspaceName::new("carts").unwrap());
    (header, entries, summary)
}

/// A backup with a list in three pieces.
fn pieces_sample() -> DecodedBackup {
    let piece = |offset| {
        let mut entry = entry(1, b"jobs", &[]);
        entry.saved.collections.push(StoredCollection::new(Collection::list(["a".into()]), Some(5)));
        entry.saved.revision = Some(Revision::new(7));
        entry.saved.piece = Some(Piece { offset, is_last: offset == 2 });
        entry
    };
    (
        linearizable_sample().0,
        (0..3).map(piece).collect(),
        BackupSummary { keys: 1, ..BackupSummary::default() },
    )
}

/// A backup with a snapshot, and with a torn collection in another keyspace.
fn snapshot_sample() -> DecodedBackup {
    let (header, entries, mut summary) = linearizable_sample();
    let keyspaces = vec![header.keyspaces[1].name.clone()];
    summary.snapshot = Some(SavedSnapshot { time_ms: 1_700_000_000_123, keyspaces });
    summary.torn.add(&KeyspaceName::default(), Key::new("jobs").unwrap());
    (header, entries, summary)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    let text: String = text.split_whitespace().collect();
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

/// The error for a file with one block of these records.
fn refusal(records: &[Record]) -> String {
    let content: Vec<u8> = records.iter().flat_map(|record| postcard::to_allocvec(record).unwrap()).collect();
    decode(&BlockEncoder::default().encode(&content)).unwrap_err().to_string()
}

#[test]
fn samples_encode_to_their_golden_bytes_and_back() {
    // The compressor's output may change between its versions, so blocks are compared after decompression.
    let blocks = |file: &[u8]| {
        let mut reader = BlockReader::open(file).unwrap();
        std::iter::from_fn(|| reader.next().ok().map(|block| hex(&block))).collect::<Vec<_>>()
    };
    for (sample, golden) in [(sample(), GOLDEN), (linearizable_sample(), GOLDEN_LINEARIZABLE)] {
        assert_eq!(blocks(&encode(&sample)), blocks(&from_hex(golden)));
        assert_eq!(decode(&from_hex(golden)).unwrap(), sample);
    }
}

#[test]
fn later_records_encode_to_their_golden_bytes_and_back() {
    for (sample, golden) in [
        (typed_sample(), GOLDEN_TYPED),
        (access_sample(), GOLDEN_ACCESS),
        (pieces_sample(), GOLDEN_PIECES),
        (snapshot_sample(), GOLDEN_SNAPSHOT),
    ] {
        let file = encode(&sample);
        let mut reader = BlockReader::open(file.as_slice()).unwrap();
        let records: Vec<u8> = std::iter::from_fn(|| reader.next().ok()).flatten().collect();
        assert_eq!(hex(&records), hex(&from_hex(golden)));
        assert_eq!(decode(&BlockEncoder::default().encode(&records)).unwrap(), sample);
    }
}

#[test]
fn only_a_dropped_keyspace_may_lack_its_last_pieces() {
    for missing in 0..3 {
        for dropped in [None, Some("default"), Some("carts")] {
            let (header, mut entries, mut summary) = pieces_sample();
            entries.remove(missing);
            summary.dropped_keyspaces.extend(dropped.map(|name| KeyspaceName::new(name).unwrap()));
            let is_valid = decode(&encode(&(header, entries, summary))).is_ok();
            assert_eq!(is_valid, missing == 2 && dropped == Some("carts"), "{missing} {dropped:?}");
        }
    }
}

#[test]
fn only_a_linearizable_keyspace_can_be_a_snapshot() {
    for name in ["default", "unknown"] {
        let (header, entries, mut summary) = snapshot_sample();
        summary.snapshot.as_mut().unwrap().keyspaces.push(KeyspaceName::new(name).unwrap());
        assert!(matches!(decode(&encode(&(header, entries, summary))), Err(BadBackup::Corrupt { .. })));
    }
}

#[test]
fn access_rules_are_known_after_the_first_block() {
    let (_, first_block) = BackupEncoder::start(access_sample().0);
    let reader = BackupReader::open(first_block.as_slice()).unwrap();
    assert_eq!(reader.header().access.permission("web", &KeyspaceName::default()), Permission::Read);
}

#[test]
fn skimming_counts_the_keys_of_a_complete_file_only() {
    let large = vec![7; BLOCK_BYTES];
    let file = encode(&content(Vec::from([b"a", b"b", b"c"].map(|key| entry(0, key, &[(&large, None)])))));
    let skim = |file: &[u8]| BackupReader::open(Cursor::new(file)).and_then(BackupReader::skim);
    assert_eq!(skim(&file).unwrap().0, 3);
    for length in 1..file.len() {
        assert!(matches!(skim(&file[..length]), Err(BadBackup::Truncated(_))), "{length}");
    }
}

#[test]
fn collection_may_be_larger_than_a_block() {
    let mut large = entry(0, b"a", &[]);
    let items = std::iter::repeat_n(Bytes::from(vec![7; 1 << 20]), 18);
    large.saved.collections.push(StoredCollection::new(Collection::list(items), None));
    let content = content(vec![large]);
    assert!(decode(&encode(&content)).unwrap() == content);
}

#[test]
fn invalid_collections_are_refused() {
    let key = || Key::new("k").unwrap();
    let open = |kind| Record::Collection { key: key(), kind, expires_at_ms: None, revision: None };
    let hidden = |kind| Record::HiddenCollection { kind, expires_at_ms: None };
    let element = |content| Record::Element { name: Bytes::from("a"), content: Bytes::from_static(content) };
    for (records, expected) in [
        (vec![element(b"")], "no collection"),
        (vec![open(Kind::Set)], "invalid elements"),
        (vec![open(Kind::String), element(b"")], "invalid elements"),
        (vec![open(Kind::SortedSet), element(b"short")], "invalid elements"),
        (vec![open(Kind::Set), element(b""), element(b"")], "invalid elements"),
        (vec![hidden(Kind::Set)], "out of place"),
        (vec![open(Kind::Set), element(b""), hidden(Kind::Set)], "out of place"),
    ] {
        let start = [Record::Header(header()), Record::Keyspace(0)].into_iter();
        let refusal = refusal(&Vec::from_iter(start.chain(records).chain([Record::Keyspace(0)])));
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}

#[test]
fn fuzzing_seeds_are_valid_backups() {
    let seeds = include_str!("../../../../../tests/fuzz/seeds.txt");
    let seeds: Vec<&str> = seeds.lines().filter_map(|line| line.strip_prefix("backup ")).collect();
    assert!(!seeds.is_empty() && seeds.iter().all(|seed| read_backup(&from_hex(seed))));
}

#[test]
fn largest_incompressible_values_survive_after_a_nearly_full_block() {
    let mut noise = vec![0; VALUE_BYTES_MAX];
    fastrand::Rng::with_seed(1).fill(&mut noise);
    let content = content(vec![
        entry(0, b"a", &[(&noise[..BLOCK_BYTES - 16], None)]),
        entry(0, &noise[..KEY_BYTES_MAX], &[(&noise, Some(u64::MAX)), (&noise, None)]),
    ]);
    assert!(decode(&encode(&content)).unwrap() == content);
}

#[test]
fn repetitive_values_are_compressed() {
    let entries = (0..2_000_u32).map(|n| entry(0, &n.to_le_bytes(), &[(&[b'x'; 200], None)]));
    assert!(encode(&content(entries.collect())).len() < 2_000 * 20);
}

#[test]
fn every_truncation_is_reported_as_one() {
    let file = encode(&sample());
    assert!(matches!(decode(&[]), Err(BadBackup::Empty)));
    for length in 1..file.len() {
        let error = decode(&file[..length]).unwrap_err();
        assert!(matches!(error, BadBackup::Truncated(at) if at == length as u64), "{length}: {error}");
    }
}

#[test]
fn every_flipped_bit_is_detected() {
    let file = encode(&sample());
    for bit in 0..file.len() * 8 {
        let mut changed = file.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        match (bit / 8, decode(&changed).unwrap_err()) {
            (0..8, BadBackup::Foreign(_)) | (8, BadBackup::Version(_)) | (9.., BadBackup::Corrupt { .. }) => {
            }
            (at, error) => panic!("byte {at}: {error}"),
        }
    }
}

#[test]
fn backup_that_was_converted_or_compressed_is_explained() {
    let file = encode(&sample());
    let utf16 = [0xff, 0xfe].into_iter().chain(file.iter().flat_map(|byte| [*byte, 0]));
    for (converted, expected) in [
        (utf16.collect(), "binary mode"),
        (String::from_utf8_lossy(&file).into_owned().into_bytes(), "binary mode"),
        (file.iter().copied().map(char::from).collect::<String>().into_bytes(), "binary mode"),
        ([&file[..], b"\r\n"].concat(), "data follows its end"),
        (b"\x1f\x8b\x08".to_vec(), "zcat"),
    ] {
        let error = decode(&converted).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn intact_blocks_in_the_wrong_place_are_detected() {
    let blocks = |started_at_ms| {
        let (mut encoder, first) = BackupEncoder::start(BackupHeader { started_at_ms, ..header() });
        encoder.keyspace(0);
        let [a, b] = [b"a", b"b"].map(|key| entry(0, key, &[(&vec![7; BLOCK_BYTES], None)]));
        let [a, b] = [a, b].map(|entry| encoder.key(entry.saved));
        [first, a, b, encoder.finish(BackupSummary { keys: 2, ..BackupSummary::default() })]
    };
    let [first, a, b, end] = blocks(1);
    let [_, _, foreign, _] = blocks(2);
    let read = |order: &[&Vec<u8>]| decode(&order.iter().copied().flatten().copied().collect::<Vec<u8>>());
    assert!(read(&[&first, &a, &b, &end]).is_ok());
    for order in [
        &[&first, &b, &a, &end][..],
        &[&first, &a, &end],
        &[&first, &a, &foreign, &end],
        &[&first, &a, &b, &end, &end],
    ] {
        assert!(matches!(read(order), Err(BadBackup::Corrupt { .. })));
    }
}

#[test]
fn key_is_withheld_while_a_sibling_may_follow() {
    let large = vec![7; BLOCK_BYTES];
    let file = encode(&content(vec![entry(0, b"a", &[(&large, None), (b"second", None)])]));
    let mut reader = BackupReader::open(&file[..file.len() - 1]).unwrap();
    assert!(matches!(reader.next(), Err(BadBackup::Truncated(_))));
}

#[test]
fn records_out_of_order_are_refused() {
    let key = || Record::Key { key: Key::new("k").unwrap(), value: Bytes::new(), expires_at_ms: None };
    let sibling = || Record::Sibling { value: Bytes::new(), expires_at_ms: None };
    let start = || Record::Header(header());
    let end = || Record::End(BackupSummary::default());
    let modes = |index| Record::HeaderWithModes { header: header(), linearizable: vec![index] };
    let register = || Record::Register {
        key: Key::new("k").unwrap(),
        value: Bytes::new(),
        expires_at_ms: None,
        revision: 1,
    };
    let endless = [start(), Record::Keyspace(0), key()].into_iter().chain((0..65_536).map(|_| sibling()));
    for (records, expected) in [
        (vec![key()], "no valid header"),
        (
            vec![Record::Header(BackupHeader { part: BackupPart { number: 2, count: 1 }, ..header() })],
            "no valid header",
        ),
        (vec![start(), start()], "second header"),
        (vec![start(), key()], "no keyspace"),
        (vec![start(), Record::Keyspace(2)], "not in the header"),
        (vec![start(), Record::Keyspace(0), key(), Record::Keyspace(1), sibling()], "no key"),
        (vec![start(), Record::Keyspace(0), key(), end()], "number of keys"),
        (vec![start(), end(), end()], "follows its end"),
        (vec![modes(2)], "no valid header"),
        (vec![start(), modes(1)], "second header"),
        (vec![modes(1), Record::Keyspace(0), register()], "mode of its keyspace"),
        (vec![modes(1), Record::Keyspace(1), key()], "mode of its keyspace"),
        (vec![modes(1), Record::Keyspace(1), register(), sibling()], "has a sibling"),
        (vec![start(), Record::Keyspace(0), Record::Access(AccessList::default())], "out of place"),
        (vec![start(), Record::Dropped(KeyspaceName::new("other").unwrap())], "not in the header"),
        (endless.collect(), "larger than"),
    ] {
        let refusal = refusal(&records);
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}

#[test]
fn record_of_a_later_release_is_refused_not_skipped() {
    let mut content = postcard::to_allocvec(&Record::Header(header())).unwrap();
    content.push(127);
    let error = decode(&BlockEncoder::default().encode(&content)).unwrap_err();
    assert!(error.to_string().contains("use a newer anser"), "{error}");
}

#[test]
fn part_is_numbered_from_one() {
    assert_eq!("2/4".parse(), Ok(BackupPart { number: 2, count: 4 }));
    for text in ["0/4", "5/4", "1/0", "1", "a/b", "1/65536"] {
        assert!(text.parse::<BackupPart>().is_err(), "{text}");
    }
}

#[test]
fn collections_with_lost_pages_encode_to_their_golden_bytes_and_back() {
    let (header, entries, mut summary) = snapshot_sample();
    summary.lost.add(&KeyspaceName::default(), Key::new("L").unwrap());
    let record = postcard::to_allocvec(&Record::Lost(summary.lost.clone())).unwrap();
    assert_eq!(hex(&record), "1301010764656661756c74014c");
    let sample = (header, entries, summary);
    assert_eq!(decode(&encode(&sample)).unwrap(), sample);
}

#[test]
fn header_with_feeds_encodes_to_its_golden_bytes_and_back() {
    let mut sample = linearizable_sample();
    sample.0.keyspaces[1].is_grouped = true;
    sample.0.keyspaces[0].feed_ms = Some(1000);
    let record = postcard::to_allocvec(&sample.0.clone().into_record()).unwrap();
    let plain = postcard::to_allocvec(&sample.0).unwrap();
    assert_eq!(hex(&record), format!("15{}010101010100e807", hex(&plain)));
    assert_eq!(decode(&encode(&sample)).unwrap(), sample);
}

#[test]
fn header_with_options_encodes_to_its_golden_bytes_and_back() {
    let mut sample = linearizable_sample();
    sample.0.keyspaces[1].feed_ms = Some(1000);
    sample.0.keyspaces[0].options.extend([KeyspaceOption::SetOrder(SetOrder::Timestamp)]);
    let record = postcard::to_allocvec(&sample.0.clone().into_record()).unwrap();
    let plain = postcard::to_allocvec(&sample.0).unwrap();
    assert_eq!(hex(&record), format!("17{}0101000101e8070100010001", hex(&plain)));
    assert_eq!(decode(&encode(&sample)).unwrap(), sample);

    let mut unknown_tag = record;
    let tag_at = unknown_tag.len() - 2;
    unknown_tag[tag_at] = 127;
    let error = decode(&BlockEncoder::default().encode(&unknown_tag)).unwrap_err();
    assert!(error.to_string().contains("use a newer anser"), "{error}");
}
