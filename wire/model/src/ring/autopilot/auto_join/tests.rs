//! Join policies, the admission of applicants, and record format 7.
//!
//! I-124: a node joins without an operator only if the policy in the preceding ring record allows it. Also
//! checked by `actors/membership/src/tests/auto_join.rs`.

use super::*;
use crate::name::{CertificateName, NodeName};
use crate::ring::samples::{changed, entry, genesis, node};
use crate::ring::{AccessAction, AccessChange, BadRingRecord, Change, ChangeId, MemberChange, NamePattern};
use core::num::NonZeroU16;

fn dc(name: &str) -> DcName {
    DcName::new(name).unwrap()
}

fn max(nodes: u16) -> NonZeroU16 {
    NonZeroU16::new(nodes).unwrap()
}

fn set(name: &str, max_nodes: u16) -> JoinPolicyChange {
    JoinPolicyChange::Set(dc(name), JoinPolicy::new(NamePattern::new("n*").unwrap(), max(max_nodes)))
}

fn apply(record: &Record, change: JoinPolicyChange) -> Result<Option<Record>, ChangeError> {
    record.next(ChangeId(record.ring_version.0), &Change::JoinPolicy(change))
}

/// Members 1 to 3 in dc1, and member 9 in dc2.
fn closed() -> Record {
    genesis(vec![entry(1, "dc1"), entry(2, "dc1"), entry(3, "dc1"), entry(9, "dc2")], 8)
}

/// The same, with a policy for dc1.
fn open(max_nodes: u16) -> Record {
    apply(&closed(), set("dc1", max_nodes)).unwrap().unwrap()
}

fn named(id: u8, name: &str) -> RosterEntry {
    RosterEntry { name: NodeName::new(name).unwrap(), ..entry(id, "dc1") }
}

#[track_caller]
fn assert_refused(record: &Record, applicant: &RosterEntry, refusal: JoinRefusal) {
    assert_eq!(record.check_applicant(applicant, |_| false), Err(refusal));
    assert_eq!(record.with_applicants([applicant], |_| false), None);
}

#[test]
fn applicants_join_in_one_record() {
    let record = open(5);
    let next = record.with_applicants(&[entry(5, "dc1"), entry(4, "dc1")], |_| false).unwrap();
    assert!(next.follows(&record) && next.since == next.ring_version && next.target.is_some());
    assert_eq!(next.entry(&node(4)), Some(&entry(4, "dc1")));
    assert_eq!(next.entry(&node(5)), Some(&entry(5, "dc1")));
}

#[test]
fn applicant_with_a_name_outside_the_pattern_is_refused() {
    assert_refused(&open(5), &named(4, "spare"), JoinRefusal::NameMismatch);
}

#[test]
fn applicant_with_a_revoked_name_is_refused() {
    let [operator, name] = ["alice", "n4"].map(|name| CertificateName::new(name).unwrap());
    let revocation = Change::Access(Box::new(AccessChange { operator, name, action: AccessAction::Revoke }));
    let record = open(5).next(ChangeId(7), &revocation).unwrap().unwrap();
    assert_refused(&record, &entry(4, "dc1"), JoinRefusal::RevokedName);
}

#[test]
fn applicant_with_a_removed_key_is_refused() {
    let record = changed(&open(5), 3, MemberChange::RemoveDead);
    assert_refused(&record, &named(3, "n33"), JoinRefusal::RemovedKey);
}

#[test]
fn applicant_of_a_data_centre_without_a_policy_or_members_is_refused() {
    assert_refused(&closed(), &entry(4, "dc1"), JoinRefusal::UnknownDc);
    assert_refused(&open(5), &entry(4, "dc2"), JoinRefusal::UnknownDc);
    assert_refused(&open(5), &entry(4, "dc3"), JoinRefusal::UnknownDc);
    let both = apply(&open(5), set("dc2", 5)).unwrap().unwrap();
    assert_eq!(both.check_applicant(&entry(4, "dc2"), |_| false), Ok(()));
    assert_refused(&changed(&both, 9, MemberChange::RemoveDead), &entry(4, "dc2"), JoinRefusal::UnknownDc);
}

#[test]
fn applicant_with_the_name_of_a_member_or_an_earlier_applicant_is_refused() {
    assert_refused(&open(6), &named(4, "n1"), JoinRefusal::NameTaken);
    let next = open(6).with_applicants(&[named(5, "n7"), named(4, "n7")], |_| false).unwrap();
    assert!(next.entry(&node(5)).is_some() && next.entry(&node(4)).is_none());
}

#[test]
fn applicants_beyond_the_maximum_are_refused() {
    assert_refused(&open(3), &entry(4, "dc1"), JoinRefusal::Full(max(3)));
    let applicants = [entry(6, "dc1"), entry(5, "dc1"), entry(4, "dc1")];
    let admitted = |max_nodes, dead: &[u8]| -> Vec<u8> {
        let is_dead = |entry: &RosterEntry| dead.contains(&entry.member.node.0[0]);
        let next = open(max_nodes).with_applicants(&applicants, is_dead).unwrap();
        (4..=6).filter(|id| next.entry(&node(*id)).is_some()).collect()
    };
    assert_eq!(admitted(5, &[]), [5, 6]);
    assert_eq!(admitted(3, &[1]), [6], "a dead member does not count");
    assert_eq!(admitted(4, &[4, 5, 6]), [6], "an admitted node counts before its first contact");
}

#[test]
fn policies_are_set_and_cleared_without_outdating_plans() {
    let record = open(5);
    assert_eq!(record.since, closed().since);
    assert_eq!(apply(&record, set("dc1", 5)), Ok(None));
    assert_eq!(apply(&record, JoinPolicyChange::Clear(dc("dc2"))), Ok(None));
    for misspelt in [set("dc3", 5), JoinPolicyChange::Clear(dc("dc3"))] {
        assert_eq!(apply(&record, misspelt), Err(ChangeError::UnknownDc(dc("dc3"))));
    }
    for change in [JoinPolicyChange::Clear(dc("dc1")), JoinPolicyChange::ClearAll] {
        assert_eq!(apply(&record, change).unwrap().unwrap().encode()[0], 2);
    }
}

/// A record in format 7, with `policies` as its encoded policies.
fn format_7(record: &Record, policies: &[u8]) -> Vec<u8> {
    let format_2 = Record { mac_keys: record.mac_keys.clone(), ..record.redacted() }.encode();
    assert_eq!(format_2[0], 2, "clients receive no policy");
    [&[7], &format_2[1..], b"\x00\x00\x00\x00", policies].concat()
}

#[test]
fn format_7_is_format_6_followed_by_the_policies() {
    let record = open(300);
    let golden = b"\x01\x03dc1\x02n*\xac\x02";
    assert_eq!(record.encode(), format_7(&record, golden));
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    let truncated = (0..golden.len()).map(|end| &golden[..end]);
    let invalid: [&[u8]; 3] = [b"\x00", b"\x01\x03dc1\x02n?\x05", b"\x01\x03dc1\x02n*\x00"];
    for policies in truncated.chain(invalid) {
        assert_eq!(Record::decode(&format_7(&record, policies)), Err(BadRingRecord::Malformed));
    }
}
