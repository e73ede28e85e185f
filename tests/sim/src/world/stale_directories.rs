//! Restores data directories from stale snapshots, and checks that their nodes detect this.

use super::{Job, World};
use crate::actor::Actor;
use crate::disk::Backup as DirectoryBackup;
use crate::invariants::incarnations_grow::Announcement;
use crate::invariants::{removed_nodes_stay_out, stale_directories_are_detected};
use crate::kernel::MS;
use crate::node::{MEMBERSHIP, Node};
use crate::oracle::{Backup, DirectoryState};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use anser_machine::DirectoryTrust;
use anser_model::RingVersion;
use anser_proto::{Envelope, Role};

/// Maximum number of retries of a restore, which has to wait until the peers have recorded later progress.
const TRIES_MAX: u32 = 40;
const TRY_AGAIN_US: u64 = 500 * MS;

/// A snapshot of a node's directory, and of the oracle's model of it.
#[derive(Debug)]
pub(crate) struct StaleDirectory {
    pub directory: DirectoryBackup,
    pub backup: Backup,
    /// The number of records in its logs, synced or not.
    pub records: u64,
}

impl World {
    /// Restores a snapshot, and restarts the node. Waits until all peers are reachable, and durably remember
    /// progress beyond the snapshot.
    pub(super) fn restore(&mut self, n: usize, copy: Box<StaleDirectory>, tries: u32) {
        let at = self.now();
        if at >= self.faults_until || !self.all_are_reachable() || !self.all_remember_more(n, copy.records) {
            if tries < TRIES_MAX && at < self.faults_until {
                let job = Job::Restore { node: n, backup: copy, tries: tries + 1 };
                self.schedule.after(TRY_AGAIN_US, job);
            } else {
                self.oracle.directories[n] = DirectoryState::Intact;
            }
            return;
        }
        self.event_log.line(at, || format!("node {n}: a stale snapshot of its directory is restored"));
        self.kill(n, true);
        self.nodes[n].disk.restore(copy.directory);
        self.oracle.stores[n].restore(&copy.backup);
        // The node may repeat an incarnation; peers that know a higher one refute it.
        self.nodes[n].announced = Announcement::default();
        self.nodes[n].step_sent = RingVersion(0);
        self.nodes[n].is_stale = true;
        self.oracle.directories[n] = DirectoryState::Stale;
        self.start_after(n, 50 * MS);
    }

    fn all_remember_more(&self, n: usize, records: u64) -> bool {
        let id = self.nodes[n].id();
        let directory = self.nodes[n].entry.member.folder;
        let durable_mark = |node: &Node| match node.hosts.get(MEMBERSHIP).and_then(|host| host.actor.as_ref())
        {
            Some(Actor::Membership(machine)) => {
                machine.durable_mark(&id).is_some_and(|(of, held)| of == directory && held > records)
            }
            _ => false,
        };
        self.nodes.iter().enumerate().all(|(other, node)| other == n || (node.up && durable_mark(node)))
    }

    /// Observes a node's verdict on its own directory.
    pub(super) fn follow_directory(&mut self, n: usize, trust: DirectoryTrust) {
        self.log(|| format!("node {n} classifies its directory as {trust:?}"));
        let result = stale_directories_are_detected::check_trust(self.nodes[n].is_stale, trust);
        self.verify(Invariant::StaleDirectoriesAreDetected, result);
        if trust == DirectoryTrust::Removed {
            self.coverage.sometimes(Situation::NodeRemoved);
            let result = removed_nodes_stay_out::check_report(&self.oracle.newest, &self.nodes[n].id());
            self.verify(Invariant::RemovedNodesStayOut, result);
        }
        if let DirectoryTrust::Stale { replaceable: true } = trust {
            self.schedule.after(MS, Job::Quarantine { node: n, boot: self.nodes[n].boot });
        }
    }

    /// Stops the process, quarantines its directory, and restarts it with an empty one.
    pub(super) fn quarantine(&mut self, n: usize, boot: u32) {
        if !self.nodes[n].up || self.nodes[n].boot != boot {
            return;
        }
        self.coverage.sometimes(Situation::StaleDirectoryDetected);
        self.kill(n, false);
        self.lose_directory(n);
        self.start_after(n, 50 * MS);
    }

    /// Checks a message if it comes from a replica in a stale directory.
    pub(super) fn observe_stale_replica(&mut self, n: usize, envelope: &Envelope) {
        if self.nodes[n].is_stale && envelope.from.role == Role::Replica {
            let result = stale_directories_are_detected::check_sent(envelope);
            self.verify(Invariant::StaleDirectoriesAreDetected, result);
        }
    }
}
