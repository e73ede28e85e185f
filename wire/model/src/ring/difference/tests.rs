//! The events of each kind of change, their bounds, and their encoding.
//!
//! I-228: every change of members, voters, keyspaces, rights, join policies or maintenance has an event in
//! the same ring record. Also checked by `actors/membership/src/tests/events.rs`.
//!
//! I-229: the events have a bounded size, and only an operator's event displaces an operator's event.

use crate::key::KeyspaceName;
use crate::ring::samples::{changed, entry, genesis, node, settled, some};
use crate::ring::{
    AccessAction, AccessChange, BadRingRecord, CertificateName, Change, ChangeId, EventKind, JoinPolicy,
    JoinPolicyChange, MemberChange, MemberState, NamePattern, Permission, Properties, Record, RecordDelta,
    Requester, Weight,
};
use core::num::NonZeroU16;

fn members(count: u8) -> Record {
    genesis((1..=count).map(|id| entry(id, "dc1")).collect(), 8)
}

fn certificate(name: &str) -> CertificateName {
    CertificateName::new(name).unwrap()
}

/// The record after a request of the operator `ann`.
fn requested(before: &Record, change: &Change) -> Record {
    let mut record = before.next(ChangeId(before.ring_version.0), change).unwrap().unwrap();
    record.set_maintenance_end(before, 7);
    record.add_events(before, 7, Some(&Requester::Operator(certificate("ann"))));
    record
}

#[test]
fn requests_are_described_with_their_operator() {
    let orders = || KeyspaceName::new("orders").unwrap();
    let access = |action| {
        Change::Access(Box::new(AccessChange {
            operator: certificate("ann"),
            name: certificate("web"),
            action,
        }))
    };
    let policy = JoinPolicy::new(NamePattern::new("a*").unwrap(), NonZeroU16::new(9).unwrap());
    let ttl = some(|properties| properties.ttl_ms = Some(90_000));
    let mut record = members(3);
    let everybody = record.roster.iter().map(|entry| entry.member).collect();
    for (change, expected) in [
        (
            Change::CreateKeyspace { name: orders(), properties: Properties::default() },
            "created keyspace orders",
        ),
        (Change::AlterKeyspace { name: orders(), properties: ttl }, "altered keyspace orders ttl=90s"),
        (
            access(AccessAction::Grant(orders(), Permission::Read)),
            "restricted web to its grants; granted web read access to orders",
        ),
        (access(AccessAction::Grant(orders(), Permission::None)), "withdrew the access of web to orders"),
        (access(AccessAction::Revoke), "revoked web"),
        (access(AccessAction::Reset), "reset web to full access"),
        (Change::DropKeyspace { name: orders() }, "dropped keyspace orders"),
        (
            Change::JoinPolicy(JoinPolicyChange::Set(entry(1, "dc1").dc, policy)),
            "let a* join dc1, up to 9 members",
        ),
        (Change::JoinPolicy(JoinPolicyChange::ClearAll), "ended auto-join in dc1"),
        (Change::Maintenance { duration_ms: 14_400_000 }, "started maintenance for 4h"),
        (Change::Maintenance { duration_ms: 0 }, "ended maintenance"),
        (Change::RestoreVotes { members: everybody }, "restored the voting majority"),
    ] {
        let known = record.events.len();
        record = requested(&record, &change);
        assert_eq!(record.events.len(), known + 1, "{expected}");
        assert_eq!(record.events[known].description, expected);
        assert_eq!(record.events[known].origin(), "operator ann");
    }
}

#[test]
fn changes_of_members_are_described() {
    let first = members(5);
    let replaced = first.with_transitions(&[(node(5), MemberState::Replaced)]).unwrap();
    let returned = replaced.with_transitions(&[(node(5), MemberState::Serving)]).unwrap();
    let healed = settled(replaced.clone(), &[5]);
    let removed = healed.without_replaced(|_| true, |_| false).unwrap();
    let heavier = changed(&first, 5, MemberChange::Weight(Weight::new(200).unwrap()));
    let elected = Record { voters: first.voters[1..].to_vec(), ..first.clone() };
    for (before, after, kind, expected) in [
        (&first, &replaced, EventKind::Replacement, "replaced n5"),
        (&replaced, &returned, EventKind::Return, "reinstated n5"),
        (&replaced, &healed, EventKind::Rebalancing, "finished rebalancing"),
        (&healed, &removed, EventKind::Removal, "removed n5 as dead"),
        (&first, &members(6), EventKind::Join, "added n6 to dc1"),
        (&first, &heavier, EventKind::Member, "set the weight of n5 to 200"),
        (&first, &changed(&first, 5, MemberChange::Remove), EventKind::Member, "began to decommission n5"),
        (&first, &elected, EventKind::Voters, "took the vote of n1"),
    ] {
        let events = after.events_since(before, 7, None);
        assert!(events.iter().any(|event| event.kind == kind && event.description == expected), "{events:?}");
    }
}

#[test]
fn automatic_events_do_not_displace_those_of_operators() {
    let three = members(3);
    let mut record = requested(&members(200), &Change::Maintenance { duration_ms: 5 });
    let first = record.events[0].clone();
    let size = record.encode().len();
    for _ in 0..100 {
        record.add_events(&three, 8, None);
    }
    assert_eq!(record.events[0], first);
    assert!(record.events.iter().any(|event| event.description.ends_with("... (197 in all)")));
    assert!(record.encode().len() < size + 8 * 1024);
}

#[test]
fn full_list_of_events_is_bounded_and_has_small_deltas() {
    let mut record = members(3);
    for duration_ms in 1..400 {
        record = requested(&record, &Change::Maintenance { duration_ms });
    }
    assert!((250..399).contains(&record.events.len()));
    let next = requested(&record, &Change::Maintenance { duration_ms: 0 });
    assert_eq!(next.events.last().unwrap().description, "ended maintenance");
    assert!(RecordDelta::between(&record.encode(), &next.encode()).size_bytes() < 1000);
}

#[test]
fn format_9_is_format_8_followed_by_the_events_and_the_maintenance_window() {
    let record = requested(&members(3), &Change::Maintenance { duration_ms: 5 });
    let format_2 = Record { mac_keys: record.mac_keys.clone(), ..record.redacted() }.encode();
    assert_eq!(format_2[0], 2, "clients receive no events");
    let format_9 = |section: &[u8]| [&[9][..], &format_2[1..], &[0; 7], section].concat();
    let golden = b"\x01\x02\x07\x01\x00\x03ann\x03\x1bstarted maintenance for 5ms\x01\x02\x05\x0c";
    assert_eq!(record.encode(), format_9(golden));
    assert_eq!(Record::decode(&format_9(golden)), Ok(record));
    for end in 0..golden.len() {
        assert_eq!(Record::decode(&format_9(&golden[..end])), Err(BadRingRecord::Malformed));
    }
    assert_eq!(Record::decode(&format_9(&[0, 0])), Err(BadRingRecord::Malformed));
    let line_break = format_9(b"\x01\x02\x07\x00\x03\x01\n\x00");
    assert!(matches!(Record::decode(&line_break), Err(BadRingRecord::Rule(_))));
}
