//! Tests of the changes, the refusals and the encoding of keyspace options.

use super::*;
use crate::id::{KeyspaceId, PartitionId};
use crate::key::KeyspaceName;
use crate::ring::samples::{entry, genesis, some};
use crate::ring::{BadRingRecord, Blind, Change, ChangeError, ChangeId, Properties, Record};
use alloc::string::ToString;

const ORDERS: KeyspaceId = KeyspaceId(2);
const EXECUTOR: KeyspaceOption = KeyspaceOption::SetOrder(SetOrder::Executor);
const TIMESTAMP: KeyspaceOption = KeyspaceOption::SetOrder(SetOrder::Timestamp);

fn orders() -> KeyspaceName {
    KeyspaceName::new("orders").unwrap()
}

fn apply(record: &Record, change: &Change) -> Result<Option<Record>, ChangeError> {
    record.next(ChangeId(record.ring_version.0), change)
}

fn set(options: &[KeyspaceOption]) -> Change {
    Change::Options { name: orders(), options: options.to_vec() }
}

fn created(change: &Change) -> Record {
    let first = genesis((1..=3).map(|id| entry(id, "dc1")).collect(), 8);
    apply(&first, change).unwrap().unwrap()
}

fn available() -> Record {
    created(&Change::CreateKeyspace { name: orders(), properties: Properties::default() })
}

fn linearizable() -> Record {
    created(&Change::CreateLinearizable { name: orders(), properties: Properties::default() })
}

fn in_timestamp_order() -> Record {
    apply(&available(), &set(&[TIMESTAMP])).unwrap().unwrap()
}

#[test]
fn option_lasts_until_it_is_reset_or_its_keyspace_is_dropped() {
    let record = in_timestamp_order();
    assert_eq!(record.set_order(ORDERS), SetOrder::Timestamp);
    assert_eq!(record.set_order(KeyspaceId(1)), SetOrder::Executor);
    let reset = apply(&record, &set(&[EXECUTOR])).unwrap().unwrap();
    assert!(reset.options.is_empty());
    assert_eq!(reset.encode()[0], 2);
    let dropped = apply(&record, &Change::DropKeyspace { name: orders() }).unwrap().unwrap();
    assert!(dropped.options.is_empty());
    assert_eq!(apply(&dropped, &set(&[TIMESTAMP])), Err(ChangeError::UnknownKeyspace(orders())));
}

#[test]
fn change_to_the_current_options_has_no_effect() {
    for options in [&[][..], &[EXECUTOR], &[TIMESTAMP, EXECUTOR]] {
        assert_eq!(apply(&available(), &set(options)), Ok(None));
    }
    for options in [&[][..], &[TIMESTAMP], &[TIMESTAMP, TIMESTAMP]] {
        assert_eq!(apply(&in_timestamp_order(), &set(options)), Ok(None));
    }
}

#[test]
fn option_raises_no_epoch_and_has_an_event() {
    let before = available();
    let after = in_timestamp_order();
    assert_eq!(after.since, before.since);
    assert_eq!(after.epoch(ORDERS, PartitionId(0)), before.epoch(ORDERS, PartitionId(0)));
    let describe = |new: &Record, old: &Record| new.events_since(old, 0, None).remove(0).description;
    assert_eq!(describe(&after, &before), "altered keyspace orders set_order=timestamp");
    let reset = apply(&after, &set(&[EXECUTOR])).unwrap().unwrap();
    assert_eq!(describe(&reset, &after), "altered keyspace orders set_order=executor");
}

#[test]
fn linearizable_keyspace_refuses_timestamp_order() {
    let mut record = linearizable();
    let refusal = apply(&record, &set(&[TIMESTAMP])).unwrap_err().to_string();
    assert!(refusal.starts_with("keyspace orders cannot have `set_order = timestamp`"), "{refusal}");
    assert!(refusal.ends_with("omit the option, or use an available keyspace"), "{refusal}");
    assert_eq!(apply(&record, &set(&[EXECUTOR])), Ok(None));
    record.options = in_timestamp_order().options;
    assert!(matches!(Record::decode(&record.encode()), Err(BadRingRecord::Rule(_))));
}

#[test]
fn set_order_is_independent_of_blind() {
    let properties = some(|properties| properties.blind = Some(Blind::Reject));
    let reject = Change::AlterKeyspace { name: orders(), properties };
    let altered = apply(&in_timestamp_order(), &reject).unwrap().unwrap();
    assert_eq!(altered.set_order(ORDERS), SetOrder::Timestamp);
    let rejecting = apply(&available(), &reject).unwrap().unwrap();
    let ordered = apply(&rejecting, &set(&[TIMESTAMP])).unwrap().unwrap();
    assert_eq!(ordered.set_order(ORDERS), SetOrder::Timestamp);
}

#[test]
fn options_have_their_golden_bytes_and_are_not_sent_with_the_record() {
    let record = in_timestamp_order();
    let bytes = record.encode();
    assert_eq!(bytes[0], 11);
    // No feed, and one list: that of keyspace 2, with one entry of tag 0 and value 1.
    assert!(bytes.ends_with(&[0, 1, 2, 1, 0, 1]));
    assert_eq!(Record::decode(&bytes).as_ref(), Ok(&record));
    assert_eq!(record.redacted().encode()[0], 2);
}

#[test]
fn quota_fits_both_modes_has_its_golden_bytes_and_leaves_other_options_alone() {
    let quota = |bytes| set(&[KeyspaceOption::Quota(bytes)]);
    let record = apply(&linearizable(), &quota(Some(1 << 21))).unwrap().unwrap();
    assert_eq!(record.quota_bytes(ORDERS), Some(1 << 21));
    assert_eq!(record.quota_bytes(KeyspaceId(1)), None);
    assert!(record.encode().ends_with(&[1, 2, 1, 1, 1, 0x80, 0x80, 0x80, 0x01]));
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    let event = record.events_since(&linearizable(), 0, None).remove(0);
    assert_eq!(event.description, "altered keyspace orders quota=2MiB");

    let both = apply(&in_timestamp_order(), &quota(Some(1 << 20))).unwrap().unwrap();
    let removed = apply(&both, &quota(None)).unwrap().unwrap();
    assert_eq!(removed.options, in_timestamp_order().options);
    let refusal = apply(&both, &quota(Some(10))).unwrap_err().to_string();
    assert!(refusal.contains("`quota = 10B`: a quota is at least 1MiB"), "{refusal}");
}

#[test]
fn only_a_marked_cluster_has_the_margin_by_default() {
    let upgraded = crate::id::ClusterId([7; 16]).with_removal_by_default();
    assert!(!upgraded.has_margin_by_default());
    let new = upgraded.with_margin_by_default();
    assert!(new.has_margin_by_default() && new.has_removal_by_default());
}

#[test]
fn unknown_and_non_canonical_options_are_refused() {
    let bytes = in_timestamp_order().encode();
    let earlier_sections = &bytes[..bytes.len() - 5];
    let sections: [(&str, &[u8]); 7] = [
        ("no list", &[0]),
        ("empty list", &[1, 2, 0]),
        ("unknown keyspace", &[1, 3, 1, 0, 1]),
        ("unknown tag", &[1, 2, 1, 127, 1]),
        ("unknown value", &[1, 2, 1, 0, 2]),
        ("default", &[1, 2, 1, 0, 0]),
        ("repeated tag", &[1, 2, 2, 0, 1, 0, 1]),
    ];
    for (defect, section) in sections {
        assert!(Record::decode(&[earlier_sections, section].concat()).is_err(), "{defect}");
    }
}

#[test]
fn every_tag_has_a_default() {
    // Zeros are a valid value of every option.
    let decode = |tag: u8| postcard::from_bytes::<KeyspaceOption>(&[tag, 0, 0, 0]).ok();
    let tags: Vec<&str> = (0..127).filter_map(decode).map(KeyspaceOption::name).collect();
    let defaults: Vec<&str> = KeyspaceOptions::default().with_defaults().map(KeyspaceOption::name).collect();
    assert_eq!(tags, defaults);
}
