//! Tests that the check passes an intact store, and detects and locates any corrupted byte.

use super::*;
use crate::compaction::Compaction;
use crate::conformance::table_store::MemoryChunks;
use crate::fingerprint_of;
use crate::store::memory::Memory;
use crate::store::{install, log};
use crate::table::{self, chunk};
use anser_machine::{CompactionInputs, FrozenMemtable, MemtableEntry, Superseded, TableId};
use anser_model::merkle::Fingerprint;
use anser_model::ring::{Compression, KeyPosition};
use anser_model::state::register::{Ballot, ProposingReplica, Register, Request, Room};
use anser_model::state::{Supersedes, Write};
use anser_model::types::operation::{Command, Condition, Expiry, Value};
use anser_model::{DotAuthor, Hlc, InstanceId, Key, KeyspaceId, NodeId, RequestId, VersionBody};

const SHARDS: u32 = 2;

fn key(number: u32) -> StoreKey {
    let partition = PartitionId(u16::try_from(number % 7).unwrap());
    let within = KeyPosition(number.wrapping_mul(0x9e37_79b9));
    StoreKey::new(
        partition,
        KeyspaceId(1),
        within,
        &Key::new(format!("key{number:05}").into_bytes()).unwrap(),
    )
}

fn state(number: u32, length: usize) -> Bytes {
    let mut state = KeyState::default();
    // Not compressible.
    let value: Vec<u8> = (0..length).map(|at| (at * at * 31 + at * 7 + number as usize) as u8).collect();
    let write = Write {
        rid: RequestId { writer: 1, seq: u64::from(number) },
        issued: Hlc(1),
        expires: (number % 40 == 7).then_some(9),
        body: if number % 40 == 5 { VersionBody::Tombstone } else { VersionBody::Value(value.into()) },
        seen: Supersedes::Present,
        retry: false,
    };
    state.mint(DotAuthor { node: NodeId([7; 16]), life: InstanceId(1) }, 1, &write).unwrap();
    state.encode()
}

/// A memtable with these keys. `replaces` says whether they supersede entries in an SSTable.
fn frozen(keys: std::ops::Range<u32>, replaces: bool) -> FrozenMemtable {
    let length = |number: u32| if number % 40 == 3 { 9000 } else { 150 };
    let stored = |number| {
        let state = state(number, length(number));
        let fingerprint = fingerprint_of(key(number).as_bytes(), &state).unwrap();
        let replaces = if replaces { Superseded::of(&state, fingerprint) } else { Superseded::NOTHING };
        MemtableEntry { state, lsn: Lsn(1), fingerprint, replaces }
    };
    keys.map(|number| (key(number).memtable_key().clone(), stored(number))).collect()
}

#[derive(Default)]
struct Sample {
    trees: Memory,
    tables: MemoryChunks,
    manifest: Manifest,
}

/// A store with two SSTables of shard 0, two log segments, an inline slot and a slot in pieces.
fn sample() -> Sample {
    let tables = MemoryChunks::default();
    let trees = Memory::default();
    let mut manifest =
        Manifest { next_table: 3, next_segment: 3, segments: vec![1, 2], ..Manifest::default() };
    for (id, keys) in [(1, 0..60), (2, 30..50)] {
        let written = install::write_frozen(&tables, &mut || TableId(id), 0, &frozen(keys, id == 2)).unwrap();
        manifest.tables.extend(written.into_iter().map(|(entry, _)| entry));
    }
    manifest.flushed.insert(0, 4);
    let mut lsn = [0, 0];
    for segment in [1, 2] {
        let mut next = 0;
        for group in 0..4_u32 {
            let mut content = log::Content::default();
            for shard in [0, 1, 1] {
                lsn[shard as usize] += 1;
                let length = if group == 2 { 50_000 } else { 100 };
                // All states of a key have the same dot here, and therefore the same fingerprint.
                let fingerprint = fingerprint_of(key(group).as_bytes(), &state(group, length)).unwrap();
                let replaces = Superseded { fingerprint, bytes: 7 };
                let encoded = record::encode(&key(group), &state(group, length), replaces);
                content.push(shard, Lsn(lsn[shard as usize]), encoded.bytes);
            }
            for piece in log::pieces(segment, next, &content) {
                trees.put(TreeName::Log(segment), &next.to_be_bytes(), &piece).unwrap();
                next += 1;
            }
        }
        trees.put(TreeName::Log(segment), &next.to_be_bytes(), &[]).unwrap();
    }
    for (name, length) in [(1, 100), (2, 40_000)] {
        let cell = DurableCell { tree: TreeName::Slots, name };
        cell.write(&trees, &vec![name; length]).unwrap().sweep(&trees).unwrap();
    }
    Sample { trees, tables, manifest }
}

fn findings(store: &Sample) -> Vec<Finding> {
    let mut all = Vec::new();
    check(&store.trees, &store.tables, &store.manifest, SHARDS, &mut |finding| all.push(finding));
    all
}

fn corruptions(store: &Sample) -> Vec<(Location, String)> {
    let all = findings(store).into_iter();
    all.filter_map(|finding| match finding {
        Finding::Corruption { place, description } => Some((place, description)),
        Finding::Manifest(..)
        | Finding::Unlisted(_)
        | Finding::LargestKeyGroup { .. }
        | Finding::Slot { .. }
        | Finding::Segment(_)
        | Finding::Block { .. }
        | Finding::Table(_) => None,
    })
    .collect()
}

/// The tree, key and length of every stored value.
fn values(trees: &Memory) -> Vec<(TreeName, Vec<u8>, usize)> {
    let mut all = Vec::new();
    for tree in trees.names().unwrap() {
        trees
            .walk(tree, &mut |key, value| {
                all.push((tree, key.to_vec(), value.len()));
                ControlFlow::Continue(())
            })
            .unwrap();
    }
    all
}

/// A bare promise, a tombstone and an expired value.
fn registers_without_a_value() -> [Bytes; 3] {
    let ballot = Ballot { time: Hlc::from_ms(1), owner: 7 };
    let condition = Condition::None;
    let value = Value::Bytes(Bytes::from_static(b"expired"));
    let commands =
        [Command::Delete { condition }, Command::Put { value, expiry: Expiry::AtMs(2), condition }];
    let [deleted, expired] = commands.map(|command| {
        let mut register = Register::promise(ballot);
        let clock = ballot.time;
        let proposer = ProposingReplica {
            owner: 7,
            clock,
            floor: Hlc(0),
            gc_generation: anser_model::GcGeneration(0),
            issued_max: clock,
            default_ttl_ms: None,
            value_bytes_max: 1 << 20,
            tick_ms: 0,
            confirmed_ms: None,
            reply_silence_ms: 300_000,
            room: Room::Enough,
        };
        let rid = RequestId { writer: 1, seq: 1 };
        let request = Request { rid, issued: clock, retry: false, commands: vec![command], extension: None };
        register.propose(&proposer, Some(ballot), &[request]);
        register
    });
    [Register::promise(ballot), deleted, expired].map(|register| KeyState::from(register).encode())
}

#[test]
fn registers_without_a_value_survive_a_full_compaction_and_pass_the_check() {
    let tables = MemoryChunks::default();
    let mut manifest = Manifest { next_table: 5, ..Manifest::default() };
    let mut entries = Vec::new();
    for (number, state) in (1..).zip(registers_without_a_value()) {
        let fingerprint = fingerprint_of(key(number).as_bytes(), &state).unwrap();
        entries.push((key(number).as_bytes().clone(), state.clone()));
        let entry = MemtableEntry { state, lsn: Lsn(1), fingerprint, replaces: Superseded::NOTHING };
        let frozen: FrozenMemtable = [(key(number).memtable_key().clone(), entry)].into_iter().collect();
        let written = install::write_frozen(&tables, &mut || TableId(number.into()), 0, &frozen).unwrap();
        manifest.install(0, written.into_iter().map(|(entry, _)| entry), Lsn(1));
    }
    let inputs = CompactionInputs::Adjacent([1, 2, 3].map(TableId).to_vec());
    let mut merge = Compaction::begin(&tables, &manifest, 0, &inputs, &Default::default()).unwrap().unwrap();
    assert!(merge.step(&tables, usize::MAX, &mut || TableId(4)).unwrap());
    let merged = merge.finish();
    let table = table::TableMeta::open(TableId(4), merged.added[0].1.clone()).unwrap();
    manifest.replace(&merged.removed, merged.added.into_iter().map(|(entry, _)| entry), merged.clear_through);

    let block = crate::store::recovery::read_block(&tables, TableId(4), 0).unwrap();
    assert_eq!(table::block::entries(&block).unwrap(), entries);
    assert_eq!(table.dead_from(&[], 2), Some(&entries[0].0[..]), "tombstone GC finds them");
    assert_eq!(corruptions(&Sample { tables, manifest, ..Sample::default() }), []);
}

#[test]
fn intact_store_passes_with_correct_statistics() {
    let store = sample();
    store.trees.put(TreeName::Log(9), b"left by a crash", b"x").unwrap();
    assert_eq!(corruptions(&store), []);
    let mut keys = 0;
    let mut records = 0;
    let mut unflushed = 0;
    let mut slots = 0;
    let mut bytes = 0;
    for finding in findings(&store) {
        match finding {
            Finding::Manifest(found, _) => assert_eq!(found, store.manifest),
            Finding::Unlisted(trees) => assert_eq!(trees, 1),
            Finding::Slot { .. } => slots += 1,
            Finding::Segment(seen) => {
                records += seen.records;
                unflushed += seen.unflushed;
                assert_eq!(seen.by_partition.values().sum::<u64>(), seen.unflushed);
            }
            Finding::Block { bytes: more } => bytes += more,
            Finding::Table(seen) => {
                keys += seen.keys;
                assert_eq!(seen.by_partition.values().sum::<u64>(), seen.keys);
                assert!(seen.first < seen.last);
            }
            Finding::LargestKeyGroup { .. } => unreachable!("no key of the store has a group"),
            Finding::Corruption { .. } => unreachable!("the store is intact"),
        }
    }
    assert_eq!((keys, records, unflushed, slots), (80, 24, 20, 2));
    assert_eq!(bytes, store.manifest.tables.iter().map(|entry| entry.bytes).sum::<u64>());
}

#[test]
fn every_corrupted_byte_is_reported() {
    let store = sample();
    let mut changed = 0;
    // All framing bytes at both ends, and a sample of the content.
    let places = |length: usize| (0..length).filter(move |at| *at < 24 || length - at < 12 || at % 173 == 0);
    for table in store.tables.tables() {
        for (number, written) in (0..).zip(store.tables.all_of(table)) {
            for at in places(written.len()) {
                store.tables.edit(table, number, |chunk| chunk[at] ^= 1 << (at % 8));
                assert!(!corruptions(&store).is_empty(), "byte {at} of chunk {number} in {table:?}");
                store.tables.edit(table, number, |chunk| chunk[at] ^= 1 << (at % 8));
                changed += 1;
            }
        }
    }
    for (tree, key, length) in values(&store.trees) {
        for at in places(length) {
            store.trees.edit(tree, &key, |value| value[at] ^= 1 << (at % 8));
            assert!(!corruptions(&store).is_empty(), "byte {at} of {key:?} in {tree}");
            store.trees.edit(tree, &key, |value| value[at] ^= 1 << (at % 8));
            changed += 1;
        }
    }
    assert!(changed > 2000, "{changed}");
    assert_eq!(corruptions(&store), []);
}

#[test]
fn truncated_emptied_and_missing_values_are_reported() {
    let store = sample();
    let written: Vec<_> = values(&store.trees).into_iter().filter(|(_, _, length)| *length > 0).collect();
    let end = written.iter().rfind(|(tree, _, _)| *tree == TreeName::Log(2)).unwrap().clone();
    for (tree, key, length) in written {
        // A missing slot looks like one never saved, and only the witness file knows where the log ends.
        let may_go = (tree == TreeName::Slots && key.len() == 1) || (tree, &key) == (end.0, &end.1);
        let whole = store.trees.get(tree, &key).unwrap().unwrap();
        for kept in [0, 1, length / 2, length - 1] {
            store.trees.put(tree, &key, &whole[..kept]).unwrap();
            let errors = !corruptions(&store).is_empty();
            assert!(errors || (kept == 0 && may_go), "{kept} bytes of {key:?} in {tree}");
        }
        store.trees.remove(tree, &key).unwrap();
        assert!(may_go || !corruptions(&store).is_empty(), "{key:?} of {tree} is gone");
        store.trees.put(tree, &key, &whole).unwrap();
    }
    for tree in store.trees.names().unwrap() {
        let store = sample();
        store.trees.drop_tree(tree).unwrap();
        assert!(tree == TreeName::Slots || !corruptions(&store).is_empty(), "{tree} is gone");
    }
    assert!(!tampered(|chunks, _| chunks[0].truncate(20)).is_empty(), "a chunk is short");
    assert!(!tampered(|chunks, _| chunks.truncate(1)).is_empty(), "a table is short");
    assert!(!tampered(|chunks, _| chunks.clear()).is_empty(), "a table is gone");
}

#[test]
fn one_corruption_does_not_hide_another() {
    let store = sample();
    let edit = |table: usize, number: u32| {
        assert!(store.tables.edit(TableId(store.manifest.tables[table].id), number, |chunk| chunk[20] ^= 1));
    };
    edit(0, 0);
    edit(0, 3);
    edit(1, store.manifest.tables[1].meta_at);
    store.trees.edit(TreeName::Log(1), &1_u64.to_be_bytes(), |value| value[20] ^= 1);
    store.trees.edit(TreeName::Slots, &[1], |value| value[20] ^= 1);
    let errors: Vec<Location> = corruptions(&store).into_iter().map(|(place, _)| place).collect();
    let block = |block| Location::Block { table: 1, shard: 0, block };
    let expected =
        [Location::Slot(1), Location::Segment(1), block(0), block(3), Location::Table { table: 2, shard: 0 }];
    assert_eq!(errors, expected);
}

/// Checks a store after a change that leaves an SSTable's chunks valid but inconsistent.
fn tampered(change: impl Fn(&mut Vec<Vec<u8>>, &mut TableEntry)) -> Vec<(Location, String)> {
    let mut store = sample();
    let mut chunks = store.tables.all_of(TableId(1));
    change(&mut chunks, &mut store.manifest.tables[0]);
    store.tables.replace(TableId(1), &chunks);
    corruptions(&store)
}

#[test]
fn inconsistent_sstable_is_reported() {
    assert_eq!(tampered(|_, _| ()), []);
    let block_of = |keys: std::ops::Range<u32>| {
        let mut writer = table::block::BlockWriter::default();
        for (key, stored) in frozen(keys, false).entries.iter() {
            writer.push(key.as_bytes(), &stored.state);
        }
        chunk::cut(TableId(1), 0, &table::block::pack(&writer.finish(), Compression::Lz4, Vec::new()))
            .next()
            .unwrap()
    };
    let errors = tampered(|chunks, _| chunks[0] = block_of(1000..1001));
    assert!(errors[0].1.contains("outside the block's range"), "{errors:?}");
    // A key of the first partition that precedes its second key.
    let errors = tampered(|chunks, _| chunks[0] = block_of(0..1));
    assert!(errors[0].1.contains("keys, but the metadata lists"), "{errors:?}");
    let errors = tampered(|_, entry| entry.bytes += 1);
    assert!(errors[0].1.contains("the manifest lists"), "{errors:?}");
    let errors = tampered(|_, entry| entry.chunks += 1);
    assert!(errors[0].1.contains("the manifest lists"), "{errors:?}");
    let errors = tampered(|_, entry| entry.group += 1);
    assert!(errors[0].1.contains("another partition group"), "{errors:?}");
    let errors = tampered(|_, entry| entry.shard = SHARDS);
    assert!(errors[0].1.contains("has only 2 shards"), "{errors:?}");
}

/// Checks a store after changing an SSTable's metadata, in version 3, and recomputing its checksum.
fn with_meta(change: impl Fn(&mut Vec<u8>)) -> Vec<(Location, String)> {
    tampered(|chunks, entry| {
        let get =
            |number: u32| Ok::<_, chunk::BadChunk>(chunks.get(number as usize).cloned().map(Bytes::from));
        let (meta, _) = chunk::join(TableId(1), entry.meta_at, get).unwrap();
        let meta = table::TableMeta::old_metadata(&meta, 3);
        let mut meta = meta[..meta.len() - 4].to_vec();
        change(&mut meta);
        crate::checksum::put_checksum(&mut meta);
        chunks.truncate(entry.meta_at as usize);
        chunks.extend(chunk::cut(TableId(1), entry.meta_at, &meta));
        entry.bytes = chunks.iter().map(|chunk| chunk.len() as u64).sum();
    })
}

#[test]
fn wrong_bloom_filter_or_index_is_reported() {
    assert_eq!(with_meta(|_| ()), []);
    // The offset of the entry and block counts, which follow the Merkle deltas.
    let totals_at = |meta: &[u8]| {
        let mut reader = anser_model::ByteReader::new(&meta[1..]);
        reader.length_prefixed().unwrap();
        // Skip the tombstone index too.
        reader.varint().unwrap();
        (0..reader.varint().unwrap()).for_each(|_| _ = reader.varint().unwrap());
        meta.len() - reader.rest().len()
    };
    let filter = |meta: &[u8]| {
        let at = totals_at(meta) + 2;
        let mut reader = anser_model::ByteReader::new(&meta[at..]);
        let greatest = reader.length_prefixed().unwrap().len();
        let bits = reader.length_prefixed().unwrap().len();
        (at + 1 + greatest + 1)..(at + 1 + greatest + 1 + bits)
    };
    let errors = with_meta(|meta| {
        let place = filter(meta);
        meta[place].fill(0);
    });
    assert!(errors[0].1.contains("missing from the Bloom filter"), "{errors:?}");
    let errors = with_meta(|meta| {
        let at = totals_at(meta);
        meta[at + 2 + 5] ^= 1;
    });
    assert!(
        errors[0].1.contains("greatest") || errors[0].1.contains("outside the block's range"),
        "{errors:?}"
    );
    let errors = with_meta(|meta| {
        let at = totals_at(meta);
        meta[at] += 1;
    });
    assert!(errors[0].1.contains("the metadata lists 61"), "{errors:?}");
}

#[test]
fn incomplete_tombstone_index_is_reported() {
    let errors = with_meta(|meta| {
        let mut reader = anser_model::ByteReader::new(&meta[1..]);
        reader.length_prefixed().unwrap();
        let from = meta.len() - reader.rest().len();
        reader.varint().unwrap();
        (0..reader.varint().unwrap()).for_each(|_| _ = reader.varint().unwrap());
        let to = meta.len() - reader.rest().len();
        assert!(to > from + 2, "the index is not empty");
        meta.splice(from..to, [0, 0]);
    });
    assert!(errors[0].1.contains("missing from the tombstone index"), "{errors:?}");
}

#[test]
fn incomplete_expiry_index_is_reported() {
    let errors = with_meta(|meta| {
        let mut reader = anser_model::ByteReader::new(&meta[1..]);
        reader.length_prefixed().unwrap();
        reader.varint().unwrap();
        (0..reader.varint().unwrap()).for_each(|_| _ = reader.varint().unwrap());
        let at = meta.len() - reader.rest().len();
        // Version 5, with no stubs, no shrinkable blocks and no heads.
        meta[0] = 5;
        meta.splice(at..at, [0, 0, 0]);
    });
    assert!(errors[0].1.contains("missing from the expiry index"), "{errors:?}");
}

#[test]
fn wrong_merkle_leaves_are_reported() {
    let leaves = Location::MerkleDeltas { shard: 0, group: 0 };
    // The hash of the first leaf of the first tree.
    let errors = with_meta(|meta| meta[12] ^= 1);
    assert_eq!(errors.iter().map(|(place, _)| *place).collect::<Vec<_>>(), [leaves], "{errors:?}");
    assert!(errors[0].1.contains("keyspace 1 in partition 0 do not match the keys"), "{errors:?}");
}

#[test]
fn wrong_previous_fingerprint_in_a_record_is_reported() {
    let mut store = sample();
    store.manifest.segments.push(9);
    let append = |key: &StoreKey, fingerprint: Fingerprint| {
        let bytes = record::encode(key, &state(1, 10), Superseded { fingerprint, bytes: 7 }).bytes;
        let mut content = log::Content::default();
        content.push(0, Lsn(9), bytes);
        let pieces: Vec<_> = log::pieces(9, 0, &content).collect();
        store.trees.put(TreeName::Log(9), &0_u64.to_be_bytes(), &pieces[0]).unwrap();
        corruptions(&store)
    };
    let fingerprint = |number| fingerprint_of(key(number).as_bytes(), &state(number, 10)).unwrap();
    assert_eq!(append(&key(20), fingerprint(20)), []);
    let of_group = |errors: &[(Location, String)], description: &str| {
        assert!(
            matches!(errors, [(Location::MerkleDeltas { shard: 0, group: 0 }, message)] if message.contains(description)),
            "{errors:?}"
        );
    };
    of_group(&append(&key(20), fingerprint(21)), "differs from the SSTables");
    of_group(&append(&key(20), Fingerprint::NONE), "differs from the SSTables");
    of_group(&append(&key(100), fingerprint(100)), "in no SSTable");
    assert_eq!(append(&key(100), Fingerprint::NONE), []);
    // This key already has an unflushed record.
    of_group(&append(&key(3), fingerprint(4)), "the preceding record");
    assert_eq!(append(&key(3), fingerprint(3)), []);
}

#[test]
fn lsn_gap_between_segments_is_reported() {
    let store = sample();
    let mut last =
        values(&store.trees).into_iter().filter(|(tree, _, length)| *tree == TreeName::Log(1) && *length > 0);
    let (tree, key, _) = last.next_back().unwrap();
    // Make the segment look as if its last piece had never been written.
    store.trees.put(tree, &key, &[]).unwrap();
    let errors = corruptions(&store);
    assert_eq!(errors.len(), 1, "{errors:?}");
    assert_eq!(errors[0].0, Location::Log { shard: 1 });
    assert!(errors[0].1.contains("LSN 7"), "{errors:?}");
}
