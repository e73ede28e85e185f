//! The rules of access changes, and record format 3.

use super::*;
use crate::ring::samples::{entry, genesis};
use crate::ring::{
    BadRingRecord, Change, ChangeError, ChangeId, MemberChange, MemberChanges, Properties, Record,
};
use proptest::prelude::*;

fn logs() -> KeyspaceName {
    KeyspaceName::new("logs").unwrap()
}

fn create_logs() -> Change {
    Change::CreateKeyspace { name: logs(), properties: Properties::default() }
}

fn named(name: &str) -> CertificateName {
    CertificateName::new(name).unwrap()
}

fn change(operator: &str, name: &str, action: AccessAction) -> Change {
    Change::Access(Box::new(AccessChange { operator: named(operator), name: named(name), action }))
}

fn revoke(name: &str) -> Change {
    change("alice", name, AccessAction::Revoke)
}

fn grant(name: &str, permission: Permission) -> Change {
    change("alice", name, AccessAction::Grant(logs(), permission))
}

/// The record of a cluster with member n1 and keyspaces `default` and `logs`, after these changes.
fn after(changes: &[Change]) -> Record {
    let first = genesis(vec![entry(1, "dc1")], 2);
    [create_logs()].iter().chain(changes).fold(first, |record, change| {
        let next = record.next(ChangeId(record.ring_version.0), change).unwrap().unwrap();
        assert!(next.follows(&record));
        assert_eq!(Record::decode(&next.encode()).as_ref(), Ok(&next));
        next
    })
}

fn refusal(record: &Record, change: &Change) -> ChangeError {
    record.next(ChangeId(0), change).unwrap_err()
}

#[test]
fn permissions_follow_grants_revocations_and_keyspace_drops() {
    use Permission::{None, Read, Write};
    let reset = change("alice", "web", AccessAction::Reset);
    let drop = Change::DropKeyspace { name: logs() };
    for (changes, expected) in [
        (vec![], [Write, Write]),
        (vec![revoke("other")], [Write, Write]),
        (vec![grant("web", Read)], [None, Read]),
        (vec![grant("web", Read), grant("web", Write)], [None, Write]),
        (vec![grant("web", None)], [None, None]),
        (vec![grant("web", Write), grant("web", None)], [None, None]),
        (vec![grant("web", Write), drop, create_logs()], [None, None]),
        (vec![grant("web", Write), revoke("web")], [None, None]),
        (vec![revoke("web"), reset], [Write, Write]),
    ] {
        let access = after(&changes).access;
        let actual = [KeyspaceName::default(), logs()].map(|keyspace| access.permission("web", &keyspace));
        assert_eq!(actual, expected, "{changes:?}");
    }
}

#[test]
fn restored_rights_never_widen_access_or_lock_out_the_operator() {
    use Permission::{None, Read, Write};
    let restore = |name, rights| change("alice", name, AccessAction::Restore(rights));
    let missing = KeyspaceName::new("missing").unwrap();
    let saved = Rights::Granted([(logs(), Write), (missing.clone(), Read)].into());
    for (existing, rights, expected) in [
        (vec![], saved.clone(), [None, Write, None]),
        (vec![grant("web", Read)], saved.clone(), [None, Read, None]),
        (vec![grant("web", None)], saved.clone(), [None, None, None]),
        (vec![revoke("web")], saved, [None, None, None]),
        (vec![grant("web", Write)], Rights::Revoked, [None, None, None]),
    ] {
        let record = after(&existing);
        let next = record.next(ChangeId(0), &restore("web", rights)).unwrap().unwrap_or(record);
        let keyspaces = [KeyspaceName::default(), logs(), missing.clone()];
        assert_eq!(
            keyspaces.map(|keyspace| next.access.permission("web", &keyspace)),
            expected,
            "{existing:?}"
        );
    }
    let refused = |name| refusal(&after(&[]), &restore(name, Rights::Revoked));
    assert_eq!(refused("alice"), AccessError::OwnName(named("alice")).into());
    assert_eq!(refused("n1"), AccessError::Member(named("n1")).into());
}

#[test]
fn one_operator_always_remains() {
    let record = after(&[revoke("bob")]);
    assert_eq!(refusal(&record, &revoke("alice")), AccessError::OwnName(named("alice")).into());
    for queued in [change("bob", "alice", AccessAction::Revoke), change("bob", "bob", AccessAction::Reset)] {
        assert_eq!(refusal(&record, &queued), AccessError::OperatorRevoked(named("bob")).into());
    }
}

#[test]
fn a_grant_needs_an_existing_keyspace_and_lifts_no_revocation() {
    let grant = grant("web", Permission::Read);
    assert_eq!(refusal(&after(&[revoke("web")]), &grant), AccessError::Revoked(named("web")).into());
    let dropped = after(&[Change::DropKeyspace { name: logs() }]);
    assert_eq!(refusal(&dropped, &grant), ChangeError::UnknownKeyspace(logs()));
}

#[test]
fn no_member_has_a_revoked_name() {
    let mut record = after(&[revoke("n2")]);
    assert_eq!(refusal(&record, &revoke("n1")), AccessError::Member(named("n1")).into());
    let RosterEntry { member, name, dc, zone, weight, .. } = entry(2, "dc1");
    let changes = vec![(name, MemberChange::Join { member, dc, zone, weight })];
    let join = Change::Members(MemberChanges { changes, since: None, fewer_replicas: false });
    assert!(matches!(refusal(&record, &join), ChangeError::Other(text) if text.contains("n2 is revoked")));
    record.access.0.insert(named("n1"), Rights::Revoked);
    assert!(matches!(Record::decode(&record.encode()), Err(BadRingRecord::Rule(_))));
}

#[test]
fn an_access_change_is_idempotent_and_outdates_no_plan_or_epoch() {
    let before = after(&[]);
    let revoked = after(&[revoke("web")]);
    assert_eq!(revoked.next(ChangeId(0), &revoke("web")), Ok(None));
    assert_eq!((revoked.since, revoked.placement), (before.since, before.placement));
}

#[test]
fn names_and_grants_are_bounded() {
    let mut record = after(&[]);
    record.access.0 = (0..NAMES_MAX).map(|n| (named(&format!("c{n}")), Rights::Revoked)).collect();
    assert_eq!(refusal(&record, &revoke("web")), AccessError::Full.into());
    record.access.0.insert(named("web"), Rights::Revoked);
    assert!(matches!(Record::decode(&record.encode()), Err(BadRingRecord::Rule(_))));
    let grants = (0..GRANTS_MAX).map(|n| (KeyspaceName::new(format!("k{n}")).unwrap(), Permission::Read));
    record.access.0 = [(named("web"), Rights::Granted(grants.collect()))].into();
    assert_eq!(refusal(&record, &grant("web", Permission::Read)), AccessError::Full.into());
}

/// A record in format 3, with `list` as its encoded access list.
fn format_3(record: &Record, list: &[u8]) -> Vec<u8> {
    let format_2 = Record { access: AccessList::default(), ..record.clone() }.encode();
    assert_eq!(format_2[0], 2);
    [&[3], &format_2[1..], list].concat()
}

#[test]
fn format_3_is_format_2_followed_by_a_non_empty_access_list() {
    const GOLDEN: &[u8] = b"\x03\x03app\x01\x01\x04logs\x02\x03old\x00\x03web\x01\x01\x04logs\x01";
    let record = after(&[grant("web", Permission::Read), revoke("old"), grant("app", Permission::Write)]);
    assert_eq!(record.encode(), format_3(&record, GOLDEN));
    assert_eq!(Record::decode(&format_3(&record, &[0])), Err(BadRingRecord::Malformed));
    for end in 0..GOLDEN.len() {
        assert_eq!(Record::decode(&format_3(&record, &GOLDEN[..end])), Err(BadRingRecord::Malformed));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_access_list_bytes_decode_or_fail(
        list in prop::collection::vec(prop_oneof![4 => 0..3_u8, 2 => Just(b'a'), 1 => any::<u8>()], 0..16),
    ) {
        if let Ok(record) = Record::decode(&format_3(&after(&[]), &list)) {
            prop_assert_eq!(Record::decode(&record.encode()), Ok(record));
        }
    }
}
