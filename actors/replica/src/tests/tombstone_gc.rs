//! A replica erases only the tombstones that the GC request names.

use super::*;

#[test]
fn a_value_written_after_gc_selected_the_tombstone_survives() {
    for (later, expected) in
        [(None, vec![]), (Some(write(2, "new", Supersedes::Nothing)), vec!["tombstone", "new"])]
    {
        let mut bench = Bench::new();
        let delete = Write { body: anser_model::VersionBody::Tombstone, ..write(1, "", Supersedes::Present) };
        let (_, tombstone) = bench.minted("k", delete);
        if let Some(later) = later {
            bench.minted("k", later);
        }
        bench.now.wall_ms += 60_000;
        let place = bench.place(&key("k"));
        let (gc, _) = bench
            .ask(Header::default(), ReplicaRequest::PurgeState { place, key: key("k"), state: tombstone });
        assert!(bench.sync().contains(&(gc, DURABLE)));
        let (_, answers) = bench.read("k", ReadMode::Full);
        let state = read_state(&answers);
        assert_eq!(*state == KeyState::default().encode(), expected.is_empty());
        assert_eq!(values(state), expected);
    }
}

#[test]
fn purge_waits_for_a_flush_while_the_memtables_are_full() {
    let mut config = config(1);
    config.limits.engine.memtable_bytes = 1;
    config.limits.engine.frozen_max = 1;
    let mut bench = Bench::warm(config, FakeDisk::default());
    bench.minted("other", write(1, "value", Supersedes::Nothing));
    let delete = Write { body: anser_model::VersionBody::Tombstone, ..write(2, "", Supersedes::Present) };
    let (_, state) = bench.minted("k", delete);
    bench.now.wall_ms += 60_000;
    let purge = ReplicaRequest::PurgeState { place: bench.place(&key("k")), key: key("k"), state };
    assert_refused(bench.ask(Header::default(), purge.clone()), Refusal::Busy);

    bench.serve_disk();
    let (gc, mut answers) = bench.ask(Header::default(), purge);
    answers.extend(bench.serve_disk());
    answers.extend(bench.sync());
    assert!(answers.contains(&(gc, DURABLE)), "{answers:?}");
}
