//! Kills node processes, and schedules their starts.

use super::Cluster;
use crate::clients::Awaited;
use crate::disk::CrashKeeps;
use crate::job::Job;
use crate::kernel::MS;
use crate::recorder::Situation;

/// Probability, per million, that a client of available keyspaces notices a closed connection at once.
const DISCONNECTED: u64 = 500_000;

impl Cluster {
    /// Schedules the start of a node that is down.
    pub fn start_after(&mut self, n: usize, us: u64) {
        let boot = self.nodes[n].boot;
        self.schedule.after(us, Job::Start { node: n, boot });
    }

    /// Starts a node that is down after `us` microseconds, with an empty data directory.
    pub fn start_empty(&mut self, n: usize, us: u64) {
        self.lose_directory(n);
        self.start_after(n, us);
    }

    /// Kills a node's process, and starts it again after `us` microseconds.
    pub fn restart(&mut self, n: usize, us: u64) {
        self.kill(n, false);
        self.start_after(n, us);
    }

    /// Restarts a node whose store or one of whose shards has stopped, as an operator would.
    pub fn restart_if_stopped(&mut self, n: usize) {
        let node = &self.nodes[n];
        let stopped = !node.disk.takes_writes() || node.has_stopped_shard();
        if node.up && stopped {
            self.restart(n, 100 * MS);
        }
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
        self.recorder.sometimes_if(Situation::CrashAtRebuild, !self.oracle.lost[n].is_empty());
        self.recorder.sometimes_if(Situation::CrashAtHole, !self.oracle.holes[n].is_empty());
        self.recorder.sometimes_if(Situation::CrashAtLogLoss, !self.oracle.holes[n].log_losses.is_empty());
        let node = &mut self.nodes[n];
        node.up = false;
        node.paused = false;
        node.held.clear();
        node.boot += 1;
        let unsynced = node.disk.unsynced();
        self.recorder.sometimes_if(Situation::CrashAtFlush, node.disk.is_flushing());
        self.recorder.sometimes_if(Situation::CrashAtCompaction, node.disk.is_compacting());
        let kept = node.disk.crash(stays);
        node.hosts.clear();
        self.wan.drop_queues_of(n);
        let weakened = self.oracle.crash(n);
        self.recorder.sometimes_if(Situation::MemoryAckLost, weakened > 0);
        self.recorder.sometimes_if(Situation::CrashBeforeSync, unsynced > 0);
        self.recorder.sometimes_if(Situation::TornWrite, kept > 0 && kept < unsynced);
        self.recorder.log(|| format!("node {n} is killed; {kept} of {unsynced} unsynced changes survive"));
        self.disconnect_clients(n);
    }

    /// Handles the closed connections of a killed node.
    fn disconnect_clients(&mut self, n: usize) {
        for (c, client) in self.clients.iter_mut().enumerate() {
            let awaited = client.delivery.as_ref().map(|delivery| delivery.awaited);
            let is_affected = matches!(awaited, Some(Awaited::Reply { node, .. }) if node == n);
            if is_affected && client.registers.is_none() && client.rng.chance(DISCONNECTED) {
                self.schedule.after(MS, Job::Client { client: c, generation: client.generation });
            }
        }
    }
}
