//! A replica erases only the tombstones that the GC request names.

use super::*;

#[test]
fn a_value_written_after_gc_selected_the_tombstone_survives() {
    for (later, expected) in
        [(None, vec![]), (Some(write(2, "new", Supersedes::Nothing)), vec!["tombstone", "new"])]
    {
        let mut bench = Bench::new();
        let delete = Write { body: anser_model::Body::Tombstone, ..write(1, "", Supersedes::Present) };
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
