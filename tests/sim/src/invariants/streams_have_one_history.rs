//! I-65 and I-66, for the requests and calls on streams together: they take effect in one serial order, which
//! agrees with real time. A confirmed one has one place in it, an unknown one at most one, and a failed one
//! none.
//!
//! The chain of a stream's markers is a ledger of its writes, so the checks of the ledgers apply.

use super::{calls_are_serializable, guesses_are_confirmed};
use crate::oracle::ledgers::{CallHistory, Ledgers, Visit};

/// `last_writes` has the number of each stream's last write. Returns the calls that have taken effect, each
/// with a visit for each of its streams.
pub(crate) fn check(mut calls: Vec<CallHistory>, last_writes: &[usize]) -> Result<Vec<CallHistory>, String> {
    let mut ledgers = Ledgers::new();
    for (stream, last) in last_writes.iter().enumerate() {
        ledgers.push(chain(&calls, stream, *last)?);
    }
    for (number, call) in calls.iter_mut().enumerate() {
        if !call.has_taken_effect(number, &ledgers) {
            continue;
        }
        for used in &call.streams {
            let ledger = used.stream;
            let mut length = 0;
            if let Some(found) = used.predecessor() {
                let Some(index) = ledgers[ledger].iter().position(|write| *write == found) else {
                    return Err(format!("call {number} saw the write {found}, which stream {ledger} lacks"));
                };
                length = index + 1;
            }
            call.visits.push(Visit { ledger, length, samples: Vec::new(), has_appended: used.is_write });
        }
    }
    guesses_are_confirmed::check(&calls, &ledgers)?;
    calls_are_serializable::check(&calls, &ledgers)?;
    calls.retain(|call| !call.visits.is_empty());
    Ok(calls)
}

/// The writes that lead to `last`, oldest first.
fn chain(calls: &[CallHistory], stream: usize, last: usize) -> Result<Vec<usize>, String> {
    let mut writes = Vec::new();
    let mut next = Some(last);
    while let Some(number) = next {
        if writes.contains(&number) {
            return Err(format!("call {number} has written stream {stream} twice"));
        }
        let call = calls.get(number);
        let used = call.and_then(|call| call.streams.iter().find(|used| used.stream == stream));
        let Some(used) = used.filter(|used| !used.replies.is_empty()) else {
            return Err(format!("stream {stream} has a write of call {number}, which never ran: {call:?}"));
        };
        writes.push(number);
        next = used.predecessor();
    }
    writes.reverse();
    Ok(writes)
}
