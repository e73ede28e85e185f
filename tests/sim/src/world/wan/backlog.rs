//! Reports to a node that a replication backlog is arriving, as its transport does. Anti-entropy then avoids
//! fetching the same writes.

use crate::kernel::SECOND;
use crate::recorder::coverage::Situation;
use crate::world::{Job, World};
use anser_machine::Fact;

/// An asynchronous write that is this late indicates a backlog.
const LATE_US: u64 = SECOND;
/// A backlog counts as arriving for this long after its last indication.
const QUIET_US: u64 = 2 * SECOND;

impl World {
    /// Notes an asynchronous write that reaches node `n` after waiting for the link.
    pub(super) fn note_backlog(&mut self, n: usize, waited_us: u64) {
        if waited_us > LATE_US && self.wan.backlogs.insert(n, self.schedule.now() + QUIET_US).is_none() {
            self.coverage.sometimes(Situation::BacklogArriving);
            self.publish(n, &Fact::BacklogArriving(true));
            self.schedule.after(QUIET_US, Job::BacklogEnds { node: n, boot: self.nodes[n].boot });
        }
    }

    /// Handles a [`Job::BacklogEnds`].
    pub(crate) fn end_backlog_if_quiet(&mut self, n: usize) {
        match self.wan.backlogs.get(&n).copied().filter(|until| *until > self.now()) {
            Some(until) => self.schedule.at(until, Job::BacklogEnds { node: n, boot: self.nodes[n].boot }),
            None => {
                self.wan.backlogs.remove(&n);
                self.publish(n, &Fact::BacklogArriving(false));
            }
        }
    }
}
