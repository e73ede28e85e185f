//! I-130: without an operator, every gap with enough sources closes in bounded time, and any other hole
//! raises an alert. Meanwhile, a key outside the gaps of a quorum is readable. Also checked by
//! `tests/sim/src/phases/unattended.rs`.
//!
//! Checks that without an operator, every gap in a replica set closes in bounded time. The exception is a
//! partition in which the faults have left a gap without enough sources. Its replicas then raise an alert.

use crate::actor::SHARDS;
use crate::node::Node;
use crate::oracle::{Cause, Gap, Oracle};

/// Checks the gaps that remain.
pub(crate) fn check(oracle: &Oracle, nodes: &[Node], gaps: &[Gap]) -> Result<(), String> {
    let stuck = oracle.unhealable(gaps);
    let shard_of = |gap: &Gap| u32::from(gap.partition.0) % SHARDS;
    for gap in gaps {
        let summary = nodes[gap.node].summaries.get(&shard_of(gap));
        let is_stuck_hole_of_shard = |other: &Gap| {
            other.cause == Cause::Hole && other.node == gap.node && shard_of(other) == shard_of(gap)
        };
        let has_stuck_move = oracle.attrition.blocked.contains(&gap.partition)
            && stuck.iter().any(|other| other.partition == gap.partition)
            && oracle.newest.moves.iter().any(|one| one.partition == gap.partition);
        let flaw = match gap.cause {
            Cause::ObsoleteDamage => continue,
            // A group's older SSTables are not compacted while one of them awaits its repair.
            Cause::Damage if stuck.iter().any(is_stuck_hole_of_shard) => continue,
            Cause::Damage => "was not found",
            // A replica set has one move at a time, and that one may wait for a gap without sources.
            Cause::Death if has_stuck_move => continue,
            _ if !stuck.contains(gap) => "has enough sources, but remains",
            _ if !oracle.attrition.blocked.contains(&gap.partition) => {
                "has too few sources, although the faults had left enough"
            }
            Cause::Hole if !summary.is_some_and(|summary| summary.stuck_holes.contains(&gap.partition)) => {
                "has too few sources, but raises no alert"
            }
            Cause::Wipe if summary.is_none_or(|summary| summary.waiting == 0) => {
                "has too few sources, but is not reported as waiting"
            }
            Cause::Hole | Cause::Wipe | Cause::Death => continue,
        };
        return Err(format!("{gap:?} {flaw}"));
    }
    Ok(())
}
