//! Session guarantees, given intersecting quorums: a client reads its own writes, and in a strict keyspace
//! its reads are monotonic. A superseding write satisfies both.

use super::{Read, is_known, short_id};
use crate::oracle::{Oracle, WriteOutcome};
use std::collections::BTreeMap;

/// A client's earlier operations on one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionHistory {
    /// The last acknowledged write, by the number of replicas that its level required.
    pub wrote: BTreeMap<usize, usize>,
    /// The writes returned by the last strict read.
    pub saw: Vec<usize>,
}

/// Checks a read against the client's earlier operations.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>, session: &SessionHistory) -> Result<(), String> {
    let slot = &oracle.slots[read.start.slot];
    let replicas = slot.nodes.len();
    // `needed` is lower than at the acknowledgement if a write below a majority has lost holders since.
    let meets = |write: &usize| match oracle.writes[*write].outcome {
        WriteOutcome::Acked { needed, .. } => needed + read.start.needed > replicas,
        WriteOutcome::Open | WriteOutcome::Failed | WriteOutcome::Unknown => false,
    };
    for write in session.wrote.values().filter(|write| meets(write)) {
        if !is_known(oracle, read, *write) {
            return Err(format!(
                "a client did not read its own write {}",
                short_id(&oracle.writes[*write].rid)
            ));
        }
    }
    if !slot.strict || 2 * read.start.needed <= replicas {
        return Ok(());
    }
    for write in &session.saw {
        if !is_known(oracle, read, *write) {
            return Err(format!("a client no longer reads {}", short_id(&oracle.writes[*write].rid)));
        }
    }
    Ok(())
}
