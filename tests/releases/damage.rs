//! The current build starts on a saved data directory with a protected log, and reads its redundant files.
//!
//! `save_damage.sh` created the fixtures. They are intact, and have unflushed records in both kinds of log.

use crate::data::{check_directories, start_saved, unpack};
use anser_testkit::{Setup, program, run};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// The value of a key that is only in an SSTable.
const FLUSHED: &str = "in a table";

#[test]
fn saved_protected_directory_opens_complete() {
    for archive in crate::of_releases("damage.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        for (key, value) in
            [("flushed", FLUSHED), ("changed", "in the log database"), ("logged", "in a segment file")]
        {
            assert_eq!(cluster.anser(&["get", key]).exits(0).text(), value);
        }
        cluster.cli("get deleted").exits(1);
        assert_eq!(cluster.cli("counter get bank/balance").exits(0).text().trim(), "7");
        // A file that this build could not decode would have been repaired from its copy.
        assert_eq!(cluster.metric("anser_damaged_files_total", &[]), 0.0);
        assert_eq!(cluster.metric("anser_holes", &[]), 0.0);
        cluster.stop();
        check_directories(&cluster);
    }
}

/// The report of a salvage, after `damage` has changed the directory `store`.
fn salvage_after(archive: &Path, damage: impl FnOnce(&Path)) -> Value {
    let root = tempfile::tempdir().unwrap();
    unpack(archive, root.path());
    damage(&root.path().join("n1/data/store"));
    let words = ["store", "salvage", "n1/data", "salvaged", "--json"];
    run(program().current_dir(root.path()).args(words), b"").exits(0).json()
}

#[test]
fn saved_tail_and_slot_copies_describe_a_lost_log() {
    for archive in crate::of_releases("damage.tar.gz") {
        let report = salvage_after(&archive, |store| fs::remove_dir_all(store.join("log")).unwrap());
        let stale = report["stale"]["keys"].as_array().unwrap();
        assert!(stale.contains(&json!("default/changed")), "{report}");
        assert!(!stale.contains(&json!("default/flushed")), "{report}");
        assert!(!report["problems"].to_string().contains("no ring record"), "{report}");
    }
}

#[test]
fn saved_index_copies_describe_a_lost_volume() {
    for archive in crate::of_releases("damage.tar.gz") {
        let report = salvage_after(&archive, |store| {
            for volume in fs::read_dir(store.join("volumes")).unwrap() {
                let file = volume.unwrap().path().join("db");
                if fs::read(&file).unwrap().windows(FLUSHED.len()).any(|window| window == FLUSHED.as_bytes())
                {
                    fs::remove_file(file).unwrap();
                }
            }
        });
        let problems = report["problems"].to_string();
        assert!(problems.contains("blocks are unreadable"), "{problems}");
        assert!(!problems.contains("index is unreadable"), "{problems}");
    }
}
