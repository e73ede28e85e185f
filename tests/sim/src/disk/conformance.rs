//! Runs the storage crate's disk conformance suites against the simulated disk.

use super::{Disk, FIRST_SHARD, Health, Origin, Outcome, Stays, Turn};
use crate::rng::Dice;
use anser_machine::{Asker, DiskRequest, Feedback};
use anser_storage::conformance::disk::Port;
use anser_storage::conformance::{disk, model};
use std::collections::VecDeque;

const HEALTH: Health = Health { sync_us: 500, bad_blocks: 0, fails: false };
const SEEDS: u64 = 200;
const STEPS: usize = 80;

fn index_of(asker: Asker) -> usize {
    match asker {
        Asker::Control => 0,
        Asker::Compactor => FIRST_SHARD - 1,
        Asker::Shard(shard) => FIRST_SHARD + usize::try_from(shard).unwrap(),
    }
}

/// A disk and its running tasks.
struct Simulated {
    disk: Disk,
    now_us: u64,
    turns: Vec<(u64, Turn)>,
    answers: VecDeque<(Origin, Feedback)>,
}

impl Simulated {
    fn new(seed: u64) -> Simulated {
        let disk = Disk::create(Dice::new(seed, "disk"), HEALTH);
        Simulated { disk, now_us: 0, turns: Vec::new(), answers: VecDeque::new() }.opened()
    }

    fn opened(mut self) -> Simulated {
        self.turns.clear();
        self.answers.clear();
        self.disk.open().unwrap();
        self
    }

    fn take(&mut self, outcome: Outcome) {
        self.answers.extend(outcome.answers);
        self.turns.extend(outcome.turns.into_iter().map(|(takes_us, turn)| (self.now_us + takes_us, turn)));
    }

    /// Completes the next task. Returns whether there was one.
    fn complete_next(&mut self) -> bool {
        let next = (0..self.turns.len()).min_by_key(|index| self.turns[*index].0);
        let Some(index) = next else { return false };
        let turn;
        (self.now_us, turn) = self.turns.remove(index);
        let outcome = self.disk.finish(turn);
        self.take(outcome);
        true
    }
}

impl Port for Simulated {
    fn ask(&mut self, asker: Asker, request: DiskRequest) {
        let outcome = self.disk.submit((index_of(asker), 1), request);
        self.take(outcome);
    }

    fn answer(&mut self, asker: Asker) -> Feedback {
        loop {
            let index = self.answers.iter().position(|((of, _), _)| *of == index_of(asker));
            match index.and_then(|index| self.answers.remove(index)) {
                Some((_, feedback)) => return feedback,
                None => assert!(self.complete_next(), "no reply for {asker:?}"),
            }
        }
    }

    fn reopened(mut self) -> Simulated {
        while self.complete_next() {}
        self.disk.crash(Stays::All);
        self.opened()
    }

    fn killed(mut self) -> Simulated {
        self.disk.crash(Stays::Drawn);
        self.opened()
    }
}

#[test]
fn simulated_disk_passes_the_conformance_suite() {
    let mut seed = 0;
    disk::check(|| {
        seed += 1;
        Simulated::new(seed)
    });
}

#[test]
fn simulated_disk_matches_a_map_model() {
    for seed in 0..SEEDS {
        let mut rng = Dice::new(seed, "steps");
        let mut number = || u32::try_from(rng.below(1 << 32)).unwrap();
        let steps: Vec<[u32; 3]> = (0..STEPS).map(|_| [number(), number(), number()]).collect();
        model::check(Simulated::new(seed), steps);
    }
}
