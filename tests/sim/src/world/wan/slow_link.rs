//! A slow link between the data centres. Some keys stand for values that are too large to cross it within any
//! request's deadline: their writes are cancelled on the way, and their pages arrive late, preceded by
//! progress notices.
//!
//! The link stays slow after all other faults have ended, so a transfer that keeps restarting fails the run.
//! Large keys take no bandwidth from other messages. A cancelled page still arrives, as it may in a race.

use super::{NOTICE_US, notice_of};
use crate::kernel::SECOND;
use crate::recorder::coverage::Injected;
use crate::world::route::replicated_write;
use crate::world::{Job, World};
use anser_model::{Key, KeyspaceId};
use anser_proto::replicate::ReplicaReply;
use anser_proto::sync::SyncReply;
use anser_proto::{Body, Envelope, Tick};

/// One key in this many is large.
const LARGE_ONE_IN: usize = 7;
/// How long its page takes: longer than a replica waits without a notice.
const PAGE_US: u64 = 11 * SECOND;

impl World {
    /// Injects the fault.
    pub(crate) fn slow_down_link(&mut self) {
        self.coverage.inject(Injected::SlowLink);
        self.wan.is_slow = true;
    }

    /// The extra delay of a message in microseconds; `None` if no actor receives it. Schedules the notices of
    /// a slow page.
    pub(crate) fn cross_slow_link(
        &mut self,
        from: usize,
        to: usize,
        envelope: &Envelope,
        now: Tick,
    ) -> Option<u64> {
        if envelope.body == Body::Synced(SyncReply::PageCancelled) {
            return None;
        }
        if !self.wan.is_slow || self.network.in_same_dc(from, to) {
            return Some(0);
        }
        if replicated_write(envelope).is_some_and(|(keyspace, key, _)| self.is_large(keyspace, key)) {
            return None;
        }
        match &envelope.body {
            Body::Replicated(ReplicaReply::Page { entries, .. } | ReplicaReply::Range { entries, .. })
                if entries.iter().any(|entry| self.is_large(entry.place.keyspace, &entry.place.key)) =>
            {
                let notice = self.encode(&notice_of(envelope), now);
                let boot = self.nodes[to].boot;
                // The last notice may arrive after its page.
                for nth in 1..=PAGE_US / NOTICE_US + 1 {
                    self.schedule
                        .after(nth * NOTICE_US, Job::Frame { from, to, boot, bytes: notice.clone() });
                }
                Some(PAGE_US)
            }
            _ => Some(0),
        }
    }

    fn is_large(&self, keyspace: KeyspaceId, key: &Key) -> bool {
        self.oracle.find_slot(keyspace, key).is_some_and(|slot| slot.is_multiple_of(LARGE_ONE_IN))
    }
}
