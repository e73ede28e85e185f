//! `dev` and `bench` say when their build is unoptimized, and only then.

use anser_testkit::{TestCluster, binary};
use std::fs;

#[test]
fn dev_and_bench_report_an_unoptimized_build_on_stderr() {
    let is_unoptimized = binary().ends_with("debug/anser");
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    let dev_log = fs::read_to_string(cluster.scratch().join("dev.log")).unwrap();
    let bench = cluster.cli("bench --workload put --keys 64 --concurrency 2 --seconds 0.1 --json").exits(0);
    assert_eq!(bench.json()["errors"], 0);
    for stderr in [dev_log, bench.err] {
        let has_note = stderr.contains("unoptimized") && stderr.contains("--release");
        assert_eq!(has_note, is_unoptimized, "{stderr}");
    }
}
