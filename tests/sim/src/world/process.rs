//! Starts and kills node processes.

use super::World;
use crate::disk::CrashKeeps;
use crate::invariants::corruption_is_detected;
use crate::kernel::{MS, SECOND};
use crate::node::MEMBERSHIP;
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::world::Job;
use anser_proto::OpId;
use anser_proto::admin::AdminRequest;
use anser_storage::store::StoreError;

/// The supervisor's delay before it retries a failed start.
const RETRY_US: u64 = 300 * MS;

impl World {
    /// Starts a node's process: opens its store, and builds its actors.
    pub(super) fn start(&mut self, n: usize) {
        if self.nodes[n].up {
            return;
        }
        let at = self.schedule.now();
        if at < self.nodes[n].down_until {
            return self.start_after(n, self.nodes[n].down_until - at);
        }
        self.event_log.line(at, || format!("node {n} starts"));
        let opened = self.nodes[n].disk.open();
        self.verify_disk_reads(n);
        if let Err(error) = opened {
            return self.cannot_start(n, &error);
        }
        self.verify(Invariant::StoreReopens, Ok(()));
        self.nodes[n].begin(at);
        for actor in 0..self.nodes[n].hosts.len() {
            self.build(n, actor);
        }
        if self.initialized[n] {
            self.dial_seeds(n);
        } else {
            self.request_init(n);
        }
    }

    /// Handles a store that fails to open. On a full disk the supervisor retries; a corrupt directory is
    /// quarantined, and the node starts with an empty one.
    fn cannot_start(&mut self, n: usize, error: &StoreError) {
        self.log(|| format!("node {n} cannot start: {error}"));
        match error {
            StoreError::Failed(_) if !self.nodes[n].disk.has_space() => {
                self.coverage.sometimes(Situation::StartedFull);
                self.start_after(n, RETRY_US);
            }
            StoreError::Corrupt(_) if self.nodes[n].disk.was_corrupted() => {
                self.coverage.sometimes(Situation::Quarantine);
                self.lose_directory(n);
                self.start_after(n, MS);
            }
            StoreError::Failed(_) | StoreError::Unreadable(_) | StoreError::Corrupt(_) => {
                self.verify(Invariant::StoreReopens, Err(format!("node {n}: {error}")));
            }
        }
    }

    /// Checks that a disk's recent reads accepted no corrupt data.
    pub(super) fn verify_disk_reads(&mut self, n: usize) {
        let (reads, misread) = self.nodes[n].disk.take_corrupt_reads();
        if reads > 0 {
            self.verify(Invariant::CorruptionIsDetected, corruption_is_detected::check(misread));
        }
    }

    /// Schedules the start of a node that is down.
    pub fn start_after(&mut self, n: usize, us: u64) {
        let boot = self.nodes[n].boot;
        self.schedule.after(us, Job::Start { node: n, boot });
    }

    /// Kills a node's process. A random prefix of its unsynced changes survives.
    pub fn kill(&mut self, n: usize, power_loss: bool) {
        if !self.nodes[n].up {
            return;
        }
        // Without a power loss, the operating system may still write everything.
        let all = !power_loss && self.nodes[n].rng.chance(250_000);
        self.kill_keeping(n, if all { CrashKeeps::All } else { CrashKeeps::Random });
    }

    /// Kills a node's process, keeping the specified unsynced changes.
    pub fn kill_keeping(&mut self, n: usize, stays: CrashKeeps) {
        if !self.nodes[n].up {
            return;
        }
        let at = self.schedule.now();
        if self.is_rebuilding(n) {
            self.coverage.sometimes(Situation::CrashAtRebuild);
        }
        let node = &mut self.nodes[n];
        node.up = false;
        node.paused = false;
        node.held.clear();
        node.boot += 1;
        let unsynced = node.disk.unsynced();
        let kept = node.disk.crash(stays);
        let writing = node.disk.is_flushing();
        let compaction = node.disk.is_compacting();
        node.hosts.clear();
        self.forget_mints(n);
        self.wan.drop_queues_of(n);
        if self.oracle.crash(n) > 0 {
            self.coverage.sometimes(Situation::MemoryAckLost);
        }
        if unsynced > 0 {
            self.coverage.sometimes(Situation::CrashBeforeSync);
        }
        if kept > 0 && kept < unsynced {
            self.coverage.sometimes(Situation::TornWrite);
        }
        if compaction {
            self.coverage.sometimes(Situation::CrashAtCompaction);
        }
        if writing {
            self.coverage.sometimes(Situation::CrashAtFlush);
        }
        self.event_log
            .line(at, || format!("node {n} is killed; {kept} of {unsynced} unsynced changes survive"));
        self.disconnect_clients(n);
    }

    /// Asks a node to initialize the cluster. Repeated at each start until it succeeds.
    fn request_init(&mut self, n: usize) {
        let request =
            AdminRequest::InitCluster { record: self.oracle.initial.encode(), addresses: self.addresses() };
        let mail = self.admin_mail(n, OpId { generation: 0, seq: 1 }, 10 * SECOND, request);
        // The slots have been loaded by then, unless the disk is very slow; the node's next start repeats the
        // request.
        let at = self.schedule.now() + SECOND;
        self.post_at(n, MEMBERSHIP, at, mail);
    }
}
