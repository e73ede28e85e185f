//! A failure scenario with too many clients for a script.

use super::history;
use crate::clients::RegisterIntent;
use crate::cluster::Cluster;
use crate::job::Undo;
use crate::kernel::{MS, SECOND};
use crate::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply};
use crate::phases::init;
use crate::world::World;
use crate::{Options, Profile, profile};
use anser_model::proposer_rank;
use anser_model::types::operation::Command;

const CLIENTS: usize = 500;
const PAUSE_US: u64 = 1500 * MS;

/// A cluster of three nodes without faults, whose clients all work on one counter. Returns it with the
/// counter's slot.
fn contended_counter() -> (World, usize) {
    let usual = profile("linearizable").expect("a known profile");
    let profile =
        Profile { nodes_per_dc: (3, 3), spares: 0, clients: CLIENTS + 1, think_ms: 500, loss: 0, ..usual };
    let mut world = World::new(1, profile, Options::default());
    for node in &mut world.cluster.nodes {
        node.bounds.replica = anser_replica::ShardLimits::default();
        node.bounds.inflight = 4096;
        node.bounds.requests = 4096;
    }
    init::init_cluster(&mut world);
    // In the first moments of a cluster, a failover can take slightly more than a second.
    world.run_for(2 * SECOND);
    let slot = world.cluster.oracle.register_slots().start;
    for c in 1..=CLIENTS {
        world.cluster.clients[c].registers.as_mut().expect("a client of registers").counter = Some(slot);
        let us = world.cluster.clients[c].think_us();
        world.cluster.wake_client_after(c, us);
    }
    (world, slot)
}

#[test]
fn increments_of_500_clients_resume_within_a_second_of_a_paused_proposer() {
    let (mut world, slot) = contended_counter();
    world.run_for(300 * MS);
    let rank = proposer_rank(&world.cluster.oracle.slots[slot].key);
    let proposer = (0..3).min_by_key(|n| rank(&world.cluster.oracle.ids[*n])).expect("three nodes");
    let paused_at = world.cluster.now();
    world.cluster.nodes[proposer].paused = true;
    world.cluster.undo_after(PAUSE_US, Undo::Pause(proposer));
    world.run_until(paused_at + PAUSE_US + 200 * MS);
    world.cluster.clients.iter_mut().for_each(|client| client.stopping = true);
    let idle = |cluster: &Cluster| cluster.clients.iter().all(|client| client.is_idle());
    let stopped = world.wait_for(5 * SECOND, idle);
    let reader = world.cluster.clients[1].registers.as_mut().expect("a client of registers");
    reader.script.push_back(RegisterIntent::new(slot, Command::Get, SECOND));
    world.begin(1);
    let read = world.wait_for(SECOND, idle);
    history::check(&world.cluster.oracle, &mut world.cluster.recorder);
    assert_eq!((world.cluster.recorder.violation(), stopped, read), (None, Ok(()), Ok(())));

    let history = &world.cluster.oracle.registers.history;
    let mut acked = Vec::new();
    let mut unknown = 0;
    for event in history.iter().filter(|event| event.command != CheckedCommand::Get) {
        match event.outcome {
            CheckedOutcome::Replied {
                at,
                reply: CheckedReply::Value { .. } | CheckedReply::Written { .. },
            } => acked.push(at),
            CheckedOutcome::Unknown => unknown += 1,
            CheckedOutcome::Replied { .. } | CheckedOutcome::Failed => {}
        }
    }
    acked.sort_unstable();
    let during_pause = acked.iter().filter(|at| (paused_at + 10 * MS..paused_at + PAUSE_US).contains(at));
    assert!(during_pause.count() > CLIENTS / 2, "few of {} writes succeeded during the pause", acked.len());
    let longest_gap = acked.windows(2).map(|pair| pair[1] - pair[0]).max();
    assert!(longest_gap < Some(SECOND), "no write succeeded for {longest_gap:?} us");
    let Some(CheckedOutcome::Replied { reply: CheckedReply::Value { value, .. }, .. }) =
        history.last().map(|last| last.outcome)
    else {
        panic!("the final read ended as {:?}", history.last());
    };
    let total = usize::try_from(value).expect("a count");
    assert!((acked.len()..=acked.len() + unknown).contains(&total), "{total}: {} + {unknown}", acked.len());
}
