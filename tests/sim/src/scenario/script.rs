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

use super::{Stage, commands};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Separates a command from its output.
const RULE: &str = "----";

/// One executed command of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scene {
    /// Line number of the command, starting at 1.
    pub line: usize,
    /// The command line.
    pub command: String,
    /// The output in the script.
    pub expected: String,
    /// The actual output.
    pub got: String,
}

/// Runs every command of a script, continuing after errors and mismatches.
pub fn play(text: &str) -> Vec<Scene> {
    let mut stage: Option<Stage> = None;
    let mut scenes = Vec::new();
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
        let run = || commands::run(&mut stage, command);
        let got = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| "error: a panic".to_owned());
        let (command, expected) = (command.to_owned(), expected.join("\n"));
        scenes.push(Scene { line, command, expected, got });
    }
    scenes
}

/// Returns the script with each expected output replaced by the actual one.
pub fn rewritten(text: &str, scenes: &[Scene]) -> String {
    let mut out = String::new();
    let mut scenes = scenes.iter().peekable();
    let mut lines = (1..).zip(text.lines()).peekable();
    while let Some((number, line)) = lines.next() {
        out.push_str(line);
        out.push('\n');
        let Some(scene) = scenes.next_if(|scene| scene.line == number) else { continue };
        if lines.next_if(|(_, line)| *line == RULE).is_some() {
            while lines.next_if(|(_, line)| !line.is_empty()).is_some() {}
        }
        out.push_str(&format!("{RULE}\n{}\n", scene.got));
        if lines.peek().is_some_and(|(_, line)| !line.is_empty()) {
            out.push('\n');
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORY: &str = "# A put.\ncluster nodes=3\n----\nok\n\nreplicas k\n----\nreplicas of k: n9\n\nnonsense\nmembership\n";

    #[test]
    fn script_runs_to_the_end_and_reports_mismatches() {
        let scenes = play(STORY);
        let brief: Vec<(usize, &str, bool)> = scenes
            .iter()
            .map(|scene| (scene.line, &scene.command[..], scene.got == scene.expected))
            .collect();
        assert_eq!(
            brief,
            [
                (2, "cluster nodes=3", true),
                (6, "replicas k", false),
                (10, "nonsense", false),
                (11, "beliefs", false)
            ]
        );
        assert_eq!(
            (&scenes[1].got[..], &scenes[2].got[..]),
            ("replicas of k: n1 n2 n3", "error: no such command")
        );
    }

    #[test]
    fn rewritten_script_passes() {
        let text = rewritten(STORY, &play(STORY));
        let again = play(&text);
        assert!(again.iter().all(|scene| scene.got == scene.expected), "{again:?}");
        assert_eq!(rewritten(&text, &again), text);
        assert!(text.starts_with(
            "# A put.\ncluster nodes=3\n----\nok\n\nreplicas k\n----\nreplicas of k: n1 n2 n3\n\n"
        ));
    }
}
