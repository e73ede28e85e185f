//! Every released command, flag, exit status, route, JSON field, metric, Redis command and chart value still
//! exists.
//!
//! The newest release's `interface.txt` has one line per item, generated from its binary. This test generates
//! the same list from the current build, and checks that it covers every released line. Older lists are not
//! kept: each release has passed this test, so its list is at least as strict as its predecessor's.
//!
//! `ANSER_RELEASE=0.7.0 cargo test-all --test releases interface` writes the list for a new release.

mod api;
mod chart;
mod commands;
mod documents;
mod help;
mod metrics;
mod redis;
mod statuses;

use anser_testkit::{Setup, TestCluster};
use std::collections::BTreeSet;
use std::fs;

/// The lines of an interface list.
type Lines = BTreeSet<String>;

#[test]
fn released_interfaces_still_exist() {
    let today = offered();
    if let Some(release) = std::env::var_os("ANSER_RELEASE") {
        let directory = crate::directory().join(release);
        let list = directory.join("interface.txt");
        assert!(!list.exists(), "{} exists and must not be overwritten", list.display());
        fs::create_dir_all(&directory).unwrap();
        let text: String = today.iter().map(|line| format!("{line}\n")).collect();
        fs::write(&list, text).unwrap();
    }
    for list in crate::of_releases("interface.txt") {
        let text = fs::read_to_string(&list).unwrap();
        let then: Lines = text.lines().map(str::to_owned).collect();
        assert!(then.len() > 100, "{} is implausibly short", list.display());
        let broken = broken(&then, &today);
        assert!(broken.is_empty(), "incompatible with {}:\n{}", list.display(), broken.join("\n"));
    }
}

/// Generates the current build's interface list.
fn offered() -> Lines {
    let mut lines = help::lines();
    lines.extend(chart::lines());
    lines.extend(documents::lone_node_lines());
    // Runs alone, since none of the demo's operations may fail.
    let mut cluster = TestCluster::start_as(Setup { alone: true, ..Setup::default() });
    cluster.wait_healthy();
    lines.extend(documents::lines(&cluster));
    lines.extend(api::lines(&cluster));
    lines.extend(metrics::lines(&cluster.nodes[0]));
    lines.extend(redis::lines(&cluster.nodes[0]));
    lines.extend(statuses::lines(&cluster));
    cluster.stop();
    lines
}

/// Lists the incompatibilities of `today` with `then`: missing items, and newly required arguments of
/// existing commands.
fn broken(then: &Lines, today: &Lines) -> Vec<String> {
    let missing = then.iter().filter(|line| !is_kept(line, today)).map(|line| format!("missing: {line}"));
    let demanded = today.iter().filter(|line| {
        let command = line.split_once(help::DEMANDS).map(|(command, _)| command);
        command.is_some_and(|command| then.contains(command)) && !then.contains(*line)
    });
    missing.chain(demanded.map(|line| format!("new: {line}"))).collect()
}

fn is_kept(line: &str, today: &Lines) -> bool {
    // A null field may now have any type, and a required argument may have become optional.
    let field = line.strip_suffix("null");
    today.contains(line)
        || line.contains(help::DEMANDS)
        || field.is_some_and(|field| today.iter().any(|now| now.starts_with(field)))
}

#[test]
fn incompatible_changes_are_detected() {
    let lines = |lines: &[&str]| -> Lines { lines.iter().map(|line| (*line).to_owned()).collect() };
    let then = lines(&["anser get", "anser get demands KEY", "anser get --json .a null", "anser get --r N"]);
    let kept = lines(&["anser get", "anser get --json .a string", "anser get --r N", "anser scan"]);
    assert_eq!(broken(&then, &kept), Vec::<String>::new());
    let other = lines(&["anser get", "anser get demands --level", "anser get --json .b null"]);
    assert_eq!(
        broken(&then, &other),
        ["missing: anser get --json .a null", "missing: anser get --r N", "new: anser get demands --level"]
    );
}
