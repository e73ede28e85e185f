//! I-45: a state with cells leaves the shard only once it is durable, on every path.

use super::*;
use anser_proto::queries::scan::{KeySelection, ListKeys, WantedStates};
use anser_proto::quorum::sync::KeyRange;

/// An empty replica for each durability.
fn both_durabilities() -> [Bench; 2] {
    let mut interval = ring();
    interval.keyspaces[0].durability = Durability::Interval;
    [empty(), started(config(1), FakeDisk::default(), interval)]
}

/// Every request that returns the state of key "k", with the role that sends it.
fn readers(bench: &Bench) -> Vec<(Role, ReplicaRequest)> {
    let place @ KeyLocation { keyspace, partition, gc_generation } = bench.place(&key("k"));
    let range = KeyRange { keyspace, from: 0, to: u32::MAX, after: None, until: None };
    let list = |has_values| {
        let prefix = Bytes::new();
        let keys = KeySelection {
            keyspace,
            partition,
            first: 0,
            last: u32::MAX,
            prefix,
            has_values,
            defers_large: false,
        };
        ReplicaRequest::ListKeys(Box::new(ListKeys {
            keys,
            gc_generation,
            states: WantedStates::Except(vec![]),
        }))
    };
    let unedited = ReplicaRequest::ApplyCommands(Box::new(bench.batch("k", &[remove(&["absent"])])));
    vec![
        (Role::Coordinator, ReplicaRequest::ReadState { place, key: key("k"), want: ReadMode::Full }),
        (Role::Replica, ReplicaRequest::ReadPage { partition, gc_generation, after: None }),
        (
            Role::Replica,
            ReplicaRequest::ReadRange { partition, gc_generation, range: Box::new(range), except: vec![] },
        ),
        (Role::Coordinator, list(true)),
        (Role::Coordinator, list(false)),
        (Role::Coordinator, unedited),
    ]
}

fn returned_state(body: &Body) -> KeyState {
    decoded(match body {
        Body::Replicated(ReplicaReply::State { state, .. }) => state,
        Body::Replicated(ReplicaReply::Applied(applied)) => &applied.state,
        Body::Replicated(ReplicaReply::Page { entries, .. } | ReplicaReply::Range { entries, .. }) => {
            &entries[0].state
        }
        Body::Replicated(ReplicaReply::Keys(listing)) => &listing.entries[0].state.as_ref().unwrap().1,
        other => panic!("{other:?}"),
    })
}

#[test]
fn every_read_returns_cells_and_waits_for_their_sync() {
    for reader in 0..readers(&empty()).len() {
        for mut bench in both_durabilities() {
            assert_eq!(bench.submit(bench.batch("k", &[add(&["a"])])), []);
            let (role, request) = readers(&bench).remove(reader);
            let (read, immediate) = bench.ask(Header { role, ..Header::default() }, request.clone());
            assert_eq!(immediate, [], "{request:?}");
            let answers = bench.sync_batched();
            let (_, body) = answers.iter().find(|(seq, _)| *seq == read).unwrap();
            assert_eq!(returned_state(body), decoded(&applied(&answers[..1]).state), "{request:?}");
        }
    }
}

#[test]
fn a_put_on_a_key_with_cells_is_replicated_only_after_the_sync() {
    for mut bench in both_durabilities() {
        bench.submit(bench.batch("k", &[add(&["a"])]));
        let put = Write { issued: Hlc::from_ms(WALL_MS + 1), ..write(1, "v", Supersedes::Older) };
        for _attempt in 0..2 {
            assert_eq!(bench.mint("k", put.clone()).1, []);
        }
        assert_eq!(bench.replica.waiting(), 3, "each request takes one place");
        let answers = bench.sync_batched();
        assert_eq!(values(&minted_state(&answers[1..])), ["v"]);
        assert!(matches!(answers.last(), Some((_, Body::Replicated(ReplicaReply::DurableAll { .. })))));
    }
}

#[test]
fn the_newest_timestamp_is_reported_without_a_sync() {
    let mut bench = empty();
    bench.submit(bench.batch("k", &[add(&["a"])]));
    let (read, answers) = bench.read("k", ReadMode::Stamp);
    let newest = decoded(&applied(&bench.sync()).state).newest();
    let stamp = ReplicaReply::Stamp { newest, has_cells: true, gc_generation: GcGeneration(0) };
    assert_eq!(answers, [(read, Body::Replicated(stamp))]);
}

#[test]
fn replicas_that_differ_only_in_cells_have_different_merkle_trees() {
    let root = |commands: &[Command]| {
        let mut bench = empty();
        bench.store("k", &updated_elsewhere(KeyState::default(), commands));
        bench.sync();
        let tree = |bench: &Bench| bench.replica.leaves(bench.place(&key("k")).partition, KEYSPACE).cloned();
        let written = tree(&bench);
        assert_eq!(tree(&bench.after_power_cut()), written);
        written
    };
    let roots = [root(&[]), root(&[add(&["a"])]), root(&[add(&["b"])]), root(&[add(&["a"]), remove(&["a"])])];
    assert!((0..4).all(|at| !roots[..at].contains(&roots[at])), "{roots:?}");
}
