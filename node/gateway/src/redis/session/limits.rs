//! The limits of blocks and scripts. They are no settings, but tests lower them.

use super::Session;
use crate::config::Config;
use anser_model::types::operation::{COMMANDS_MAX, EditLimits};
use anser_proto::Capability;
use anser_proto::consensus::limits::{COMMAND_BYTES_MAX, KeyLimits};
use std::time::Duration;

/// A transaction that writes more may outlast the longest lease, which cannot be renewed before protocol 7.
const UNRENEWED_BYTES_MAX: usize = 16 << 20;
/// A queued block may take this much, or three quarters of a larger limit on the buffers of all connections.
const QUEUED_BYTES_MIN: usize = 80 << 20;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionLimits {
    pub(crate) workspace: anser_evaluator::WorkspaceLimits,
    /// The memory of the commands between `MULTI` and `EXEC`.
    pub(crate) queued_bytes_max: usize,
    /// A block that writes more runs per key, if it may.
    pub(crate) block_bytes_max: usize,
    /// The keys that a block's final transaction names, including absent ones.
    pub(crate) final_keys: KeyLimits,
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
            queued_bytes_max: 192 << 20,
            block_bytes_max: COMMAND_BYTES_MAX,
            final_keys: KeyLimits::USED,
            request_commands_max: COMMANDS_MAX,
            shared_run_max: Duration::from_millis(20),
            copied_bytes_max: 64 << 10,
        }
    }
}

impl SessionLimits {
    pub(crate) fn of(config: &Config) -> SessionLimits {
        let mut limits = SessionLimits::default();
        limits.workspace.draft_bytes_max = config.draft_bytes_max;
        limits
    }
}

impl Session {
    /// The limits on the keys that the commands of a transaction name. Those that it locks have a further
    /// one. A transaction `may_be_large` if it has scripts, or is the final transaction of a block.
    pub(crate) fn key_limits(&self, may_be_large: bool) -> KeyLimits {
        if may_be_large && self.has_large_transactions() { KeyLimits::USED } else { KeyLimits::PLAIN }
    }

    /// [`SessionLimits::block_bytes_max`], or less during an upgrade.
    pub(crate) fn block_bytes_max(&self) -> usize {
        let bytes_max = self.service.limits.block_bytes_max;
        if self.has_large_transactions() { bytes_max } else { bytes_max.min(UNRENEWED_BYTES_MAX) }
    }

    /// [`SessionLimits::queued_bytes_max`], or less on a small node, which would close the connection first.
    pub(crate) fn queued_bytes_max(&self) -> usize {
        let affordable_bytes = QUEUED_BYTES_MIN.max(self.store().config().buffer_bytes_max / 4 * 3);
        self.service.limits.queued_bytes_max.min(affordable_bytes)
    }

    /// The limits of a large collection that every replica grants.
    pub(crate) fn certain_edit_limits(&self) -> EditLimits {
        match self.store().cluster_version().supports(Capability::PageExtensions) {
            true => EditLimits::Certain,
            false => EditLimits::Unextended,
        }
    }

    pub(crate) fn has_large_transactions(&self) -> bool {
        self.store().cluster_version().supports(Capability::LargeTransactions)
    }
}
