//! A corrupt SSTable opens holes. The tests in `holes` follow them to their repair.

use super::rebuild::rebuild_from_empty_peers;
use super::*;
use anser_machine::TableId;

/// A shard with key "k" in an SSTable.
pub fn with_a_table() -> Bench {
    let mut bench = Bench::warm(flushing_config(), FakeDisk::default());
    bench.mint("k", write(1, "lost", Supersedes::Present));
    bench.sync();
    bench.serve_disk();
    assert_eq!(bench.disk.tables(), 1);
    bench
}

impl Bench {
    /// Reports damage, and lets the shard find the lost keys. It then opens its holes.
    pub fn report_damage(&mut self, damage: Feedback) -> Vec<Answer> {
        let mut answers = self.own(damage);
        while let Some(hashes) = self.disk.serve_key_hashes() {
            answers.extend(self.own(hashes));
        }
        answers
    }

    /// Syncs the log, and writes the memtable to an SSTable.
    pub fn flush(&mut self) {
        self.sync();
        let (frozen, through) = self.replica.shard.engine.freeze_early().unwrap();
        self.disk.ask(DiskRequest::Flush { frozen, through });
        self.serve_disk();
    }
}

#[test]
fn on_a_read_only_disk_a_corrupt_block_fails_only_its_lookup() {
    let mut bench = with_a_table();
    bench.own(Feedback::ReadOnly);
    bench.disk.bad_blocks = true;
    let (read, _) = bench.read("k", ReadMode::Full);
    assert_eq!(bench.serve_disk(), [(read, refused(Refusal::DiskFailed))]);
    assert!(bench.summary.hole_partitions.is_empty());
    bench.disk.bad_blocks = false;
    bench.read("k", ReadMode::Full);
    assert!(matches!(bench.serve_disk()[0].1, Body::Replicated(ReplicaReply::State { .. })));
}

#[test]
fn corrupt_sstable_opens_a_hole_and_changes_instance_id() {
    let mut bench = with_a_table();
    let instance = bench.replica.instance_id();
    bench.disk.bad_blocks = true;
    let (read, _) = bench.read("k", ReadMode::Full);
    let Some(DiskRequest::Fetch { ticket, .. }) = bench.disk.asked.pop_front() else { panic!() };
    assert_eq!(bench.report_damage(Feedback::FetchFailed { ticket }), [(read, refused(Refusal::Lost))]);
    assert!(bench.summary.hole_partitions.contains(&bench.place(&key("k")).partition));
    assert_eq!(bench.replica.instance_id(), instance.next());
    // The loss is saved before later writes are logged.
    assert!(matches!(
        bench.disk.asked.make_contiguous(),
        [DiskRequest::Save { slot: SlotName::ReplicaStatus, .. }]
    ));
    let (store, answers) = bench.store("k", &foreign(2, "stored"));
    assert_eq!(answers, []);
    assert_eq!(bench.sync(), [(store, DURABLE)]);
    bench.serve_disk();
    assert_eq!(bench.disk.tables(), 2, "later writes are in a new SSTable");
    bench.disk.bad_blocks = false;
    rebuild_from_empty_peers(&mut bench);
    assert!(bench.summary.hole_partitions.is_empty());
    let (_, mut answers) = bench.read("k", ReadMode::Full);
    answers.extend(bench.serve_disk());
    let state = read_state(&answers);
    assert_eq!(values(state), ["stored"]);
    // The new instance ID starts a new counter.
    let minted = bench.minted("new", write(9, "b", Supersedes::Present)).1;
    let minted = KeyState::decode(&minted).unwrap();
    let author = DotAuthor { node: member(1).node, life: instance.next() };
    assert_eq!(minted.context().get(&author), TIMED_COUNTER_MIN + 1);
}

#[test]
fn a_loss_is_published_before_a_write_that_continues_without_the_block() {
    let mut bench = with_a_table();
    bench.store("k", &foreign(2, "stored"));
    let Some(DiskRequest::Fetch { ticket, .. }) = bench.disk.asked.pop_front() else { panic!() };
    bench.own(Feedback::FetchFailed { ticket });
    let hashes = bench.disk.serve_key_hashes().unwrap();
    let mut out = Outbox::new();
    bench.replica.handle(bench.now, Event::Own(hashes), &mut out);
    let order = out.drain().filter_map(|effect| match effect {
        Effect::Disk(DiskRequest::Save { .. }) => Some("save"),
        Effect::Publish(Fact::ReplicasChanged { .. }) => Some("publish"),
        Effect::Disk(DiskRequest::Append(_)) => Some("append"),
        _ => None,
    });
    assert_eq!(Vec::from_iter(order), ["save", "publish", "append"]);
}

#[test]
fn sstables_found_corrupt_at_startup_stay_lost_across_crashes() {
    let mut bench = with_a_table();
    bench.disk.unreadable = true;
    let mut disk = bench.disk;
    for _ in 0..4 {
        let mut bench = Bench::warm(config(2), disk);
        assert_eq!(bench.summary.hole_partitions.len(), 8);
        if let Some(feedback) = bench.disk.serve_one() {
            bench.own(feedback);
        }
        disk = bench.disk;
        disk.crash();
    }
    disk.unreadable = false;
    let mut bench = Bench::warm(config(3), disk);
    bench.serve_disk();
    assert_eq!((bench.summary.hole_partitions.len(), bench.disk.tables()), (8, 1));
    rebuild_from_empty_peers(&mut bench);
    assert!(bench.summary.hole_partitions.is_empty());
}

#[test]
fn a_sole_replica_is_not_wiped() {
    let mut bench = Bench::cold(config(1), with_a_table().disk);
    bench.change_ring(ring_of_one());
    bench.timeout();
    bench.disk.unreadable = true;
    bench.recover();
    bench.serve_disk();
    let place = bench.place(&key("k"));
    let read = ReplicaRequest::ReadState { place, key: key("k"), want: ReadMode::Full };
    assert_refused(bench.ask(Header::default(), read), Refusal::Lost);
    assert_eq!(bench.disk.tables(), 1);

    let lost = Member { folder: DirectoryId([99; 16]), ..member(1) };
    let mut bench =
        Bench::with_ring(ReplicaConfig { member: lost, ..config(1) }, FakeDisk::default(), ring_of_one());
    assert_eq!((bench.summary.serving, bench.summary.alone), (0, 8));
    bench.pass_ms(200_000);
    assert_eq!(
        (bench.asked(), bench.summary.serving),
        (vec![], 0),
        "a lost sole replica never serves as empty"
    );
}

fn ring_of_one() -> Record {
    let mut alone = ring();
    alone.roster.retain(|entry| entry.member == member(1));
    let profiles = [alone.keyspaces[0].replicas.clone()];
    alone.placement =
        anser_model::ring::Placement::compute(RingVersion(1), 8, &profiles, &alone.roster, None).unwrap();
    alone
}

#[test]
fn corruption_found_by_compaction_loses_the_group_once() {
    let mut bench = with_a_table();
    bench.own(group_corrupt());
    bench.own(group_corrupt());
    assert_eq!(bench.summary.holes_found, 8);
    // A compaction that was in progress replaces the SSTable, but fills no hole.
    bench.own(Feedback::TablesReplaced { removed: vec![TableId(1)], added: vec![] });
    bench.serve_disk();
    assert_eq!(bench.summary.hole_partitions.len(), 8);
}
