//! Guards the targets with few samples, in a cluster that is just large enough to use the rules for large
//! ones.

use super::*;

fn command(line: &str) -> ScaleArgs {
    ScaleArgs::parse_from(["scale"].into_iter().chain(line.split_whitespace()))
}

#[test]
fn forty_members_meet_the_targets() {
    let m = measure(&command("--node-hours 1 --suspicions 4 --crashes 4"), 40, |_| {});
    assert!(m.detection.last_p99_s() < table::DETECTION_S_MAX, "{m:?}");
    assert_eq!((m.lossy.false_suspicions, m.lossy.false_deaths, m.provoked.deaths), (0, 0, 0), "{m:?}");
    assert!(table::lossy_bytes_per_s(&m) < table::GOSSIP_BYTES_PER_S_MAX, "{m:?}");
    assert!(m.movement.worst_ratio <= table::MOVEMENT_MAX, "{m:?}");
    assert_eq!(table::misses(&m), ["false deaths (or too few samples) at 40 members"]);
}
