//! Session guarantees, given intersecting quorums: a client reads its own writes, and in a strict keyspace
//! its reads are monotonic. A superseding write satisfies both.

use super::{Read, is_known, shown};
use crate::clients::Session;
use crate::oracle::{Fate, Truth};

/// Checks a read against the client's earlier operations.
pub(crate) fn check(truth: &Truth, read: &Read<'_>, session: &Session) -> Result<(), String> {
    let slot = &truth.slots[read.start.slot];
    let replicas = slot.nodes.len();
    // `needed` is lower than at the acknowledgement if a write below a majority has lost holders since.
    let meets = |write: &usize| match truth.writes[*write].fate {
        Fate::Acked { needed, .. } => needed + read.start.needed > replicas,
        Fate::Open | Fate::Failed | Fate::Unknown => false,
    };
    for write in session.wrote.values().filter(|write| meets(write)) {
        if !is_known(truth, read, *write) {
            return Err(format!("a client did not read its own write {}", shown(&truth.writes[*write].rid)));
        }
    }
    let saw = session.saw.iter().filter(|_| slot.strict && 2 * read.start.needed > replicas);
    for write in saw {
        if !is_known(truth, read, *write) {
            return Err(format!("a client no longer reads {}", shown(&truth.writes[*write].rid)));
        }
    }
    Ok(())
}
