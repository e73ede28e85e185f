//! Anti-entropy with a slow peer, and the lag that it reports.

use super::*;

fn lag_ms(syncer: &mut Syncer, ms: u64) -> u64 {
    let mut out = Outbox::new();
    syncer.anti_entropy().make_lag_report_due();
    syncer.anti_entropy().report_lag(at(ms).tick, &mut out);
    match out.drain().collect::<Vec<_>>().as_slice() {
        [Effect::Count(Count::ReplicationLag { peer: OTHER, ms })] => *ms,
        other => panic!("{other:?}"),
    }
}

/// A syncer that scheduled the repair of tree 1 at 2 s, and its request.
fn repairing() -> (Syncer, Envelope) {
    let mut syncer = compared(&[1]);
    assert_eq!(lag_ms(&mut syncer, 1_000), 0, "a write may be in flight");
    let repair = compare(&mut syncer, 2_000, &[1]).remove(0);
    (syncer, repair)
}

#[test]
fn lag_grows_until_the_repair_succeeds() {
    let (mut syncer, repair) = repairing();
    assert_eq!(lag_ms(&mut syncer, 3_000), 1_000);
    step(&mut syncer, 3_000, answer(&repair, REPAIRED));
    assert_eq!(lag_ms(&mut syncer, 3_100), 0);
}

#[test]
fn lag_survives_a_failed_repair_until_the_trees_are_equal() {
    let (mut syncer, repair) = repairing();
    let comparison = step(&mut syncer, 12_000, answer(&repair, Body::Refused(Refusal::NotServing))).remove(0);
    assert_eq!(lag_ms(&mut syncer, 13_000), 11_000);
    step(&mut syncer, 13_000, differ(&comparison, &[]));
    assert_eq!(lag_ms(&mut syncer, 14_000), 0);
}

#[test]
fn lag_ignores_a_tree_that_is_no_longer_shared() {
    let (mut syncer, _) = repairing();
    let comparison = step(&mut syncer, 4_000, Some(roots(&[(0, 5)]))).remove(0);
    step(&mut syncer, 4_000, differ(&comparison, &[]));
    assert_eq!(lag_ms(&mut syncer, 5_000), 0);
}

#[test]
fn lag_grows_while_the_peer_is_silent_or_down() {
    let (mut syncer, comparison) = comparing();
    assert_eq!(lag_ms(&mut syncer, 1_000), 1_000);
    step(&mut syncer, 1_000, differ(&comparison, &[]));
    step(&mut syncer, 2_000, Some(peers(PeerState::Dead)));
    assert_eq!(lag_ms(&mut syncer, 62_000), 60_000);
}

#[test]
fn lag_outlasts_an_outage_until_the_missed_writes_are_repaired() {
    let mut syncer = compared(&[]);
    step(&mut syncer, 1_000, Some(peers(PeerState::Dead)));
    let comparison = step(&mut syncer, 61_000, Some(peers(PeerState::Alive))).remove(0);
    step(&mut syncer, 61_000, differ(&comparison, &[1]));
    assert_eq!(lag_ms(&mut syncer, 62_000), 61_000);
    let repair = compare(&mut syncer, 63_000, &[1]).remove(0);
    assert_eq!(lag_ms(&mut syncer, 64_000), 63_000);
    step(&mut syncer, 64_000, answer(&repair, REPAIRED));
    assert_eq!(lag_ms(&mut syncer, 64_000), 0);
}

#[test]
fn queued_trees_count_as_lag_only_while_repairs_find_missing_keys() {
    let all: Vec<u16> = (0..16).collect();
    // Each repair takes 100 ms, and the pattern gives the keys that it fetches.
    let lag_after = |pattern: [u64; 8]| {
        let roots: Vec<_> = all.iter().map(|partition| (*partition, 1)).collect();
        let (mut syncer, comparison) = comparing_in(ring_of(16), &roots);
        step(&mut syncer, 1, differ(&comparison, &all));
        let mut repairs = compare(&mut syncer, 2_000, &all);
        for (ms, keys) in (2_100..).step_by(100).zip(pattern) {
            let repaired =
                answer(&repairs.remove(0), Body::Synced(SyncReply::TreeRepaired { keys, bytes: 0 }));
            repairs.extend(step(&mut syncer, ms, repaired));
            repairs.extend(step(&mut syncer, ms + 50, None));
        }
        lag_ms(&mut syncer, 3_000)
    };
    assert_eq!(lag_after([0; 8]), 0, "the differences are writes in flight");
    assert_eq!(lag_after([9, 0, 0, 0, 9, 0, 0, 0]), 1_000, "a catch-up has some fruitless repairs");
}

#[test]
fn comparison_timeout_follows_the_link() {
    let (mut syncer, mut comparison) = comparing();
    let mut ms = 0;
    for timeout_ms in [2_000, 4_000, 8_000, 16_000, 32_000, 32_000] {
        ms += timeout_ms;
        assert_eq!(comparison.deadline, at(ms).tick);
        step(&mut syncer, ms, None);
        ms += 1_500;
        comparison = step(&mut syncer, ms, None).remove(0);
    }
    for (took_ms, timeout_ms) in [(5_000, 10_000), (1, 2_000)] {
        step(&mut syncer, ms + took_ms, differ(&comparison, &[]));
        ms += took_ms + COMPARE_INTERVAL_MS;
        comparison = step(&mut syncer, ms, None).remove(0);
        assert_eq!(comparison.deadline, at(ms + timeout_ms).tick);
    }
}

#[test]
fn every_tree_gets_a_turn_while_all_stay_behind() {
    let all = [0, 1, 2, 3, 4, 5, 6, 7];
    let (mut syncer, comparison) = comparing_in(ring(), &all.map(|partition| (partition, 1)));
    let mut pending = vec![comparison];
    let mut repaired = BTreeSet::new();
    for ms in (0..30_000).step_by(1_500) {
        pending.extend(step(&mut syncer, ms, None));
        let comparisons: Vec<Envelope> = pending.extract_if(.., |request| request.to.node == OTHER).collect();
        pending.extend(comparisons.iter().flat_map(|request| step(&mut syncer, ms, differ(request, &all))));
        if !pending.is_empty() {
            let repair = pending.remove(0);
            repaired.insert(repair.to.slot);
            pending.extend(step(&mut syncer, ms, answer(&repair, REPAIRED)));
        }
    }
    assert_eq!(repaired.len(), all.len());
}
