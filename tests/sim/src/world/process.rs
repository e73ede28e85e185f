//! Starts and kills node processes.

use super::World;
use super::host::Mail;
use super::node::MEMBERSHIP;
use super::route::OPERATOR;
use crate::checks::Invariant;
use crate::coverage::Situation;
use crate::disk::Stays;
use crate::invariants::corruption_is_detected;
use crate::schedule::{MS, SECOND};
use crate::world::Job;
use anser_proto::admin::AdminRequest;
use anser_proto::{Address, Body, Envelope, OpId, Role};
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
        if at < self.nodes[n].away_until {
            return self.start_after(n, self.nodes[n].away_until - at);
        }
        self.journal.line(at, || format!("node {n} starts"));
        let opened = self.nodes[n].disk.open();
        self.judge_damage(n);
        if let Err(error) = opened {
            return self.cannot_start(n, &error);
        }
        self.judge(Invariant::StoreOpensAgain, Ok(()));
        self.nodes[n].begin(at);
        for actor in 0..self.nodes[n].cells.len() {
            self.build(n, actor);
        }
        if self.founded[n] {
            self.dial_seeds(n);
        } else {
            self.found(n);
        }
    }

    /// Handles a store that fails to open. On a full disk the supervisor retries; a corrupt directory is
    /// quarantined, and the node starts with an empty one.
    fn cannot_start(&mut self, n: usize, error: &StoreError) {
        self.log(|| format!("node {n} cannot start: {error}"));
        match error {
            StoreError::Failed(_) if !self.nodes[n].disk.has_room() => {
                self.coverage.sometimes(Situation::StartedFull);
                self.start_after(n, RETRY_US);
            }
            StoreError::Damaged(_) if self.nodes[n].disk.is_damaged() => {
                self.coverage.sometimes(Situation::SetAside);
                self.lose_directory(n);
                self.start_after(n, MS);
            }
            StoreError::Failed(_) | StoreError::Unreadable(_) | StoreError::Damaged(_) => {
                self.judge(Invariant::StoreOpensAgain, Err(format!("node {n}: {error}")));
            }
        }
    }

    /// Checks that a disk's recent reads accepted no corrupt data.
    pub(super) fn judge_damage(&mut self, n: usize) {
        let (reads, misread) = self.nodes[n].disk.take_reads_of_damaged();
        if reads > 0 {
            self.judge(Invariant::DamageIsNoticed, corruption_is_detected::check(misread));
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
        let all = !power_loss && self.nodes[n].dice.chance(250_000);
        self.kill_leaving(n, if all { Stays::All } else { Stays::Drawn });
    }

    /// Kills a node's process, keeping the specified unsynced changes.
    pub fn kill_leaving(&mut self, n: usize, stays: Stays) {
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
        let (writing, merging) = (node.disk.is_writing_table(), node.disk.is_merging());
        node.cells.clear();
        self.forget_mints(n);
        if self.truth.crash(n) > 0 {
            self.coverage.sometimes(Situation::TakenBack);
        }
        if unsynced > 0 {
            self.coverage.sometimes(Situation::CrashBeforeSync);
        }
        if kept > 0 && kept < unsynced {
            self.coverage.sometimes(Situation::TornWrite);
        }
        if merging {
            self.coverage.sometimes(Situation::CrashAtMerge);
        }
        if writing {
            self.coverage.sometimes(Situation::CrashAtTable);
        }
        self.journal
            .line(at, || format!("node {n} is killed; {kept} of {unsynced} unsynced changes survive"));
        self.clients_lose(n);
    }

    /// Asks a node to initialize the cluster. Repeated at each start until it succeeds.
    fn found(&mut self, n: usize) {
        let addresses =
            self.members().into_iter().map(|n| (self.nodes[n].id(), self.nodes[n].address)).collect();
        let request = AdminRequest::FoundCluster { record: self.truth.record.encode(), addresses };
        let node = &self.nodes[n];
        let envelope = Envelope {
            from: Address { node: node.id(), role: Role::Session, slot: OPERATOR },
            to: Address { node: node.id(), role: Role::Membership, slot: 0 },
            op: OpId { generation: 0, seq: 1 },
            step: anser_model::RingVersion(0),
            deadline: node.tick(self.schedule.now() + 10 * SECOND),
            body: Body::Admin(request),
        };
        // The slots have been loaded by then, unless the disk is very slow; the node's next start repeats the
        // request.
        let at = self.schedule.now() + SECOND;
        self.post_at(n, MEMBERSHIP, at, Mail::Message(Box::new(envelope)));
    }
}
