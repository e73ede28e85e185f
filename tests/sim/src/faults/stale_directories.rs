//! Restores data directories from stale snapshots.

use super::{Faults, cuts};
use crate::actor::{Actor, MEMBERSHIP};
use crate::cluster::Cluster;
use crate::job::{Job, StaleDirectory};
use crate::kernel::MS;
use crate::node::Node;
use crate::oracle::DirectoryState;

/// Maximum number of retries of a restore, which has to wait until the peers have recorded later progress.
const TRIES_MAX: u32 = 40;
const TRY_AGAIN_US: u64 = 500 * MS;

impl Faults {
    /// Restores a snapshot, and restarts the node. Waits until all peers are reachable, and durably remember
    /// progress beyond the snapshot.
    pub fn restore(&self, cluster: &mut Cluster, n: usize, copy: Box<StaleDirectory>, tries: u32) {
        let at = cluster.now();
        if at >= self.until
            || !cuts::all_are_reachable(cluster)
            || !all_remember_more(&cluster.nodes, n, copy.records)
        {
            if tries < TRIES_MAX && at < self.until {
                let job = Job::Restore { node: n, backup: copy, tries: tries + 1 };
                cluster.schedule.after(TRY_AGAIN_US, job);
            } else {
                cluster.oracle.directories[n] = DirectoryState::Intact;
            }
            return;
        }
        cluster.recorder.log(|| format!("node {n}: a stale snapshot of its directory is restored"));
        cluster.kill(n, true);
        cluster.nodes[n].disk.restore(copy.directory);
        cluster.oracle.stores[n].restore(&copy.backup);
        cluster.nodes[n].is_stale = true;
        cluster.oracle.directories[n] = DirectoryState::Stale;
        cluster.start_after(n, 50 * MS);
    }
}

fn all_remember_more(nodes: &[Node], n: usize, records: u64) -> bool {
    let id = nodes[n].id();
    let directory = nodes[n].entry.member.folder;
    let durable_mark = |node: &Node| match node.hosts.get(MEMBERSHIP).and_then(|host| host.actor.as_ref()) {
        Some(Actor::Membership(machine)) => {
            machine.durable_mark(&id).is_some_and(|(of, held)| of == directory && held > records)
        }
        _ => false,
    };
    nodes.iter().enumerate().all(|(other, node)| other == n || (node.up && durable_mark(node)))
}
