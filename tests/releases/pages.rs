//! The current build reads and changes the paged collections of a saved data directory, and restores their
//! backup and export.
//!
//! `save_pages.sh` created the fixtures. Only the backup and the export have the list, which is in pieces.

use crate::data::{check_directories, start_saved};
use anser_testkit::{READY_WITHIN, Setup, block_on, wait_for};

#[test]
fn saved_pages_are_read_changed_and_deleted() {
    for archive in crate::of_releases("pages.tar.gz") {
        let mut cluster = start_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        let dir = cluster.dir.display().to_string();
        cluster.cli(&format!("restore {dir}/pages.anser")).exits(0);
        cluster.cli(&format!("load {dir}/pages.jsonl --keyspace large --verify --timeout 30s")).exits(0);
        let pages = || cluster.cli("scan paged --count --pages").exits(0).text();
        assert_ne!(pages(), "0\n");
        block_on(async {
            let client = cluster.client().await;
            assert_eq!(client.list("large", "jobs").len().await.unwrap(), 90);
            let scores = client.sorted_set("paged", "scores").text().with_timeout(READY_WITHIN);
            let member = |number: u32| (format!("{number:0200}"), f64::from(number));
            assert_eq!(scores.pop_max().await.unwrap(), Some(member(300)));
            assert_eq!(scores.rank(member(100).0).await.unwrap(), Some(98));
            assert_eq!(scores.range(0, -1).await.unwrap(), Vec::from_iter((2..300).map(member)));
            scores.delete().await.unwrap();
        });
        wait_for("all pages are deleted", READY_WITHIN, || pages() == "0\n");
        cluster.stop();
        check_directories(&cluster);
    }
}
