//! The current build restores both points of the repositories that `save_repository.sh` has saved.

use anser_testkit::TestCluster;
use std::fs;
use std::process::Command;

const EARLIER: [&str; 4] = [
    "{a}changed\tfirst",
    "{a}deleted\tfirst",
    "{a}kept\tfirst",
    concat!("{b}set\t", r#"{"type":"set","items":["first"]}"#),
];
const NEWEST: [&str; 3] = [
    "{a}changed\tsecond",
    "{a}kept\tfirst",
    concat!("{b}set\t", r#"{"type":"set","items":["first","second"]}"#),
];

fn lines(cluster: &TestCluster, keyspace: &str) -> Vec<String> {
    let listed = cluster.anser(&["scan", keyspace, "--values"]).exits(0).text();
    let mut lines: Vec<String> = listed.lines().map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

#[test]
fn saved_repository_is_restored() {
    for archive in crate::of_releases("repository.tar.gz") {
        let unpacked = tempfile::tempdir().unwrap();
        let status = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(unpacked.path()).status();
        assert!(status.unwrap().success());
        let repository = unpacked.path().join("repository");
        let restore = ["restore", "--repository", repository.to_str().unwrap()];
        let between = fs::read_to_string(unpacked.path().join("between")).unwrap();

        let cluster = TestCluster::start_with(&["--nodes", "1"]);
        cluster.anser(&restore).exits(0);
        assert!(cluster.cli("access list").exits(0).text().contains("reports"));
        let has_copies = !archive.ends_with("0.6.0/repository.tar.gz");
        let copied = ["invoices", "ledger"].into_iter().filter(|_| has_copies);
        for keyspace in ["default", "bank", "events"].into_iter().chain(copied) {
            assert_eq!(lines(&cluster, keyspace), NEWEST, "{keyspace}");
            let target = format!("{keyspace}_earlier");
            let options = ["--before", between.trim(), "--keyspace", keyspace, "--into", target.as_str()];
            cluster.anser(&[restore.as_slice(), options.as_slice()].concat()).exits(0);
            assert_eq!(lines(&cluster, &target), EARLIER, "{keyspace}");
        }
    }
}
