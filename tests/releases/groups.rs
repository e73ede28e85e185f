//! The current build reads the grouped keyspaces of a saved data directory, and of its backup.
//!
//! `save_groups.sh` created the fixtures. Their groups are partly in SSTables, and partly in the commit log.

use crate::data::{check_directories, start_saved};
use anser_testkit::Setup;

#[test]
fn saved_groups_keep_their_positions_and_order() {
    for archive in crate::of_releases("groups.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        let dir = cluster.dir.display().to_string();
        for mode in ["available", "linearizable"] {
            let copy = format!("{mode}-copy");
            cluster.cli(&format!("restore {dir}/groups.anser --keyspace {mode} --into {copy}")).exits(0);
            assert_eq!(cluster.cli(&format!("keyspace show {copy} --json")).exits(0).json()["mode"], mode);
            for keyspace in [mode, &copy] {
                let range = cluster.cli(&format!("range {keyspace}/ada --reverse --values")).exits(0);
                assert_eq!(range.text(), "{ada}4\tflushed\n{ada}3\tlogged\n{ada}1\tflushed\n");
                assert_eq!(cluster.cli(&format!("get {keyspace}/alone")).exits(0).text(), "flushed");
            }
        }
        cluster.stop();
        check_directories(&cluster);
        let stat = cluster.cli(&format!("store stat {dir}/n1/data --json")).exits(0).json();
        assert!(stat["largest_group"]["first"].as_str().unwrap().ends_with("/{ada}1"), "{stat}");
    }
}
