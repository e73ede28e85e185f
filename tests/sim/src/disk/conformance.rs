//! Runs the storage crate's disk conformance suites against the simulated disk.

use super::{CrashKeeps, Disk, DiskEffects, DiskRequester, DiskTask, FIRST_SHARD, Health};
use crate::rng::SimRng;
use anser_machine::{DiskClient, DiskRequest, Feedback, LogRecord, Lsn, SlotName, Superseded, TableId};
use anser_proto::Version;
use anser_storage::conformance::disk::DiskUnderTest;
use anser_storage::conformance::shard::{key, noise};
use anser_storage::conformance::{damage, disk, model};
use anser_storage::record::{self, HashedKey, LossRecord};
use std::collections::VecDeque;

const HEALTH: Health = Health { sync_us: 500, bad_blocks: 0, fails: false };
const SEEDS: u64 = 200;
const STEPS: usize = 80;

fn index_of(client: DiskClient) -> usize {
    match client {
        DiskClient::Control => 0,
        DiskClient::Compactor => FIRST_SHARD - 1,
        DiskClient::Shard(shard) => FIRST_SHARD + usize::try_from(shard).unwrap(),
    }
}

/// A disk and its running tasks.
struct Simulated {
    disk: Disk,
    now_us: u64,
    tasks: Vec<(u64, DiskTask)>,
    answers: VecDeque<(DiskRequester, Feedback)>,
}

impl Simulated {
    fn new(seed: u64) -> Simulated {
        let disk = Disk::create(SimRng::new(seed, "disk"), HEALTH);
        Simulated { disk, now_us: 0, tasks: Vec::new(), answers: VecDeque::new() }.opened()
    }

    fn opened(mut self) -> Simulated {
        self.tasks.clear();
        self.answers.clear();
        self.disk.open().unwrap();
        self
    }

    fn take(&mut self, outcome: DiskEffects) {
        self.answers.extend(outcome.answers);
        self.tasks.extend(outcome.tasks.into_iter().map(|(takes_us, task)| (self.now_us + takes_us, task)));
    }

    /// Completes the next task. Returns whether there was one.
    fn complete_next(&mut self) -> bool {
        let next = (0..self.tasks.len()).min_by_key(|index| self.tasks[*index].0);
        let Some(index) = next else { return false };
        let task;
        (self.now_us, task) = self.tasks.remove(index);
        let outcome = self.disk.finish(task);
        self.take(outcome);
        true
    }
}

impl DiskUnderTest for Simulated {
    fn ask(&mut self, client: DiskClient, request: DiskRequest) {
        let outcome = self.disk.submit((index_of(client), 1), request);
        self.take(outcome);
    }

    fn answer(&mut self, client: DiskClient) -> Feedback {
        loop {
            let index = self.answers.iter().position(|((of, _), _)| *of == index_of(client));
            match index.and_then(|index| self.answers.remove(index)) {
                Some((_, feedback)) => return feedback,
                None => assert!(self.complete_next(), "no reply for {client:?}"),
            }
        }
    }

    fn reopened(mut self) -> Simulated {
        while self.complete_next() {}
        self.disk.crash(CrashKeeps::All);
        self.opened()
    }

    fn killed(mut self) -> Simulated {
        self.disk.crash(CrashKeeps::Random);
        self.opened()
    }
}

impl damage::DamageableDisk for Simulated {
    fn without_volumes_of(mut self, table: TableId) -> Simulated {
        while self.complete_next() {}
        for file in self.disk.volumes.files.values_mut() {
            if file.map.extents.iter().any(|extent| extent.table() == table) {
                file.content.clear();
            }
        }
        self.disk.was_corrupted = true;
        self.reopened()
    }

    fn run_until(&mut self, mut condition: impl FnMut(&mut Simulated) -> bool) {
        while self.complete_next() {}
        assert!(condition(self));
    }
}

#[test]
fn simulated_disk_survives_lost_volumes() {
    damage::check(|| Simulated::new(1));
}

#[test]
fn simulated_disk_passes_the_conformance_suite() {
    let mut seed = 0;
    disk::check(|| {
        seed += 1;
        Simulated::new(seed)
    });
}

type LogFault = fn(&mut Disk, &mut SimRng) -> Option<String>;

/// The number of records that a fault costs. Each must be reported with its key.
fn losses_after(fault: LogFault, seed: u64) -> usize {
    const RECORDS: u32 = 20;
    let shard = DiskClient::Shard(0);
    let written = |number: u32| record::encode(&key(number), &noise(seed, 200), Superseded::NOTHING).bytes;
    let mut simulated = Simulated::new(seed);
    disk::upgrade_format(&mut simulated, Version::NEWEST);
    simulated.ask(shard, DiskRequest::Save { slot: SlotName::ReplicaStatus, bytes: noise(seed, 50) });
    for number in 1..=RECORDS {
        simulated
            .ask(shard, DiskRequest::Append(LogRecord { lsn: Lsn(number.into()), bytes: written(number) }));
    }
    while simulated.complete_next() {}
    fault(&mut simulated.disk, &mut SimRng::new(seed, "fault")).unwrap();
    assert!(simulated.disk.assess_log_damage());
    let predicted: usize = simulated.disk.log_losses().values().map(|loss| loss.keys.len()).sum();
    if seed.is_multiple_of(2) {
        simulated.disk.crash_during_start(&mut SimRng::new(seed, "start"));
    }

    let mut simulated = simulated.killed();
    let verdicts = simulated.disk.take_damage_report().log_recoveries;
    assert!(!verdicts.is_empty() && verdicts.iter().all(Result::is_ok), "{verdicts:?}");
    simulated.ask(shard, DiskRequest::Recover);
    let Feedback::RecoveredLog { records, .. } = simulated.answer(shard) else { panic!("expected the log") };
    assert_eq!(records.len(), RECORDS as usize);
    let mut losses = 0;
    for (number, found) in
        (1..=RECORDS).zip(records).filter(|(number, found)| found.bytes != written(*number))
    {
        assert_eq!(
            LossRecord::decode(&found.bytes),
            HashedKey::of(key(number).as_bytes()).map(LossRecord::Key)
        );
        losses += 1;
    }
    assert_eq!(losses, predicted);
    losses
}

#[test]
fn only_destroyed_log_records_are_lost() {
    let total = |fault: LogFault| (0..20).map(|seed| losses_after(fault, seed)).sum::<usize>();
    assert_eq!(total(Disk::flip_log_bit), 0);
    assert_eq!(total(Disk::damage_tail), 0);
    assert_eq!(total(Disk::damage_slot_copy), 0);
    assert!(total(Disk::damage_log_records) > 0);
    assert!(total(Disk::cut_log_end) > 0);
}

#[test]
fn simulated_disk_matches_a_map_model() {
    for seed in 0..SEEDS {
        let mut rng = SimRng::new(seed, "steps");
        let mut number = || u32::try_from(rng.below(1 << 32)).unwrap();
        let steps: Vec<[u32; 3]> = (0..STEPS).map(|_| [number(), number(), number()]).collect();
        model::check(Simulated::new(seed), steps);
    }
}
