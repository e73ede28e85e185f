//! After a snapshot, reads an exact point from the same pins, and applies it to a consumer's mirror.

use super::{name_of, pins_to_read};
use crate::clients::{ExactReading, Reading};
use crate::invariants::exact_points_are_snapshots;
use crate::oracle::snapshots::{RevisedValue, RoundMirror};
use crate::recorder::{Invariant, Situation};
use crate::rng::SimRng;
use crate::workloads::env::Env;
use anser_proto::drivers::snapshot::{ExactResolver, ResolvedChange};
use anser_proto::queries::snapshot::{ExactPage, ExactSelection, ReadChanges, SnapshotRequest};

/// Probability, per million, that the snapshot and the exact point are read from the same majorities.
const FIXED_QUORUMS: u64 = 500_000;

pub(super) fn begin(reading: &mut Reading, mirror: RoundMirror, rng: &mut SimRng) {
    reading.has_fixed_quorums = rng.chance(FIXED_QUORUMS);
    reading.exact = Some(ExactReading { mirror, resolver: ExactResolver::new(reading.cut.time_ms) });
}

/// The request for the next page or primary. Checks the point once it has been read.
pub(super) fn next_read(env: &mut Env<'_>, reading: &mut Reading) -> Option<SnapshotRequest> {
    let exact = reading.exact.as_ref()?;
    let keyspace_id = exact.mirror.keyspace;
    let primary = exact.resolver.missing_primaries().next().cloned();
    let (partition, keys) = if reading.partition.0 < env.oracle.initial.partitions {
        let checkpoints = exact.mirror.cursor.checkpoints();
        (
            reading.partition,
            ExactSelection::Changed { checkpoints, from: reading.from.clone(), last: u32::MAX },
        )
    } else if let Some(primary) = primary {
        env.recorder.sometimes(Situation::ExactPointReadPrimary);
        (env.oracle.initial.partition_of(keyspace_id, &primary), ExactSelection::Primary(primary))
    } else {
        let exact = reading.exact.take()?;
        check(env, reading, exact);
        return None;
    };
    let keyspace = name_of(env.oracle, keyspace_id);
    let quorum = pins_to_read(&reading.cut, keyspace_id, partition, reading.has_fixed_quorums);
    Some(SnapshotRequest::ReadChanges(ReadChanges { keyspace, keyspace_id, partition, keys, quorum }))
}

pub(super) fn take_page(reading: &mut Reading, request: &ReadChanges, page: ExactPage) {
    let exact = reading.exact.as_mut().expect("an exact point");
    reading.failures = 0;
    if matches!(request.keys, ExactSelection::Primary(_)) {
        let primary = page.entries.into_iter().next().expect("the primary");
        return exact.resolver.defer(primary).expect("few transactions");
    }
    for changed in page.entries {
        if let Some(change) = exact.resolver.observe(changed).expect("valid content") {
            apply(&mut exact.mirror, change);
        }
    }
    reading.partition.0 += u16::from(page.next.is_none());
    reading.from = page.next.unwrap_or_default();
}

fn apply(mirror: &mut RoundMirror, ResolvedChange { key, content }: ResolvedChange) {
    mirror.keys.insert(key, content.and_then(|content| content.entry).as_ref().map(RevisedValue::of));
}

fn check(env: &mut Env<'_>, reading: &Reading, mut exact: ExactReading) {
    while let Some(change) = exact.resolver.next_deferred().expect("valid content") {
        apply(&mut exact.mirror, change);
    }
    let snapshot = reading.has_fixed_quorums.then_some(&reading.contents);
    let result =
        exact_points_are_snapshots::check(env.oracle.history_of(&reading.cut), &exact.mirror, snapshot);
    env.recorder.sometimes(Situation::ExactPointCompleted);
    env.recorder.verify(Invariant::ExactPointsAreSnapshots, result);
}
