//! Holds back the requests of a pipeline while its keyspace has no room for them.
//!
//! A command that waits in its lane costs nothing, and a full pipeline is no longer read. A request that
//! waits for admission has a future and a timer instead. Thousands of those would reach their time limit
//! together, and their errors would take the CPU time that the others need.
//!
//! Invariant (I-615): a pipeline exceeds its share only while its keyspace has room. A share is at least one
//! request, so a pipeline is held back only while a request of its own runs, whose end wakes it.

use super::Pipeline;

impl Pipeline {
    /// The number of requests that may be running once this pass has started its own.
    pub(super) fn running_max(&mut self) -> usize {
        let running = self.running();
        let wanted = self.startable();
        if wanted == 0 || running + wanted == 1 {
            return running + 1;
        }
        // Without a keyspace, the commands fail at once.
        let Ok(keyspace) = self.session.keyspace() else { return usize::MAX };
        let store = self.session.store();
        let room = store.room_for_requests(keyspace.id);
        if wanted <= room {
            self.share = None;
            return running + room;
        }
        let share = self.share.get_or_insert_with(|| store.claim_share(keyspace.id));
        share.requests().max(running + room)
    }

    /// Reports the requests that are held back, and returns the share once the pipeline has no use for it.
    pub(super) fn update_share(&mut self) {
        let held = self.startable();
        if self.is_nothing_running() {
            self.share = None;
        } else if let Some(share) = &mut self.share {
            share.report_held(held);
        }
    }

    /// At most this many requests could start now.
    fn startable(&self) -> usize {
        if self.lanes.has_ready() { self.lanes.ready_keys().min(self.window.available()) } else { 0 }
    }
}
