//! The limits of blocks and scripts. They are no settings, but tests lower them.

use anser_model::types::operation::COMMANDS_MAX;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionLimits {
    pub(crate) workspace: anser_evaluator::WorkspaceLimits,
    /// The number of commands between `MULTI` and `EXEC`.
    pub(crate) queued_max: usize,
    /// Their memory.
    pub(crate) queued_bytes_max: usize,
    /// More commands on one key are evaluated on a copy.
    pub(crate) request_commands_max: usize,
    /// A longer evaluation must not delay the other calls on its key.
    pub(crate) shared_run_max: Duration,
    /// A script on a larger paged collection is not rehearsed on a copy if its client may lock keys.
    pub(crate) copied_bytes_max: usize,
}

impl Default for SessionLimits {
    fn default() -> SessionLimits {
        SessionLimits {
            workspace: anser_evaluator::WorkspaceLimits::default(),
            queued_max: 100_000,
            queued_bytes_max: 64 << 20,
            request_commands_max: COMMANDS_MAX,
            shared_run_max: Duration::from_millis(20),
            copied_bytes_max: 64 << 10,
        }
    }
}
