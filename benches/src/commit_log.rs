//! Selects the commit log for benchmarks that open a data directory, using the same environment variable as a
//! node.

use anser_node::disk::CommitLog;

const VARIABLE: &str = "ANSER_STORAGE_COMMIT_LOG";

/// The commit log named in the environment, or the default.
pub fn selected() -> CommitLog {
    let Ok(name) = std::env::var(VARIABLE) else { return CommitLog::default() };
    serde_json::from_value(name.into()).unwrap_or_else(|error| panic!("{VARIABLE}: {error}"))
}
