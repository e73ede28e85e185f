//! The commit log of benches that open a data directory themselves: selected by the same variable as a node's.

use anser_node::disk::CommitLog;

const VARIABLE: &str = "ANSER_STORAGE_COMMIT_LOG";

/// The log that the environment selects, or the default.
pub fn selected() -> CommitLog {
    let Ok(name) = std::env::var(VARIABLE) else { return CommitLog::default() };
    serde_json::from_value(name.into()).unwrap_or_else(|error| panic!("{VARIABLE}: {error}"))
}
