//! Tests that a direct block read returns the same data as sled, or falls back to it.

use super::conformance::{OnDisk, open_shard};
use super::*;
use crate::sled_trees::block_reader::{BlockReader, Wait};
use anser_storage::Limits;
use anser_storage::conformance::shard::{Shard, key, state};
use anser_storage::store::recovery;
use rustix::fs::{Advice, fadvise};
use std::os::unix::fs::FileExt as _;

const LIMITS: Limits = Limits { memtable_bytes: 300_000, frozen_max: 2, cache_bytes: 0 };
/// Enough to fill several sled segments.
const KEYS: u32 = 3000;

fn open_dir(dir: &Path) -> Shard<OnDisk> {
    open_shard(dir, &config(), LIMITS).unwrap()
}

/// Overwrites every `each`-th key. Some states span several chunks.
fn fill(shard: &mut Shard<OnDisk>, round: u32, each: usize) {
    for number in (0..KEYS).step_by(each) {
        let length = if number % 100 == 7 { 12_000 } else { 1500 };
        shard.put(&key(number), &state((round * KEYS + number).into(), length));
    }
}

/// A directory with all keys flushed to SSTables.
fn filled() -> (tempfile::TempDir, PathBuf, Shard<OnDisk>) {
    let (guard, dir) = directory();
    let mut shard = open_dir(&dir);
    fill(&mut shard, 0, 1);
    shard.settle();
    (guard, dir, shard)
}

fn segment_bytes(node: &Node) -> usize {
    node.trees().sled.segments(1).try_into().unwrap()
}

/// Every block of every SSTable, as read through sled.
fn blocks(node: &Node) -> Vec<(TableId, u32, Option<Bytes>)> {
    let store = node.opened.disk.store.as_ref().unwrap();
    let manifest = store.manifest().clone();
    let tables = recovery::tables_of(&store.trees, &manifest, 0).unwrap().tables;
    let of_table = |stored: StoredTable| {
        let table = Table::open(stored.id, stored.meta).unwrap();
        let numbers: Vec<u32> = table.blocks().collect();
        let read = |number| recovery::read_block(&store.trees, table.id(), number).ok();
        numbers.into_iter().map(|number| (table.id(), number, read(number))).collect::<Vec<_>>()
    };
    tables.into_iter().flat_map(of_table).collect()
}

/// Counts the blocks that can be read directly, and checks their content.
fn found(node: &Node, blocks: &[(TableId, u32, Option<Bytes>)], wait: Wait) -> usize {
    let block_reader = node.trees().sled.block_reader();
    let is_found = |(table, number, expected): &&(TableId, u32, Option<Bytes>)| {
        // The first read takes the whole leaf, the second only the chunks.
        let read = [(); 2].map(|()| block_reader.blocks(*table, *number, 1, wait));
        for read in read.iter().flatten() {
            assert_eq!(Some(&read[0]), expected.as_ref(), "{table:?}, block {number}");
        }
        read.iter().all(Option::is_some)
    };
    blocks.iter().filter(is_found).count()
}

#[test]
fn finds_all_blocks_after_restarts_and_relocation() {
    let (_guard, dir, mut shard) = filled();
    for round in 1..6 {
        let all = blocks(&shard.disk.node);
        assert!(all.len() > 500, "{} blocks", all.len());
        assert_eq!(found(&shard.disk.node, &all, Wait::Allowed), all.len(), "in round {round}");
        assert_eq!(found(&shard.disk.node, &all, Wait::Never), all.len(), "the blocks are in the page cache");
        if round % 2 == 0 {
            shard.disk.node.close();
            shard = open_dir(&dir);
        }
        fill(&mut shard, round, 3);
        shard.settle();
    }
}

#[test]
fn stale_reader_returns_correct_blocks_or_falls_back() {
    let (_guard, dir, mut shard) = filled();
    let node = &shard.disk.node;
    // This reader misses the writes, drops and relocations that follow.
    let before = BlockReader::open(&dir.join("store/tables"), segment_bytes(node), 1 << 20).unwrap();
    (1..6).for_each(|round| {
        fill(&mut shard, round, 2);
        shard.settle();
    });
    for (table, number, expected) in blocks(&shard.disk.node) {
        if let Some(read) = before.blocks(table, number, 1, Wait::Allowed) {
            assert_eq!(read.first(), expected.as_ref(), "{table:?}, block {number}");
        }
    }
}

#[test]
fn corrupt_chunk_falls_back_to_sled_which_reports_it() {
    let (_guard, dir, shard) = filled();
    let all = blocks(&shard.disk.node);
    shard.disk.node.close();
    let path = dir.join("store/tables/db");
    let file = File::options().read(true).write(true).open(&path).unwrap();
    // Corrupt every leaf.
    let mut content = std::fs::read(&path).unwrap();
    content.iter_mut().step_by(8 << 10).for_each(|byte| *byte ^= 1);
    let node = open(&dir);
    let length = content.len();
    file.write_all_at(&content[20..length], 20).unwrap();
    let block_reader = node.trees().sled.block_reader();
    let mut lost = 0;
    for (table, number, expected) in &all {
        let read = block_reader.blocks(*table, *number, 1, Wait::Allowed);
        assert!(read.is_none() || read.as_ref().map(|read| &read[0]) == expected.as_ref());
        lost += usize::from(read.is_none());
        assert!(read.is_some() || node.fetch(*table, *number).is_none());
    }
    assert!(lost > all.len() / 10, "{lost} of {}", all.len());
    std::mem::forget(node);
}

#[test]
fn dropped_table_is_forgotten_and_reported_gone() {
    let (_guard, _, shard) = filled();
    let node = &shard.disk.node;
    let all = blocks(node);
    assert_eq!(found(node, &all, Wait::Allowed), all.len());
    let (table, number, _) = all[0].clone();
    assert!(node.fetch(table, number).is_some());
    node.opened.disk.store.as_ref().unwrap().drop_tables(&[table]).unwrap();
    assert_eq!(node.trees().sled.block_reader().blocks(table, number, 1, Wait::Never), None);
    assert_eq!(node.fetch(table, number), None);
}

#[test]
fn non_blocking_read_skips_uncached_blocks() {
    let (_guard, dir, shard) = filled();
    let node = &shard.disk.node;
    let all = blocks(node);
    assert_eq!(found(node, &all, Wait::Allowed), all.len());
    let file = File::open(dir.join("store/tables/db")).unwrap();
    file.sync_all().unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    let (table, number, expected) = &all[all.len() / 2];
    if node.trees().sled.block_reader().blocks(*table, *number, 1, Wait::Never).is_some() {
        // On tmpfs the block is always cached.
        return;
    }
    assert_eq!(node.fetch(*table, *number), *expected, "a fetch thread reads the block");
}

#[test]
fn leaf_cache_is_bounded() {
    let (_guard, dir, shard) = filled();
    let node = &shard.disk.node;
    let all = blocks(node);
    // Capacity for all pages, but only one leaf in eight.
    let few = BlockReader::open(&dir.join("store/tables"), segment_bytes(node), 64 * 64).unwrap();
    few.follow(node.trees().sled.databases()[1].log());
    let read = all.iter().filter_map(|(table, number, expected)| {
        let read = few.blocks(*table, *number, 1, Wait::Allowed)?;
        assert_eq!(read.first(), expected.as_ref());
        Some(())
    });
    let read = read.count();
    let known = few.known();
    assert!(read > 0 && read < all.len(), "{read} of {}", all.len());
    assert!(few.blocks(all[0].0, all[0].1, 1, Wait::Allowed).is_some());
    assert_eq!(few.known(), known, "no piece is evicted for another");
}
