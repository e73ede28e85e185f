//! I-12: each ring version has exactly one record, and no record contains a change that was reported as
//! failed.

use crate::oracle::RingHistory;
use anser_model::ring::Record;
use std::sync::Arc;

/// Checks a record that a node adopts.
pub(crate) fn check(rings: &mut RingHistory, record: &Arc<Record>) -> Result<(), String> {
    let first = rings.adopt(record);
    if first != *record {
        return Err(format!(
            "ring version {} has two records: {first:?} and {record:?}",
            record.ring_version.0
        ));
    }
    match rings.committed_but_failed() {
        Some(id) => Err(format!(
            "change {id:?} was reported as failed, but is committed as of ring version {}",
            record.ring_version.0
        )),
        None => Ok(()),
    }
}
