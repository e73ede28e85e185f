//! The notices about a whole node: their samples, and their size limit.

use crate::Body;
use crate::frame::LANE_FRAME_BYTES_MAX;
use crate::sync::{Condition, LISTED_PARTITIONS_MAX, SyncReply};
use anser_model::PartitionId;

fn notice(rebuilding_partitions: Vec<PartitionId>) -> Body {
    let condition = Condition {
        is_disk_full: true,
        is_not_serving: false,
        rebuilding: 2,
        rebuilding_partitions,
        lost: 3,
    };
    Body::Synced(SyncReply::Condition(Box::new(condition)))
}

pub(super) fn samples() -> Vec<Body> {
    vec![Body::Synced(SyncReply::BacklogArriving), notice(vec![PartitionId(1), PartitionId(300)])]
}

#[test]
fn largest_condition_fits_the_control_lane() {
    let largest = notice(vec![PartitionId(u16::MAX); LISTED_PARTITIONS_MAX]);
    let mut buffer = vec![0; LANE_FRAME_BYTES_MAX / 2];
    assert!(postcard::to_slice(&largest, &mut buffer).is_ok());
}
