//! The current build starts on a saved data directory with counters and collections, and updates them. It
//! also restores the release's backup of them, and verifies both against the release's export.
//!
//! `save_types.sh` created the fixtures. Each type is in an SSTable and in the commit log, in both modes.

use crate::data::{check_directories, start_saved};
use anser_testkit::Setup;

/// Updates of the saved keys, in which `@` stands for the start of a key, with their output.
const UPDATES: [(&str, &str); 7] = [
    ("counter add @-counter 1", "8"),
    ("map increment @-map visits 1", "4"),
    ("set remove @-set a b", "1"),
    ("sorted-set increment @-scores a 1", "2.5"),
    ("list pop @-list --front", "a"),
    ("set add @-emptied a", "1"),
    ("counter add @-brief 1", "1"),
];

#[test]
fn saved_counters_and_collections_are_read_and_updated() {
    for archive in crate::of_releases("types.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        for keyspace in ["default", "bank"] {
            assert_eq!(cluster.anser(&["scan", keyspace, "--count"]).exits(0).text().trim(), "10");
            let rows = cluster.dir.join(format!("{keyspace}.jsonl")).display().to_string();
            let backup = cluster.dir.join("backup.anser").display().to_string();
            let restored = format!("restored_{keyspace}");
            cluster.anser(&["restore", &backup, "--keyspace", keyspace, "--into", &restored]).exits(0);
            for name in [keyspace, &restored] {
                let verified = cluster.anser(&["load", &rows, "--keyspace", name, "--verify", "--json"]);
                assert_eq!(verified.exits(0).json()["verified"], 10);
            }
            for place in ["table", "log"] {
                for (line, expected) in UPDATES {
                    let line = line.replace('@', &format!("{keyspace}/{place}")) + " --timeout 30s";
                    let output = cluster.anser(&Vec::from_iter(line.split(' '))).exits(0);
                    assert_eq!(output.text().trim(), expected, "{line}");
                }
            }
        }
        cluster.stop();
        check_directories(&cluster);
    }
}
