//! Stored formats round-trip. Modified bytes decode to an error or to a different value, even with a valid
//! checksum.

use anser_machine::{Superseded, TableId};
use anser_model::merkle::Fingerprint;
use anser_model::ring::{
    ClusterSpec, DcName, KeyPosition, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName,
};
use anser_model::{ClusterId, DirectoryId, Key, KeyspaceId, Member, NodeId, PartitionId};
use anser_storage::store::scrub::ScrubPosition;
use anser_storage::store::{Drops, IndexCopy, Manifest, TableEntry};
use anser_storage::{StoreKey, record};
use bytes::Bytes;
use proptest::prelude::*;

/// Appends a valid checksum.
fn sealed(content: &[u8]) -> Vec<u8> {
    [content, &crc32c::crc32c(content).to_le_bytes()].concat()
}

fn manifests() -> impl Strategy<Value = Manifest> {
    let table = any::<(u64, u32, u16, [u64; 6], u32, u32)>().prop_map(
        |(id, shard, group, [age, data_bytes, obsoletes, pruned, may_lack, bytes], meta_at, chunks)| {
            TableEntry {
                id,
                shard,
                group,
                age,
                data_bytes,
                obsoletes,
                pruned,
                may_lack,
                meta_at,
                chunks,
                bytes,
                copy: (id & 24 == 0).then_some(IndexCopy { number: id >> 1, meta_at, bytes }),
                // Sets that overlap, and are often empty.
                value_tables: (0..3)
                    .filter(|bit| id >> bit & 1 != 0)
                    .map(|bit| (TableId(9 * bit), 500))
                    .collect(),
            }
        },
    );
    let flushed = prop::collection::btree_map(any::<u32>(), any::<u64>(), 0..5);
    let lists = (flushed, prop::collection::vec(table, 0..5), prop::collection::vec(any::<u64>(), 0..5));
    (any::<(u64, u64, u64)>(), lists).prop_map(
        |((changes, next_table, next_segment), (flushed, tables, segments))| Manifest {
            changes,
            next_table,
            next_segment,
            flushed,
            tables,
            segments,
            drops: Drops::default(),
        },
    )
}

fn rings() -> impl Strategy<Value = Record> {
    let member = (any::<[u8; 16]>(), 0..3_u8, 0..3_u8, 1..300_u16);
    (prop::collection::btree_map(any::<[u8; 16]>(), member, 1..8), any::<u64>(), any::<[u8; 32]>()).prop_map(
        |(members, seed, mac_key)| {
            let entry = |(number, (node, (directory, dc, zone, weight)))| RosterEntry {
                member: Member { node: NodeId(node), folder: DirectoryId(directory) },
                name: NodeName::new(format!("n{number}")).unwrap(),
                dc: DcName::new(format!("dc{dc}")).unwrap(),
                zone: ZoneName::new(format!("z{zone}")).unwrap(),
                weight: Weight::new(weight).unwrap(),
                state: MemberState::Serving,
            };
            let roster = (0..).zip(members).map(|member: (u32, _)| entry(member)).collect();
            let cluster = ClusterId(seed.to_le_bytes().repeat(2).try_into().unwrap());
            let cluster_name = "laws".to_owned();
            Record::genesis(ClusterSpec { cluster, cluster_name, roster, partitions: 8, seed, mac_key })
                .unwrap()
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn manifests_round_trip(manifest in manifests(), at in any::<prop::sample::Index>(), flip in 1..=255_u8) {
        let bytes = manifest.encode();
        prop_assert_eq!(&sealed(&bytes[..bytes.len() - 4]), &bytes);
        prop_assert_eq!(&Manifest::decode(&bytes).unwrap(), &manifest);
        let mut content = bytes[..bytes.len() - 4].to_vec();
        let at = at.index(content.len());
        content[at] ^= flip;
        prop_assert_ne!(Manifest::decode(&sealed(&content)), Ok(manifest));
        prop_assert!(Manifest::decode(&sealed(&content[..at])).is_err(), "cut at {}", at);
    }

    #[test]
    fn log_records_round_trip(
        key in prop::collection::vec(any::<u8>(), 1..40), state in prop::collection::vec(any::<u8>(), 0..60),
        place in any::<(u16, u32, u32)>(), replaces in prop_oneof![Just((0, 0)), (1_u128.., any::<u32>())], at in any::<prop::sample::Index>(), flip in 1..=255_u8,
    ) {
        let (partition, keyspace, within) = place;
        let key = StoreKey::new(PartitionId(partition), KeyspaceId(keyspace), KeyPosition(within), &Key::new(key).unwrap());
        let replaces = Superseded { fingerprint: Fingerprint(replaces.0), bytes: replaces.1 };
        let encoded = record::encode(&key, &state, replaces);
        let decoded = record::decode(&encoded.bytes).unwrap();
        prop_assert_eq!((&decoded.key, &decoded.state[..]), (&key, &state[..]));
        prop_assert_eq!(decoded.replaces, replaces);
        let mut content = encoded.bytes[..encoded.bytes.len() - 4].to_vec();
        let at = at.index(content.len());
        content[at] ^= flip;
        prop_assert_ne!(record::decode(&Bytes::from(sealed(&content))), Ok(decoded));
    }

    #[test]
    fn arbitrary_bytes_with_a_valid_checksum_decode_or_fail(content in prop::collection::vec(any::<u8>(), 0..200), version in 0..6_u8) {
        let content = [&[version][..], &content].concat();
        if let Some(position) = ScrubPosition::decode(&content[..content.len().min(4)]) {
            prop_assert_eq!(ScrubPosition::decode(&position.encode()), Some(position));
        }
        let bytes = sealed(&content);
        if let Ok(manifest) = Manifest::decode(&bytes) {
            prop_assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
        }
        if let Ok(decoded) = record::decode(&Bytes::from(bytes)) {
            let again = record::encode(&decoded.key, &decoded.state, decoded.replaces).bytes;
            prop_assert_eq!(record::decode(&again), Ok(decoded));
        }
    }

    #[test]
    fn ring_records_round_trip(ring in rings(), at in any::<prop::sample::Index>(), flip in 1..=255_u8) {
        let bytes = ring.encode();
        prop_assert_eq!(&Record::decode(&bytes).unwrap(), &ring);
        let mut other = bytes.to_vec();
        let at = at.index(other.len());
        other[at] ^= flip;
        if let Ok(other) = Record::decode(&other) {
            prop_assert_ne!(&other, &ring);
            prop_assert!(other.check().is_ok());
        }
        prop_assert!(Record::decode(&bytes[..at]).is_err(), "cut at {}", at);
    }
}
