//! Warnings before a destructive change, and the pause in which Ctrl-C cancels it.
//!
//! Invariant: the change is sent only after the pause. Deliberately absent: a prompt. Standard input is never
//! read, so scripts never block.

use crate::output;
use anser_client::ring::Warning;
use std::io::IsTerminal;
use std::time::Duration;

/// How long an operator has to cancel.
const PAUSE: Duration = Duration::from_secs(5);

/// The option of every command that may pause.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct PauseArgs {
    /// Skip the five-second pause that follows a warning on a terminal
    #[arg(long)]
    yes: bool,
}

impl PauseArgs {
    /// Never pauses, as with `--yes`.
    pub const SKIP: PauseArgs = PauseArgs { yes: true };

    /// Whether a warning is followed by a pause: only if it is shown on a terminal.
    pub fn pauses(self) -> bool {
        !self.yes && std::io::stderr().is_terminal()
    }

    /// Prints the warnings on stderr and, if there are any, gives the operator time to cancel.
    pub async fn warn(self, warnings: &[Warning]) {
        lines(warnings).for_each(|line| output::note(&line));
        if self.pauses() && !warnings.is_empty() {
            output::note(&format!(
                "continuing in {} seconds; press Ctrl-C to cancel with nothing changed (--yes skips this \
                 pause)",
                PAUSE.as_secs()
            ));
            tokio::time::sleep(PAUSE).await;
            output::note("continuing; Ctrl-C no longer cancels the change");
        }
    }
}

/// One line per warning.
pub fn lines(warnings: &[Warning]) -> impl Iterator<Item = String> {
    warnings.iter().map(|warning| format!("warning: {warning}"))
}
