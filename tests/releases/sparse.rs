//! The current build starts on a saved data directory with sparse SSTables and a position of scrubbing.
//!
//! `save_sparse.sh` created the fixtures.

use crate::data::{check_directories, start_saved};
use anser_testkit::Setup;
use std::collections::BTreeSet;

const ROWS: usize = 4000;
/// Blocks of the ordinary size would hold at most four of the rows.
const BLOCKS_MAX: u64 = ROWS as u64 / 10;
const SCRUB_SLOT: u64 = 4;

#[test]
fn saved_sparse_sstables_are_readable() {
    for archive in crate::of_releases("sparse.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        let scanned = cluster.cli("scan --values").exits(0).text();
        let rows = (1..=ROWS).map(|row| format!("row-{row}\t{row:01000}"));
        let expected: BTreeSet<String> = rows.chain(["logged\tin the log".to_owned()]).collect();
        assert!(scanned.lines().map(str::to_owned).collect::<BTreeSet<_>>() == expected);
        assert_eq!(cluster.cli("get row-17").exits(0).text(), format!("{:01000}", 17));
        cluster.stop();

        check_directories(&cluster);
        let data = cluster.dir.join("n1/data");
        let stat = cluster.cli(&format!("store stat {} --json", data.display())).exits(0).json();
        let tables = stat["tables"].as_array().unwrap();
        let blocks: u64 = tables.iter().map(|table| table["blocks"].as_u64().unwrap()).sum();
        assert!(blocks < BLOCKS_MAX, "{stat}");
        assert!(stat["slots"].as_array().unwrap().iter().any(|slot| slot["slot"] == SCRUB_SLOT), "{stat}");
    }
}
