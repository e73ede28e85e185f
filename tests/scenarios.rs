//! Runs the scripts in `tests/scenarios`, which contain commands and the exact output of the production
//! machines. `UPDATE=1 cargo test --test scenarios` rewrites the expected output.

use anser_sim::scenario::{Scene, play, rewritten};
use std::fs;
use std::path::{Path, PathBuf};

/// Guards against passing because the scripts were not found.
const STORIES_MIN: usize = 10;

fn stories() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let entries = fs::read_dir(directory).expect("tests/scenarios").flatten();
    let mut stories: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    stories.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    stories.sort();
    stories
}

/// Describes a mismatch between expected and actual output.
fn difference(path: &Path, scene: &Scene) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let (expected, got): (Vec<&str>, Vec<&str>) =
        (scene.expected.lines().collect(), scene.got.lines().collect());
    let same = expected.iter().zip(&got).take_while(|(expected, got)| expected == got).count();
    let marked = |lines: &[&str]| {
        let mark = |(at, line): (usize, &&str)| format!("    {} {line}\n", if at < same { ' ' } else { '|' });
        lines.iter().enumerate().map(mark).collect::<String>()
    };
    format!(
        "tests/scenarios/{name}:{}: {}\n  expected:\n{}  got:\n{}",
        scene.line,
        scene.command,
        marked(&expected),
        marked(&got)
    )
}

/// Runs one scenario, and returns its first mismatch. With `update`, rewrites the file instead.
fn check(path: &Path, update: bool) -> Option<String> {
    let text = fs::read_to_string(path).expect("a readable scenario");
    let scenes = play(&text);
    assert!(!scenes.is_empty(), "{} has no command", path.display());
    if update {
        fs::write(path, rewritten(&text, &scenes)).expect("a writable scenario");
        return None;
    }
    scenes.iter().find(|scene| scene.got != scene.expected).map(|scene| difference(path, scene))
}

#[test]
fn scenarios_match_their_expected_output() {
    let (stories, update) = (stories(), std::env::var_os("UPDATE").is_some());
    let differences: Vec<String> = stories.iter().filter_map(|path| check(path, update)).collect();
    assert!(
        differences.is_empty(),
        "{}\nIf the new output is correct, run `UPDATE=1 cargo test --test scenarios` and review the diff.",
        differences.join("\n")
    );
    assert!(stories.len() >= STORIES_MIN, "only {} scenarios", stories.len());
}

#[test]
fn mismatch_report_shows_location_and_actual_output() {
    let scenes = play("cluster nodes=3\n----\nok\n\nreplicas k\n----\nreplicas of k: n1 n2\n");
    let told = difference(Path::new("tests/scenarios/some.txt"), &scenes[1]);
    for part in ["tests/scenarios/some.txt:5: replicas k", "| replicas of k: n1 n2\n", "| replicas of k: n1 n2 n3\n"] {
        assert!(told.contains(part), "{told}");
    }
}
