//! A slow link between the data centres. Some keys stand for values that are too large to cross it within any
//! request's deadline: their writes are cancelled on the way, and their pages arrive late, preceded by
//! progress notices.
//!
//! The link stays slow after all other faults have ended, so a transfer that keeps restarting fails the run.
//! Large keys take no bandwidth from other messages. A cancelled page still arrives, as it may in a race.

use super::{NOTICE_US, notice_of};
use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::SECOND;
use crate::network::replicated_write;
use crate::oracle::Oracle;
use anser_model::{Key, KeyspaceId};
use anser_proto::quorum::sync::SyncReply;
use anser_proto::{Body, Envelope, Tick};

/// One key in this many is large.
const LARGE_ONE_IN: usize = 7;
/// How long its page takes: longer than a replica waits without a notice.
const PAGE_US: u64 = 11 * SECOND;

/// The extra delay of a message in microseconds; `None` if no actor receives it. Schedules the notices of
/// a slow page.
pub(super) fn cross(
    cluster: &mut Cluster,
    from: usize,
    to: usize,
    envelope: &Envelope,
    now: Tick,
) -> Option<u64> {
    if envelope.body == Body::Synced(SyncReply::PageCancelled) {
        return None;
    }
    if !cluster.wan.is_slow || cluster.network.in_same_dc(from, to) {
        return Some(0);
    }
    if replicated_write(envelope).is_some_and(|(keyspace, key, _)| is_large(&cluster.oracle, keyspace, key)) {
        return None;
    }
    match &envelope.body {
        Body::Replicated(reply)
            if reply
                .page_entries()
                .unwrap_or_default()
                .iter()
                .any(|entry| is_large(&cluster.oracle, entry.place.keyspace, &entry.place.key)) =>
        {
            let notice = cluster.network.encode(&notice_of(envelope), now);
            let boot = cluster.nodes[to].boot;
            // The last notice may arrive after its page.
            for nth in 1..=PAGE_US / NOTICE_US + 1 {
                cluster.schedule.after(nth * NOTICE_US, Job::Frame { from, to, boot, bytes: notice.clone() });
            }
            Some(PAGE_US)
        }
        _ => Some(0),
    }
}

fn is_large(oracle: &Oracle, keyspace: KeyspaceId, key: &Key) -> bool {
    oracle.find_slot(keyspace, key).is_some_and(|slot| slot.is_multiple_of(LARGE_ONE_IN))
}
