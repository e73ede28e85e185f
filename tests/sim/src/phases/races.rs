//! Races a plain `Set` against another command on one key, while the cluster has no faults.

use super::HEALED_TIMEOUT_US;
use crate::clients::TypedIntent;
use crate::invariants::commands_have_one_order;
use crate::kernel::MS;
use crate::recorder::Invariant;
use crate::rng::SimRng;
use crate::world::World;
use anser_model::types::operation::{Command, Expiry, KeyCommand, Presence, StringCommand};

/// The number of races in a run, and in a run of a profile of lone `Set`s.
const RACES: usize = 12;
const LONE_SET_RACES: usize = 36;
/// The longest head start of a racer: about the duration of an update's read.
const HEAD_START_US: u64 = MS;

fn set(value: String, presence: Presence, returns_old: bool) -> Command {
    Command::String(StringCommand::Set {
        value: value.into(),
        expiry: Some(Expiry::Never),
        presence,
        returns_old,
    })
}

/// A command whose reply or result shows whether it ran before a `Set`.
fn rival(rng: &mut SimRng, value: String) -> Command {
    match rng.below(5) {
        0 => set(value, Presence::Absent, false),
        1 => set(value, Presence::Any, true),
        2 => Command::String(StringCommand::Append(value.into())),
        3 => Command::String(StringCommand::GetAndDelete),
        _ => Command::Key(KeyCommand::Delete),
    }
}

/// Runs the races with the last two clients. Not between data centres, where a coordinator may skip an
/// executor until it has measured the round trip.
pub(super) fn race_commands(world: &mut World) {
    let typed = (0..world.cluster.clients.len()).rev().filter(|c| world.cluster.clients[*c].typed.is_some());
    let racers: Vec<usize> = typed.take(2).collect();
    let (&[first, second], 1) = (racers.as_slice(), world.cluster.profile.dcs) else { return };
    let mut rng = SimRng::new(world.cluster.seed, "races");
    let reset = || vec![Command::Key(KeyCommand::Read), Command::Key(KeyCommand::Delete)];
    let mut before = run_together(world, &mut rng, vec![(first, reset())]);
    let races = if world.cluster.profile.has_lone_sets { LONE_SET_RACES } else { RACES };
    for race in 0..races {
        let plain = set(format!("plain{race}"), Presence::Any, false);
        let rival = rival(&mut rng, format!("rival{race}"));
        let raced = run_together(world, &mut rng, vec![(first, vec![plain]), (second, vec![rival])]);
        let after = run_together(world, &mut rng, vec![(first, reset())]);
        if world.cluster.recorder.violation().is_some() {
            return;
        }
        let requests = &world.cluster.oracle.types.requests;
        let racers = [&requests[raced], &requests[raced + 1]];
        let result = commands_have_one_order::check(&requests[before], racers, &requests[after]);
        world.cluster.recorder.verify(Invariant::CommandsHaveOneOrder, result);
        before = after;
    }
}

/// Sends one request from each client, and awaits the replies. Returns the number of the first request.
fn run_together(world: &mut World, rng: &mut SimRng, requests: Vec<(usize, Vec<Command>)>) -> usize {
    let number = world.cluster.oracle.types.requests.len();
    let slot = world.cluster.oracle.typed_slots().start;
    let intent = |(c, commands)| {
        let delay_us = rng.below(HEAD_START_US);
        (
            c,
            TypedIntent {
                must_succeed: true,
                delay_us,
                ..TypedIntent::new(slot, commands, HEALED_TIMEOUT_US)
            },
        )
    };
    run_intents(world, requests.into_iter().map(intent).collect());
    number
}

/// Sends one scripted request from each client, and awaits their ends.
pub(super) fn run_intents(world: &mut World, intents: Vec<(usize, TypedIntent)>) {
    let clients: Vec<usize> = intents.iter().map(|(c, _)| *c).collect();
    for (c, intent) in intents {
        world.cluster.clients[c].stopping = true;
        world.cluster.clients[c].typed.as_mut().expect("a client of typed keys").script.push_back(intent);
        world.begin(c);
    }
    world.require(Invariant::HealedClusterIsAvailable, HEALED_TIMEOUT_US, |cluster| {
        clients.iter().all(|c| cluster.clients[*c].is_idle())
    });
    for c in clients {
        // Cancels the wake-up that would start a random request.
        world.cluster.clients[c].generation += 1;
        world.cluster.clients[c].stopping = false;
    }
}
