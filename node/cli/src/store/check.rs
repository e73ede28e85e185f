//! `anser store check`: verifies all checksums in a data directory.

use super::DirectoryArgs;
use super::survey::{ProblemJson, StoreSurvey};
use crate::failure::Failure;
use crate::output;
use anser_node::config::ByteSize;
use anser_storage::store::value_tables_of;
use serde::Serialize;

/// Arguments of `anser store check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser store check anser-dev/n1/data
  anser store check /var/lib/anser/data --scratch /mnt/spare --json

The node must be stopped. Verifies the identity, witness, manifest and slots, every commit log
record, the blocks, index and filter of every SSTable, and the values that they reference in value
tables. Prints one line per problem, with its location, cause and consequence.

Exits with status 0 if the directory is intact, and with 2 if it is corrupt or cannot be inspected.
In the last case, --json prints nothing.

A corrupt directory needs no manual repair if other replicas hold its data: on startup, the node
discards the corrupt parts and rebuilds them. Otherwise, save what is readable with
`anser store salvage`, or restore the directory from a backup.

DIR is never modified. Opening a store would recover and rewrite it, so the command reads a temporary
copy, made next to DIR or in --scratch.")]
pub struct CheckArgs {
    #[command(flatten)]
    directory: DirectoryArgs,
}

/// Output of `store check --json`.
#[derive(Debug, Serialize)]
struct CheckJson<'a> {
    sound: bool,
    node: Option<String>,
    #[serde(rename = "folder")]
    directory: Option<String>,
    tables: usize,
    value_tables: usize,
    blocks: u64,
    log_segments: usize,
    log_records: u64,
    slots: usize,
    bytes: u64,
    seconds: f64,
    damaged: usize,
    damages: &'a [ProblemJson],
}

impl CheckArgs {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let at = |failure: Failure| failure.at(format_args!("store check {}", self.directory.dir.display()));
        let survey = StoreSurvey::of(&self.directory, "checking").await.map_err(at)?;
        if self.directory.json {
            output::json(&json(&survey))?;
        } else {
            output::line(&text(&survey))?;
        }
        survey.require_intact().map_err(at)
    }
}

fn json(survey: &StoreSurvey) -> CheckJson<'_> {
    CheckJson {
        sound: survey.is_intact(),
        node: survey.whose.map(|whose| whose.node.to_string()),
        directory: survey.whose.map(|whose| whose.directory.to_string()),
        tables: survey.tables.len(),
        value_tables: value_tables_of(&survey.manifest.tables).len(),
        blocks: survey.blocks,
        log_segments: survey.segments.len(),
        log_records: survey.log_records(),
        slots: survey.slots.len(),
        bytes: survey.bytes,
        seconds: survey.seconds,
        damaged: survey.damaged,
        damages: &survey.damages,
    }
}

/// One line per problem, followed by a summary.
fn text(survey: &StoreSurvey) -> String {
    let shown = survey.damages.iter();
    let mut lines: Vec<String> =
        shown.map(|damage| format!("{}: {}; {}", damage.place, damage.description, damage.meaning)).collect();
    let more = survey.damaged - survey.damages.len();
    if more > 0 {
        lines.push(format!("and {more} more"));
    }
    lines.push(format!(
        "{}: {} SSTables and {} value tables with {} blocks, {} log records in {} segments, {} slots, \
         {} verified in {:.1} s",
        if survey.is_intact() { "intact" } else { "corrupt" },
        survey.tables.len(),
        value_tables_of(&survey.manifest.tables).len(),
        survey.blocks,
        survey.log_records(),
        survey.segments.len(),
        survey.slots.len(),
        ByteSize(survey.bytes),
        survey.seconds
    ));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_one_line_per_problem_and_a_summary() {
        let damage = ProblemJson {
            place: "table 3 of shard 0".into(),
            description: "gone".into(),
            meaning: "it is bad",
        };
        let survey = StoreSurvey { damages: vec![damage], damaged: 3, bytes: 5, ..StoreSurvey::default() };
        let text = text(&survey);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[..2], ["table 3 of shard 0: gone; it is bad", "and 2 more"]);
        assert!(lines[2].starts_with("corrupt: 0 SSTables") && lines.len() == 3, "{text}");
        let failure = survey.require_intact().unwrap_err();
        assert_eq!(crate::failure::exit_code(&failure), 2);
        assert!(StoreSurvey::default().require_intact().is_ok());
    }
}
