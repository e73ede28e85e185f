//! Tests of the SSTable format: golden bytes, round trips against a map, and corrupt input.

use super::*;
use crate::StoreKey;
use anser_machine::{TableId, TableIndexes, UncompressedKeyspaces};
use anser_model::ring::Compression;
use anser_model::ring::KeyPosition;
use anser_model::state::{Supersedes, Write};
use anser_model::{
    DotAuthor, Hlc, InstanceId, Key, KeyState, KeyspaceId, NodeId, PartitionId, RequestId, VersionBody,
};
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;

const TABLE: TableId = TableId(5);

fn write(entries: &BTreeMap<Vec<u8>, Vec<u8>>) -> FinishedTable {
    super::write(TABLE, entries.iter().map(|(key, state)| (key.as_slice(), state.as_slice())))
}

fn read(finished: &FinishedTable, number: u32) -> Result<Bytes, chunk::BadChunk> {
    let get = |number: u32| Ok(finished.chunks.get(number as usize).cloned().map(Bytes::from));
    chunk::join(TABLE, number, get).map(|(bytes, _)| bytes)
}

/// Encodes the entries as one block, regardless of size.
fn block_of(entries: &BTreeMap<Vec<u8>, Vec<u8>>) -> Bytes {
    let mut writer = block::BlockWriter::default();
    entries.iter().for_each(|(key, state)| writer.push(key, state));
    writer.finish().into()
}

fn lookup(finished: &FinishedTable, table: &TableMeta, key: &[u8]) -> Option<Bytes> {
    let block = table.block_of(key)?;
    let content = block::unpack(&read(finished, block).unwrap()).unwrap();
    block::search(&content, key).unwrap()
}

#[test]
fn packed_block_does_not_depend_on_its_buffer() {
    let incompressible: Vec<u8> = (0..=255).collect();
    for content in [incompressible, vec![7; 5000]] {
        for compression in [Compression::Lz4, Compression::Off] {
            let packed = block::pack(&content, compression, Vec::new());
            for buffer_bytes in [3, 100, 10_000] {
                assert_eq!(block::pack(&content, compression, vec![0xff; buffer_bytes]), packed);
            }
            assert_eq!(block::unpack(&packed.into()).unwrap(), content);
        }
    }
}

#[test]
fn block_and_metadata_match_golden_bytes() {
    let entries = [("apple", "red"), ("apply", "now"), ("bee", "")];
    let entries = entries.map(|(key, state)| (key.into(), state.into()));
    let finished = write(&entries.into_iter().collect());
    assert_eq!(finished.meta_at, 1);
    let packed = read(&finished, 0).unwrap();
    assert_eq!(
        packed.as_ref(),
        b"\x00\x20\0\0\0\x00\x05\x03applered\x04\x01\x03ynow\x00\x03\x00bee\0\0\0\0\x01\0\0\0",
        "{}",
        packed.escape_ascii()
    );
    let chunk = &finished.chunks[0];
    assert_eq!(&chunk[..9], b"\x01\0\0\0\0\x01\0\0\0");
    assert_eq!(&chunk[chunk.len() - 4..], b"\xc4\x03\xa1\x92", "{}", chunk.escape_ascii());
    assert_eq!(read(&finished, 1), Ok(finished.meta.clone()));
    let meta = TableMeta::old_metadata(&finished.meta, 2);
    assert_eq!(
        meta.as_ref(),
        b"\x02\x01\x00\x03\x01\x03bee\x08\x93`\x04M\x93L\x10\x02\x00\x05apple\xd2\xba\x04\xbb",
        "{}",
        meta.escape_ascii()
    );
    let table = TableMeta::open(TABLE, meta).unwrap();
    assert_eq!(lookup(&finished, &table, b"apply").unwrap(), "now");
}

#[test]
fn blocks_are_compressed_and_large_ones_split_into_chunks() {
    let mut block = block::BlockWriter::default();
    block.push(b"key", &[b'a'; 4000]);
    let content = block.finish();
    let packed = Bytes::from(block::pack(&content, Compression::Lz4, Vec::new()));
    assert!(packed.len() < 200 && packed[0] == 1);
    assert_eq!(block::unpack(&packed).unwrap(), content);
    let false_length = [&[1][..], &u32::MAX.to_le_bytes(), &packed[5..]].concat();
    assert_eq!(block::unpack(&false_length.into()), Err(block::BadBlock));
    for length in [0, 1, chunk::CHUNK_BYTES, chunk::CHUNK_BYTES + 1, 1 << 20] {
        let chunks: Vec<_> = chunk::cut(TABLE, 3, &vec![7; length]).collect();
        assert!(chunks.iter().all(|chunk| chunk.len() <= chunk::CHUNK_BYTES + 13));
        let get =
            |number: u32| Ok::<_, chunk::BadChunk>(chunks.get(number as usize - 3).cloned().map(Bytes::from));
        let (joined, count) = chunk::join(TABLE, 3, get).unwrap();
        assert_eq!((joined.len(), count as usize), (length, chunks.len()));
        assert!(chunk::join(TABLE, 4, get).is_err(), "not the first chunk");
        assert!(chunk::join(TableId(6), 3, get).is_err(), "another SSTable's chunk");
    }
}

#[test]
fn uncompressed_keyspace_gets_separate_blocks() {
    let key = |partition: u16, keyspace: u32| {
        let key = Key::new(b"key".to_vec()).unwrap();
        StoreKey::new(PartitionId(partition), KeyspaceId(keyspace), KeyPosition(7), &key).as_bytes().to_vec()
    };
    let keys: Vec<Vec<u8>> = (0..3).flat_map(|partition| [1, 2, 3].map(|one| key(partition, one))).collect();
    let mut writer = TableEncoder::new(TABLE, TableIndexes::Dense, Arc::new([KeyspaceId(2)].into()));
    keys.iter().for_each(|key| writer.push(key, &[b'a'; 300]));
    let finished = writer.finish(&Default::default());
    let table = TableMeta::open(TABLE, finished.meta.clone()).unwrap();
    for (place, key) in keys.iter().enumerate() {
        let packed = read(&finished, table.block_of(key).unwrap()).unwrap();
        assert_eq!(packed[0] == 0, place % 3 == 1, "{place}");
        assert_eq!(lookup(&finished, &table, key).unwrap(), [b'a'; 300][..]);
    }
}

#[test]
fn tombstone_index_finds_blocks_from_the_earliest_deletion_time() {
    let state = |number: u32| {
        let rid = RequestId { writer: 1, seq: 1 };
        let issued = Hlc::from_ms(u64::from(number));
        let body =
            if number % 100 == 50 { VersionBody::Tombstone } else { VersionBody::Value(vec![7; 900].into()) };
        let write = Write { rid, issued, expires: None, body, seen: Supersedes::Nothing, retry: false };
        let mut state = KeyState::default();
        state.mint(DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, 1, &write).unwrap();
        state.encode().to_vec()
    };
    let key = |number: u32| number.to_be_bytes();
    let mut writer = TableEncoder::new(TABLE, TableIndexes::Dense, UncompressedKeyspaces::default());
    (0..300).for_each(|number| writer.push(&key(number), &state(number)));
    let meta = TableMeta::old_metadata(&writer.finish(&Default::default()).meta, 3);
    // The earliest time, followed by a count of three blocks.
    assert!(meta.starts_with(b"\x03\x01\x00\x32\x03"), "{}", meta[..16].escape_ascii());
    let table = TableMeta::open(TABLE, meta).unwrap();
    let entries = (0..300).map(|number| (key(number).to_vec(), state(number))).collect();
    let unindexed = TableMeta::open(TABLE, TableMeta::old_metadata(&write(&entries).meta, 2)).unwrap();
    for number in 0..300 {
        let block = table.block_of(&key(number));
        let dead = [50, 150, 250].into_iter().map(|dead| table.block_of(&key(dead)));
        let next = dead.into_iter().flatten().find(|dead| Some(*dead) >= block);
        let indexed = table.dead_from(&key(number), 50).map(|from| table.block_of(from).unwrap());
        assert_eq!(indexed, next, "{number}");
        assert_eq!(table.dead_from(&key(number), 49), None, "before the earliest deletion");
        let any = unindexed.dead_from(&key(number), 0).map(|from| unindexed.block_of(from));
        assert_eq!(
            any,
            Some(unindexed.block_of(&key(number))),
            "without an index, any block may have tombstones"
        );
    }
}

#[test]
fn expiry_index_lists_only_blocks_with_bytes_to_free() {
    // Every state is dead, but only those of the keys 50, 150 and 250 still have their bytes.
    let state = |number: u32| {
        let rid = RequestId { writer: 1, seq: 1 };
        let body = VersionBody::Value(vec![7; 900].into());
        let expires = Some(u64::from(number));
        let write = Write { rid, issued: Hlc(0), expires, body, seen: Supersedes::Nothing, retry: false };
        let mut state = KeyState::default();
        state.mint(DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, 1, &write).unwrap();
        if number % 100 != 50 {
            state.shrink(u64::MAX);
        }
        state.encode()
    };
    let key = |number: u32| number.to_be_bytes();
    let mut writer = TableEncoder::new(TABLE, TableIndexes::Dense, UncompressedKeyspaces::default());
    (0..1000).for_each(|number| writer.push(&key(number), &state(number.min(299))));
    let meta = writer.finish(&Default::default()).meta;
    let table = TableMeta::open(TABLE, meta.clone()).unwrap();
    let block_due = |table: &TableMeta, from, at_ms| table.block_of(table.due_from(&key(from), at_ms)?);
    assert_eq!(block_due(&table, 0, 49), None);
    assert_eq!(block_due(&table, 0, 50), table.block_of(&key(50)));
    assert_eq!(block_due(&table, 250, 250), table.block_of(&key(250)));
    assert_eq!(block_due(&table, 900, u64::MAX), None, "only stubs follow");
    let [first, second, third] = [50, 150, 250].map(|number| state(number).len() as u64);
    assert_eq!(table.expired(49), ExpiredData { stubs: 997, bytes: 0, future_bytes: first + second + third });
    assert_eq!(
        table.expired(250),
        ExpiredData { stubs: 997, bytes: first + second + third, future_bytes: 0 }
    );

    let older = TableMeta::open(TABLE, TableMeta::old_metadata(&meta, 3)).unwrap();
    assert_eq!(block_due(&older, 900, 0), older.block_of(&key(900)), "the tombstone index stands in");
}

#[test]
fn metadata_with_an_expiry_index_matches_golden_bytes() {
    let rid = RequestId { writer: 1, seq: 1 };
    let mut writer = TableEncoder::new(TABLE, TableIndexes::Dense, UncompressedKeyspaces::default());
    for (key, expires_ms) in [(b"a", 10), (b"b", 20), (b"c", 40)] {
        let body = VersionBody::Value(vec![7; 5].into());
        let expires = Some(expires_ms);
        let write = Write { rid, issued: Hlc(0), expires, body, seen: Supersedes::Nothing, retry: false };
        let mut state = KeyState::default();
        state.mint(DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, 1, &write).unwrap();
        state.shrink(10);
        writer.push(key, &state.encode());
    }
    let meta = writer.finish(&Default::default()).meta;
    let hex: String = meta.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, "0501000a0100010100141482010003010163089020439804324caa0001616bc7eb48");
    let halfway = TableMeta::open(TABLE, meta).unwrap().expired(30);
    assert_eq!(halfway, ExpiredData { stubs: 1, bytes: 65, future_bytes: 65 });
}

#[test]
fn index_stays_small_for_long_keys() {
    let entries = (0..200_u32).map(|key| {
        let long = [vec![b'x'; 1000], key.to_be_bytes().to_vec(), vec![b'y'; 9000]].concat();
        (long, vec![1])
    });
    let entries: BTreeMap<Vec<u8>, Vec<u8>> = entries.collect();
    let finished = write(&entries);
    let table = TableMeta::open(TABLE, finished.meta.clone()).unwrap();
    assert!(finished.meta.len() < 230_000, "{}", finished.meta.len());
    for (key, state) in &entries {
        assert_eq!(lookup(&finished, &table, key).as_deref(), Some(state.as_slice()));
        assert_eq!(lookup(&finished, &table, &key[..1002]), None);
    }
}

fn some_entries() -> impl Strategy<Value = BTreeMap<Vec<u8>, Vec<u8>>> {
    let key = prop::collection::vec(0..4_u8, 1..12);
    let state = prop_oneof![
        8 => prop::collection::vec(any::<u8>(), 0..300),
        1 => prop::collection::vec(any::<u8>(), 3000..12_000),
    ];
    prop::collection::btree_map(key, state, 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn sstable_matches_its_input(
        entries in some_entries(),
        others in prop::collection::vec(prop::collection::vec(0..4_u8, 0..13), 50),
    ) {
        let finished = write(&entries);
        let table = TableMeta::open(TABLE, finished.meta.clone()).unwrap();
        prop_assert_eq!(table.entries(), entries.len() as u64);
        for (key, state) in &entries {
            prop_assert!(table.may_contain(key));
            let found = lookup(&finished, &table, key);
            prop_assert_eq!(found.as_deref(), Some(state.as_slice()));
        }
        for key in others {
            prop_assert_eq!(lookup(&finished, &table, &key).map(Vec::from), entries.get(&key).cloned());
        }
        let mut all = Vec::new();
        for number in table.blocks() {
            all.extend(block::entries(&block::unpack(&read(&finished, number).unwrap()).unwrap()).unwrap());
        }
        let expected: Vec<(Bytes, Bytes)> =
            entries.into_iter().map(|(key, state)| (key.into(), state.into())).collect();
        prop_assert_eq!(all, expected);
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), key in any::<[u8; 3]>()) {
        let mut sealed = bytes.clone();
        crate::checksum::put_checksum(&mut sealed);
        let bytes = Bytes::from(bytes);
        let _ = block::search(&bytes, &key);
        let _ = block::entries(&bytes);
        let _ = block::unpack(&bytes);
        let _ = TableMeta::open(TABLE, sealed.into()).map(|table| table.block_of(&key));
        let _ = crate::record::decode(&bytes);
    }

    #[test]
    fn seek_yields_a_suffix_of_the_entries(entries in some_entries(), from in prop::collection::vec(0..5_u8, 0..4)) {
        let block = block_of(&entries);
        let mut walk = block::BlockCursor::from(block.clone(), &from).unwrap();
        let mut rest = Vec::new();
        while let Some((key, state)) = walk.entry() {
            rest.push((Bytes::copy_from_slice(key), state.share()));
            walk.advance().unwrap();
        }
        let expected = block::entries(&block).unwrap().into_iter().filter(|(key, _)| key.as_ref() >= from.as_slice());
        prop_assert_eq!(rest, expected.collect::<Vec<_>>());
    }

    /// Bypasses the checksums, which would normally reject these blocks.
    #[test]
    fn corrupt_blocks_do_not_panic(
        entries in some_entries(), key in any::<[u8; 3]>(),
        flips in prop::collection::vec((any::<prop::sample::Index>(), 1..=u8::MAX), 1..8),
    ) {
        let mut block = block_of(&entries).to_vec();
        for (at, flip) in flips {
            let at = at.index(block.len());
            block[at] ^= flip;
        }
        let block = Bytes::from(block);
        let _ = block::search(&block, &key);
        let _ = block::entries(&block);
        if let Ok(mut walk) = block::BlockCursor::from(block, &key) {
            while walk.entry().is_some() && walk.advance().is_ok() {}
        }
    }

    #[test]
    fn every_bit_flip_is_detected(entries in some_entries(), at in any::<prop::sample::Index>(), bit in 0..8_u8) {
        let mut finished = write(&entries);
        let chunk = at.index(finished.chunks.len());
        let byte = at.index(finished.chunks[chunk].len());
        finished.chunks[chunk][byte] ^= 1_u8 << bit;
        let table = TableMeta::open(TABLE, finished.meta.clone()).unwrap();
        let failed = table.blocks().chain([finished.meta_at]).filter(|number| read(&finished, *number).is_err());
        prop_assert_eq!(failed.count(), 1);
        let mut meta = finished.meta.to_vec();
        let byte = at.index(meta.len());
        meta[byte] ^= 1_u8 << bit;
        prop_assert!(TableMeta::open(TABLE, meta.into()).is_err());
    }
}
