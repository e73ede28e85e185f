//! `anser load` either stores every row, or reports the error in the file and exits with a failure status.

use anser_testkit::{Running, SOON, Signal, TestCluster, signal, wait_for};
use std::fs::{self, File};
use std::io::Write;
use std::process::Stdio;

/// Repetitions for a file with an error at its end. Not waiting for the reader would hide the error in only
/// some runs.
const LOADS: usize = 40;

#[test]
fn files_load_completely_or_report_their_error() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    error_at_the_end_is_always_reported(&cluster);
    last_row_of_a_key_wins(&cluster);
    resuming_is_suggested_where_it_helps(&cluster);
    unusable_files_are_explained(&cluster);
    spreadsheet_export_loads_with_notes(&cluster);
    sigterm_during_a_stall_names_the_first_unfinished_row(&cluster);
}

fn file(cluster: &TestCluster, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = cluster.scratch().join(name);
    fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

fn error_at_the_end_is_always_reported(cluster: &TestCluster) {
    let csv = file(cluster, "cut.csv", "id,name\na1,Ada\na2,\"Bo");
    let lines = file(cluster, "cut.jsonl", "{\"key\":\"a1\",\"value\":1}\n{\"key\":\"a2\",\"va");
    for _ in 0..LOADS {
        cluster.anser(&["load", &csv]).exits(2).reports(&["line 3: unclosed quote"]);
        cluster.anser(&["load", &lines]).exits(2).reports(&["line 2"]);
    }
}

fn last_row_of_a_key_wins(cluster: &TestCluster) {
    let rows: String = (1..=400).map(|n| format!("k{},{n}\n", n % 4)).collect();
    let path = file(cluster, "again.csv", format!("id,n\n{rows}"));
    cluster.anser(&["load", &path]).exits(0).reports(&["396 rows have a duplicate key"]);
    assert_eq!(cluster.anser(&["get", "k0"]).exits(0).text(), r#"{"id":"k0","n":"400"}"#);
    let report = cluster.anser(&["load", &path, "--json"]).exits(0).json();
    assert_eq!((&report["loaded"], &report["repeated"]), (&400.into(), &396.into()), "{report}");

    // `--verify` compares the last row of each key, even if the input can be read only once.
    let verified = |input: &[u8], path: &str| {
        let words = ["load", path, "--format", "csv", "--verify", "--json"];
        let report = cluster.anser_with_input(&words, input).exits(0).json();
        assert_eq!((&report["verified"], &report["repeated"]), (&4.into(), &396.into()), "{report}");
    };
    verified(b"", &path);
    verified(&fs::read(&path).unwrap(), "-");
    cluster.anser(&["put", "k1", "another"]).exits(0);
    let output = cluster.anser(&["load", &path, "--verify"]).exits(5);
    assert!(output.err.contains("line 398") && !output.err.contains("--from"), "{}", output.err);
}

fn resuming_is_suggested_where_it_helps(cluster: &TestCluster) {
    let path = file(cluster, "middle.csv", "id,n\na,1\n\"b\nc\",2\nd,\"3\" x\ne,4\n");
    cluster.anser(&["load", &path]).exits(2).reports(&["line 5", "--from 5 after fixing the file"]);
    let report = cluster.anser(&["load", &path, "--from", "6", "--json"]).exits(0).json();
    assert_eq!(report["loaded"], 1, "{report}");
    cluster.anser(&["load", &path, "--from", "7"]).exits(0).reports(&["the last row is line 6"]);
    let path = file(cluster, "first.csv", "id,n\na\nb,1\n");
    let output = cluster.anser(&["load", &path]).exits(2);
    assert!(!output.err.contains("--from"), "{}", output.err);
}

fn unusable_files_are_explained(cluster: &TestCluster) {
    let directory = cluster.scratch().to_str().unwrap();
    cluster.anser(&["load", directory]).refused(2, &["this is a directory"]);
    let sheet = file(cluster, "sheet.csv", b"PK\x03\x04\x14\x00\x06\x00\x08\x00\x00\x00");
    cluster.anser(&["load", &sheet]).refused(2, &["spreadsheet", "save the sheet as CSV"]);
    let empty = file(cluster, "empty.csv", "id,name\n");
    let output = cluster.anser(&["load", &empty]).exits(0);
    assert!(output.err.contains("has no rows") && output.text().contains("loaded 0 rows"), "{output:?}");
    let both = ["load", &empty, "--format", "json", "--separator", "tab"];
    cluster.anser(&both).refused(2, &["--separator"]);
}

fn spreadsheet_export_loads_with_notes(cluster: &TestCluster) {
    let path = file(cluster, "export.csv", "Customers\n\nID,name\n101.0,Ada\n102.0,Bob\n");
    let output = cluster.anser(&["load", &path, "--key-field", "id"]).exits(0);
    for note in ["skipped line 1", "column \"ID\"", "line 4: the key \"101.0\"", "2 such keys"] {
        assert!(output.err.contains(note), "{}", output.err);
    }
    assert_eq!(cluster.anser(&["get", "102.0"]).exits(0).text(), r#"{"ID":"102.0","name":"Bob"}"#);
    cluster.anser(&["load", &path, "--keyspace", "missing"]).refused(2, &["no keyspace missing"]);
    cluster.anser(&["bench", "--keyspace", "missing"]).refused(2, &["no keyspace missing"]);
}

fn sigterm_during_a_stall_names_the_first_unfinished_row(cluster: &TestCluster) {
    let log = cluster.scratch().join("stderr");
    let mut load = cluster.command();
    load.args(["load", "-", "--timeout", "5m"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut load = Running::spawn(load.stderr(File::create(&log).unwrap()));
    let mut rows = load.stdin.take().unwrap();
    let mut write =
        |key: &str, value: &str| writeln!(rows, r#"{{"key":"{key}","value":"{value}"}}"#).unwrap();
    // The second row starts only after the outcome of the first.
    write("stalled", "first");
    write("stalled", "second");
    wait_for("two rows are stored", SOON, || cluster.cli("get stalled").text() == "second");
    let _paused = cluster.nodes[0].pause();
    // These exceed the pipe's buffer, so the command has read the first of them.
    for key in ["third", "fourth", "fifth"] {
        write(key, &"x".repeat(200_000));
    }
    signal(load.id(), Signal::TERM);
    wait_for("the command ends before its timeout", SOON, || load.try_wait().unwrap().is_some());
    assert_eq!(load.wait().unwrap().code(), Some(130));
    let log = fs::read_to_string(&log).unwrap();
    assert!(log.contains("--from 3") || log.contains("--from 2"), "{log}");
}
