//! Tests of index copies: their format, their place in the manifest, and their readers.
//!
//! I-201: an index copy has every key of its SSTable. From format 12, one commit lists a new SSTable with its
//! copy, and one drops both. Also checked by `anser store check`.

use super::*;
use crate::conformance::damage::{sample, sample_hashes};
use crate::conformance::records::decode_hash_chunk;
use crate::conformance::table_store::{MemoryChunks, MemoryTables};
use crate::store::check::{Finding, Location, check};
use crate::store::memory::Memory;
use crate::store::{Manifest, TableEntry, recovery};
use anser_machine::{CompactionInputs, Lsn, StoredTable};
use proptest::prelude::*;

/// A store with one SSTable of the sample, and its copy.
pub(crate) fn with_copy() -> (MemoryTables, StoredTable, IndexCopy) {
    let mut store = MemoryTables::default();
    store.chunks.keep_index_copies();
    let table = store.flush(&sample(), Lsn(0)).remove(0);
    let copy = store.manifest.tables[0].copy.unwrap();
    (store, table, copy)
}

#[test]
fn hash_chunk_matches_golden_bytes() {
    let keys = [(0, 1), (0, 2), (300, 3)].map(|(block, hash)| KeyHash { block, hash });
    let golden = b"\x01\0\x10\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\xac\x02\x08\x03\0\0\0\0\0\0\0";
    assert_eq!(encode_hashes(&keys), golden);
    assert_eq!(decode_hashes(golden), Some(keys.to_vec()));
    assert_eq!(decode_hashes(&golden[..golden.len() - 1]), None);
    assert_eq!(decode_hashes(&encode_hashes(&[keys[2], keys[0]])), None);
}

#[test]
fn manifest_with_copies_matches_golden_bytes() {
    let entry = |id, copy| TableEntry { id, copy, ..TableEntry::default() };
    let tables = vec![entry(8, None), entry(9, Some(IndexCopy { number: 9, meta_at: 2, bytes: 300 }))];
    let manifest = Manifest { tables, ..Manifest::default() };
    let fields = b"\x06\0\0\0\0\x02\x08\0\0\0\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\0\0\0\0";
    let drops = b"\0\0";
    let value_tables = b"\0";
    let copies = b"\x02\0\x01\x09\x02\xac\x02";
    let encoded = manifest.encode();
    assert_eq!(encoded[..encoded.len() - 4], [&fields[..], drops, value_tables, copies].concat());
    assert_eq!(Manifest::decode(&encoded), Ok(manifest));
}

#[test]
fn each_block_has_all_its_hashes_or_none() {
    let (store, table, copy) = with_copy();
    let read = |blocks| read_hashes(&store.chunks, copy, blocks).ok();
    assert!(copy.meta_at > 3);
    for (block, hashes) in sample_hashes(&table) {
        let expected = Some(BTreeMap::from([(block, hashes)]));
        assert_eq!(read(block..=block), expected);
        for chunk in 0..copy.meta_at {
            store.flip_bit(copy.id(), chunk);
            let found = read(block..=block);
            assert!(found.is_none() || found == expected);
            assert_eq!(read(0..=u32::MAX), None);
            store.flip_bit(copy.id(), chunk);
        }
    }
}

#[test]
fn hashes_fit_their_chunks_with_one_key_per_block() {
    let store = MemoryChunks::default();
    let mut writer = IndexCopyWriter::new(0);
    (u32::MAX - 1000..u32::MAX).for_each(|block| writer.push(&store, block, b"key").unwrap());
    let copy = writer.finish(&store, b"metadata").unwrap();
    assert_eq!(read_hashes(&store, copy, 0..=u32::MAX).unwrap().len(), 1000);
}

#[test]
fn index_is_lost_only_with_its_copy() {
    let (store, table, copy) = with_copy();
    let recovered = || recovery::tables_of(&store.chunks, &store.manifest, 0).unwrap();
    store.flip_bit(table.id, store.manifest.tables[0].meta_at);
    assert_eq!(recovered().tables, [table]);
    store.flip_bit(copy.id(), copy.meta_at);
    assert!(recovered().corrupt[0].is_index_lost);
}

#[test]
fn copy_is_dropped_with_its_sstable() {
    let (mut store, table, _) = with_copy();
    store.compact(&CompactionInputs::Single(table.id), &Default::default()).unwrap();
    assert_eq!(store.chunks.tables(), Vec::from_iter(store.manifest.tables[0].ids()));
    assert_eq!((store.chunks.tables().len(), store.manifest.next_table), (2, 2));
}

#[test]
fn check_tells_lost_redundancy_from_a_lost_index() {
    let (store, table, copy) = with_copy();
    let places = || {
        let mut places = Vec::new();
        check(&Memory::default(), &store.chunks, &store.manifest, 1, &mut |finding| {
            if let Finding::Corruption { place, .. } = finding {
                places.push(place);
            }
        });
        places
    };
    assert!(places().is_empty());
    let parts = [(table.id, store.manifest.tables[0].meta_at), (copy.id(), 0), (copy.id(), copy.meta_at)];
    for (id, chunk) in parts {
        store.flip_bit(id, chunk);
        assert_eq!(places(), [Location::RedundantIndex { table: 0, shard: 0 }]);
        store.flip_bit(id, chunk);
    }
    assert!(parts.iter().all(|(id, chunk)| store.flip_bit(*id, *chunk)));
    assert_eq!(places()[0], Location::Table { table: 0, shard: 0 });
}

proptest! {
    #[test]
    fn decoding_arbitrary_hashes_does_not_panic(rest in prop::collection::vec(0..17_u8, 0..40)) {
        decode_hash_chunk(&[vec![VERSION], rest].concat());
    }
}
