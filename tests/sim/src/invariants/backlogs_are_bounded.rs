//! I-88: no member or gateway can make a pub/sub backlog or an inbox exceed its limit.

use super::queues_are_bounded;
use anser_coordinator::{ChannelLimits, Coordinator};

/// Checks both queues. An inbox that is not full yet accepts one whole batch.
pub(crate) fn check(coordinator: &Coordinator, limits: ChannelLimits) -> Result<(), String> {
    queues_are_bounded::check("a backlog", coordinator.backlog_bytes(), limits.queue_bytes)?;
    queues_are_bounded::check("an inbox", coordinator.inbox_bytes(), limits.queue_bytes + limits.batch_bytes)
}

/// Checks that both queues are empty, once every message is delivered.
pub(crate) fn check_end(coordinator: &Coordinator) -> Result<(), String> {
    queues_are_bounded::check("idle pub/sub", coordinator.backlog_bytes() + coordinator.inbox_bytes(), 0)
}
