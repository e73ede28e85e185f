//! Commands, flags, exit statuses, routes, fields of JSON and metrics: what a release offered is never missing.
//!
//! A list has a line for each, as a build showed it itself. Today's build shows its own in the same way, and each line of
//! every release must be there. `ANSER_RELEASE=0.2.0 cargo test --test releases interface` writes the list of a new one.

mod documents;
mod help;
mod metrics;
mod statuses;

use crate::harness::{Setup, TestCluster};
use std::collections::BTreeSet;
use std::fs;

/// Lines of an interface, each once.
type Lines = BTreeSet<String>;

#[test]
fn everything_that_releases_offered_is_there() {
    let today = offered();
    if let Some(release) = std::env::var_os("ANSER_RELEASE") {
        let directory = crate::directory().join(release);
        let list = directory.join("interface.txt");
        assert!(!list.exists(), "{} is written once and stays", list.display());
        fs::create_dir_all(&directory).unwrap();
        let text: String = today.iter().map(|line| format!("{line}\n")).collect();
        fs::write(&list, text).unwrap();
    }
    for list in crate::of_releases("interface.txt") {
        let text = fs::read_to_string(&list).unwrap();
        let then: Lines = text.lines().map(str::to_owned).collect();
        assert!(then.len() > 100, "{} is no list", list.display());
        let broken = broken(&then, &today);
        assert!(broken.is_empty(), "{} says more:\n{}", list.display(), broken.join("\n"));
    }
}

/// All that today's build offers.
fn offered() -> Lines {
    let mut lines = help::lines();
    let mut cluster = TestCluster::start_as(Setup::default());
    cluster.wait_whole();
    lines.extend(documents::lines(&cluster));
    lines.extend(metrics::lines(&cluster.nodes[0]));
    lines.extend(statuses::lines(&cluster));
    cluster.stop();
    lines
}

/// The promises of `then` that `today` breaks: what is missing, and what a command demands that did without.
fn broken(then: &Lines, today: &Lines) -> Vec<String> {
    let missing = then.iter().filter(|line| !is_kept(line, today)).map(|line| format!("missing: {line}"));
    let demanded = today.iter().filter(|line| {
        let command = line.split_once(help::DEMANDS).map(|(command, _)| command);
        command.is_some_and(|command| then.contains(command)) && !then.contains(*line)
    });
    missing.chain(demanded.map(|line| format!("new: {line}"))).collect()
}

fn is_kept(line: &str, today: &Lines) -> bool {
    // What was empty may have got a value of any type, and what was demanded may be left out.
    let field = line.strip_suffix("null");
    today.contains(line)
        || line.contains(help::DEMANDS)
        || field.is_some_and(|field| today.iter().any(|now| now.starts_with(field)))
}

#[test]
fn a_broken_promise_is_noticed() {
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
