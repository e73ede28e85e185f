//! The basis of I-8: in a strict keyspace with R + W > N, the replicas that hold a write and those that
//! answered a later read together outnumber the replica set.

use super::{Read, short_id};
use crate::oracle::Oracle;

/// Checks a read against the last write that was acknowledged before it began.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>) -> Result<(), String> {
    let slot = &oracle.slots[read.start.slot];
    let Some(write) = slot.writes.iter().rev().find(|write| slot.strict && read.must_see(oracle, **write))
    else {
        return Ok(());
    };
    let written = &oracle.writes[*write];
    let held = written.held_by.len();
    let answered = usize::from(read.reply.receipt.answered);
    if held + answered > slot.nodes.len() {
        return Ok(());
    }
    Err(format!(
        "{} was held by {held} replicas and read from {answered}, of {}: the quorums need not intersect",
        short_id(&written.rid),
        slot.nodes.len()
    ))
}
