//! The limits of blocks and scripts. They are no settings, but tests lower them.

use anser_model::operation::COMMANDS_MAX;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) workspace: anser_evaluator::Limits,
    /// The number of commands between `MULTI` and `EXEC`.
    pub(crate) queued_max: usize,
    /// Their memory.
    pub(crate) queued_bytes_max: usize,
    /// More commands on one key are evaluated on a copy.
    pub(crate) request_commands_max: usize,
    /// A longer evaluation must not delay the other calls on its key.
    pub(crate) shared_run_max: Duration,
    /// While a member runs release 0.4.0, a larger paged collection is not copied. Its commands run at its
    /// replicas, in a transaction.
    pub(crate) copied_bytes_max: usize,
    /// After this many rounds of such commands, copying a collection of moderate size is cheaper.
    pub(crate) rounds_before_copy: usize,
    /// The number of such rounds in one run of a transaction.
    pub(crate) rounds_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            workspace: anser_evaluator::Limits::default(),
            queued_max: 100_000,
            queued_bytes_max: 64 << 20,
            request_commands_max: COMMANDS_MAX,
            shared_run_max: Duration::from_millis(20),
            copied_bytes_max: 64 << 10,
            rounds_before_copy: 8,
            rounds_max: 1024,
        }
    }
}
