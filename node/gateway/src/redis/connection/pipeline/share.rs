//! Holds back the requests of a pipeline while its keyspace has no room for them.
//!
//! A command that waits in its lane costs nothing, and a full pipeline is no longer read. A request that
//! waits for admission has a future and a timer instead. Thousands of those would reach their time limit
//! together, and their errors would take the CPU time that the others need.
//!
//! Invariant (I-615): a pipeline exceeds its share only while its keyspace has room, or its replicas are
//! slow. A share is at least one request, so a pipeline is held back only while a request of its own runs,
//! whose end wakes it.

use super::Pipeline;
use crate::store::PipelineShare;
use tokio::time::Instant;

/// The least share of a client that may hold a job. The writes that store it must start together, since only
/// a running write outwaits an outage.
const JOB_SHARE_MIN: usize = 4;

/// The state of a pipeline whose keyspace lacks room for its requests.
pub(super) struct Hold {
    share: PipelineShare,
    since: Instant,
}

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
        let mut room = store.room_for_requests(keyspace.id);
        if wanted <= room {
            self.hold = None;
            return running + room;
        }
        let now = Instant::now();
        let hold =
            self.hold.get_or_insert_with(|| Hold { share: store.claim_share(keyspace.id), since: now });
        // Only a prompt success renews the time of the held commands. Behind slow replicas they would fail,
        // so the keyspace's limit gives way.
        let limit_ends = self.session.waits.start_by(hold.since) - store.config().wait_max / 2;
        if now < limit_ends {
            self.limit_ends = Some(limit_ends);
        } else {
            room = store.free_permits();
        }
        let share_min = if self.session.may_hold_job() { JOB_SHARE_MIN } else { 1 };
        hold.share.requests().max(share_min).max(running + room)
    }

    /// Reports the requests that are held back, and returns the share once the pipeline has no use for it.
    pub(super) fn update_share(&mut self) {
        let held = self.startable();
        if self.is_nothing_running() {
            self.hold = None;
        } else if let Some(hold) = &mut self.hold {
            hold.share.report_held(held);
        }
    }

    /// At most this many requests could start now.
    fn startable(&self) -> usize {
        if self.lanes.has_ready() { self.lanes.ready_keys().min(self.window.available()) } else { 0 }
    }
}
