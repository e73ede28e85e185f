//! Slowdowns: slow disks and starved nodes, and the clients' results while one lasts.
//!
//! Only one occurs at a time, and none is so severe that a request needs more than its timeout. Any other
//! fault, or a request at level `all`, would make failures legitimate.

use crate::cluster::Cluster;
use crate::invariants::slow_is_not_down::{self, Tally};
use crate::job::Undo;
use crate::kernel::{MS, SECOND};
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::recorder::{Injected, Invariant};
use crate::rng::SimRng;

/// The duration of a slowdown, in which a client can see several timeouts.
const DURATION_US: u64 = 4 * DEFAULT_TIMEOUT_US + SECOND;
/// The range of a single slow disk's syncs. It extends beyond the timeout, since no quorum needs that disk.
const LONE_SYNC_MS: (u64, u64) = (150, 3_000);
/// The pause between two slowdowns, in which the last slow sync ends.
const REST_US: u64 = LONE_SYNC_MS.1 * MS;
/// The range of the delay of each event on a starved node. A request takes up to 25 of them in sequence.
const STARVED_MS: (u64, u64) = (20, 60);

/// The cause of a slowdown.
#[derive(Clone, Copy, Debug)]
enum Cause {
    AllDisks { sync_ms: u64 },
    OneDisk { node: usize, sync_ms: u64 },
    StarvedNode { node: usize, delay_ms: u64 },
}

/// The state of a run's slowdowns.
#[derive(Debug, Default)]
pub(crate) struct Slowdowns {
    current: Option<Cause>,
    rests_until: u64,
}

impl Slowdowns {
    /// Slows down all disks, the disk of node `node`, or that node itself.
    pub(super) fn inject(&mut self, cluster: &mut Cluster, node: usize, rng: &mut SimRng) {
        let Some(sync_ms_max) = cluster.profile.slow_sync_ms else { return };
        if self.current.is_some() || cluster.now() < self.rests_until {
            return;
        }
        let cause = match rng.below(3) {
            0 => Cause::AllDisks { sync_ms: rng.between(sync_ms_max / 2, sync_ms_max) },
            1 => Cause::OneDisk { node, sync_ms: rng.between(LONE_SYNC_MS.0, LONE_SYNC_MS.1) },
            _ => Cause::StarvedNode { node, delay_ms: rng.between(STARVED_MS.0, STARVED_MS.1) },
        };
        self.begin(cluster, cause);
    }

    fn begin(&mut self, cluster: &mut Cluster, cause: Cause) {
        cluster.recorder.log(|| format!("slowdown: {cause:?}"));
        cluster.recorder.count_fault(Injected::Slowdown);
        match cause {
            Cause::AllDisks { sync_ms } => {
                cluster.nodes.iter_mut().for_each(|node| node.disk.sync_delay_us = sync_ms * MS);
            }
            Cause::OneDisk { node, sync_ms } => cluster.nodes[node].disk.sync_delay_us = sync_ms * MS,
            Cause::StarvedNode { node, delay_ms } => cluster.nodes[node].grey_us = delay_ms * MS,
        }
        self.current = Some(cause);
        cluster.clients.iter_mut().for_each(|client| client.tally = Tally::default());
        cluster.undo_after(DURATION_US, Undo::Slowdown);
    }

    /// Ends the slowdown, and checks the clients' results.
    pub(super) fn end(&mut self, cluster: &mut Cluster) {
        let Some(cause) = self.current.take() else { return };
        for node in &mut cluster.nodes {
            node.disk.sync_delay_us = 0;
            node.grey_us = 0;
        }
        self.rests_until = cluster.now() + REST_US;
        let tallies: Vec<Tally> = cluster.clients.iter().map(|client| client.tally).collect();
        let result = slow_is_not_down::check(&tallies).map_err(|why| format!("{why} during {cause:?}"));
        cluster.recorder.verify(Invariant::SlowIsNotDown, result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::phases::init;
    use crate::world::World;
    use crate::{Options, operator, profile};
    use anser_model::KeyspaceName;
    use anser_model::ring::{Change, Properties};

    /// This seed has three nodes, so each is a replica of every key.
    const SEED: u64 = 3;

    /// Runs the clients of a profile through one slowdown.
    fn assert_served(name: &str, cause: Cause) {
        let mut world = World::new(SEED, profile(name).expect("a known profile"), Options::default());
        init::init_cluster(&mut world);
        (0..world.cluster.clients.len()).for_each(|client| world.begin(client));
        world.run_for(SECOND);
        world.faults.slowdowns.begin(&mut world.cluster, cause);
        world.run_for(DURATION_US + MS);
        assert_eq!(world.cluster.recorder.violation(), None);
        assert!(world.cluster.recorder.checks().contains(&(Invariant::SlowIsNotDown.name(), 1)));
    }

    #[test]
    fn proposers_do_not_duel_while_all_disks_are_slow() {
        assert_served("slow_linearizable", Cause::AllDisks { sync_ms: 200 });
    }

    #[test]
    fn linearizable_requests_avoid_a_disk_that_is_slower_than_their_timeout() {
        assert_served("slow_linearizable", Cause::OneDisk { node: 1, sync_ms: LONE_SYNC_MS.1 });
    }

    #[test]
    fn ring_changes_with_syncs_that_outlast_the_first_ballot() {
        let mut world = World::new(SEED, profile("slow").expect("a known profile"), Options::default());
        init::init_cluster(&mut world);
        world.run_for(5 * SECOND);
        world.cluster.nodes.iter_mut().for_each(|node| node.disk.sync_delay_us = 1_200 * MS);
        let name = KeyspaceName::new("late").expect("a valid name");
        let change = Change::CreateKeyspace { name: name.clone(), properties: Properties::default() };
        operator::request_change(&mut world.cluster, 0, 10_000, change);
        let created = world.wait_for(10 * SECOND, |cluster| cluster.oracle.newest.keyspace(&name).is_some());
        assert_eq!((created, world.cluster.recorder.violation()), (Ok(()), None));
    }
}
