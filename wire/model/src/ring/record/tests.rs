//! Tests of the genesis, the golden encodings of ring records, and each validation rule.

use super::*;
use crate::id::DirectoryId;
use crate::level::Level;
use crate::ring::{ChangeId, ClusterSpec};
use crate::ring::{DcName, Durability, MemberState, NodeName, QuorumKind, Weight, ZoneName};
use std::format;
use std::string::ToString;

fn entry(node: u8) -> RosterEntry {
    RosterEntry {
        member: Member { node: NodeId([node; 16]), folder: DirectoryId([node + 100; 16]) },
        name: NodeName::new(format!("n{node}")).unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("a").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    }
}

fn spec() -> ClusterSpec {
    ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "test".to_string(),
        roster: [3, 1, 2].map(entry).to_vec(),
        partitions: 2,
        seed: 7,
        mac_key: [5; 32],
    }
}

fn genesis() -> Record {
    Record::genesis(spec()).unwrap()
}

#[test]
fn genesis_places_the_default_keyspace_on_all_members() {
    let record = genesis();
    assert_eq!((record.ring_version, record.since, record.voters.len()), (RingVersion(1), RingVersion(1), 3));
    let keyspace = record.keyspace(&KeyspaceName::default()).unwrap();
    assert_eq!(keyspace, record.keyspace_by_id(KeyspaceId(1)).unwrap());
    assert_eq!((keyspace.read, keyspace.write), (Level::Quorum, Level::Quorum));
    let partition = record.partition_of(keyspace.id, &Key::new("k").unwrap());
    let sets: Vec<_> = record.replica_sets(&keyspace.replicas, partition).collect();
    let [sites] = sets.as_slice() else { panic!("expected one replica set") };
    let mut nodes: Vec<NodeId> = sites.iter().map(|site| site.node).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, [1, 2, 3].map(|node| NodeId([node; 16])));
    assert!(sites.iter().all(|site| site.dc.as_str() == "dc1"));
    assert_eq!(record.epoch(keyspace.id, partition), Some(RingVersion(1)));
    assert_eq!(record.entry(&NodeId([2; 16])), Some(&entry(2)));
    assert_eq!(record.entry(&NodeId([4; 16])), None);
}

#[test]
fn genesis_matches_golden_bytes_and_round_trips() {
    let record = genesis();
    let hex: String = record.encode().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, GOLDEN);
    assert_eq!(Record::decode(&record.encode()), Ok(record.clone()));
    assert_eq!(record.hash(), *blake3::hash(&record.encode()).as_bytes());
}

const GOLDEN: &str = concat!(
    "010909090909090909090909090909090904746573740100000000000000000000000000000000000000000000",
    "000000000000000000000003010101010101010101010101010101016565656565656565656565656565656502",
    "6e3103646331016164000202020202020202020202020202020266666666666666666666666666666666026e32",
    "03646331016164000303030303030303030303030303030367676767676767676767676767676767026e330364",
    "633101616400030101010101010101010101010101010165656565656565656565656565656565020202020202",
    "020202020202020202026666666666666666666666666666666603030303030303030303030303030303676767",
    "676767676767676767676767670002070103010101010101010101010101010101016565656565656565656565",
    "656565656502020202020202020202020202020202666666666666666666666666666666660303030303030303",
    "030303030303030367676767676767676767676767676767010364633103000000010003030600020101000200",
    "000101010764656661756c74000301010000000001050505050505050505050505050505050505050505050505",
    "0505050505050505",
);

#[test]
fn no_byte_of_a_genesis_record_is_ignored() {
    let record = genesis();
    let bytes = record.encode();
    for at in 0..bytes.len() {
        let mut altered = bytes.to_vec();
        altered[at] ^= 0x41;
        assert_ne!(Record::decode(&altered).as_ref(), Ok(&record), "byte {at}");
    }
}

#[test]
fn corrupt_bytes_are_rejected() {
    let bytes = genesis().encode();
    assert_eq!(Record::decode(&[]), Err(BadRingRecord::Malformed));
    assert_eq!(Record::decode(&[12, 1, 1]), Err(BadRingRecord::UnknownFormat(12)));
    assert_eq!(Record::decode(&[bytes.as_ref(), &[0]].concat()), Err(BadRingRecord::Malformed));
    for end in 1..bytes.len() {
        assert!(Record::decode(&bytes[..end]).is_err(), "truncated at {end}");
    }
    for at in 0..bytes.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut altered = bytes.to_vec();
            altered[at] ^= flip;
            if let Ok(record) = Record::decode(&altered) {
                assert_eq!(record.check(), Ok(()));
            }
        }
    }
}

/// A move of partition 0 from one node to another.
fn moving(record: &Record, leaves: u8, joins: u8) -> Move {
    let member = |node: u8| entry(node).member;
    let leaves = Some(member(leaves));
    let joins = Some(member(joins));
    Move { partition: PartitionId(0), profile: record.keyspaces[0].replicas.clone(), leaves, joins }
}

fn set_moves(record: &mut Record, moves: &[Move]) {
    record.target = Some(record.placement.clone());
    record.moves = moves.to_vec();
}

/// A modified successor of `record`. Some invalid states cannot be expressed in the format of the genesis.
fn later(record: &Record, invalidate: impl Fn(&mut Record)) -> Record {
    let mut later = Record { ring_version: RingVersion(2), prev: record.hash(), ..record.clone() };
    invalidate(&mut later);
    later
}

#[test]
fn later_record_matches_golden_bytes_and_encodes_as_genesis_for_protocol_1() {
    let later = later(&genesis(), |_| {});
    let hex: String = later.encode().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, LATER);
    assert_eq!(Record::decode(&later.encode()), Ok(later.clone()));
    assert_eq!(later.encode_as_genesis(), genesis().encode());
}

const LATER: &str = concat!(
    "0209090909090909090909090909090909047465737402c85a364e2be8343cc5d3e5f0017e2e881cf7d40069a7",
    "0d5b2cbdbfcdb8fa6dd70103010101010101010101010101010101016565656565656565656565656565656502",
    "6e3103646331016164000202020202020202020202020202020266666666666666666666666666666666026e32",
    "03646331016164000303030303030303030303030303030367676767676767676767676767676767026e330364",
    "633101616400030101010101010101010101010101010165656565656565656565656565656565020202020202",
    "020202020202020202026666666666666666666666666666666603030303030303030303030303030303676767",
    "676767676767676767676767670002070301010101010101010101010101010101656565656565656565656565",
    "656565650202020202020202020202020202020266666666666666666666666666666666030303030303030303",
    "030303030303036767676767676767676767676767676701036463310300000001000303060002010100020201",
    "01000001010764656661756c74000301010000000000010001000105050505050505050505050505050505050505",
    "05050505050505050505050505",
);

/// A modification that makes a valid record invalid.
type Violation = Box<dyn Fn(&mut Record)>;

/// Ways to break a record, each with a fragment of the expected error.
fn violations() -> Vec<(&'static str, Violation)> {
    let unknown = Member { node: NodeId([8; 16]), folder: DirectoryId([8; 16]) };
    let other_directory = |record: &mut Record| record.roster[0].member.folder = DirectoryId([0; 16]);
    vec![
        ("previous hash", Box::new(|r| r.ring_version = RingVersion(2))),
        (
            "last-change version",
            Box::new(|r| (r.ring_version, r.prev, r.since) = (RingVersion(2), [1; 32], RingVersion(3))),
        ),
        ("too many changes", Box::new(|r| *r = later(r, |r| r.changes = vec![ChangeId(1); CHANGES_MAX + 1]))),
        ("previous hash", Box::new(|r| r.prev = [1; 32])),
        ("cluster name", Box::new(|r| r.cluster_name.clear())),
        ("cluster name", Box::new(|r| r.cluster_name = "x".repeat(64))),
        ("MAC keys", Box::new(|r| r.mac_keys.clear())),
        ("has no members", Box::new(|r| r.roster.clear())),
        ("members that are not sorted", Box::new(|r| r.roster.reverse())),
        ("members that are not sorted", Box::new(|r| r.roster.insert(0, entry(1)))),
        ("two members with the same name", Box::new(|r| r.roster[0].name = r.roster[1].name.clone())),
        ("no voters", Box::new(|r| r.voters.clear())),
        ("no voters", Box::new(|r| r.voters.reverse())),
        ("voters that are not members", Box::new(move |r| r.voters = vec![unknown])),
        ("voters that are not members", Box::new(other_directory)),
        ("removed nodes that", Box::new(|r| r.removed = vec![NodeId([9; 16]), NodeId([8; 16])])),
        ("removed node among", Box::new(|r| r.removed = vec![NodeId([2; 16])])),
        ("power of two", Box::new(|r| r.partitions = 3)),
        ("incomplete placement table", Box::new(|r| r.partitions = 4)),
        (
            "places data on unknown nodes",
            Box::new(|r| {
                r.voters.remove(0);
                r.roster.remove(0);
            }),
        ),
        ("no target placement", Box::new(|r| *r = later(r, |r| r.moves = vec![moving(r, 1, 9)]))),
        ("move that does not fit", Box::new(|r| *r = later(r, |r| set_moves(r, &[moving(r, 1, 2)])))),
        (
            "two moves for one replica set",
            Box::new(|r| *r = later(r, |r| set_moves(r, &[moving(r, 1, 9), moving(r, 1, 9)]))),
        ),
        ("above the highest", Box::new(|r| *r = later(r, |r| r.last_keyspace = KeyspaceId(0)))),
        ("keyspace whose version", Box::new(|r| *r = later(r, |r| r.keyspaces[0].since = RingVersion(3)))),
        ("keyspaces that are not", Box::new(|r| r.keyspaces.push(r.keyspaces[0].clone()))),
        (
            "two keyspaces with the same name",
            Box::new(|r| {
                r.keyspaces.push(Keyspace { id: KeyspaceId(2), ..r.keyspaces[0].clone() });
            }),
        ),
        ("keyspace without a placement", Box::new(|r| r.keyspaces[0].replicas = Replicas::PerDc(2))),
        (
            "strict keyspace with interval durability",
            Box::new(|r| {
                r.keyspaces[0].quorum = QuorumKind::Strict;
                r.keyspaces[0].durability = Durability::Interval;
            }),
        ),
        (
            "data centres are not sorted",
            Box::new(|r| {
                let dc = |name| (DcName::new(name).unwrap(), 1);
                r.keyspaces[0].replicas = Replicas::Table(vec![dc("b"), dc("a")]);
            }),
        ),
    ]
}

#[test]
fn each_rule_is_enforced() {
    for (rule, invalidate) in violations() {
        let mut record = genesis();
        invalidate(&mut record);
        let Err(BadRingRecord::Rule(broken)) = Record::decode(&record.encode()) else {
            panic!("accepted a record that breaks the rule: {rule}");
        };
        assert!(broken.contains(rule), "{broken:?} instead of {rule:?}");
    }
}

#[test]
fn invalid_cluster_parameters_are_rejected() {
    let nobody = ClusterSpec { roster: Vec::new(), ..spec() };
    assert_eq!(Record::genesis(nobody), Err(BadRingRecord::Placement(PlacementError::NoMembers)));
    let odd = ClusterSpec { partitions: 100, ..spec() };
    assert_eq!(Record::genesis(odd), Err(BadRingRecord::Placement(PlacementError::Partitions(100))));
    let twins = ClusterSpec { roster: vec![entry(1), entry(1)], ..spec() };
    assert!(matches!(Record::genesis(twins), Err(BadRingRecord::Rule(_))));
}
