//! The event loop of the overload simulation, and the loads that it applies.

use super::clients::{Clients, End};
use super::job::OverloadJob;
use super::node::OverloadNode;
use super::scenario::{Mechanism, Scenario};
use crate::kernel::{SECOND, Schedule};
use crate::rng::SimRng;
use crate::setup::{genesis, roster};

const NODES: usize = 3;
const PARTITIONS: u16 = 16;

/// The application's behaviour.
#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    /// It starts a request whenever one of this many ends.
    Closed { in_flight: u64 },
    /// It starts requests at random times, however many are in flight.
    Open { per_second: u64 },
    /// It starts this many requests at once, and no others.
    Burst { requests: u64 },
}

/// Three nodes and their clients.
pub(super) struct OverloadWorld {
    schedule: Schedule<OverloadJob>,
    nodes: Vec<OverloadNode>,
    clients: Clients,
    rng: SimRng,
}

impl OverloadWorld {
    /// Starts a cluster, and lets it become ready.
    pub fn new(scenario: Scenario, omitted: Option<Mechanism>, seed: u64) -> OverloadWorld {
        let mut rng = SimRng::new(seed, "overload");
        let members = roster(&mut rng, 1, NODES);
        let record = genesis(&mut rng, &members, PARTITIONS);
        let mut schedule = Schedule::starting_at(1);
        let mut nodes: Vec<OverloadNode> =
            (0..NODES).map(|number| OverloadNode::new(number, &record, scenario, omitted, seed)).collect();
        nodes.iter_mut().for_each(|node| node.wake(&mut schedule));
        let ids = record.roster.iter().map(|entry| entry.member.node).collect();
        let clients = Clients::new(scenario, omitted, ids, seed, &mut schedule);
        let mut world = OverloadWorld { schedule, nodes, clients, rng };
        world.run(Load::Burst { requests: 0 }, SECOND);
        world
    }

    /// Applies a load for `us`. Returns the requests that ended meanwhile.
    pub fn run(&mut self, load: Load, us: u64) -> Vec<End> {
        let until = self.schedule.now() + us;
        match load {
            Load::Closed { in_flight: requests } | Load::Burst { requests } => {
                (0..requests).for_each(|_| self.schedule.after(0, OverloadJob::Start))
            }
            Load::Open { per_second } => {
                let mut at = self.schedule.now();
                while at < until {
                    self.schedule.at(at, OverloadJob::Start);
                    at += self.rng.wait(SECOND / per_second);
                }
            }
        }
        while let Some(job) = self.schedule.next(until) {
            let ended = self.clients.ended.len();
            self.perform(job);
            if matches!(load, Load::Closed { .. }) {
                (ended..self.clients.ended.len()).for_each(|_| self.schedule.after(0, OverloadJob::Start));
            }
        }
        std::mem::take(&mut self.clients.ended)
    }

    fn perform(&mut self, job: OverloadJob) {
        let OverloadWorld { schedule, nodes, clients, .. } = self;
        match job {
            OverloadJob::Arrival { node, packet } => nodes[node].on_arrival(packet, schedule),
            OverloadJob::Turn { node } => nodes[node].take_turn(schedule),
            OverloadJob::Timeout { node, at } => nodes[node].on_timeout(at, schedule),
            OverloadJob::Synced { node, through } => nodes[node].on_synced(through, schedule),
            OverloadJob::Replies { node, client, messages } => {
                clients.on_replies(client, node, messages, schedule)
            }
            OverloadJob::Acknowledged { node, client, sent } => {
                clients.link(client, node).on_acknowledged(sent, schedule)
            }
            OverloadJob::Start => clients.start(schedule),
            OverloadJob::Wake { request, wait } => clients.on_wake(request, wait, schedule),
            OverloadJob::Release { client, node } => clients.on_release(client, node, schedule),
            OverloadJob::Stall { client, node } => clients.on_stall(client, node, schedule),
            OverloadJob::LinkTimeout { client, node } => clients.link(client, node).on_timeout(schedule),
        }
    }
}
