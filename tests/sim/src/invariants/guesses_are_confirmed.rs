//! I-65: no reply, error or message of a batch leaves an unconfirmed guess. At its commit, every used key is
//! locked or has passed its inspections, and every draft comes from the last evaluation. A script's listing
//! is not confirmed.
//!
//! Checks that a call's reply and writes are those of its last evaluation, which has read only committed
//! states. A call takes effect once, on all its keys or on none, and a failed one never does.
//!
//! I-315: a batch checks a block's watched keys at the block's place in its order. A write by an earlier call
//! of the batch is a change. In the check, the watch must fail exactly if the ledger has grown before that
//! place.

use crate::oracle::ledgers::{CallFate, CallHistory, Ledgers};

/// Checks every call against the final ledgers.
pub(crate) fn check(calls: &[CallHistory], ledgers: &Ledgers) -> Result<(), String> {
    let effective = calls.iter().enumerate().filter(|(number, call)| call.has_taken_effect(*number, ledgers));
    for (number, call) in effective {
        check_call(number, call, ledgers).map_err(|why| format!("call {number} {why}: {call:?}"))?;
    }
    Ok(())
}

fn check_call(number: usize, call: &CallHistory, ledgers: &Ledgers) -> Result<(), String> {
    if call.fate == CallFate::Failed {
        return Err("has failed, but has taken effect".to_owned());
    }
    if let Some((watched, visit)) = call.watched.zip(call.visits.first())
        && call.has_failed_watch == (visit.length == watched.length)
    {
        return Err("has misjudged its watched ledger".to_owned());
    }
    for (ledger, items) in ledgers.iter().enumerate() {
        let visit = call.visits.iter().find(|visit| visit.ledger == ledger);
        let expected = Vec::from_iter(visit.filter(|visit| visit.has_appended).map(|visit| visit.length));
        let found: Vec<usize> = (0..items.len()).filter(|index| items[*index] == number).collect();
        if found != expected {
            return Err(format!("is at the indices {found:?} of ledger {ledger}"));
        }
        let is_committed = visit.is_none_or(|visit| {
            visit.length <= items.len()
                && visit.samples.iter().all(|(index, item)| Some(items[*index]) == *item)
        });
        if !is_committed {
            return Err(format!("has read a state that ledger {ledger} never had"));
        }
    }
    Ok(())
}
