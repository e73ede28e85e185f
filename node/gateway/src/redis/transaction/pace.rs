//! Decides how many plans of a block run at once, and until when they may start.
//!
//! A block that stops after some of its keys has the worst outcome: its client cannot tell which were
//! written. Once it has written, it therefore continues as long as it advances and its client waits.

use super::plan::Item;
use crate::redis::session::Session;
use crate::store::transfer_time;
use anser_model::types::operation::ReplySize;
use anser_proto::Tick;
use std::time::Duration;
use tokio::time::Instant;

/// The total weight of the running plans of a block.
pub(super) const WEIGHT_MAX: usize = 256;
/// The least weight of a plan that may return or copy a large value.
pub(super) const READ_WEIGHT: usize = 4;
/// A plan weighs one more for each multiple of this size, which bounds the data in flight.
const BYTES_PER_WEIGHT: usize = 32 << 10;

/// The additional time to start a transaction's requests, for each key. Its client gets no reply meanwhile,
/// so progress extends it only in a block that must not stop halfway.
const WAIT_PER_KEY: Duration = Duration::from_micros(500);

/// Without its client, a block continues only until its deadline has passed by this much. A later removal
/// could undo what the client has since written through another node.
pub(super) const DEPARTURE_GRACE: Duration = Duration::from_secs(5);

/// The weight of a plan with these items, from 1 to [`WEIGHT_MAX`].
pub(super) fn weight(session: &Session, items: &[Item]) -> usize {
    let mut is_plain_write = items.len() <= session.service.limits.request_commands_max;
    let mut bytes = 0;
    for item in items {
        match item {
            Item::Command(_, command) => {
                is_plain_write &= !command.is_read() && command.reply_size() == ReplySize::Small;
                bytes += command.payload_bytes();
            }
            _ => is_plain_write = false,
        }
    }
    let least = if is_plain_write { 1 } else { READ_WEIGHT };
    (least + bytes / BYTES_PER_WEIGHT).min(WEIGHT_MAX)
}

/// The time that commands get for their size, beyond the usual wait.
pub(super) fn allowance(keys: usize, bytes: usize) -> Duration {
    WAIT_PER_KEY * u32::try_from(keys).unwrap_or(u32::MAX) + transfer_time(bytes)
}

/// The latest start of a block's remaining plans.
pub(super) struct Deadline<'a> {
    session: &'a Session,
    start_by: Instant,
    /// The end of the last stall of the process before the block.
    last_stall: Tick,
    outlives_client: bool,
}

impl<'a> Deadline<'a> {
    pub(super) fn new(session: &'a Session, start_by: Instant) -> Deadline<'a> {
        let last_stall = session.store().sockets().detector().last_end();
        Deadline { session, start_by, last_stall, outlives_client: false }
    }

    /// Lets the block continue without its client, as long as it advances.
    pub(super) fn outlive_client(&mut self) {
        self.outlives_client = true;
    }

    pub(super) fn start_by(&self) -> Instant {
        self.start_by
    }

    /// Starts the wait again, after a scan, or a plan of a block that has written. Not if the client may have
    /// given up, since its library then sends the block a second time.
    pub(super) fn extend(&mut self) {
        if self.is_awaited() || (self.outlives_client && Instant::now() < self.start_by + DEPARTURE_GRACE) {
            self.start_by = self.start_by.max(Instant::now() + self.session.store().config().wait_max);
        }
    }

    /// Whether nothing suggests that the client has given up.
    pub(super) fn is_awaited(&self) -> bool {
        let store = self.session.store();
        let has_left = self.session.ending.is_cancelled() || self.session.must_give_way();
        !has_left && store.sockets().detector().last_end() == self.last_stall
    }
}
