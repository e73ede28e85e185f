//! Writes the table database of formats 6 to 10, for the tests of its migration.

use super::open_trees;
use crate::sled_trees::{SledConfig, SledTrees};
use crate::table_database::{MANIFEST, TABLES};
use crate::table_store::VOLUMES;
use anser_storage::catalogue::CATALOGUES;
use anser_storage::store::{BUNDLE_CHUNKS, ChunkSource as _, TreeName, TreeStore as _};
use bytes::Bytes;
use std::path::Path;

/// Empty keys after the key of each bundle, so that each of sled's leaves holds one bundle.
const FILLERS: u8 = 8;

/// Moves the manifest and the tables of a closed directory to a table database. Release 0.5.0 leaves such a
/// directory if it has had no space for the migration.
pub fn convert(dir: &Path) {
    let store = dir.join("store");
    let trees = open_trees(&store);
    let config = SledConfig { dir: store.join(TABLES), segment_bytes: 2 << 20, cache_bytes: 4 << 20 };
    let database = SledTrees::open(config, Default::default()).unwrap();
    // Those formats have no index copies.
    let mut manifest = trees.tables.manifest().unwrap();
    manifest.tables.iter_mut().for_each(|entry| entry.copy = None);
    let mut tables = trees.tables.volumes.index().tables();
    tables.retain(|table| manifest.lists(*table));
    for table in tables {
        let firsts = (0..u32::MAX).step_by(BUNDLE_CHUNKS as usize);
        let bundles = firsts.map(|first| (first, trees.tables.chunks_from(table, first).unwrap()));
        let bundles = Vec::from_iter(bundles.take_while(|(_, chunks)| !chunks.is_empty()));
        write_table(&database, TreeName::Table(table), &bundles);
    }
    MANIFEST.write(&database, &manifest.encode()).unwrap().sweep(&database).unwrap();
    database.sync().unwrap();
    drop(trees);
    for name in CATALOGUES.into_iter().chain([VOLUMES]) {
        std::fs::remove_dir_all(store.join(name)).unwrap();
    }
}

fn write_table(database: &SledTrees, tree: TreeName, bundles: &[(u32, Vec<Bytes>)]) {
    for (first, _) in bundles {
        let [a, b, c, d] = first.to_be_bytes();
        database.put(tree, &[a, b, c, d], &[]).unwrap();
        (0..FILLERS).for_each(|filler| database.put(tree, &[a, b, c, d, filler], &[]).unwrap());
    }
    for (first, chunks) in bundles {
        let mut value = Vec::new();
        for chunk in chunks {
            value.extend_from_slice(&(chunk.len() as u32).to_le_bytes());
            value.extend_from_slice(chunk);
        }
        database.put(tree, &first.to_be_bytes(), &value).unwrap();
    }
}
