//! Conditions that stop a shard: disk failure, a corrupt log, a duplicate instance ID, a stale directory.

use super::*;

#[test]
fn a_failed_disk_refuses_pending_and_new_requests() {
    let mut bench = Bench::new();
    let (mint, _) = bench.mint("k", write(1, "a", Supersedes::Present));
    let (read, _) = bench.read("k", ReadMode::Full);
    let gone = refused(Refusal::DiskFailed);
    assert_eq!(bench.own(Feedback::DiskFailed), [(mint, gone.clone()), (read, gone.clone())]);
    assert_eq!(bench.facts.last(), Some(&false));
    assert_eq!(bench.own(Feedback::DiskFailed), []);
    assert_answered(bench.read("k", ReadMode::Full), gone);
    assert_eq!(bench.sync(), [], "a sync that is reported late acknowledges nothing");
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn a_read_only_disk_still_serves_durable_data() {
    let mut bench = Bench::new();
    bench.mint("old", write(1, "a", Supersedes::Nothing));
    bench.sync();
    let (mint, _) = bench.mint("new", write(2, "b", Supersedes::Nothing));
    let (read, _) = bench.read("new", ReadMode::Full);
    let gone = refused(Refusal::DiskFailed);
    assert_eq!(bench.own(Feedback::ReadOnly), [(mint, gone.clone()), (read, gone.clone())]);
    assert_eq!(bench.own(Feedback::ReadOnly), []);
    assert_eq!(bench.facts.last(), Some(&true), "the shard serves");

    let (_, answers) = bench.read("old", ReadMode::Full);
    assert!(matches!(answers[0].1, Body::Replicated(ReplicaReply::State { .. })), "{answers:?}");
    let (read, answers) = bench.read("new", ReadMode::Full);
    assert_eq!(answers, [(read, gone)], "unsynced state is not returned");

    // Free space does not help until the store is reopened.
    bench.step(Event::Fact(Fact::DiskSpaceChanged(DiskSpace {
        level: SpaceLevel::Enough,
        free_bytes: 9,
        writable_bytes: 0,
    })));
    assert_refused(bench.mint("old", write(3, "c", Supersedes::Nothing)), Refusal::DiskFull);
    assert!(bench.replica.shard.log.budget.is_unused());
}

#[test]
fn a_disk_that_fails_in_recovery_leaves_the_shard_stopped() {
    let mut bench = Bench::cold(config(1), FakeDisk::default());
    bench.adopt_ring();
    bench.timeout();
    bench.own(Feedback::DiskFailed);
    bench.recover();
    assert_eq!(bench.facts, [false]);
    assert_refused(bench.read("k", ReadMode::Full), Refusal::DiskFailed);
}

#[test]
fn an_unknown_dot_with_the_own_instance_id_stops_the_shard() {
    let mut ahead = KeyState::default();
    ahead.mint(actor(1, 1), TIMED_COUNTER_MIN + 2, &write(9, "clone's", Supersedes::Nothing)).unwrap();
    let not_serving = refused(Refusal::NotServing);

    let mut bench = Bench::new();
    let (mint, _) = bench.mint("j", write(1, "a", Supersedes::Present));
    let (store, answers) = bench.store("k", &ahead);
    // The mint was applied, so its refusal must leave the outcome unknown.
    assert_eq!(answers, [(mint, refused(Refusal::Crashed)), (store, not_serving.clone())]);
    assert_eq!(bench.facts.last(), Some(&false));

    let mut bench = Bench::new();
    assert_answered(bench.mint("k", write(1, "a", seen(&ahead.encode()))), not_serving);

    // A state that the shard minted itself is accepted.
    let mut bench = Bench::new();
    let state = bench.minted("k", write(1, "a", Supersedes::Present)).1;
    let (_, answers) = bench.store("k", &KeyState::decode(&state).unwrap());
    assert_eq!(answers, []);
    assert_eq!(bench.sync().len(), 2);
}

#[test]
fn disk_results_for_a_previous_generation_are_ignored() {
    let mut bench = Bench::cold(config(2), FakeDisk::default());
    bench.adopt_ring();
    bench.timeout();
    let meta = Bytes::from_static(b"?");
    let table = anser_machine::StoredTable {
        id: anser_machine::TableId(1),
        group: 0,
        age: 1,
        bytes: 1,
        data_bytes: 1,
        obsoletes: 0,
        pruned: 1,
        dropped: anser_machine::GroupTrees::new(),
        meta,
    };
    let stray = [
        Feedback::Durable { through: anser_machine::Lsn(40) },
        Feedback::Fetched { ticket: anser_machine::FetchId(1 << 32), blocks: vec![Bytes::from_static(b"?")] },
        Feedback::Flushed { tables: vec![table.clone()], through: anser_machine::Lsn(4) },
        Feedback::TablesReplaced { removed: vec![], added: vec![table] },
        Feedback::RecoveredLog { records: vec![], next: Some(anser_machine::Lsn(1)) },
    ];
    for feedback in stray {
        assert_eq!(bench.own(feedback), []);
    }
    assert_eq!(bench.facts, [false]);
    bench.recover();
    assert_eq!(bench.facts, [false, true]);
    let (mint, _) = bench.mint("k", write(1, "a", Supersedes::Present));
    assert_eq!(bench.sync(), [(mint, DURABLE)]);
}

#[test]
fn nothing_is_served_until_the_directory_is_known_not_to_be_stale() {
    let mut bench = Bench::warm(config(1), FakeDisk::default());
    bench.mint("k", write(1, "a", Supersedes::Present));
    bench.sync();
    let mut bench = Bench::cold(config(2), core::mem::take(&mut bench.disk));
    bench.adopt_ring();
    bench.timeout();
    bench.read_back();
    assert_eq!(bench.grown, [2], "the position after the last record");
    assert_refused(bench.read("k", ReadMode::Full), Refusal::NotServing);
    assert_refused(bench.ask_page("k", None), Refusal::NotServing);
    assert_eq!(bench.check_directory(DirectoryTrust::Current), []);
    assert_eq!(bench.facts, [false, true]);
    let (_, answers) = bench.read("k", ReadMode::Full);
    assert!(matches!(answers[0].1, Body::Replicated(ReplicaReply::State { .. })), "{answers:?}");
    // A directory that turns out to be stale stops serving.
    bench.check_directory(DirectoryTrust::Stale { replaceable: false });
    let (read, answers) = bench.read("k", ReadMode::Full);
    assert_eq!((answers, bench.facts.last()), (vec![(read, refused(Refusal::NotServing))], Some(&false)));
}

#[test]
fn log_length_reports_are_rate_limited() {
    let mut bench = Bench::warm(config(1), FakeDisk::default());
    bench.grown.clear();
    for number in 0..10 {
        bench.mint("k", write(number, "a", Supersedes::Present));
        bench.sync();
        bench.pass_ms(100);
    }
    assert!((3..=4).contains(&bench.grown.len()), "{:?}", bench.grown);
    assert!(bench.grown.is_sorted());
}
