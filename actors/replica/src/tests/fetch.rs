//! Operations on a key in an SSTable wait for its block, and then run in order.

use super::*;

/// A restarted shard with key "k" in an SSTable.
fn in_a_table() -> Bench {
    let mut bench = Bench::warm(flushing_config(), FakeDisk::default());
    bench.mint("k", write(1, "a", Supersedes::Present));
    bench.sync();
    bench.serve_disk();
    assert_eq!((bench.disk.tables(), bench.disk.synced.len()), (1, 0));
    let tables = Count::Tables { shard: 0, tables: 1 };
    assert!(bench.counts.contains(&tables), "{:?}", bench.counts);
    Bench::warm(config(2), bench.disk)
}

#[test]
fn a_read_is_answered_once_its_block_arrives() {
    let mut bench = in_a_table();
    let (read, answers) = bench.read("k", ReadMode::Full);
    assert_eq!(answers, []);
    assert_eq!(bench.disk.asked.len(), 1);
    let answers = bench.serve_disk();
    let [(seq, Body::Replicated(ReplicaReply::State { state, .. }))] = &answers[..] else {
        panic!("{answers:?}")
    };
    assert_eq!((*seq, values(state)), (read, vec!["a".to_string()]));
    assert!(bench.replica.shard.log.budget.is_unused());
    assert_eq!(bench.read("k", ReadMode::Full).1, [], "one miss does not cache the block");
    bench.serve_disk();
    assert_eq!(bench.read("k", ReadMode::Full).1.len(), 1);
    assert!(bench.counts.contains(&Count::Cache { hit: true }));
    assert!(bench.counts.contains(&Count::Cache { hit: false }));
}

#[test]
fn a_write_does_not_cache_its_block() {
    let mut bench = in_a_table();
    for _ in 0..3 {
        // A known retry changes nothing, so the key stays out of the memtable.
        assert_eq!(bench.mint("k", write(1, "a", Supersedes::Present)).1, []);
        assert_eq!(values(&minted_state(&bench.serve_disk())), ["a"]);
    }
    assert!(!bench.counts.contains(&Count::Cache { hit: true }));
}

#[test]
fn operations_on_a_key_run_in_order_and_do_not_block_other_keys() {
    let mut bench = in_a_table();
    let (before, _) = bench.read("k", ReadMode::Full);
    let (mint, answers) = bench.mint("k", write(2, "b", Supersedes::Present));
    assert_eq!(answers, []);
    let (after, _) = bench.read("k", ReadMode::Full);
    let (retry, _) = bench.mint("k", write(2, "b", Supersedes::Present));
    assert_eq!(bench.disk.asked.len(), 1, "one block read serves all");
    let (other, answers) = bench.mint("other", write(3, "c", Supersedes::Present));
    assert_eq!(answers.len(), 1);

    let answers = bench.serve_disk();
    let order: Vec<u64> = answers.iter().map(|(seq, _)| *seq).collect();
    assert_eq!(order, [before, mint, retry]);
    assert_eq!(values(&minted_state(&answers[1..])), ["b"]);
    let durable: Vec<u64> = bench.sync().iter().map(|(seq, _)| *seq).collect();
    assert_eq!(durable, [after, other, mint, retry]);
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn waiting_for_a_block_is_bounded_and_ends_with_the_deadline() {
    let mut bench = in_a_table();
    bench.replica.shard.log.budget = crate::shard::pending::PendingBudget::new(2, 1 << 20);
    let (first, _) = bench.read("k", ReadMode::Full);
    let place = bench.place(&key("k"));
    let request = ReplicaRequest::ReadState { place, key: key("k"), want: ReadMode::Full };
    bench.ask(Header { deadline: Tick(20), ..Header::default() }, request);
    assert_refused(bench.read("k", ReadMode::Full), Refusal::Busy);
    bench.now.tick = Tick(21);
    let answered: Vec<u64> = bench.serve_disk().iter().map(|(seq, _)| *seq).collect();
    assert_eq!(answered, [first]);
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn a_queued_operation_is_admitted_again_after_a_ring_change() {
    let mut bench = in_a_table();
    let (mint, _) = bench.mint("k", write(2, "b", Supersedes::Present));
    let mut newer = ring();
    newer.ring_version = RingVersion(2);
    newer.keyspaces[0].since = RingVersion(2);
    bench.step(Event::Fact(Fact::RingAdopted(Arc::new(newer))));
    assert_eq!(bench.serve_disk(), [(mint, refused(Refusal::StaleStep(RingVersion(2))))]);
}

#[test]
fn a_corrupt_block_fails_its_read_and_the_unsynced_writes_of_its_partition() {
    let mut bench = in_a_table();
    let (read, _) = bench.read("k", ReadMode::Full);
    let partition_of = |name: &str| bench.place(&key(name)).partition;
    let mut names = (0..1000).map(|number| format!("j{number}"));
    let neighbour = names.find(|name| partition_of(name) == partition_of("k")).unwrap();
    let (other, _) = bench.mint(&neighbour, write(2, "b", Supersedes::Present));
    let Some(DiskRequest::Fetch { ticket, .. }) = bench.disk.asked.pop_front() else { panic!() };
    let stray = anser_machine::FetchId(ticket.0 + 1);
    assert_eq!(bench.own(Feedback::FetchFailed { ticket: stray }), [], "an unknown ticket");
    // The write's outcome is unknown, and the read's key is lost.
    let answers = [(other, refused(Refusal::Crashed)), (read, refused(Refusal::Lost))];
    assert_eq!(bench.report_damage(Feedback::FetchFailed { ticket }), answers);
    assert_eq!(bench.facts.last(), Some(&true), "the shard keeps serving");
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn full_memtables_refuse_writes_but_not_reads_until_they_are_flushed() {
    let mut bench = Bench::warm(flushing_config(), FakeDisk::default());
    let mut busy = None;
    for seq in 1..100 {
        let (op, answers) = bench.mint("k", write(seq, "v", Supersedes::Present));
        if answers == [(op, refused(Refusal::Busy))] {
            busy = Some(seq);
            break;
        }
    }
    let busy = busy.expect("the memtable is bounded");
    assert_refused(bench.store("j", &foreign(200, "v")), Refusal::Busy);
    bench.sync();
    assert_eq!(bench.read("k", ReadMode::Full).1.len(), 1);
    bench.serve_disk();
    assert_eq!(bench.mint("j", write(busy, "v", Supersedes::Present)).1.len(), 1);
    assert!(bench.counts.iter().any(|count| matches!(count, Count::MemtableBytes { shard: 0, .. })));
}
