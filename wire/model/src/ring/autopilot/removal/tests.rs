//! The removal of replaced members, and record format 6.
//!
//! I-121: a member is removed automatically only while it is replaced or leaving and holds no replica, and no
//! replica is moving.

use super::*;
use crate::ring::samples::{changed, entry, genesis, node, settled};
use crate::ring::{BadRingRecord, MemberChange};

const REPLACED_AT_MS: u64 = 1_700_000_000_000;

/// Four members, of which the last has just been replaced.
fn replacing() -> Record {
    let record = genesis((1..=4).map(|id| entry(id, "dc1")).collect(), 8);
    let mut record = record.with_transitions(&[(node(4), MemberState::Replaced)]).unwrap();
    record.set_replacement_times(REPLACED_AT_MS);
    record
}

#[test]
fn only_a_replaced_member_of_a_settled_ring_is_removed() {
    assert_eq!(replacing().without_replaced(|_| true, |_| false), None, "it still has replicas");
    let healed = settled(replacing(), &[4]);
    assert_eq!(healed.without_replaced(|_| false, |_| false), None);
    let draining = changed(&healed, 3, MemberChange::Drain);
    assert_eq!(draining.without_replaced(|_| true, |_| false), None, "other replicas are moving");
    let next = settled(draining, &[4]).without_replaced(|_| true, |_| false).unwrap();
    assert_eq!(next.removed, [node(4)], "the drained member stays");
    assert_eq!(Record::decode(&next.encode()), Ok(next));
}

#[test]
fn member_that_dies_while_it_leaves_is_removed_once_its_replicas_have_moved() {
    let record = genesis((1..=4).map(|id| entry(id, "dc1")).collect(), 8);
    let leaving = changed(&record, 4, MemberChange::Remove);
    assert_eq!(leaving.without_replaced(|_| true, |_| false), None);
    assert_eq!(settled(leaving, &[4]).without_replaced(|_| true, |_| false).unwrap().removed, [node(4)]);
}

#[test]
fn time_of_replacement_lasts_exactly_as_long_as_the_replacement() {
    let mut healed = settled(replacing(), &[4]);
    healed.set_replacement_times(REPLACED_AT_MS + 1);
    assert_eq!(healed.replaced_at_ms, [(node(4), REPLACED_AT_MS)].into());
    let successors = [
        healed.with_transitions(&[(node(4), MemberState::Serving)]).unwrap(),
        healed.without_replaced(|_| true, |_| false).unwrap(),
        changed(&healed, 4, MemberChange::Keep),
        changed(&healed, 4, MemberChange::RemoveDead),
    ];
    for next in successors {
        assert!(next.follows(&healed));
        assert_eq!(next.encode()[0], 2);
    }
}

#[test]
fn clients_receive_no_time_of_replacement() {
    assert_eq!(replacing().encode()[0], 6);
    assert_eq!(replacing().redacted().encode()[0], 2);
}

/// A record in format 6, with `times` as its encoded times of replacement.
fn format_6(record: &Record, times: &[u8]) -> Vec<u8> {
    let format_2 = Record { mac_keys: record.mac_keys.clone(), ..record.redacted() }.encode();
    [&[6], &format_2[1..], b"\x00\x00\x00", times].concat()
}

#[test]
fn format_6_is_format_5_followed_by_the_times() {
    let record = replacing();
    let golden = [&[1][..], &[4; 16], b"\x80\xd0\x95\xff\xbc\x31"].concat();
    assert_eq!(record.encode(), format_6(&record, &golden));
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    for end in 0..golden.len() {
        assert_eq!(Record::decode(&format_6(&record, &golden[..end])), Err(BadRingRecord::Malformed));
    }
}

#[test]
fn format_6_needs_times_of_replaced_members() {
    let record = replacing();
    assert_eq!(Record::decode(&format_6(&record, &[0])), Err(BadRingRecord::Malformed));
    let of_serving_member = [&[1][..], &[3; 16], &[9]].concat();
    let error = Record::decode(&format_6(&record, &of_serving_member)).unwrap_err().to_string();
    assert!(error.contains("a member that is not replaced"), "{error}");
}
