//! Reports to a node that a replication backlog is arriving, as its transport does. Anti-entropy then avoids
//! fetching the same writes.

use crate::cluster::Cluster;
use crate::job::Job;
use crate::kernel::SECOND;
use crate::recorder::Situation;
use anser_machine::Fact;

/// An asynchronous write that is this late indicates a backlog.
const LATE_US: u64 = SECOND;
/// A backlog counts as arriving for this long after its last indication.
const QUIET_US: u64 = 2 * SECOND;

/// Notes an asynchronous write that reaches node `n` after waiting for the link.
pub(super) fn note_backlog(cluster: &mut Cluster, n: usize, waited_us: u64) {
    if waited_us > LATE_US && cluster.wan.backlogs.insert(n, cluster.now() + QUIET_US).is_none() {
        cluster.recorder.sometimes(Situation::BacklogArriving);
        cluster.publish(n, &Fact::BacklogArriving(true));
        cluster.schedule.after(QUIET_US, Job::BacklogEnds { node: n, boot: cluster.nodes[n].boot });
    }
}

/// Handles a [`Job::BacklogEnds`].
pub(crate) fn end_backlog_if_quiet(cluster: &mut Cluster, n: usize) {
    match cluster.wan.backlogs.get(&n).copied().filter(|until| *until > cluster.now()) {
        Some(until) => cluster.schedule.at(until, Job::BacklogEnds { node: n, boot: cluster.nodes[n].boot }),
        None => {
            cluster.wan.backlogs.remove(&n);
            cluster.publish(n, &Fact::BacklogArriving(false));
        }
    }
}
