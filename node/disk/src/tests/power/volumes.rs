//! Power failures within the commits of the catalogues, during a migration, a flush and a deletion.

use super::{copy_after_a_cut, recorder};
use crate::DiskConfig;
use crate::tests::conformance::reported_damage;
use crate::tests::{
    Node, assert_holds, config, directory, entries, files_in, old_layout, open, open_idle, wait_until,
};
use anser_storage::catalogue::CATALOGUES;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Has each sync of a catalogue leave two copies of the directory: just before it completes, and just after.
fn cut_at_each_sync(node: &Node, dir: &Path, seed: u64) -> Arc<Mutex<Vec<PathBuf>>> {
    let cuts = Arc::new(Mutex::new(Vec::new()));
    for database in node.trees().tables.databases().into_iter().take(CATALOGUES.len()) {
        let cuts = cuts.clone();
        let dir = dir.to_path_buf();
        let mut random = fastrand::Rng::with_seed(seed);
        *database.sync_hook.lock().unwrap() = Some(Box::new(move |_| {
            let mut cuts = cuts.lock().unwrap();
            let left = dir.with_extension(cuts.len().to_string());
            copy_after_a_cut(&dir, &left, &mut random);
            cuts.push(left);
        }));
    }
    cuts
}

#[test]
fn commits_of_the_catalogues_survive_power_cuts() {
    recorder::for_each_seed(0..1, |seed| {
        let (_guard, dir) = directory();
        let [kept, replaced, new] = [1, 1000, 2000].map(|first| entries(first, 30, 3000));
        let node = open(&dir);
        node.flush(1, &kept, 0);
        let group = node.flush(0, &replaced, 0).group;
        node.close();
        old_layout::convert(&dir);
        // The hooks must be in place before the first table is committed.
        let mut node = open_idle(&dir, &DiskConfig { volume_bytes_max: 64 << 10, ..config() });
        let cuts = cut_at_each_sync(&node, &dir, seed);
        node.start();
        wait_until("the migration is complete", || !dir.join("store/tables").exists());
        node.wipe(group);
        node.flush(0, &new, 0);
        let cuts = cuts.lock().unwrap().clone();
        assert!(cuts.len() >= 16, "{} cuts", cuts.len());

        for left in cuts {
            let recovered = open(&left);
            assert_holds(&recovered, 1, &kept);
            match recovered.recover(0).0.first() {
                Some(table) if table.id.0 == 1 => assert_holds(&recovered, 0, &replaced),
                Some(_) => assert_holds(&recovered, 0, &new),
                None => {}
            }
            wait_until("the migration is complete", || !left.join("store/tables").exists());
            let listed = recovered.trees().tables.volumes.usage().len();
            recovered.close();
            let stored =
                files_in(&left.join("store/volumes")).iter().filter(|file| file.ends_with("db")).count();
            assert_eq!((stored, reported_damage(&left)), (listed, Vec::new()));
        }
    });
}
