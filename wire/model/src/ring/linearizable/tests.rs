//! The rules of linearizable keyspaces in the ring record, and record format 4.

use super::*;
use crate::key::KeyspaceName;
use crate::ring::samples::{self, genesis, some};
use crate::ring::{
    AccessAction, AccessChange, BadRingRecord, CertificateName, Change, ChangeError, ChangeId, Compression,
    MemberChange, MemberChanges, Properties, Replicas, ReplicationChange, RosterEntry, Warning,
};
use proptest::prelude::*;

/// The ID of the first keyspace that a test creates.
const BANK: KeyspaceId = KeyspaceId(2);

/// Nodes 1 to 3 are in dc1, and node 4 is in dc2.
fn entry(node: u8) -> RosterEntry {
    samples::entry(node, if node < 4 { "dc1" } else { "dc2" })
}

fn bank() -> KeyspaceName {
    KeyspaceName::new("bank").unwrap()
}

fn create(properties: Properties) -> Change {
    Change::CreateLinearizable { name: bank(), properties }
}

fn replicate(properties: Properties) -> Change {
    let change = ReplicationChange { name: bank(), properties, since: None, fewer_replicas: true };
    Change::Replication(Box::new(change))
}

/// A new cluster's record after the changes. Every record on the way must survive encoding.
fn after(changes: &[Change]) -> Record {
    let roster = [1, 2, 3, 4].map(entry).to_vec();
    changes.iter().fold(genesis(roster, 2), |record, change| {
        let next = record.next(ChangeId(record.ring_version.0), change).unwrap().unwrap();
        assert_eq!(Record::decode(&next.encode()), Ok(next.clone()));
        next
    })
}

#[test]
fn creation_implies_strict_durable_majorities() {
    let record = after(&[create(Properties::default())]);
    assert!(record.is_linearizable(BANK) && !record.is_linearizable(KeyspaceId(1)));
    let Keyspace { read, write, quorum, durability, .. } = *record.keyspace(&bank()).unwrap();
    assert_eq!((read, write), (Level::Quorum, Level::Quorum));
    assert_eq!((quorum, durability), (QuorumKind::Strict, Durability::Fsync));
    let again = record.next(ChangeId(9), &create(Properties::default()));
    assert_eq!(again, Err(ChangeError::KeyspaceExists(bank())));
}

#[test]
fn contradicting_properties_are_refused_by_name() {
    let empty = after(&[]);
    let existing = after(&[create(Properties::default())]);
    let contradictions = [
        ("read", some(|p| p.read = Some(Level::LocalQuorum))),
        ("write", some(|p| p.write = Some(Level::All))),
        ("quorum", some(|p| p.quorum = Some(QuorumKind::Sloppy))),
        ("durability", some(|p| p.durability = Some(Durability::Interval))),
        ("conflicts", some(|p| p.conflicts = Some(Conflicts::LastWriteWins))),
        ("blind", some(|p| p.blind = Some(Blind::Sibling))),
    ];
    for (property, properties) in contradictions {
        let alter = Change::AlterKeyspace { name: bank(), properties: properties.clone() };
        let attempts =
            [(&empty, create(properties.clone())), (&existing, alter), (&existing, replicate(properties))];
        for (record, change) in attempts {
            let refusal = record.next(ChangeId(9), &change).unwrap_err().to_string();
            let start = format!("`{property}` cannot be set for linearizable keyspace bank: ");
            assert!(refusal.starts_with(&start), "{refusal}");
        }
    }
}

#[test]
fn mode_survives_the_permitted_alterations() {
    let properties = some(|p| (p.ttl_ms, p.compression) = (Some(5), Some(Compression::Off)));
    let record = after(&[
        create(some(|p| (p.read, p.quorum) = (Some(Level::Quorum), Some(QuorumKind::Strict)))),
        Change::AlterKeyspace { name: bank(), properties },
        replicate(some(|p| p.replicas = Some(Replicas::PerDc(1)))),
    ]);
    assert!(record.is_linearizable(BANK));
    assert_eq!(record.keyspace(&bank()).unwrap().ttl_ms, Some(5));
}

#[test]
fn dropped_keyspace_takes_its_mode_along() {
    let available = Change::CreateKeyspace { name: bank(), properties: Properties::default() };
    let record = after(&[create(Properties::default()), Change::DropKeyspace { name: bank() }, available]);
    assert_eq!((record.linearizable.len(), record.encode()[0]), (0, 2));

    let in_dc2 = Replicas::Table(vec![(entry(4).dc, 1)]);
    let changes = vec![(entry(4).name, MemberChange::RemoveDead)];
    let remove = Change::Members(MemberChanges { changes, since: None, fewer_replicas: true });
    let stranded = after(&[create(some(|p| p.replicas = Some(in_dc2))), remove]);
    assert_eq!((stranded.keyspace(&bank()), stranded.linearizable.len()), (None, 0));
}

#[test]
fn removing_a_majority_of_the_replicas_is_a_warning() {
    let record = after(&[create(some(|p| p.replicas = Some(Replicas::Table(vec![(entry(1).dc, 3)]))))]);
    let warnings = |nodes: &[u8]| {
        let changes = nodes.iter().map(|node| (entry(*node).name, MemberChange::RemoveDead)).collect();
        let remove = Change::Members(MemberChanges { changes, since: None, fewer_replicas: true });
        let mut warnings = record.warnings(&record.next(ChangeId(9), &remove).unwrap().unwrap());
        // That one concerns the available keyspace `default`.
        warnings.retain(|warning| !matches!(warning, Warning::RecentWritesAtRisk { .. }));
        warnings
    };
    assert_eq!(warnings(&[1, 4]), []);
    assert_eq!(
        warnings(&[1, 2]),
        [Warning::LinearizabilityLost { keyspace: bank(), partitions: 2, total: 2 }]
    );
}

#[test]
fn warning_about_leaving_a_data_centre_names_no_local_level() {
    let record = after(&[create(Properties::default())]);
    let change = replicate(some(|p| p.replicas = Some(Replicas::Table(vec![(entry(1).dc, 3)]))));
    let warnings = record.warnings(&record.next(ChangeId(9), &change).unwrap().unwrap());
    assert_eq!(warnings, [Warning::LinearizableDataCentreLeft { keyspace: bank(), dc: entry(4).dc }]);
}

/// A record in format 4, with `tail` as its encoded access list and keyspace IDs.
fn format_4(record: &Record, tail: &[u8]) -> Vec<u8> {
    let format_2 = record.redacted();
    let format_2 = Record { mac_keys: record.mac_keys.clone(), ..format_2 }.encode();
    assert_eq!(format_2[0], 2);
    [&[4], &format_2[1..], tail].concat()
}

#[test]
fn format_4_is_format_2_followed_by_the_access_list_and_keyspace_ids() {
    const GOLDEN: &[u8] = b"\x01\x03old\x00\x02\x02\x03";
    let plain = after(&[create(Properties::default())]);
    assert_eq!(plain.encode(), format_4(&plain, b"\x00\x01\x02"));

    let [operator, name] = ["alice", "old"].map(|name| CertificateName::new(name).unwrap());
    let revoke = Change::Access(Box::new(AccessChange { operator, name, action: AccessAction::Revoke }));
    let name = KeyspaceName::new("locks").unwrap();
    let second = Change::CreateLinearizable { name, properties: Properties::default() };
    let record = after(&[create(Properties::default()), revoke, second]);
    assert_eq!(record.encode(), format_4(&record, GOLDEN));
    for end in 0..GOLDEN.len() {
        assert_eq!(Record::decode(&format_4(&record, &GOLDEN[..end])), Err(BadRingRecord::Malformed));
    }
}

#[test]
fn format_4_needs_ids_of_suitable_keyspaces() {
    let record = after(&[create(Properties::default())]);
    assert_eq!(Record::decode(&format_4(&record, &[0, 0])), Err(BadRingRecord::Malformed));
    for (id, rule) in [(1, "contradict its mode"), (3, "unknown keyspace")] {
        let error = Record::decode(&format_4(&record, &[0, 1, id])).unwrap_err().to_string();
        assert!(error.contains(rule), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_keyspace_id_bytes_decode_or_fail(
        tail in prop::collection::vec(prop_oneof![6 => 0..3_u8, 1 => any::<u8>()], 0..6),
    ) {
        if let Ok(record) = Record::decode(&format_4(&after(&[create(Properties::default())]), &tail)) {
            prop_assert_eq!(Record::decode(&record.encode()), Ok(record));
        }
    }
}
