//! The scenario file format: comments, and commands followed by their exact output up to an empty line.
//!
//! ```text
//! # A comment.
//! put c1 k bread
//! ----
//! c1 -> n1.coordinator Put k "bread" (c1.1)
//! ```
//!
//! The format follows CockroachDB's datadriven tests and etcd raft's testdata. Invariant: a script that was
//! rewritten with its actual output passes.

use super::{Scenario, commands};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Separates a command from its output.
const RULE: &str = "----";

/// One executed command of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRun {
    /// Line number of the command, starting at 1.
    pub line: usize,
    /// The command line.
    pub command: String,
    /// The output in the script.
    pub expected: String,
    /// The actual output.
    pub actual: String,
}

/// Runs every command of a script, continuing after errors and mismatches.
pub fn run_script(text: &str) -> Vec<CommandRun> {
    let mut scenario: Option<Scenario> = None;
    let mut runs = Vec::new();
    let mut lines = (1..).zip(text.lines());
    while let Some((line, command)) = lines.next() {
        let command = command.trim();
        if command.is_empty() || command.starts_with('#') || command == RULE {
            continue;
        }
        let mut output = lines.clone();
        let mut expected = Vec::new();
        if output.next().is_some_and(|(_, rule)| rule == RULE) {
            expected.extend(output.map(|(_, line)| line).take_while(|line| !line.is_empty()));
            lines.nth(expected.len());
        }
        let run = || commands::run(&mut scenario, command);
        let actual = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| "error: a panic".to_owned());
        let command = command.to_owned();
        let expected = expected.join("\n");
        runs.push(CommandRun { line, command, expected, actual });
    }
    runs
}

/// Returns the script with each expected output replaced by the actual one.
pub fn rewritten(text: &str, runs: &[CommandRun]) -> String {
    let mut out = String::new();
    let mut runs = runs.iter().peekable();
    let mut lines = (1..).zip(text.lines()).peekable();
    while let Some((number, line)) = lines.next() {
        out.push_str(line);
        out.push('\n');
        let Some(command_run) = runs.next_if(|command_run| command_run.line == number) else { continue };
        if lines.next_if(|(_, line)| *line == RULE).is_some() {
            while lines.next_if(|(_, line)| !line.is_empty()).is_some() {}
        }
        out.push_str(&format!("{RULE}\n{}\n", command_run.actual));
        if lines.peek().is_some_and(|(_, line)| !line.is_empty()) {
            out.push('\n');
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRIPT: &str = "# A put.\ncluster nodes=3\n----\nok\n\nreplicas k\n----\nreplicas of k: n9\n\nnonsense\nmembership\n";

    #[test]
    fn script_runs_to_the_end_and_reports_mismatches() {
        let runs = run_script(SCRIPT);
        let brief: Vec<(usize, &str, bool)> = runs
            .iter()
            .map(|command_run| {
                (command_run.line, &command_run.command[..], command_run.actual == command_run.expected)
            })
            .collect();
        assert_eq!(
            brief,
            [
                (2, "cluster nodes=3", true),
                (6, "replicas k", false),
                (10, "nonsense", false),
                (11, "membership", false)
            ]
        );
        assert_eq!(
            (&runs[1].actual[..], &runs[2].actual[..]),
            ("replicas of k: n1 n2 n3", "error: no such command")
        );
    }

    #[test]
    fn rewritten_script_passes() {
        let text = rewritten(SCRIPT, &run_script(SCRIPT));
        let again = run_script(&text);
        assert!(again.iter().all(|command_run| command_run.actual == command_run.expected), "{again:?}");
        assert_eq!(rewritten(&text, &again), text);
        assert!(text.starts_with(
            "# A put.\ncluster nodes=3\n----\nok\n\nreplicas k\n----\nreplicas of k: n1 n2 n3\n\n"
        ));
    }
}
