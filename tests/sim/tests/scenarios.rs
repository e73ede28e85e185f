//! Runs the scripts in `tests/scenarios`, which contain commands and the exact output of the production
//! machines. `UPDATE=1 cargo test-all --test scenarios` rewrites the expected output.
#![allow(clippy::expect_used)] // Clippy allows it only inside test functions.

use anser_sim::scenario::{CommandRun, rewritten, run_script};
use std::fs;
use std::path::{Path, PathBuf};

/// Guards against passing because the scripts were not found.
const SCENARIOS_MIN: usize = 10;

fn scenarios() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let entries = fs::read_dir(directory).expect("tests/scenarios").flatten();
    let mut scenarios: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    scenarios.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    scenarios.sort();
    scenarios
}

/// Describes a mismatch between expected and actual output.
fn difference(path: &Path, command_run: &CommandRun) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let expected: Vec<&str> = command_run.expected.lines().collect();
    let actual: Vec<&str> = command_run.actual.lines().collect();
    let same = expected.iter().zip(&actual).take_while(|(expected, actual)| expected == actual).count();
    let marked = |lines: &[&str]| {
        let mark = |(at, line): (usize, &&str)| format!("    {} {line}\n", if at < same { ' ' } else { '|' });
        lines.iter().enumerate().map(mark).collect::<String>()
    };
    format!(
        "tests/scenarios/{name}:{}: {}\n  expected:\n{}  got:\n{}",
        command_run.line,
        command_run.command,
        marked(&expected),
        marked(&actual)
    )
}

/// Runs one scenario, and returns its first mismatch. With `update`, rewrites the file instead.
fn check(path: &Path, update: bool) -> Option<String> {
    let text = fs::read_to_string(path).expect("a readable scenario");
    let runs = run_script(&text);
    assert!(!runs.is_empty(), "{} has no command", path.display());
    if update {
        fs::write(path, rewritten(&text, &runs)).expect("a writable scenario");
        return None;
    }
    runs.iter()
        .find(|command_run| command_run.actual != command_run.expected)
        .map(|command_run| difference(path, command_run))
}

#[test]
fn scenarios_match_their_expected_output() {
    let scenarios = scenarios();
    let update = std::env::var_os("UPDATE").is_some();
    let differences: Vec<String> = scenarios.iter().filter_map(|path| check(path, update)).collect();
    assert!(
        differences.is_empty(),
        "{}\nIf the new output is correct, run `UPDATE=1 cargo test-all --test scenarios` and review the diff.",
        differences.join("\n")
    );
    assert!(scenarios.len() >= SCENARIOS_MIN, "only {} scenarios", scenarios.len());
}

#[test]
fn mismatch_report_shows_location_and_actual_output() {
    let runs = run_script("cluster nodes=3\n----\nok\n\nreplicas k\n----\nreplicas of k: n1 n2\n");
    let report = difference(Path::new("tests/scenarios/some.txt"), &runs[1]);
    for part in
        ["tests/scenarios/some.txt:5: replicas k", "| replicas of k: n1 n2\n", "| replicas of k: n1 n2 n3\n"]
    {
        assert!(report.contains(part), "{report}");
    }
}
