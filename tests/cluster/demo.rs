//! `anser demo` runs its whole scenario without any setup.

use anser_testkit::{ClusterPermit, program, run};
use std::fs;
use tempfile::TempDir;

#[test]
fn demo_succeeds_and_cleans_up() {
    // Runs alone: the demo uses the client's default timeouts, and none of its operations may fail.
    let _permit = ClusterPermit::take(true);
    let directory = TempDir::new().unwrap();
    let files = directory.path().join("files");
    let temporary = directory.path().join("tmp");
    fs::create_dir_all(&temporary).unwrap();
    fs::create_dir_all(files.join("deep")).unwrap();
    for i in 0..200 {
        fs::write(files.join(format!("deep/{i}.txt")), format!("{i} ").repeat(i)).unwrap();
    }
    fs::write(files.join("bytes"), [0xff, 0, 1].repeat(50_000)).unwrap();
    let output =
        run(program().args(["demo", "--json"]).current_dir(&files).env("TMPDIR", &temporary), b"").exits(0);
    let figures = output.json();
    // An empty file is a value, too.
    assert_eq!(figures["files"], 201, "{figures}");
    for zero in ["reads_wrong", "writes_failed"] {
        assert_eq!(figures[zero], 0, "{figures}");
    }
    assert_eq!((&figures["siblings"], &figures["siblings_settled"]), (&2.into(), &1.into()), "{figures}");
    assert_eq!([&figures["seat_bookings"], &figures["distinct_tickets"]], [1, 100], "{figures}");
    assert!(output.err.contains("SIGKILL") && output.err.contains("No data was lost"), "{}", output.err);
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0, "the demo's directory is removed");
}
