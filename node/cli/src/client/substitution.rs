//! Tells the user that a command uses `operator.toml` instead of the profile that was given.
//!
//! A terminal shows that at once, before anything changes. Elsewhere it follows the command's result, since
//! scripts rely on a failure being one line. Invariant: it is said once, however often a command connects.

use crate::failure::Failure;
use crate::output;
use std::io::IsTerminal;
use std::path::Path;
use std::sync::OnceLock;

/// Set by the first substitution, to the statement if that has yet to be printed.
static PENDING: OnceLock<Option<String>> = OnceLock::new();

/// Records that the command uses the profile `used` instead of `given`.
pub(super) fn record(given: &Path, used: &Path) {
    PENDING.get_or_init(|| {
        let statement = format!(
            "this command uses the operator's profile {} instead of {}",
            used.display(),
            given.display()
        );
        if !std::io::stderr().is_terminal() {
            return Some(statement);
        }
        note(&statement);
        None
    });
}

/// Prints the pending statement after a success, or adds it to a failure.
pub fn report(result: Result<(), Failure>) -> Result<(), Failure> {
    let Some(Some(statement)) = PENDING.get() else { return result };
    result.map(|()| note(statement)).map_err(|failure| failure.and(statement))
}

fn note(statement: &str) {
    output::note(&format!("note: {statement}"));
}
