//! Which table is scrubbed when, and what follows a scrub that finds damage.

use super::*;
use anser_machine::ValueReference;
use anser_proto::risk::ScrubStatus;
use anser_storage::store::scrub::ScrubPosition;

const PERIOD_MS: u64 = 80_000;

/// A compactor on a disk that replies at once, and whose compactions fail.
struct Rig {
    compactor: Compactor,
    now_ms: u64,
    slot: Option<ScrubPosition>,
    damaged: Vec<u64>,
    /// The time and table of each scrub.
    scrubs: Vec<(u64, u64)>,
    compactions: Vec<CompactionInputs>,
    status: Option<ScrubStatus>,
}

/// SSTables with these IDs and sizes, each in its own group, so that they need no compaction.
fn sstables(sizes: &[(u16, u64)]) -> Vec<TableSummary> {
    let sstable = |&(id, bytes): &(u16, u64)| {
        let table = tables(id.into()..u64::from(id) + 1, 0)[0].clone();
        TableSummary { group: id, bytes, ..table }
    };
    sizes.iter().map(sstable).collect()
}

/// The same, with heads that reference all of value table 0 between them.
fn with_heads(sizes: &[(u16, u64)]) -> Vec<TableSummary> {
    let reference = ValueReference { table: TableId(0), table_bytes: 2 * sizes.len() as u64, bytes: 2 };
    sstables(sizes).into_iter().map(|table| TableSummary { values: [reference].into(), ..table }).collect()
}

impl Rig {
    fn new(slot: Option<ScrubPosition>, sstables: &[TableSummary]) -> Rig {
        let compactor = Compactor::new(Some(PERIOD_MS));
        let (damaged, scrubs, compactions) = Default::default();
        let mut rig = Rig { compactor, now_ms: 0, slot, damaged, scrubs, compactions, status: None };
        rig.report(sstables);
        rig
    }

    fn now(&self) -> Now {
        Now { wall_ms: self.now_ms, ..at(self.now_ms) }
    }

    fn report(&mut self, sstables: &[TableSummary]) {
        let horizons = Default::default();
        self.deliver(Event::Fact(Fact::TablesChanged { shard: 0, tables: sstables.into(), horizons }));
    }

    fn deliver(&mut self, event: Event) {
        let mut out = Outbox::new();
        self.compactor.handle(self.now(), event, &mut out);
        self.carry_out(out);
    }

    fn carry_out(&mut self, mut out: Outbox) {
        for effect in out.drain() {
            let reply = match effect {
                Effect::Disk(DiskRequest::Load { slot }) => {
                    Feedback::Loaded { slot, bytes: self.slot.map(|position| position.encode().into()) }
                }
                Effect::Disk(DiskRequest::Save { slot, bytes }) => {
                    self.slot = ScrubPosition::decode(&bytes);
                    Feedback::Saved { slot }
                }
                Effect::Disk(DiskRequest::Scrub { table }) => {
                    self.scrubs.push((self.now_ms, table.0));
                    Feedback::Scrubbed { is_damaged: self.damaged.contains(&table.0) }
                }
                Effect::Disk(DiskRequest::Compaction { shard, inputs, .. }) => {
                    self.compactions.push(inputs);
                    Feedback::Compacted { shard, bytes: None }
                }
                Effect::Publish(Fact::ScrubChanged(status)) => {
                    self.status = status;
                    continue;
                }
                other => panic!("{other:?}"),
            };
            self.deliver(Event::Own(reply));
        }
    }

    fn run_until(&mut self, until_ms: u64) {
        while let Some((tick, _)) =
            self.compactor.next_timeout().filter(|(tick, _)| tick.0 <= until_ms * 1000)
        {
            self.now_ms = tick.0 / 1000;
            let mut out = Outbox::new();
            self.compactor.handle_timeout(self.now(), &mut out);
            self.carry_out(out);
        }
        self.now_ms = until_ms;
    }

    fn scrubbed(&self) -> Vec<u64> {
        self.scrubs.iter().map(|(_, table)| *table).collect()
    }
}

#[test]
fn pass_reads_every_table_once_and_pauses_in_proportion_to_size() {
    let mut rig = Rig::new(None, &with_heads(&[(1, 1), (2, 3)]));
    rig.run_until(90_000);
    assert_eq!(rig.scrubs, [(10_000, 0), (50_000, 1), (60_000, 2), (90_000, 0)]);
    assert_eq!(rig.compactions, []);
}

#[test]
fn new_tables_do_not_prolong_a_pass() {
    let mut rig = Rig::new(None, &sstables(&[(1, 1), (2, 1)]));
    rig.run_until(10_000);
    rig.report(&sstables(&[(1, 1), (2, 1), (3, 2)]));
    rig.run_until(110_000);
    assert_eq!(rig.scrubbed(), [1, 2, 1, 2, 3]);
}

#[test]
fn node_that_restarts_often_completes_its_passes() {
    let mut slot = None;
    for expected in [1, 2, 3, 1] {
        let mut rig = Rig::new(slot, &sstables(&[(1, 1), (2, 1), (3, 1)]));
        rig.run_until(10_000);
        assert_eq!(rig.scrubbed(), [expected]);
        slot = rig.slot;
    }
}

#[test]
fn damaged_sstable_is_compacted_once_per_pass() {
    let mut rig = Rig::new(None, &sstables(&[(1, 1), (2, 1)]));
    rig.damaged.push(1);
    rig.run_until(100_000);
    assert_eq!(rig.scrubbed(), [1, 2, 1]);
    assert_eq!(rig.compactions, [TableId(1); 2].map(CompactionInputs::Single));
}

#[test]
fn sstable_with_a_little_dropped_data_is_compacted_in_its_turn() {
    let mut sstables = sstables(&[(1, 1000), (2, 1000)]);
    sstables[1].dropped = 1;
    let mut rig = Rig::new(None, &sstables);
    rig.run_until(49_000);
    assert_eq!(rig.compactions, []);
    rig.run_until(60_000);
    assert_eq!(rig.compactions, [CompactionInputs::Single(TableId(2))]);
}

#[test]
fn damaged_value_table_is_vacated_by_each_sstable_once_that_may_be_compacted() {
    let relocation = |id| CompactionInputs::Relocation { table: TableId(id), value_tables: vec![TableId(0)] };
    let mut heads = with_heads(&[(1, 1), (2, 1), (3, 1)]);
    heads[2].awaits_repair = true;
    let mut rig = Rig::new(None, &heads);
    rig.damaged.push(0);
    rig.run_until(11_000);
    assert_eq!(rig.compactions, [1, 2].map(relocation));
    // A repair has replaced the first SSTable.
    rig.report(&with_heads(&[(4, 1), (2, 1), (3, 1)]));
    rig.run_until(12_000);
    assert_eq!(rig.compactions, [1, 2, 4, 3].map(relocation));
}

#[test]
fn status_follows_only_the_tables_that_are_intact() {
    let status = |since_ms, has_finished, due_at_ms| Some(ScrubStatus { since_ms, has_finished, due_at_ms });
    let mut rig = Rig::new(None, &sstables(&[(1, 1)]));
    rig.run_until(0);
    assert_eq!(rig.status, status(0, false, 10_000));
    rig.run_until(10_000);
    assert_eq!(rig.status, status(10_000, true, 90_000));
    rig.damaged.push(1);
    rig.run_until(100_000);
    assert_eq!(rig.status, status(10_000, true, 90_000));
    rig.report(&[]);
    rig.run_until(200_000);
    assert_eq!(rig.status, None);
}
