//! The placement of grouped keys, and record format 5.

use super::*;
use crate::id::PartitionId;
use crate::key::{Key, KeyspaceName};
use crate::ring::samples::{entry, genesis, some};
use crate::ring::{BadRingRecord, Change, ChangeId, KeyPosition, Properties, position_of};

/// The ID of the first keyspace that a test creates.
const EVENTS: KeyspaceId = KeyspaceId(2);

fn name(name: &str) -> KeyspaceName {
    KeyspaceName::new(name).unwrap()
}

fn create(keyspace: &str, is_linearizable: bool) -> Change {
    Change::CreateGrouped { name: name(keyspace), properties: Properties::default(), is_linearizable }
}

/// A new cluster's record after the changes. Every record on the way must survive encoding.
fn after(changes: &[Change]) -> Record {
    changes.iter().fold(genesis(vec![entry(1, "dc1")], 16), |record, change| {
        let next = record.next(ChangeId(record.ring_version.0), change).unwrap().unwrap();
        assert_eq!(Record::decode(&next.encode()), Ok(next.clone()));
        next
    })
}

/// A record in format 5, with `tail` as its encoded access list and keyspace IDs.
fn format_5(record: &Record, tail: &[u8]) -> Vec<u8> {
    let format_2 = Record { mac_keys: record.mac_keys.clone(), ..record.redacted() }.encode();
    assert_eq!(format_2[0], 2);
    [&[5], &format_2[1..], tail].concat()
}

#[test]
fn positions_of_grouped_keys_are_golden() {
    let record = after(&[create("events", false)]);
    let golden = [
        ("{ada}", 5, 0x0918_75de),
        ("{ada}2026", 5, 0x0918_75de),
        ("{ada}{bob}", 5, 0x0918_75de),
        ("{}x", 6, 0x253f_9671),
        ("{ada", 9, 0xb569_79c0),
        ("x{ada}", 13, 0x7a65_e157),
    ];
    for (key, partition, position) in golden {
        let key = Key::new(key).unwrap();
        assert_eq!(
            record.position_of(EVENTS, &key),
            (PartitionId(partition), KeyPosition(position)),
            "{key}"
        );
        assert_eq!(record.partition_of(EVENTS, &key), PartitionId(partition), "{key}");
    }
}

#[test]
fn braces_mean_nothing_in_other_keyspaces() {
    let record = after(&[create("events", false)]);
    let key = Key::new("{ada}2026").unwrap();
    let of_whole_key = position_of(record.seed, record.partitions, KeyspaceId(1), &key);
    assert_eq!(record.position_of(KeyspaceId(1), &key), of_whole_key);
}

#[test]
fn grouping_lasts_exactly_as_long_as_its_keyspace() {
    let changes = [
        create("events", false),
        Change::AlterKeyspace { name: name("events"), properties: some(|p| p.ttl_ms = Some(5)) },
        Change::DropKeyspace { name: name("events") },
        Change::CreateKeyspace { name: name("events"), properties: Properties::default() },
    ];
    assert!(after(&changes[..2]).is_grouped(EVENTS));
    let recreated = after(&changes);
    assert!(recreated.grouped.is_empty());
    assert_eq!(recreated.encode()[0], 2);
}

#[test]
fn format_5_is_format_4_followed_by_the_grouped_ids() {
    const GOLDEN: &[u8] = b"\x00\x01\x03\x02\x02\x03";
    let available = after(&[create("events", false)]);
    assert_eq!(available.encode(), format_5(&available, b"\x00\x00\x01\x02"));
    let both = after(&[create("events", false), create("locks", true)]);
    assert_eq!(both.encode(), format_5(&both, GOLDEN));
    for end in 0..GOLDEN.len() {
        assert_eq!(Record::decode(&format_5(&both, &GOLDEN[..end])), Err(BadRingRecord::Malformed));
    }
}

#[test]
fn format_5_needs_ids_of_existing_keyspaces() {
    let record = after(&[create("events", false)]);
    assert_eq!(Record::decode(&format_5(&record, &[0, 0, 0])), Err(BadRingRecord::Malformed));
    let error = Record::decode(&format_5(&record, &[0, 0, 1, 3])).unwrap_err().to_string();
    assert!(error.contains("unknown keyspace as grouped"), "{error}");
}

#[test]
fn whole_record_in_format_5_is_golden() {
    let bytes = after(&[create("events", false), create("locks", true)]).encode();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("golden.txt").trim());
}
